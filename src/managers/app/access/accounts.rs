//! Use cases for user accounts, their role grants and access keys, and OIDC identity providers.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::Cluster;
use swarm_domain::access::audit::AuditLimits;
use swarm_domain::access::{
    AccessKey, AccessSpec, Account, ClaimGrant, Entitlement, IdentityProvider, KeyKind,
    MAX_KEY_LIFETIME, Permission, RoleGrant,
};
use swarm_domain::cluster::{CertificateAuthority, ClusterSpec};
use swarm_domain::collections::DynSort as _;
use swarm_domain::secret::Sensitive;
use swarm_domain::text::{base64, hex};
use swarm_env::crypto;
use swarm_state::{Change, Object, Precondition, State};

use crate::error::Error;
use crate::node_control::ClientCertificate;
use crate::{App, ChangeOrigin, RequestStateSnapshot};

/// The prefix of every API token, by which people and secret scanners recognise one.
const TOKEN_PREFIX: &str = "swt_";
const DEFAULT_KEY_TTL: Duration = Duration::from_secs(90 * 24 * 3600);
/// How long a request waits for this manager to open the remote API port.
const PORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the cluster's access configuration: all accounts and identity providers.
pub fn access(state: &State) -> AccessSpec {
    state.cluster.as_ref().and_then(|it| it.spec.access.clone()).unwrap_or_default()
}

/// Returns the hex digest of a token or certificate, as stored in accounts.
pub fn digest(bytes: &[u8]) -> String {
    hex::encode(&crypto::digest(bytes))
}

/// Applies the closure `edit` to the cluster's accounts and identity providers, and commits the result.
async fn change(
    app: &App,
    by: &ChangeOrigin,
    edit: impl Fn(&mut AccessSpec) -> Result<(), String> + Send + Sync,
) -> Result<(), Error> {
    let decide = |read: &RequestStateSnapshot| {
        let cluster = read.view.cluster.as_ref().ok_or_else(Error::no_leader)?;
        let mut access = access(&read.view);
        edit(&mut access).map_err(Error::invalid)?;
        if cluster.spec.access.as_ref() == Some(&access) {
            return Ok(Vec::new());
        }
        let spec = ClusterSpec { access: Some(access), ..cluster.spec.clone() };
        let object = Object::Cluster(Arc::new(Cluster { spec, ..(**cluster).clone() }));
        Ok(vec![Change::Put { object, expect: Precondition::SpecAt(cluster.meta.spec_revision) }])
    };
    app.change(by, decide).await
}

/// Creates an account without any permissions.
pub async fn create(app: &App, by: &ChangeOrigin, new: &Account) -> Result<(), Error> {
    change(app, by, |access| access.add(new.clone())).await
}

/// Removes an account; its keys become invalid immediately.
pub async fn remove(app: &App, by: &ChangeOrigin, name: &str) -> Result<(), Error> {
    change(app, by, |access| access.remove(name)).await
}

#[derive(Debug, Default)]
pub struct AccountUpdate {
    pub disabled: Option<bool>,
    pub grant: Option<RoleGrant>,
    pub revoke: Option<RoleGrant>,
}

pub async fn update(
    app: &App,
    by: &ChangeOrigin,
    name: &str,
    request: &AccountUpdate,
) -> Result<(), Error> {
    let edit = |access: &mut AccessSpec| {
        let account = access.account_mut(name)?;
        if let Some(disabled) = request.disabled {
            account.set_disabled(disabled);
        }
        request.grant.clone().map_or(Ok(()), |grant| account.grant(grant))?;
        request.revoke.as_ref().map_or(Ok(()), |grant| account.revoke(grant))
    };
    change(app, by, edit).await
}

#[derive(Debug)]
pub struct CreateKeyRequest {
    pub kind: KeyKind,
    pub ttl: Option<Duration>,
    /// A host name or address that clients will use to connect to the managers.
    pub address: Option<String>,
}

/// The secret part of a new access key. It is returned to the owner only once.
#[derive(Debug)]
pub enum AccessKeySecret {
    Token(String),
    Certificate(ClientCertificate),
}

