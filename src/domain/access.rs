//! Access: the accounts of people and programs, what each may do, and the keys by which managers
//! recognise them. Root at a manager's socket needs no account.

mod deploy;
mod grant;
mod issuer;
mod jwt;
mod key;
mod login;
mod provider;

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use deploy::{NO_LABELS, SHARED, STACK, owns, stack_of};
pub use grant::RoleGrant;
pub use issuer::IssuerDocument;
pub use jwt::{IssuerKey, Jwt, JwtClaims, JwtDemand, SignatureKey, is_jwt, issuer_keys};
pub use key::{AccessKey, KeyKind, Stranger};
pub use login::{BegunLogin, BrowserLogin, Sealable};
pub use provider::{
    ClaimGrant, Credential, Entitlement, LoginProvider, ProvidedLogin, is_safe_address,
};

use super::audit::AuditLimits;
use super::container::null_default;
use super::secret::Sensitive;
use super::{Extra, Labels, Timestamp, base64};

/// The most accounts of a cluster: all managers keep them in one object.
pub const ACCOUNTS_MAX: usize = 100;
/// The most keys and the most grants of an account.
const ENTRIES_MAX: usize = 20;
/// The longest time for which a key is valid.
pub const KEY_LIFE_MAX: Duration = Duration::from_secs(366 * 24 * 3600);

/// What a call takes. Each right includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Right {
    /// Nothing: strangers may, too.
    Ask,
    /// Any grant.
    Know,
    /// To see objects without what is secret in them, and logs.
    See,
    /// To change services and what they use.
    Deploy,
    /// To change nodes.
    Run,
    /// Everything that works from afar.
    Admin,
    /// Root at a manager's own socket.
    Root,
}

/// What an account may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AccessRole {
    /// Sees everything but secrets.
    Viewer,
    /// Also changes services and what they use, but gets no power over hosts.
    Deployer,
    /// Also changes nodes.
    Operator,
    /// Does everything, as root does.
    Admin,
}

impl AccessRole {
    /// The role's name.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Deployer => "deployer",
            Self::Operator => "operator",
            Self::Admin => "admin",
        }
    }

    /// The highest right of the role.
    const fn right(self) -> Right {
        match self {
            Self::Viewer => Right::See,
            Self::Deployer => Right::Deploy,
            Self::Operator => Right::Run,
            Self::Admin => Right::Admin,
        }
    }

    /// The least role that has a right; `None` if none has.
    const fn least(right: Right) -> Option<Self> {
        match right {
            Right::Ask | Right::Know | Right::See => Some(Self::Viewer),
            Right::Deploy => Some(Self::Deployer),
            Right::Run => Some(Self::Operator),
            Right::Admin => Some(Self::Admin),
            Right::Root => None,
        }
    }

    /// Whether the role can be given for one stack or label: nodes and accounts belong to none.
    const fn fits_a_stack(self) -> bool {
        matches!(self, Self::Viewer | Self::Deployer)
    }
}

impl std::str::FromStr for AccessRole {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        [Self::Viewer, Self::Deployer, Self::Operator, Self::Admin]
            .into_iter()
            .find(|role| role.as_str() == text)
            .ok_or_else(|| format!("role: {text:?} is none: viewer, deployer, operator or admin"))
    }
}

/// Where an account comes from, which decides how an admin gives it more.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub enum AccountOrigin {
    /// It is one of the cluster.
    #[default]
    Stored,
    /// Somebody whom this provider has named.
    Provider(String),
    /// The containers of services with a role of their own.
    Containers,
}

/// A person or a program that uses the API from another machine. A new one may do nothing.
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Account {
    /// The name: unique in the cluster, never changed.
    pub name: String,
    /// Whether it is a program's.
    pub program: bool,
    /// Whether an admin has closed it for the time being.
    pub disabled: bool,
    /// What it may do; grants add up.
    #[serde(deserialize_with = "null_default")]
    pub grants: Vec<RoleGrant>,
    /// Its keys.
    #[serde(deserialize_with = "null_default")]
    pub keys: Vec<AccessKey>,
    /// Where it comes from.
    #[serde(skip)]
    pub origin: AccountOrigin,
    /// JSON members that this release does not know; kept.
    #[serde(flatten)]
    pub extra: Extra,
}

/// Why an account may not do something, with the grant that it takes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct Lacking {
    account: String,
    origin: AccountOrigin,
    right: Right,
    stack: Option<String>,
    /// The labels with which the account could.
    labels: Vec<String>,
}

