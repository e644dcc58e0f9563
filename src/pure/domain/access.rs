//! Role-based access control (RBAC): user and service accounts, their role grants, and the credentials with which they
//! authenticate. Root needs no account on a manager's Unix socket.

mod admin_labels;
pub mod audit;
mod deploy;
mod grant;
mod issuer;
mod jwt;
mod key;
mod login;
mod provider;
mod repositories;
mod revocation;
mod scopes;
mod suspension;
pub mod swarm_api;

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use deploy::{ChangeAuthorRole, NO_LABELS, SHARED, STACK, stack_of, stack_owns_name};
pub use grant::RoleGrant;
pub use issuer::DiscoveryDocument;
pub use jwt::{IssuerKey, Jwt, JwtClaims, JwtValidation, SignatureKey, is_jwt, issuer_keys};
pub use key::{AccessKey, AuthenticationError, KeyKind};
pub use login::{BrowserSession, EncryptedSessionState, PendingLogin};
pub use provider::{
    ClaimGrant, Credential, Entitlement, FederatedIdentity, IdentityProvider, is_secure_url,
};
pub use suspension::AccountSuspensionAfterRestore;

use self::audit::AuditLimits;
use super::container::null_default;
use super::secret::Sensitive;
use super::text::base64;
use super::{Extra, Labels, Timestamp};
use crate::collections::DynSort as _;

/// The maximum number of accounts in a cluster. All accounts are stored in one replicated object.
pub const MAX_ACCOUNTS: usize = 100;
#[doc(hidden)]
#[deprecated(note = "use `MAX_ACCOUNTS`")]
pub const ACCOUNTS_MAX: usize = MAX_ACCOUNTS;
const MAX_KEYS_OR_GRANTS_PER_ACCOUNT: usize = 20;
pub const MAX_KEY_LIFETIME: Duration = Duration::from_secs(366 * 24 * 3600);

/// The permission level that an API call requires. Each level includes the levels before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Permission {
    /// No permission is required: unauthenticated callers are allowed.
    Anonymous,
    /// Requires an authenticated caller with at least one role grant, whatever its role and scope.
    Authenticated,
    /// Allows reading logs, and objects without their sensitive fields.
    Read,
    /// Allows changing services and the objects that they use.
    Deploy,
    /// Allows changing nodes.
    Operate,
    /// Allows every operation that is available remotely.
    Admin,
    /// Requires root on a manager's Unix socket.
    Root,
}

/// A role that can be granted to an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AccessRole {
    /// Can read everything except secrets.
    Viewer,
    /// The deployer role can read like a viewer, and can change services and the objects that they use. It has no
    /// privileged access to hosts.
    Deployer,
    /// The operator role can do everything that a deployer can, and can also change nodes.
    Operator,
    /// Has full access, like root.
    Admin,
}

impl AccessRole {
    /// The role's name.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Deployer => "deployer",
            Self::Operator => "operator",
            Self::Admin => "admin",
        }
    }

    const fn permission(self) -> Permission {
        match self {
            Self::Viewer => Permission::Read,
            Self::Deployer => Permission::Deploy,
            Self::Operator => Permission::Operate,
            Self::Admin => Permission::Admin,
        }
    }

    const fn lowest_with(permission: Permission) -> Option<Self> {
        match permission {
            Permission::Anonymous | Permission::Authenticated | Permission::Read => {
                Some(Self::Viewer)
            }
            Permission::Deploy => Some(Self::Deployer),
            Permission::Operate => Some(Self::Operator),
            Permission::Admin => Some(Self::Admin),
            Permission::Root => None,
        }
    }

    /// Whether the role can be scoped to a stack or label. Nodes and accounts belong to no stack.
    const fn can_be_scoped(self) -> bool {
        matches!(self, Self::Viewer | Self::Deployer)
    }
}

impl std::str::FromStr for AccessRole {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        [Self::Viewer, Self::Deployer, Self::Operator, Self::Admin]
            .into_iter()
            .find(|role| role.as_str() == text)
            .ok_or_else(|| {
                format!("role: unknown role {text:?}: use viewer, deployer, operator or admin")
            })
    }
}

/// The origin of an account: stored in the cluster, an OIDC identity, or a service's containers. The origin determines
/// how an admin grants the account more permissions.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub enum AccountOrigin {
    #[default]
    Stored,
    /// An identity that the OIDC provider with this name has authenticated.
    Provider(String),
    /// An account that stands for the containers of a service which has been given a role for calling the cluster API.
    Containers,
    /// The account with which the commits of a followed git repository are deployed.
    GitSource,
}

/// A user or service account for remote API access. A new account has no permissions.
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Account {
    /// The account's name, which is unique in the cluster and never changes.
    pub name: String,
    /// Whether this is a service account, used by a program instead of a person.
    pub program: bool,
    pub disabled: bool,
    /// Whether the account was disabled automatically when the cluster was restored or recovered, and no admin has
    /// reviewed it since.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub suspended: bool,
    /// The account's role grants. The account has the permissions of all of them.
    #[serde(deserialize_with = "null_default")]
    pub grants: Vec<RoleGrant>,
    /// The account's client certificates and tokens.
    #[serde(deserialize_with = "null_default")]
    pub keys: Vec<AccessKey>,
    /// Whether the account is stored in the cluster, comes from an OIDC provider, or stands for a service's containers.
    #[serde(skip)]
    pub origin: AccountOrigin,
    /// Unknown JSON fields, preserved for forward compatibility.
    #[serde(flatten)]
    pub extra: Extra,
}

