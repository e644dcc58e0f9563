//! The hint for a drain that waits for a service's disruption budget.

use std::collections::BTreeMap;

use swarm_domain::ServiceId;
use swarm_domain::node::Availability;
use swarm_state::State;

use crate::facts::name_of;

/// Returns a hint for each service whose budget keeps one of its tasks on a drained node.
pub(crate) fn budget_hints(state: &State) -> BTreeMap<ServiceId, String> {
    let mut hints = BTreeMap::new();
    for node in state.nodes.values().filter(|it| it.spec.availability == Availability::Drain) {
        for task in state.tasks_on(node.id) {
            if !hints.contains_key(&task.service) && state.disruption_budget_wait(task).is_some() {
                let reason = state.task_relocation(task).reason;
                let text =
                    format!("its task stays on the drained node {}: {reason}", name_of(node));
                hints.insert(task.service, text);
            }
        }
    }
    hints
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use swarm_domain::TaskState;
    use swarm_state::Precondition;
    use swarm_state::fixtures::{commit, placed, put, service, version};

    use super::*;
    use crate::tests::{at, healthy_status, managers, voter};
    use crate::{HealthInputs, report};

    #[test]
    fn the_report_shows_a_drain_for_as_long_as_it_waits_for_a_budget() {
        let hints = |replicas: u64, required: &str| {
            let spec = json!({
                "Labels": {"swarm.disruption.min-available": required},
                "Mode": {"Replicated": {"Replicas": replicas}},
            });
            let (mut state, mut drained) = (managers(), voter(1));
            drained.spec.availability = Availability::Drain;
            let changes = vec![
                put(version(1, 2, serde_json::from_value(spec).unwrap()), Precondition::Any),
                put(service(1, 2), Precondition::Any),
                put(placed(2, 1, 2, TaskState::Running), Precondition::Any),
                put(drained, Precondition::Any),
            ];
            commit(&mut state, changes).0.unwrap();
            let facts =
                HealthInputs { now: at(100), local: &healthy_status(), state: Some(&state) };
            let hints = report(&facts, &[]).cluster.unwrap().hints;
            hints.into_iter().map(|it| it.text).collect::<String>()
        };
        let (waits, blocked) = (hints(3, "2"), hints(2, "2"));
        assert!(waits.contains("node n1: the drain waits for the disruption budget"), "{waits}");
        assert!(blocked.contains("never allows a task to stop"), "{blocked}");
        assert_eq!(hints(2, "1"), "");
    }
}
