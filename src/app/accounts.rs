//! Accounts with their grants and keys, and the providers of logins.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use super::error::Error;
use super::node_control::CertifiedClient;
use super::{App, Read, Requester, admit};
use crate::domain::access::{
    AccessKey, AccessSpec, Account, ClaimGrant, Entitlement, KEY_LIFE_MAX, KeyKind, LoginProvider,
    Right, RoleGrant,
};
use crate::domain::audit::AuditLimits;
use crate::domain::cluster::{Authority, ClusterSpec};
use crate::domain::secret::Sensitive;
use crate::domain::{Cluster, Format, base64};
use crate::env::seal;
use crate::state::{Change, Expect, Object, State};

/// The beginning of each token, by which people and scanners recognise one.
const TOKEN: &str = "swt_";
/// How long a key is valid unless the user says otherwise.
const KEY_LIFE: Duration = Duration::from_secs(90 * 24 * 3600);

/// All accounts and providers.
pub(crate) fn access(state: &State) -> AccessSpec {
    state.cluster.as_ref().and_then(|it| it.spec.access.clone()).unwrap_or_default()
}

/// The digest of a token or certificate, as accounts keep it.
pub(crate) fn digest(bytes: &[u8]) -> String {
    seal::digest(bytes).map(|byte| format!("{byte:02x}")).concat()
}

/// Changes the accounts as `edit` says.
async fn change(
    app: &App,
    by: &Requester,
    edit: impl Fn(&mut AccessSpec) -> Result<(), String> + Send + Sync,
) -> Result<(), Error> {
    let decide = |read: &Read| {
        // An older manager would let Docker's clients remove what they do not know.
        admit::needs(&read.view, Format::ACCESS, "accounts")?;
        let cluster = read.view.cluster.as_ref().ok_or_else(Error::no_leader)?;
        let mut access = access(&read.view);
        edit(&mut access).map_err(Error::invalid)?;
        if cluster.spec.access.as_ref() == Some(&access) {
            return Ok(Vec::new());
        }
        let spec = ClusterSpec { access: Some(access), ..cluster.spec.clone() };
        let object = Object::Cluster(Arc::new(Cluster { spec, ..(**cluster).clone() }));
        Ok(vec![Change::Put { object, expect: Expect::SpecAt(cluster.meta.spec_revision) }])
    };
    app.change(by, decide).await
}

/// Creates an account that may do nothing yet.
pub(crate) async fn create(app: &App, by: &Requester, new: &Account) -> Result<(), Error> {
    change(app, by, |access| access.add(new.clone())).await
}

/// Removes an account; its keys end at once.
pub(crate) async fn remove(app: &App, by: &Requester, name: &str) -> Result<(), Error> {
    change(app, by, |access| access.remove(name)).await
}

/// What changes in an account.
#[derive(Debug, Default)]
pub(crate) struct AccountChange {
    pub(crate) disabled: Option<bool>,
    pub(crate) grant: Option<RoleGrant>,
    pub(crate) revoke: Option<RoleGrant>,
}

/// Changes an account.
pub(crate) async fn update(
    app: &App,
    by: &Requester,
    name: &str,
    wish: &AccountChange,
) -> Result<(), Error> {
    let edit = |access: &mut AccessSpec| {
        let account = access.account_mut(name)?;
        account.disabled = wish.disabled.unwrap_or(account.disabled);
        wish.grant.clone().map_or(Ok(()), |grant| account.grant(grant))?;
        wish.revoke.as_ref().map_or(Ok(()), |grant| account.revoke(grant))
    };
    change(app, by, edit).await
}

/// The key that a user wants for an account.
#[derive(Debug)]
pub(crate) struct KeyWish {
    pub(crate) kind: KeyKind,
    pub(crate) life: Option<Duration>,
    /// A name or address by which clients will call the managers.
    pub(crate) address: Option<String>,
}

/// A key as its owner gets it, once.
#[derive(Debug)]
pub(crate) enum KeySecret {
    Token(String),
    Certificate(CertifiedClient),
}

/// Gives an account a key.
pub(crate) async fn create_key(
    app: &App,
    by: &Requester,
    name: &str,
    wish: KeyWish,
) -> Result<(AccessKey, KeySecret, ApiPort), Error> {
    let life = wish.life.unwrap_or(KEY_LIFE);
    if life.is_zero() || life > KEY_LIFE_MAX {
        let text = "Seconds: a key is valid for at most a year (366d), and for a second at least";
        return Err(Error::invalid(text));
    }
    let read = app.read_to_change().await?;
    access(&read.view).account(name).map_err(Error::invalid)?;
    let port = ApiPort::find(app, &read, wish.address)?;
    let from = app.env.clock.now().max(read.view.clock);
    let until = from.after(life);
    let (digest, secret) = match wish.kind {
        KeyKind::Token => {
            let secret = app.env.entropy.key();
            let secret = base64::encode_url(&secret).trim_end_matches('=').to_owned();
            let token = format!("{TOKEN}{secret}");
            (digest(token.as_bytes()), KeySecret::Token(token))
        }
        KeyKind::Certificate => {
            let made = app.control.certify(&port.root, name, until)?;
            (digest(&made.der), KeySecret::Certificate(made))
        }
    };
    let key = AccessKey { kind: wish.kind, digest, from, until };
    let add = |access: &mut AccessSpec| {
        port.write(access)?;
        access.account_mut(name)?.add_key(key.clone())
    };
    change(app, by, add).await?;
    Ok((key, secret, port))
}