/// An authorization failure. Its message names the grant that the account would need.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct PermissionDenied {
    account: String,
    origin: AccountOrigin,
    permission: Permission,
    stack: Option<String>,
    /// The label scopes (`KEY=VALUE`) in which the denied account does have the required permission through its role
    /// grants.
    labels: Vec<String>,
}

impl fmt::Display for PermissionDenied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { account, origin, permission, stack, labels } = self;
        let Some(role) = AccessRole::lowest_with(*permission) else {
            return write!(
                f,
                "{account} may not do this: it requires root on the manager's Unix socket"
            );
        };
        let whose = match stack.as_deref() {
            Some("") => " with objects outside a stack".to_owned(),
            Some(stack) => format!(" in the stack {stack}"),
            None => String::new(),
        };
        let named = stack.clone().filter(|stack| !stack.is_empty() && role.can_be_scoped());
        let grant = RoleGrant { stack: named, ..RoleGrant::of(role) };
        write!(f, "{account} may not do this{whose}: ")?;
        if stack.is_some() && !labels.is_empty() {
            write!(
                f,
                "the object must have the label {} before and after the change; otherwise ",
                labels.join(" or ")
            )?;
        }
        match origin {
            AccountOrigin::Stored => write!(f, "it requires `swarm grant {account} {grant}`"),
            AccountOrigin::Provider(name) => {
                write!(f, "it requires `swarm grant {name} {grant} --claim NAME=VALUE`")
            }
            AccountOrigin::GitSource => {
                f.write_str("a deployment from git has only a deployer's rights for its own stack")
            }
            AccountOrigin::Containers if role == AccessRole::Admin => {
                f.write_str("containers cannot have admin permissions, whatever their role")
            }
            AccountOrigin::Containers => write!(
                f,
                "it requires `x-swarm-api: {0}` on the service in its stack file, or the \
                 service's label swarm.api={0}",
                role.as_str()
            ),
        }
    }
}

impl Account {
    /// Checks that the account has a permission. `before` and `after` are the object's current and requested labels. If
    /// both are `None`, the permission is checked for the whole cluster.
    pub fn may(
        &self,
        permission: Permission,
        before: Option<&Labels>,
        after: Option<&Labels>,
    ) -> Result<(), PermissionDenied> {
        let has = |labels| {
            permission == Permission::Anonymous
                || self.grants.iter().any(|it| it.allows(permission, labels))
        };
        let lacks = match (before, after) {
            (None, None) => (!has(None)).then_some(None),
            _ => [before, after].into_iter().flatten().find(|it| !has(Some(*it))).map(Some),
        };
        match lacks {
            None => Ok(()),
            Some(labels) => Err(self.permission_denied(permission, labels.map(stack_of))),
        }
    }

    /// Whether the account may deploy every object of a stack, regardless of its other labels.
    pub fn deploys_stack(&self, stack: &str) -> bool {
        self.may_in_stack(Permission::Deploy, stack).is_ok()
    }

    /// Checks that the account has a permission in at least one scope.
    pub fn may_somewhere(&self, permission: Permission) -> Result<(), PermissionDenied> {
        if self.grants.iter().any(|it| permission <= it.role.permission()) {
            return Ok(());
        }
        Err(self.permission_denied(permission, None))
    }

    fn permission_denied(&self, permission: Permission, stack: Option<&str>) -> PermissionDenied {
        let (account, origin) = (self.name.clone(), self.origin.clone());
        let enough = self.grants.iter().filter(|it| permission <= it.role.permission());
        let labels = enough.filter_map(|it| it.label.clone()).collect();
        PermissionDenied { account, origin, permission, stack: stack.map(str::to_owned), labels }
    }

    /// Whether the account has the admin permission for the whole cluster.
    pub fn is_admin(&self) -> bool {
        self.may(Permission::Admin, None, None).is_ok()
    }

    /// Adds a grant, or replaces the one with the same role and scope.
    pub fn grant(&mut self, grant: RoleGrant) -> Result<(), String> {
        grant.check()?;
        if let Some(known) = self.grants.iter_mut().find(|it| it.has_same_role_and_scope(&grant)) {
            *known = grant;
            return Ok(());
        }
        if self.grants.len() >= MAX_KEYS_OR_GRANTS_PER_ACCOUNT {
            return Err(format!(
                "{} already has the maximum of {MAX_KEYS_OR_GRANTS_PER_ACCOUNT} grants: revoke one first",
                self.name
            ));
        }
        self.grants.push(grant);
        Ok(())
    }