/// Creates an access key (a token or a client certificate) for an account.
pub async fn create_key(
    app: &App,
    by: &ChangeOrigin,
    name: &str,
    request: CreateKeyRequest,
) -> Result<(AccessKey, AccessKeySecret, RemoteApiConnectionInfo), Error> {
    let ttl = request.ttl.unwrap_or(DEFAULT_KEY_TTL);
    if ttl.is_zero() || ttl > MAX_KEY_LIFETIME {
        let text = "Seconds: a key must be valid for at least one second and at most a year (366d)";
        return Err(Error::invalid(text));
    }
    let read = app.read_to_change().await?;
    access(&read.view).account(name).map_err(Error::invalid)?;
    let port = RemoteApiConnectionInfo::load_or_create(app, &read, request.address)?;
    let from = app.env.clock.now().max(read.view.clock);
    let until = from.after(ttl);
    let (digest, secret) = match request.kind {
        KeyKind::Token => {
            let secret = app.env.entropy.key();
            let secret = base64::encode_url(&secret).trim_end_matches('=').to_owned();
            let token = format!("{TOKEN_PREFIX}{secret}");
            (digest(token.as_bytes()), AccessKeySecret::Token(token))
        }
        KeyKind::Certificate => {
            let made = app.control.issue_client_certificate(&port.root, name, until)?;
            (digest(&made.der), AccessKeySecret::Certificate(made))
        }
    };
    let key = AccessKey { kind: request.kind, digest, from, until };
    let add = |access: &mut AccessSpec| {
        port.write(access)?;
        access.account_mut(name)?.add_key(key.clone())
    };
    change(app, by, add).await?;
    Ok((key, secret, port))
}

/// Revokes an access key of an account.
pub async fn remove_key(app: &App, by: &ChangeOrigin, name: &str, id: &str) -> Result<(), Error> {
    let remove = |access: &mut AccessSpec| {
        let account = access.account_mut(name)?;
        let before = account.keys.len();
        account.keys.retain(|key| key.id() != id);
        let text = format!("{name} has no key {id}: `swarm token ls {name}` lists its keys");
        if account.keys.len() < before { Ok(()) } else { Err(text) }
    };
    change(app, by, remove).await
}

/// The addresses and the CA that clients need to connect to the managers' TLS API port. The CA is created when the
/// cluster gets its first access key or identity provider.
#[derive(Debug)]
pub struct RemoteApiConnectionInfo {
    root: CertificateAuthority,
    address: Option<String>,
    /// The managers' addresses, starting with the manager that handles the request.
    pub managers: Vec<IpAddr>,
}

impl RemoteApiConnectionInfo {
    /// Returns the current settings of the managers' TLS API port, creating its CA if there is none yet. `address` is a
    /// host name or address that clients will use to connect to the managers.
    fn load_or_create(
        app: &App,
        read: &RequestStateSnapshot,
        address: Option<String>,
    ) -> Result<Self, Error> {
        let cluster = read.view.cluster.as_ref().ok_or_else(Error::no_leader)?;
        let address = address.filter(|address| !address.is_empty());
        if let Some(address) = address.as_ref().filter(|it| !is_host(it)) {
            return Err(Error::invalid(format!(
                "Address: {address:?} must be a host name or IP address without a port"
            )));
        }
        let known = cluster.spec.access.as_ref().filter(|it| !it.root_pem.is_empty());
        let root = match known {
            None => app.control.create_access_ca(cluster)?,
            Some(it) => {
                CertificateAuthority { root_pem: it.root_pem.clone(), key_pem: it.root_key.clone() }
            }
        };
        let mut managers: Vec<_> =
            read.view.managers().filter_map(|(node, _)| node.status.addr).collect();
        let own = app.control.state().addr;
        managers.dyn_sort_by_key(|addr| Some(*addr) != own);
        Ok(Self { root, address, managers })
    }

    /// The CA certificate that clients must trust for the API port.
    pub fn root_pem(&self) -> &str {
        &self.root.root_pem
    }

    fn write(&self, access: &mut AccessSpec) -> Result<(), String> {
        if access.root_pem.is_empty() {
            access.root_pem.clone_from(&self.root.root_pem);
            access.root_key = self.root.key_pem.clone();
        } else if access.root_pem != self.root.root_pem {
            return Err("a concurrent request created the first access key: try again".to_owned());
        }
        if let Some(address) = self.address.as_ref().filter(|it| !access.names.contains(it)) {
            access.names.push(address.clone());
        }
        Ok(())
    }
}

/// Creates the CA of the managers' TLS API port if there is none yet, and returns the managers' addresses.
pub(crate) async fn prepare_remote_api(app: &App) -> Result<Vec<IpAddr>, Error> {
    let port = RemoteApiConnectionInfo::load_or_create(app, &app.read_to_change().await?, None)?;
    change(app, &ChangeOrigin::daemon(), |access| port.write(access)).await?;
    Ok(port.managers)
}

