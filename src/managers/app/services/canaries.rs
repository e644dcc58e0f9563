//! Applies the changes of a service to its managed canary in the same commit.

use swarm_domain::access::swarm_api::binds_socket;
use swarm_domain::labels::{API, PRIORITY, TOLERATE};
use swarm_domain::{Service, ServiceSpec};
use swarm_state::{Change, State};

use crate::error::Error;
use crate::{RequestStateSnapshot, services};

/// The labels with which an admin grants a service privileges. Changes to these labels are also applied to the service's
/// managed canary (the canary service that the cluster manages for it).
const PRIVILEGE_LABELS: [&str; 3] = [API, PRIORITY, TOLERATE];

/// Returns the state change that removes the canary service which the cluster manages for a service, if there is one.
pub(crate) fn removal(state: &State, primary: &Service) -> Option<Change> {
    state.managed_canary(&primary.name).map(|canary| services::removal(canary))
}

/// What the rollback of a service does to the canary that the cluster manages for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CanaryAfterRollback {
    Removed,
    /// The canary stays, as in an update.
    Kept,
}

impl CanaryAfterRollback {
    /// Returns the changes to the canary of a service that returns to the spec `restored`, and a warning if it is removed.
    pub(crate) fn changes(
        self,
        target: &services::ServiceBeforeUpdate,
        restored: &ServiceSpec,
    ) -> Result<(Vec<Change>, Option<String>), Error> {
        let name = &target.service.name;
        match (self, target.read.view.managed_canary(name)) {
            (Self::Removed, Some(canary)) => {
                let warning =
                    format!("the rollback of {name} has removed its canary {}", canary.name);
                Ok((vec![services::removal(canary)], Some(warning)))
            }
            _ => Ok((privilege_changes(&target.read, target.spec(), restored)?, None)),
        }
    }
}

/// Whether a name or an ID refers to a managed canary that is being removed together with its primary service. A client
/// that removes both, one after the other, must not get an error.
pub(crate) fn is_removed_with_primary(state: &State, text: &str) -> bool {
    let is_meant = |it: &Service| it.name == text || it.id.to_string().starts_with(text);
    let removed = state.services.values().filter(|it| it.removing && is_meant(it));
    let mut primaries = removed.filter_map(|it| state.current_spec(it)?.managed_canary_of());
    primaries.any(|name| state.service_named(&name).is_none_or(|it| it.removing))
}

/// Returns the state changes that copy updated privilege labels ([`PRIVILEGE_LABELS`]) from a service to the canary
/// service which the cluster manages for it.
pub(crate) fn privilege_changes(
    read: &RequestStateSnapshot,
    before: &ServiceSpec,
    after: &ServiceSpec,
) -> Result<Vec<Change>, Error> {
    let is_changed = |key: &&str| before.labels.get(*key) != after.labels.get(*key);
    let changed: Vec<&str> = PRIVILEGE_LABELS.into_iter().filter(is_changed).collect();
    let Some(canary) = read.view.managed_canary(&after.name).filter(|_| !changed.is_empty()) else {
        return Ok(Vec::new());
    };
    let mut spec = ServiceSpec::clone(&services::current_version(read, canary)?.spec);
    let had_role = spec.api_role().is_some();
    for key in changed {
        spec.labels.remove(key);
        spec.labels.extend(after.labels.get(key).map(|value| (key.to_owned(), value.clone())));
    }
    // A mount of the socket that only the role has made harmless goes with the role.
    if after.api_role().is_none() && !after.mounts_socket() && had_role {
        spec.task_template.containers_mut().for_each(|it| it.mounts.retain(|it| !binds_socket(it)));
    }
    let (next, version) = services::with_new_spec(read, canary, spec)?;
    Ok(services::with_precondition(next, version, canary.meta.spec_revision))
}
