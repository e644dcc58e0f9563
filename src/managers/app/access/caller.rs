//! The authenticated identity behind a request, and its permission checks.

use std::sync::Arc;

use swarm_domain::access::{
    AccessRole, Account, AuthenticationError, ChangeAuthorRole, Permission, RoleGrant,
};
use swarm_domain::route::RouteLabelAuthorRole;
use swarm_domain::{ServiceId, ServiceSpec};
use swarm_state::{Change, State};

use super::audit::AuditActor;
use crate::error::Error;

/// The authenticated identity that makes a request.
#[derive(Clone, Debug, Default)]
pub enum Caller {
    /// An unauthenticated caller, who may change nothing.
    #[default]
    Anonymous,
    /// Root on the Unix socket, or this daemon itself.
    Root,
    /// A user who authenticated as this account.
    Account(Arc<Account>),
}

impl Caller {
    /// Whether the caller may do everything.
    pub fn is_admin(&self) -> bool {
        match self {
            Self::Anonymous => false,
            Self::Root => true,
            Self::Account(account) => account.is_admin(),
        }
    }

    /// Returns the role, admin or deployer, that is recorded as the author of the caller's changes.
    pub(crate) fn author(&self) -> ChangeAuthorRole {
        if self.is_admin() { ChangeAuthorRole::Admin } else { ChangeAuthorRole::Deployer }
    }

    /// Checks that the caller may send requests to an engine, which is equivalent to root access on its host.
    pub fn authorize_engine_access(&self) -> Result<(), Error> {
        if self.is_admin() {
            return Ok(());
        }
        let text = "only an admin may access the engine of a node, including its local networks: they \
             are not swarm objects";
        Err(Error::forbidden(text))
    }

    /// Checks that the caller has a cluster-wide permission. Use it for actions that bypass the authorization check on
    /// Raft proposals: actions on nodes, and changes that the daemon proposes under its own identity.
    pub(crate) fn authorize(&self, permission: Permission) -> Result<(), Error> {
        match self {
            Self::Anonymous => Err(Error::forbidden(AuthenticationError::Nobody.to_string())),
            Self::Root => Ok(()),
            Self::Account(account) => {
                let result = account.may(permission, None, None);
                result.map_err(|lacking| Error::forbidden(lacking.to_string()))
            }
        }
    }

    /// Applies an authorization rule to the caller's account. Root passes every rule.
    pub(crate) fn authorize_account(
        &self,
        rule: impl FnOnce(&Account) -> Result<(), String>,
    ) -> Result<(), Error> {
        match self {
            Self::Anonymous => Err(Error::forbidden(AuthenticationError::Nobody.to_string())),
            Self::Root => Ok(()),
            Self::Account(account) => rule(account).map_err(Error::forbidden),
        }
    }

    pub fn authorize_deploy(&self, state: &State, service: ServiceId) -> Result<(), Error> {
        match self {
            Self::Anonymous => {
                Err(Error::forbidden("permission denied: the request is not authenticated"))
            }
            Self::Root => Ok(()),
            Self::Account(account) => {
                let result =
                    account.may(Permission::Deploy, Some(state.labels_of_service(service)), None);
                result.map_err(|lacking| Error::forbidden(lacking.to_string()))
            }
        }
    }

    /// Checks that the caller may make these changes.
    pub(crate) fn authorize_changes(&self, state: &State, changes: &[Change]) -> Result<(), Error> {
        match self {
            Self::Root => Ok(()),
            Self::Anonymous => Err(Error::forbidden(AuthenticationError::Nobody.to_string())),
            Self::Account(account) => state.authorize(account, changes).map_err(Error::forbidden),
        }
    }

    /// Returns the role (such as admin or deployer) that determines which reverse proxy labels the caller may set in a
    /// service spec.
    pub(crate) fn route_author(&self, spec: &ServiceSpec) -> RouteLabelAuthorRole {
        match self {
            Self::Anonymous => RouteLabelAuthorRole::LabelScopedDeployer,
            Self::Root => RouteLabelAuthorRole::Admin,
            Self::Account(account) => RouteLabelAuthorRole::of(account, spec),
        }
    }

    pub(crate) fn account(&self) -> Option<&Account> {
        match self {
            Self::Anonymous | Self::Root => None,
            Self::Account(account) => Some(account),
        }
    }

    /// Returns the name of the caller's account; "" for root.
    pub fn name(&self) -> &str {
        match self {
            Self::Anonymous | Self::Root => "",
            Self::Account(account) => &account.name,
        }
    }
}

/// The origin of a change: the caller, the actor for the audit log, and the idempotency key. The default is anonymous and
/// may change nothing.
#[derive(Clone, Debug, Default)]
pub struct ChangeOrigin {
    pub caller: Caller,
    /// The caller as recorded in the audit log; `None` for changes that the daemon makes on its own.
    pub actor: Option<AuditActor>,
    /// The client's idempotency key, which makes it safe to retry the request.
    pub key: Option<String>,
    /// The ID that the client asks for the object that it creates (`imported_ids`).
    pub import_id: Option<String>,
}

impl ChangeOrigin {
    /// Limits an admin to the role of a stack's deployers, for a dry run whose denials need no audit record. Other callers keep
    /// their own roles.
    #[must_use]
    pub fn as_deployer_of(&self, stack: &str) -> Self {
        if !self.caller.is_admin() {
            return self.clone();
        }
        let grant =
            RoleGrant { stack: Some(stack.to_owned()), ..RoleGrant::of(AccessRole::Deployer) };
        let account = Account {
            name: self.caller.name().to_owned(),
            grants: vec![grant],
            ..Account::default()
        };
        Self { caller: Caller::Account(Arc::new(account)), ..Self::default() }
    }

    /// Returns the requester for changes that the daemon makes on its own, or to complete an action that it has already
    /// authorized.
    pub fn daemon() -> Self {
        Self { caller: Caller::Root, ..Self::default() }
    }

    /// Returns the name under which the audit log knows the caller.
    pub(crate) fn author(&self) -> &str {
        self.actor.as_ref().map_or_else(|| self.caller.name(), |actor| &actor.who)
    }
}
