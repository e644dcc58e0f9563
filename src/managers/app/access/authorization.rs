//! Role-based access control: authorizes an API request by the permission that it requires and the objects that it
//! concerns.

use std::sync::Arc;

use swarm_domain::access::{Account, AccountOrigin, NO_LABELS, Permission, SHARED};
use swarm_domain::task::Slot;
use swarm_domain::{Labels, ServiceId};
use swarm_state::{Change, Object, Precondition, State, VolumeOperation};

use super::{accounts, remote_access};
use crate::services::slots;
use crate::{Caller, Error, ErrorKind, lookup};

/// The objects to which a request's required permission applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PermissionScope {
    /// The request needs its permission for the whole cluster.
    Swarm,
    /// The request covers all objects of one kind. The permission is checked for each object separately, against the
    /// stack that the object belongs to.
    Each(ResourceKind),
    /// The request needs its permission for the one object that its URL path names.
    One(ResourceKind),
    /// The request returns a report on the whole cluster, from which the handler omits what the caller may not see.
    Filtered,
    /// The request operates on a volume and needs its permission for the volume that its URL path names. If the volume is
    /// named in the request body instead, the application layer checks the permission.
    Volume(VolumeOperation),
    /// The request runs commands in a container. The handler checks the permission once it has resolved the container.
    Exec,
    /// The request runs a one-off task of the service that its URL path names. The application layer also requires a grant
    /// with the exec option.
    OneOffTask,
    /// The request needs its permission for all objects of the stack that it names.
    Stack,
}

/// The kinds of objects that belong to stacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResourceKind {
    Service,
    Task,
    Secret,
    Config,
    Network,
    /// A service or one of its tasks, which the REST API below `/api` calls a container.
    Container,
}

/// Checks that an account may make an API request. `id` is the name or ID of the object that the request is about. Fails with
/// [`ErrorKind::Forbidden`] with the missing permission, or the lookup error if the object does not exist.
pub fn authorize(
    state: &State,
    account: &Account,
    permission: Permission,
    scope: PermissionScope,
    id: &str,
) -> Result<(), Error> {
    let require = |labels| account.may(permission, labels, None).map_err(|it| it.to_string());
    let require_somewhere = || {
        let is_granted =
            matches!(account.origin, AccountOrigin::Stored | AccountOrigin::Provider(_));
        let hint = if is_granted && permission == Permission::Deploy {
            "; add `--stack STACK` to limit the role to one stack"
        } else {
            ""
        };
        account.may_somewhere(permission).map_err(|denied| format!("{denied}{hint}"))
    };
    let result = match scope {
        PermissionScope::Swarm => require(None),
        PermissionScope::Each(_) | PermissionScope::Filtered => require_somewhere(),
        PermissionScope::One(_) if require(None).is_ok() => Ok(()),
        PermissionScope::One(kind) => match labels(state, kind, id)? {
            labels if permission == Permission::Read && is_shared(kind, labels) => {
                require_somewhere()
            }
            labels => require(Some(labels)),
        },
        PermissionScope::Volume(_) if id.is_empty() => require_somewhere(),
        PermissionScope::Volume(operation) => {
            state.authorize_volume_operation(account, operation, id)
        }
        PermissionScope::Stack => account.may_in_stack(permission, id).map_err(|it| it.to_string()),
        PermissionScope::OneOffTask => {
            return authorize(
                state,
                account,
                permission,
                PermissionScope::One(ResourceKind::Service),
                id,
            );
        }
        PermissionScope::Exec if id.is_empty() => account.may_exec(None),
        PermissionScope::Exec => match state
            .service_named(id)
            .and_then(|it| state.spec(it.id, it.current))
        {
            Some(version) => state.authorize_one_off(account, version, Slot::Number(1)),
            None => state.authorize_exec(account, remote_access::task_with_container(state, id)?),
        },
    };
    result.map_err(Error::forbidden)
}