/// Waits until this manager listens on the remote API port, if the changes so far let any client sign in. Returns a
/// message for the user if the port cannot be opened.
pub async fn wait_for_remote_api(app: &App) -> Option<String> {
    let reconciled = app.env.clock.timeout(PORT_TIMEOUT, app.control.reconcile_access_port()).await;
    let reason = reconciled.unwrap_or_else(|_| Err("the attempt timed out".to_owned())).err()?;
    Some(format!(
        "remote clients cannot connect to this manager, because it cannot open port {}: {reason}; \
         free the port, or set api-port in the node settings to another one",
        app.control.access_port()
    ))
}

/// Whether `text` is valid as a host name or IP address in a certificate.
fn is_host(text: &str) -> bool {
    let is_part = |part: &str| {
        let fits = |it: char| it.is_ascii_alphanumeric() || it == '-';
        !part.is_empty() && part.len() <= 63 && part.chars().all(fits)
    };
    text.parse::<IpAddr>().is_ok() || text.len() <= 253 && text.split('.').all(is_part)
}

/// Adds an OIDC identity provider without any role grants. The provider's issuer URL must be reachable during this call,
/// because a typo in it would otherwise only show up as a failed login.
pub async fn add_provider(
    app: &App,
    by: &ChangeOrigin,
    new: &IdentityProvider,
    address: Option<String>,
) -> Result<RemoteApiConnectionInfo, Error> {
    by.caller.authorize(Permission::Admin)?;
    let read = app.read_to_change().await?;
    access(&read.view).add_provider(new.clone()).map_err(Error::invalid)?;
    let port = RemoteApiConnectionInfo::load_or_create(app, &read, address)?;
    let discovered = app.refresh_issuer(&new.issuer, Duration::ZERO).await;
    discovered.map_err(|error| Error::invalid(format!("issuer: {error}")))?;
    let add = |access: &mut AccessSpec| {
        port.write(access)?;
        access.add_provider(new.clone())
    };
    change(app, by, add).await?;
    Ok(port)
}

/// Removes an identity provider and invalidates its login sessions.
pub async fn remove_provider(app: &App, by: &ChangeOrigin, name: &str) -> Result<(), Error> {
    let remove = |access: &mut AccessSpec| {
        access.provider(name)?;
        access.providers.retain(|it| it.name != name);
        Ok(())
    };
    change(app, by, remove).await
}

/// The requested changes to an identity provider.
#[derive(Debug, Default)]
pub struct ProviderUpdate {
    pub audience: Option<String>,
    pub client: Option<String>,
    pub scopes: Option<Vec<String>>,
    pub secret: Option<Sensitive>,
    pub grant: Option<ClaimGrant>,
    pub revoke: Option<ClaimGrant>,
    /// Whether to enable the identity provider again if it is suspended.
    pub enable: bool,
}

/// Updates an identity provider and the grants that map its claims to roles or accounts.
pub async fn update_provider(
    app: &App,
    by: &ChangeOrigin,
    name: &str,
    request: &ProviderUpdate,
) -> Result<(), Error> {
    let edit = |access: &mut AccessSpec| {
        if let Some(ClaimGrant { to: Entitlement::Account(account), .. }) = &request.grant {
            access.account(account)?;
        }
        let provider = access.provider_mut(name)?;
        let [audience, client] = [&request.audience, &request.client].map(Clone::clone);
        provider.audience = audience.unwrap_or_else(|| provider.audience.clone());
        provider.client = client.unwrap_or_else(|| provider.client.clone());
        if let Some(secret) = &request.secret {
            provider.secret = secret.clone();
        }
        if let Some(scopes) = &request.scopes {
            provider.scopes.clone_from(scopes);
        }
        provider.suspended &= !request.enable;
        provider.check()?;
        request.grant.clone().map_or(Ok(()), |grant| provider.grant(grant))?;
        request.revoke.as_ref().map_or(Ok(()), |grant| provider.revoke(grant))
    };
    change(app, by, edit).await
}

/// Sets the retention limits of the audit log. The audit log cannot be disabled.
pub async fn set_audit_limits(
    app: &App,
    by: &ChangeOrigin,
    limits: AuditLimits,
) -> Result<(), Error> {
    limits.check().map_err(Error::invalid)?;
    let set = |access: &mut AccessSpec| {
        access.audit = Some(limits);
        Ok(())
    };
    change(app, by, set).await
}
