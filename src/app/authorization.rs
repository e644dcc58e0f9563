//! Role-based access control: authorizes an API request by the permission that it requires and the objects that it
//! concerns.

use super::{Caller, Error, ErrorKind, accounts, lookup, slots};
use crate::domain::Labels;
use crate::domain::access::{Account, NO_LABELS, Permission};
use crate::state::State;

/// The objects to which a request's required permission applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PermissionScope {
    /// The whole cluster.
    Swarm,
    /// All objects of a kind; each is authorized separately, by its stack.
    Each(ResourceKind),
    /// The object that the path names.
    One(ResourceKind),
}

/// The kinds of objects that belong to stacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResourceKind {
    Service,
    Task,
    Secret,
    Config,
    Network,
    /// A service or one of its tasks, as `/api` names them.
    Container,
}

/// Checks that an account may make a request; `id` is the request's reference to the object.
///
/// # Errors
/// [`ErrorKind::Forbidden`] with the missing permission, or the lookup error if the object does not exist.
pub(crate) fn authorize(
    state: &State,
    account: &Account,
    (permission, scope): (Permission, PermissionScope),
    id: &str,
) -> Result<(), Error> {
    if account.may(permission, None, None).is_ok() {
        return Ok(());
    }
    let result = match scope {
        PermissionScope::Swarm => account.may(permission, None, None),
        PermissionScope::Each(_) => account.may_somewhere(permission),
        PermissionScope::One(kind) => account.may(permission, Some(labels(state, kind, id)?), None),
    };
    result.map_err(|lacking| Error::forbidden(lacking.to_string()))
}

/// Returns the reason why the named account may not make a request; `None` if it may.
pub(crate) fn denial_reason(
    state: &State,
    caller: &Caller,
    name: &str,
    call: (Permission, PermissionScope),
    id: &str,
) -> Result<Option<String>, Error> {
    caller.authorize(Permission::Admin)?;
    let access = accounts::access(state);
    let account = access.account(name).map_err(Error::invalid)?;
    match authorize(state, account, call, id) {
        Ok(()) if account.disabled => {
            Ok(Some(format!("{name} is disabled: `swarm user enable {name}`")))
        }
        Ok(()) => Ok(None),
        Err(error) if error.kind == ErrorKind::Forbidden => Ok(Some(error.message)),
        Err(error) => Err(error),
    }
}

/// Returns the labels of the object that `text` refers to; a task has the labels of its service.
pub(crate) fn labels<'a>(
    state: &'a State,
    kind: ResourceKind,
    text: &str,
) -> Result<&'a Labels, Error> {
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
pub(crate) fn named_service(
    state: &State,
    scope: PermissionScope,
    id: &str,
) -> Option<crate::domain::ServiceId> {
    match scope {
        PermissionScope::One(ResourceKind::Service) => Some(lookup::service(state, id).ok()?.id),
        PermissionScope::One(ResourceKind::Task) => Some(lookup::task(state, id).ok()?.service),
        PermissionScope::One(ResourceKind::Container) => {
            Some(slots::find(state, id).ok()?.service.id)
        }
        _ => None,
    }
}
