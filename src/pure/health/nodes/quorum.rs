//! What happens without a leader, and how to get one back.
//!
//! Nodes that reach no leader stop some of their tasks (`agent/fencing`), and cannot report that: the replicated state still
//! lists these tasks as running.

use std::collections::BTreeSet;
use std::net::IpAddr;

use swarm_domain::cluster::timing::Timing;
use swarm_domain::volume::lease::FencingMode;
use swarm_domain::{AssignmentSet, Service, Task};
use swarm_state::State;

use crate::facts::{HealthInputs, name_of};
use crate::problems::{Remedy, Risk};

/// The maximum number of services that a message lists by name; the others are only counted.
const MAX_NAMED_SERVICES: usize = 10;

/// The tasks that their nodes stop when they reach no leader: those of at-most-once services, and those whose cluster volumes
/// may move.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SelfFencingTasks {
    /// The names of the tasks' services.
    pub services: BTreeSet<String>,
    /// The number of the tasks that were last known to serve.
    pub running: u64,
}

impl SelfFencingTasks {
    /// Finds them among the assignments of one node.
    pub fn on_node(set: &AssignmentSet) -> Self {
        let mut found = Self::default();
        for task in set.tasks() {
            if let Some(version) = set.spec(task.service, task.spec) {
                let lease = |volume: &str| {
                    set.volume_leases().find(|it| it.volume == volume).map(|it| it.mode())
                };
                found.add(
                    &version.spec.name,
                    task,
                    FencingMode::of_task(task, &version.spec, lease, |it| it.is_fencing_exempt),
                );
            }
        }
        found
    }

    pub(crate) fn add_service(&mut self, state: &State, service: &Service) {
        let mut versions = state.specs.range((service.id, 0)..=(service.id, u64::MAX));
        let is_once = versions.any(|(_, version)| version.spec.is_once());
        let tasks = state.tasks_of(service.id).filter(|it| is_once || it.has_self_fencing_volume());
        for task in tasks.filter(|it| !state.is_on_unreachable_node(it)) {
            self.add(&service.name, task, state.fencing_of(task));
        }
    }

    fn add(&mut self, service: &str, task: &Task, fencing: Option<FencingMode>) {
        if task.is_live() && task.may_run() && fencing == Some(FencingMode::Leader) {
            self.services.insert(service.to_owned());
            self.running += u64::from(task.status.serves());
        }
    }

    /// Says what happens to containers while their nodes reach no leader.
    pub fn outlook(&self) -> String {
        if self.services.is_empty() {
            return "containers and DNS keep working".to_owned();
        }
        let mut names: Vec<_> = self.services.iter().take(MAX_NAMED_SERVICES).cloned().collect();
        if self.services.len() > names.len() {
            names.push(format!("{} more", self.services.len() - names.len()));
        }
        format!(
            "a node that has reached no leader for {} s stops the tasks that must never run twice, \
             until there is one again: {}; other containers and DNS keep working",
            Timing::DEFAULT.fence_timeout.as_secs(),
            names.join(", ")
        )
    }
}

/// Returns why the managers can store no change, as far as this manager knows. The replicated state cannot show that.
///
/// A log that refuses users' changes for lack of space counts, although an only manager may still have room to replace tasks:
/// that room is a few megabytes, on which no promise of a failover can rest.
pub fn why_no_commits(facts: &HealthInputs<'_>) -> Option<String> {
    let (local, state) = (facts.local, facts.state?);
    if local.has_leader == Some(false) {
        return Some("the managers have no leader".to_owned());
    }
    let own = state.node(local.node?).filter(|it| state.is_needed_to_commit(it))?;
    let write_error = local.log_disk.as_ref().and_then(|it| it.write_error.as_ref());
    let reason = write_error.or_else(|| local.unfit_reasons.first())?;
    Some(format!("the manager {} stores no changes: {reason}", own.title()))
}

pub(crate) fn alarm_text(facts: &HealthInputs<'_>) -> String {
    let mut fencing = SelfFencingTasks::default();
    if let Some(state) = facts.state {
        state.user_services().for_each(|service| fencing.add_service(state, service));
    }
    let outlook = fencing.outlook();
    let remedies: Vec<_> = remedies(facts).into_iter().map(|remedy| remedy.text).collect();
    match changed_address(facts) {
        Some(_) => format!("{}; {outlook}", remedies.join("; ")),
        None => format!(
            "this manager has no leader, so nothing can be changed: {}; {outlook}",
            remedies.join("; ")
        ),
    }
}

/// Returns the ways to get a leader, the safest first.
pub(crate) fn remedies(facts: &HealthInputs<'_>) -> Vec<Remedy> {
    let nodes = facts.state.iter().flat_map(|state| state.nodes.values());
    let voters: Vec<_> = nodes.filter(|node| node.is_voter()).map(|node| name_of(node)).collect();
    let (count, voters) = (voters.len(), voters.join(", "));
    if let Some(addr) = changed_address(facts) {
        return vec![Remedy::safe(format!(
            "run `swarm recover --manager ADDRESS` here with the current address of another \
             manager: this host's address has changed to {addr}, and too few of the {count} \
             managers ({voters}) are reachable at their known addresses"
        ))];
    }
    let recover = "if they are permanently lost, run `swarm recover` to continue with one manager, \
                   without the changes that it has not received";
    vec![
        Remedy::safe(format!("start managers until more than half of {count} ({voters}) are up")),
        Remedy { risk: Risk::LosesRecentWrites, text: recover.to_owned() },
    ]
}

/// Returns this manager's current IP address if it differs from the address in the cluster state, which the other
/// managers use to reach it.
fn changed_address(facts: &HealthInputs<'_>) -> Option<IpAddr> {
    let known = facts.state?.node(facts.local.node?)?.manager?.addr.ip();
    facts.local.addr.filter(|addr| *addr != known)
}

#[cfg(test)]
mod tests {
    use swarm_state::Precondition;
    use swarm_state::fixtures::{commit, put, small};

    use super::*;
    use crate::tests::{at, healthy_status, managers, voter};
    use crate::{LocalNodeStatus, RaftLogDiskSpace};

    #[test]
    fn a_fault_of_one_manager_stops_commits_only_if_the_quorum_needs_it() {
        let (mut one, three) = (small(), managers());
        commit(&mut one, vec![put(voter(1), Precondition::Any)]).0.unwrap();
        let stops = |local: LocalNodeStatus| {
            let facts = |state| HealthInputs { now: at(1), local: &local, state: Some(state) };
            [&one, &three].map(|it| why_no_commits(&facts(it)).is_some())
        };
        let log_disk = Some(RaftLogDiskSpace { free: 0, write_error: Some("full".to_owned()) });
        let unfit_reasons = vec!["stalled".to_owned()];
        assert_eq!(stops(healthy_status()), [false, false]);
        assert_eq!(stops(LocalNodeStatus { log_disk, ..healthy_status() }), [true, false]);
        assert_eq!(stops(LocalNodeStatus { unfit_reasons, ..healthy_status() }), [true, false]);
        let has_leader = Some(false);
        assert_eq!(stops(LocalNodeStatus { has_leader, ..healthy_status() }), [true, true]);
    }
}