impl fmt::Display for Lacking {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { account, origin, right, stack, labels } = self;
        let Some(role) = AccessRole::least(*right) else {
            return write!(
                f,
                "{account} may not do this: only root may, at the socket of the manager itself"
            );
        };
        let whose = match stack.as_deref() {
            Some("") => " with what belongs to no stack".to_owned(),
            Some(stack) => format!(" in the stack {stack}"),
            None => String::new(),
        };
        let named = stack.clone().filter(|stack| !stack.is_empty() && role.fits_a_stack());
        let grant = RoleGrant { stack: named, ..RoleGrant::of(role) };
        write!(f, "{account} may not do this{whose}: ")?;
        if stack.is_some() && !labels.is_empty() {
            write!(
                f,
                "the object needs the label {} before and after, or else ",
                labels.join(" or ")
            )?;
        }
        match origin {
            AccountOrigin::Stored => write!(f, "it takes `swarm grant {account} {grant}`"),
            AccountOrigin::Provider(name) => {
                write!(f, "it takes `swarm grant {name} {grant} --claim NAME=VALUE`")
            }
            AccountOrigin::Containers if role == AccessRole::Admin => {
                f.write_str("containers never may, whatever their role")
            }
            AccountOrigin::Containers => write!(
                f,
                "it takes `x-swarm-api: {0}` at the service in its stack file, or the service's label swarm.api={0}",
                role.as_str()
            ),
        }
    }
}

impl Account {
    /// Whether the account has a right. `before` and `after` are the labels of the object as it is and as it is to be.
    /// Without both, the whole cluster is meant.
    ///
    /// # Errors
    /// What is lacking.
    pub fn may(
        &self,
        right: Right,
        before: Option<&Labels>,
        after: Option<&Labels>,
    ) -> Result<(), Lacking> {
        let has =
            |labels| right == Right::Ask || self.grants.iter().any(|it| it.gives(right, labels));
        let lacks = match (before, after) {
            (None, None) => (!has(None)).then_some(None),
            _ => [before, after].into_iter().flatten().find(|it| !has(Some(*it))).map(Some),
        };
        match lacks {
            None => Ok(()),
            Some(labels) => Err(self.lacks(right, labels.map(stack_of))),
        }
    }

    /// Whether the account may deploy all of a stack, whatever labels its objects have.
    #[must_use]
    pub fn deploys_stack(&self, stack: &str) -> bool {
        let whole = Labels::from([(STACK.to_owned(), stack.to_owned())]);
        self.may(Right::Deploy, Some(&whole), None).is_ok()
    }

    /// Whether the account has a right in one stack at least.
    ///
    /// # Errors
    /// What is lacking.
    pub fn may_somewhere(&self, right: Right) -> Result<(), Lacking> {
        if self.grants.iter().any(|it| right <= it.role.right()) {
            return Ok(());
        }
        Err(self.lacks(right, None))
    }

    fn lacks(&self, right: Right, stack: Option<&str>) -> Lacking {
        let (account, origin) = (self.name.clone(), self.origin.clone());
        let enough = self.grants.iter().filter(|it| right <= it.role.right());
        let labels = enough.filter_map(|it| it.label.clone()).collect();
        Lacking { account, origin, right, stack: stack.map(str::to_owned), labels }
    }

    /// Whether the account may do all that works from afar.
    #[must_use]
    pub fn is_admin(&self) -> bool {
        self.may(Right::Admin, None, None).is_ok()
    }

    /// Adds a grant; an equal one stays.
    ///
    /// # Errors
    /// When a role is for the whole cluster only, or there are too many grants.
    pub fn grant(&mut self, grant: RoleGrant) -> Result<(), String> {
        grant.check()?;
        if self.grants.contains(&grant) {
            return Ok(());
        }
        if self.grants.len() >= ENTRIES_MAX {
            return Err(format!("{} has {ENTRIES_MAX} grants: revoke one first", self.name));
        }
        self.grants.push(grant);
        Ok(())
    }

    /// Takes a grant away.
    ///
    /// # Errors
    /// When the account does not have it.
    pub fn revoke(&mut self, grant: &RoleGrant) -> Result<(), String> {
        let before = self.grants.len();
        self.grants.retain(|it| it != grant);
        if self.grants.len() < before {
            return Ok(());
        }
        let has: Vec<_> = self.grants.iter().map(ToString::to_string).collect();
        let has = if has.is_empty() { "nothing".to_owned() } else { has.join(", ") };
        Err(format!("{} is not {grant}: it has {has}", self.name))
    }

    /// Adds a key, and forgets those that have ended long ago.
    ///
    /// # Errors
    /// When there are too many keys.
    pub fn add_key(&mut self, key: AccessKey) -> Result<(), String> {
        // A key that has ended is kept for a while, as its user gets a better answer then.
        self.keys.retain(|it| !it.has_ended(Timestamp(key.from.0.saturating_sub(MONTH))));
        if self.keys.len() >= ENTRIES_MAX {
            return Err(format!(
                "{} has {ENTRIES_MAX} keys: remove one first (`swarm token ls {0}`)",
                self.name
            ));
        }
        self.keys.push(key);
        Ok(())
    }
}

/// Nanoseconds of 30 days.
const MONTH: u64 = 30 * 24 * 3_600 * 1_000_000_000;