    pub fn revoke(&mut self, grant: &RoleGrant) -> Result<(), String> {
        let before = self.grants.len();
        self.grants.retain(|it| !it.has_same_role_and_scope(grant));
        if self.grants.len() < before {
            return Ok(());
        }
        let has: Vec<_> = self.grants.iter().map(ToString::to_string).collect();
        let has = if has.is_empty() { "nothing".to_owned() } else { has.join(", ") };
        Err(format!("{} does not have the grant {grant}: it has {has}", self.name))
    }

    /// Adds a key, and removes keys that expired more than 30 days ago.
    pub fn add_key(&mut self, key: AccessKey) -> Result<(), String> {
        // An expired key is kept for a while so that its user gets a more helpful error.
        self.keys.retain(|it| {
            !it.is_expired(Timestamp(key.from.0.saturating_sub(EXPIRED_KEY_RETENTION_NANOS)))
        });
        if self.keys.len() >= MAX_KEYS_OR_GRANTS_PER_ACCOUNT {
            return Err(format!(
                "{} already has the maximum of {MAX_KEYS_OR_GRANTS_PER_ACCOUNT} keys: remove one first (`swarm \
                 token ls {0}`)",
                self.name
            ));
        }
        self.keys.push(key);
        Ok(())
    }
}

/// How long an expired key is kept: 30 days, in nanoseconds.
const EXPIRED_KEY_RETENTION_NANOS: u64 = 30 * 24 * 3_600 * 1_000_000_000;

/// The configuration of remote API access: accounts, identity providers, and the CA for client and server certificates.
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AccessSpec {
    /// The accounts, sorted by name.
    #[serde(deserialize_with = "null_default")]
    pub accounts: Vec<Account>,
    /// The OIDC identity providers, sorted by name.
    #[serde(deserialize_with = "null_default", skip_serializing_if = "Vec::is_empty")]
    pub providers: Vec<IdentityProvider>,
    /// Additional host names and addresses under which clients reach the managers.
    #[serde(deserialize_with = "null_default")]
    pub names: Vec<String>,
    /// The CA certificate, in PEM, that signs users' client certificates and the managers' API server certificates.
    pub root_pem: String,
    /// The CA's private key, in PEM.
    #[serde(with = "hidden")]
    pub root_key: Sensitive,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audit: Option<AuditLimits>,
    /// Unknown JSON fields, preserved for forward compatibility.
    #[serde(flatten)]
    pub extra: Extra,
}

impl AccessSpec {
    pub fn account(&self, name: &str) -> Result<&Account, String> {
        let account_not_found = || self.account_not_found(name);
        self.accounts.iter().find(|it| it.name == name).ok_or_else(account_not_found)
    }

    pub fn account_mut(&mut self, name: &str) -> Result<&mut Account, String> {
        self.account(name)?;
        self.accounts.iter_mut().find(|it| it.name == name).ok_or_else(|| name.to_owned())
    }

    fn account_not_found(&self, name: &str) -> String {
        if self.provider(name).is_ok() {
            return format!(
                "{name} is an identity provider: select its users with a claim, such as --claim \
                 project_id=42"
            );
        }
        format!(
            "there is no account {name}: list accounts with `swarm user ls`, or create it with \
             `swarm user add {name}`"
        )
    }

    pub fn add(&mut self, account: Account) -> Result<(), String> {
        check_name("name", &account.name)?;
        if self.account(&account.name).is_ok() || self.provider(&account.name).is_ok() {
            return Err(format!("name: {} is already in use: see `swarm user ls`", account.name));
        }
        if self.accounts.len() >= MAX_ACCOUNTS {
            return Err(format!(
                "the limit of {MAX_ACCOUNTS} accounts is reached: remove one first"
            ));
        }
        self.accounts.push(account);
        self.accounts.dyn_sort_by(|a, b| a.name.cmp(&b.name));
        Ok(())
    }
}

/// Validates an account or stack name. These names appear in commands and file names.
pub fn check_name(field: &str, name: &str) -> Result<(), String> {
    let is_plain = |it: char| it.is_ascii_alphanumeric();
    let begins = name.chars().next().is_some_and(is_plain);
    let fits =
        begins && name.len() <= 63 && name.chars().all(|it| is_plain(it) || "-_.".contains(it));
    let text = "use up to 63 letters, digits, '-', '_' and '.', starting with a letter or digit";
    if fits { Ok(()) } else { Err(format!("{field}: {name:?} is invalid: {text}")) }
}

/// Serializes sensitive values, such as private keys, as Base64 strings.
pub(super) mod hidden {
    use serde::{Deserialize as _, Deserializer, Serializer};

    use super::{Sensitive, base64};

    pub(crate) fn serialize<S: Serializer>(key: &Sensitive, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&base64::encode(key.expose()))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Sensitive, D::Error> {
        let text = String::deserialize(from)?;
        let bytes = base64::decode(&text).map_err(serde::de::Error::custom)?;
        Ok(Sensitive::new(&bytes))
    }
}

/// An earlier name of [`PermissionDenied`].
#[deprecated(note = "use `PermissionDenied`")]
pub type Lacking = PermissionDenied;

/// An earlier name of [`Permission`].
#[deprecated(note = "use `Permission`")]
pub type Right = Permission;

#[cfg(test)]
mod tests;
