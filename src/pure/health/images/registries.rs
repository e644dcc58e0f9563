//! Alarms for registries that reject the credentials of services. An expired password is noticed only when a node pulls
//! an image.

use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::container::registry::{display_name, is_auth_error, registry_of};
use swarm_domain::{Service, TaskState, TaskStatus};
use swarm_state::State;

use crate::alarm::{Alarm, AlarmName};
use crate::services::service_health;

/// Returns an alarm for each registry that denies image pulls for services with missing tasks.
pub(crate) fn alarms(state: &State) -> Vec<Alarm> {
    let mut refused: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    let mut reasons: BTreeMap<&str, String> = BTreeMap::new();
    for service in state.user_services().filter(|service| may_be_denied(state, service)) {
        let status = service_health(state, service);
        let Some(spec) = state.current_spec(service) else { continue };
        if status.lacks_tasks() && is_auth_error(&status.reason) {
            let registry = registry_of(&spec.task_template.container_spec.image);
            refused.entry(registry).or_default().insert(&service.name);
            reasons.entry(registry).or_insert(status.reason);
        }
    }
    let alarm = |(registry, services): (&str, BTreeSet<&str>)| {
        let name = display_name(registry);
        let services = services.into_iter().collect::<Vec<_>>().join(", ");
        let reason = reasons.get(registry).map(String::as_str).unwrap_or_default();
        Alarm {
            name: AlarmName::RegistryRefuses,
            subject: name.to_owned(),
            text: format!(
                "this registry denies access to the images of {services} (401: {reason}): run \
                 `docker login {name}`, then `swarm login {name}`"
            ),
        }
    };
    refused.into_iter().map(alarm).collect()
}

/// Whether a task of a service reports denied access. That is cheaper to check than the service's progress.
fn may_be_denied(state: &State, service: &Service) -> bool {
    state.tasks_of(service.id).any(|task| {
        let TaskStatus { state, error, message, .. } = &task.status;
        match error.is_empty() {
            true => {
                *state > TaskState::Assigned
                    && *state < TaskState::Running
                    && is_auth_error(message)
            }
            false => is_auth_error(error),
        }
    })
}

#[cfg(test)]
mod tests {
    use swarm_domain::ServiceSpec;
    use swarm_state::Precondition;
    use swarm_state::fixtures::{commit, placed, put, service, small, version};

    use super::*;

    #[test]
    fn expired_password_raises_an_alarm_that_lists_the_services() {
        let refusals_for = |error: &str| {
            let mut state = small();
            let mut spec = ServiceSpec::default();
            "r.io/app:1".clone_into(&mut spec.task_template.container_spec.image);
            let mut task = placed(1, 1, 1, TaskState::Rejected);
            task.status = TaskStatus { error: error.to_owned(), ..task.status };
            let changes = vec![
                put(service(1, 2), Precondition::Any),
                put(version(1, 2, spec), Precondition::Absent),
                put(task, Precondition::Any),
            ];
            commit(&mut state, changes).0.unwrap();
            alarms(&state)
        };
        let alarms = refusals_for("No such image: r.io/app:1 (could not be pulled: unauthorized)");
        assert_eq!((alarms.len(), alarms[0].subject.as_str()), (1, "r.io"));
        for words in ["web1", "unauthorized", "`swarm login r.io`"] {
            assert!(alarms[0].text.contains(words), "{}", alarms[0].text);
        }
        assert_eq!(refusals_for("manifest unknown"), []);
    }
}
