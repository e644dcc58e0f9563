//! The alarm for a manager that has no vote, with which the swarm survives fewer failures than its users think.

use swarm_domain::node::advice::{DISK_BEFORE_PROMOTION, REPLACE_NODE};
use swarm_domain::node::{Membership, Node, Reachability, Role};
use swarm_domain::text::advice::CommandHost::ThatNode;
use swarm_state::State;

use crate::alarm::{Alarm, AlarmName};
use crate::facts::{LocalNodeStatus, NodeLifecyclePhase, name_of};

/// Returns the alarm for a node that should vote and does not. One that is down or behind NAT has an alarm of its own.
pub(crate) fn alarm(state: &State, node: &Node) -> Option<Alarm> {
    let is_behind_nat = node.description.as_ref().is_some_and(|it| it.nat_addr.is_some());
    if node.spec.role != Role::Manager
        || node.is_voter()
        || node.status.reachability == Reachability::Unreachable
        || is_behind_nat && node.manager.is_some()
    {
        return None;
    }
    // There are none until the first leader has recorded the members.
    let tolerated = state.voters().count().checked_sub(1)? / 2;
    let reason = match node.manager {
        Some(it) if it.silent => format!("the leader does not reach it at {}", it.addr),
        Some(it) if it.membership == Membership::Learner => {
            "it has not received the whole log yet".to_owned()
        }
        Some(_) | None => "it has not joined the other managers".to_owned(),
    };
    let text = format!(
        "{reason}, so the swarm tolerates the loss of {tolerated} of the others: check its daemon \
         (`swarm status` {ThatNode}) and TCP port 2377, or make it a worker with `swarm node demote {}`",
        node.id
    );
    Some(Alarm { name: AlarmName::ManagerWithoutVote, subject: name_of(node), text })
}

/// Returns the alarm for a worker that the managers list as one of them. A node joins them only with a manager's certificate,
/// and gets a worker's only after it has left them.
pub(crate) fn old_disk(local: &LocalNodeStatus) -> Option<(AlarmName, String)> {
    (local.phase == NodeLifecyclePhase::Worker && local.listed_role == Some(Role::Manager)).then(
        || (AlarmName::ManagerWithoutVote, format!("{DISK_BEFORE_PROMOTION}: {REPLACE_NODE}")),
    )
}

#[cfg(test)]
mod tests {
    use swarm_domain::node::ManagerStatus;
    use swarm_state::Precondition;
    use swarm_state::fixtures::{commit, node_id, put};

    use super::*;
    use crate::indicators::{HealthLevel, Indicators};
    use crate::tests::{at, healthy_status, managers, voter};
    use crate::{AlarmTracker, HealthInputs, alarms, alarms_to_report, report};

    /// Two voters, and the manager n3 in the given state.
    fn with_third(manager: Option<ManagerStatus>) -> State {
        let (mut state, third) = (managers(), Node { manager, ..voter(3) });
        commit(&mut state, vec![put(third, Precondition::Any)]).0.unwrap();
        state
    }

    #[test]
    fn a_manager_without_a_vote_is_not_counted_and_raises_an_alarm_if_that_lasts() {
        for (membership, silent, reason) in [
            (Some(Membership::Learner), true, "the leader does not reach it at 192.0.2.3:2377"),
            (Some(Membership::Learner), false, "it has not received the whole log"),
            (Some(Membership::None), false, "it has not joined"),
            (None, false, "it has not joined"),
        ] {
            let known = voter(3).manager.zip(membership);
            let manager = known.map(|(it, membership)| ManagerStatus { membership, silent, ..it });
            let (state, local) = (with_third(manager), healthy_status());
            let facts = HealthInputs { now: at(100), local: &local, state: Some(&state) };
            let mut tracker = AlarmTracker::default();
            assert_eq!(tracker.update(at(70), alarms(&facts)), [], "every new manager begins so");
            tracker.update(at(100), alarms(&facts));
            let raised = tracker.raised();
            let report = report(&facts, &raised);
            let [problem] = &report.problems[..] else { panic!("{report:?}") };
            assert_eq!(problem.title, "the manager n3 has no vote");
            let text = &problem.findings[0].text;
            assert!(text.starts_with(reason) && text.contains("loss of 0 of"), "{text}");
            let counts = report.cluster.as_ref().unwrap();
            assert_eq!((counts.managers_reachable, counts.quorum), (2, 2));
            let nodes = Indicators::new(&facts, &raised, &report, &|_| true).nodes;
            assert_eq!(nodes[&node_id(3)].level, HealthLevel::Warning);
        }
    }

    #[test]
    fn a_manager_without_a_vote_does_not_stand_in_for_a_drained_one() {
        let membership = Membership::Learner;
        let state = with_third(voter(3).manager.map(|it| ManagerStatus { membership, ..it }));
        let left = |number| state.managers_without(state.node(node_id(number)).unwrap());
        assert_eq!(left(1).map(|it| (it.reachable_others, it.total)), Some((1, 2)));
        assert_eq!(left(3), None);
    }

    #[test]
    fn a_node_whose_disk_is_older_than_its_promotion_tells_its_user_and_the_managers() {
        let local = LocalNodeStatus {
            phase: NodeLifecyclePhase::Worker,
            listed_role: Some(Role::Manager),
            ..healthy_status()
        };
        let facts = HealthInputs { now: at(100), local: &local, state: None };
        let [alarm] = &alarms(&facts)[..] else { panic!("not one alarm") };
        assert!(alarm.text.contains("older than its promotion"), "{alarm:?}");
        assert_eq!(alarms_to_report(&facts)[0].name, "manager-without-vote");
    }
}