/// Takes a key from an account.
pub(crate) async fn remove_key(
    app: &App,
    by: &Requester,
    (name, id): (&str, &str),
) -> Result<(), Error> {
    let remove = |access: &mut AccessSpec| {
        let account = access.account_mut(name)?;
        let before = account.keys.len();
        account.keys.retain(|key| key.id() != id);
        let text = format!("{name} has no key {id}: `swarm token ls {name}` shows all");
        if account.keys.len() < before { Ok(()) } else { Err(text) }
    };
    change(app, by, remove).await
}

/// What clients need to find and trust the managers' port; made with the first key or provider.
#[derive(Debug)]
pub(crate) struct ApiPort {
    root: Authority,
    address: Option<String>,
    /// The managers' addresses; the manager that was asked stands first.
    pub(crate) managers: Vec<IpAddr>,
}

impl ApiPort {
    /// What there is, or is to be. `address` is a name or address by which clients will call the managers.
    fn find(app: &App, read: &Read, address: Option<String>) -> Result<Self, Error> {
        let cluster = read.view.cluster.as_ref().ok_or_else(Error::no_leader)?;
        let address = address.filter(|address| !address.is_empty());
        if let Some(address) = address.as_ref().filter(|it| !is_host(it)) {
            return Err(Error::invalid(format!(
                "Address: {address:?} is no name or address of a host, without a port"
            )));
        }
        let known = cluster.spec.access.as_ref().filter(|it| !it.root_pem.is_empty());
        let root = match known {
            None => app.control.access_root(cluster)?,
            Some(it) => Authority { root_pem: it.root_pem.clone(), key_pem: it.root_key.clone() },
        };
        let mut managers: Vec<_> =
            read.view.managers().filter_map(|(node, _)| node.status.addr).collect();
        let own = app.control.state().addr;
        managers.sort_by_key(|addr| Some(*addr) != own);
        Ok(Self { root, address, managers })
    }

    /// The certificate to trust there.
    pub(crate) fn root_pem(&self) -> &str {
        &self.root.root_pem
    }

    fn write(&self, access: &mut AccessSpec) -> Result<(), String> {
        if access.root_pem.is_empty() {
            access.root_pem.clone_from(&self.root.root_pem);
            access.root_key = self.root.key_pem.clone();
        } else if access.root_pem != self.root.root_pem {
            return Err("another first key was made at the same moment: try again".to_owned());
        }
        if let Some(address) = self.address.as_ref().filter(|it| !access.names.contains(it)) {
            access.names.push(address.clone());
        }
        Ok(())
    }
}

/// Whether a text can be the name or address of a host in a certificate.
fn is_host(text: &str) -> bool {
    let is_part = |part: &str| {
        let fits = |it: char| it.is_ascii_alphanumeric() || it == '-';
        !part.is_empty() && part.len() <= 63 && part.chars().all(fits)
    };
    text.parse::<IpAddr>().is_ok() || text.len() <= 253 && text.split('.').all(is_part)
}

/// Adds a provider whose word leads nowhere yet. It must answer now, as a typing error would show only when somebody is not
/// let in.
pub(crate) async fn add_provider(
    app: &App,
    by: &Requester,
    new: &LoginProvider,
    address: Option<String>,
) -> Result<ApiPort, Error> {
    by.caller.has(Right::Admin)?;
    let read = app.read_to_change().await?;
    access(&read.view).add_provider(new.clone()).map_err(Error::invalid)?;
    let port = ApiPort::find(app, &read, address)?;
    let told = app.ask_issuer(&new.issuer, Duration::ZERO).await;
    told.map_err(|error| Error::invalid(format!("issuer: {error}")))?;
    let add = |access: &mut AccessSpec| {
        port.write(access)?;
        access.add_provider(new.clone())
    };
    change(app, by, add).await?;
    Ok(port)
}

/// Removes a provider, and ends its logins.
pub(crate) async fn remove_provider(app: &App, by: &Requester, name: &str) -> Result<(), Error> {
    let remove = |access: &mut AccessSpec| {
        access.provider(name)?;
        access.providers.retain(|it| it.name != name);
        Ok(())
    };
    change(app, by, remove).await
}

/// What changes in a provider.
#[derive(Debug, Default)]
pub(crate) struct ProviderChange {
    pub(crate) audience: Option<String>,
    pub(crate) client: Option<String>,
    pub(crate) secret: Option<Sensitive>,
    pub(crate) grant: Option<ClaimGrant>,
    pub(crate) revoke: Option<ClaimGrant>,
}

/// Changes a provider, and what its word leads to.
pub(crate) async fn update_provider(
    app: &App,
    by: &Requester,
    name: &str,
    wish: &ProviderChange,
) -> Result<(), Error> {
    let edit = |access: &mut AccessSpec| {
        if let Some(ClaimGrant { to: Entitlement::Account(account), .. }) = &wish.grant {
            access.account(account)?;
        }
        let provider = access.provider_mut(name)?;
        let [audience, client] = [&wish.audience, &wish.client].map(Clone::clone);
        provider.audience = audience.unwrap_or_else(|| provider.audience.clone());
        provider.client = client.unwrap_or_else(|| provider.client.clone());
        if let Some(secret) = &wish.secret {
            provider.secret = secret.clone();
        }
        provider.check()?;
        wish.grant.clone().map_or(Ok(()), |grant| provider.grant(grant))?;
        wish.revoke.as_ref().map_or(Ok(()), |grant| provider.revoke(grant))
    };
    change(app, by, edit).await
}

/// Sets for how long the audit log keeps its records. Nobody can switch it off.
pub(crate) async fn limit_audit(
    app: &App,
    by: &Requester,
    limits: AuditLimits,
) -> Result<(), Error> {
    limits.check().map_err(Error::invalid)?;
    let set = |access: &mut AccessSpec| {
        access.audit = Some(limits);
        Ok(())
    };
    change(app, by, set).await
}