/// Who may use the API from other machines, and with what managers prove who they are.
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AccessSpec {
    /// The accounts, by name.
    #[serde(deserialize_with = "null_default")]
    pub accounts: Vec<Account>,
    /// Who else says who somebody is, by name.
    #[serde(deserialize_with = "null_default", skip_serializing_if = "Vec::is_empty")]
    pub providers: Vec<LoginProvider>,
    /// Further names and addresses by which clients call managers.
    #[serde(deserialize_with = "null_default")]
    pub names: Vec<String>,
    /// The certificate that signs those of people, and those that managers show them, PEM.
    pub root_pem: String,
    /// Its private key, PEM.
    #[serde(with = "hidden")]
    pub root_key: Sensitive,
    /// How much of the audit log is kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audit: Option<AuditLimits>,
    /// JSON members that this release does not know; kept.
    #[serde(flatten)]
    pub extra: Extra,
}

impl AccessSpec {
    /// The account with a name.
    ///
    /// # Errors
    /// When there is none.
    pub fn account(&self, name: &str) -> Result<&Account, String> {
        let missing = || self.missing(name);
        self.accounts.iter().find(|it| it.name == name).ok_or_else(missing)
    }

    /// The account with a name, to change it.
    ///
    /// # Errors
    /// When there is none.
    pub fn account_mut(&mut self, name: &str) -> Result<&mut Account, String> {
        self.account(name)?;
        self.accounts.iter_mut().find(|it| it.name == name).ok_or_else(|| name.to_owned())
    }

    fn missing(&self, name: &str) -> String {
        if self.provider(name).is_ok() {
            return format!(
                "{name} is a provider: say for whom of it, as in --claim project_id=42"
            );
        }
        format!(
            "there is no account {name}: `swarm user ls` shows all, `swarm user add {name}` makes it"
        )
    }

    /// Adds an account.
    ///
    /// # Errors
    /// When its name is taken or cannot be one, or there are too many accounts.
    pub fn add(&mut self, account: Account) -> Result<(), String> {
        check_name("name", &account.name)?;
        if self.account(&account.name).is_ok() || self.provider(&account.name).is_ok() {
            return Err(format!("name: {} is taken: `swarm user ls` shows all", account.name));
        }
        if self.accounts.len() >= ACCOUNTS_MAX {
            return Err(format!("there are {ACCOUNTS_MAX} accounts: remove one first"));
        }
        self.accounts.push(account);
        self.accounts.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(())
    }

    /// Finds out whose key this is, and whether it counts.
    ///
    /// # Errors
    /// Why the caller is not let in.
    pub fn recognise(
        &self,
        kind: KeyKind,
        digest: &str,
        now: Timestamp,
    ) -> Result<&Account, Stranger> {
        let what = match kind {
            KeyKind::Certificate => "certificate",
            KeyKind::Token => "token",
        };
        let is_it = |key: &&AccessKey| key.kind == kind && key.digest == digest;
        let found = |it| Account::key(it, is_it).map(|key| (it, key));
        let Some((account, key)) = self.accounts.iter().find_map(found) else {
            return Err(Stranger::Unknown(what));
        };
        let name = &account.name;
        if account.disabled {
            return Err(Stranger::Disabled(name.clone()));
        }
        if key.has_ended(now) {
            let next = match kind {
                KeyKind::Certificate => format!("`swarm user renew {name}` on a manager"),
                KeyKind::Token => format!("`swarm token create {name}` on a manager"),
            };
            let next = format!("{next} makes another, unless a clock is wrong");
            let (account, until) = (name.clone(), key.until);
            return Err(Stranger::Expired { what, account, until, now, next });
        }
        Ok(account)
    }

    /// Whether anybody could come from another machine.
    #[must_use]
    pub fn is_used(&self, now: Timestamp) -> bool {
        let can_come = |it: &Account| {
            !it.disabled && !it.grants.is_empty() && it.keys.iter().any(|key| !key.has_ended(now))
        };
        self.accounts.iter().any(can_come) || self.has_open_provider()
    }
}

impl Account {
    fn key(&self, is_it: impl FnMut(&&AccessKey) -> bool) -> Option<&AccessKey> {
        self.keys.iter().find(is_it)
    }
}

/// Checks a name of an account or stack: they occur in commands, and file names.
fn check_name(field: &str, name: &str) -> Result<(), String> {
    let is_plain = |it: char| it.is_ascii_alphanumeric();
    let begins = name.chars().next().is_some_and(is_plain);
    let fits =
        begins && name.len() <= 63 && name.chars().all(|it| is_plain(it) || "-_.".contains(it));
    let text = "up to 63 letters, digits, - _ and ., the first of them a letter or digit";
    if fits { Ok(()) } else { Err(format!("{field}: {name:?} does not fit: {text}")) }
}

/// Private keys in JSON, in base 64.
mod hidden {
    use serde::{Deserialize as _, Deserializer, Serializer};

    use super::{Sensitive, base64};

    pub(super) fn serialize<S: Serializer>(key: &Sensitive, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&base64::encode(key.expose()))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Sensitive, D::Error> {
        let text = String::deserialize(from)?;
        let bytes = base64::decode(&text).map_err(serde::de::Error::custom)?;
        Ok(Sensitive::new(&bytes))
    }
}

#[cfg(test)]
mod tests;