/// Whether an admin has shared an object with all stacks. Every account may see such an object, in order to use it.
pub fn is_shared(kind: ResourceKind, labels: &Labels) -> bool {
    matches!(kind, ResourceKind::Secret | ResourceKind::Config | ResourceKind::Network)
        && labels.contains_key(SHARED)
}

/// Returns the reason why the named account may not make a request; `None` if it may. Only admins may ask about
/// other accounts.
pub fn denial_reason(
    state: &State,
    caller: &Caller,
    name: &str,
    permission: Permission,
    scope: PermissionScope,
    id: &str,
) -> Result<Option<String>, Error> {
    let access = accounts::access(state);
    let account = match caller {
        Caller::Account(own) if own.name == name => &**own,
        Caller::Account(_) | Caller::Root | Caller::Anonymous => {
            caller.authorize(Permission::Admin)?;
            access.account(name).map_err(Error::invalid)?
        }
    };
    match authorize(state, account, permission, scope, id)
        .and_then(|()| authorize_content(state, account, permission, scope, id))
    {
        Ok(()) if account.disabled => {
            Ok(Some(format!("{name} is disabled: `swarm user enable {name}`")))
        }
        Ok(()) => Ok(None),
        Err(error) if error.kind == ErrorKind::Forbidden => Ok(Some(error.message)),
        Err(error) => Err(error),
    }
}

/// Whether the caller may make a request, by the same checks as `swarm can`.
pub fn is_allowed(
    state: &State,
    caller: &Caller,
    permission: Permission,
    scope: PermissionScope,
    id: &str,
) -> bool {
    match caller {
        Caller::Anonymous => false,
        Caller::Root => true,
        Caller::Account(account) => {
            authorize(state, account, permission, scope, id).is_ok()
                && authorize_content(state, account, permission, scope, id).is_ok()
        }
    }
}

/// Runs, ahead of time, the authorization checks that normally run only when a change to a service is proposed through
/// Raft. For example, these checks deny any change to a service to which an admin has granted host access.
fn authorize_content(
    state: &State,
    account: &Account,
    permission: Permission,
    scope: PermissionScope,
    id: &str,
) -> Result<(), Error> {
    if (permission, scope) != (Permission::Deploy, PermissionScope::One(ResourceKind::Service)) {
        return Ok(());
    }
    let object = Object::Service(Arc::clone(lookup::service(state, id)?));
    let unchanged = Change::Put { object, expect: Precondition::Present };
    state.authorize(account, &[unchanged]).map_err(Error::forbidden)
}

/// Returns the labels of the object with the given name or ID. For a task, returns the labels of its service.
pub fn labels<'a>(state: &'a State, kind: ResourceKind, text: &str) -> Result<&'a Labels, Error> {
    Ok(match kind {
        ResourceKind::Service => state.labels_of_service(lookup::service(state, text)?.id),
        ResourceKind::Task => state.labels_of_service(lookup::task(state, text)?.service),
        ResourceKind::Container => state.labels_of_service(slots::find(state, text)?.service.id),
        ResourceKind::Secret => &lookup::secret(state, text)?.spec.labels,
        ResourceKind::Config => &lookup::config(state, text)?.spec.labels,
        ResourceKind::Network => {
            let id = lookup::network(state, text)?;
            state.networks.get(&id).map_or(NO_LABELS, |it| &it.labels)
        }
    })
}

/// Returns the service that a request names, directly or by one of its tasks.
pub fn named_service(state: &State, scope: PermissionScope, id: &str) -> Option<ServiceId> {
    match scope {
        PermissionScope::One(ResourceKind::Service) | PermissionScope::OneOffTask => {
            Some(lookup::service(state, id).ok()?.id)
        }
        PermissionScope::One(ResourceKind::Task) => Some(lookup::task(state, id).ok()?.service),
        PermissionScope::One(ResourceKind::Container) => {
            Some(slots::find(state, id).ok()?.service.id)
        }
        _ => None,
    }
}
