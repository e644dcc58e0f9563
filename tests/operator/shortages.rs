//! Hosts that are short of a resource amid the operator's commands. They stay so, and no task may wait for that.

use swarm_domain::node::degradation::DegradationKind;
use swarm_state::scheduling::explain::PlacementExplanation;
use swarm_state::{Change, View};

use super::cluster::TestCluster;
use super::commands::{Command, Random};
use super::failover::sequence_with_failover;
use super::hosts::{HOSTS, host_id};
use super::{check_sequences, chosen_seeds};

const SHORTAGE: &str = "the host has run out of memory";

impl TestCluster {
    pub(super) async fn begin_shortage(&self, host: usize) {
        let view = self.view();
        let node = view.node(host_id(host)).unwrap();
        let mut description = Box::new(node.description.clone().unwrap());
        SHORTAGE.clone_into(&mut description.degraded);
        description.degraded_kind = Some(DegradationKind::Shortage);
        let addr = node.status.addr.unwrap();
        self.commit(vec![Change::ReportNode { node: node.id, description, addr }]).await;
    }
}

/// Checks that the scheduler gives a shortage as no reason against any node.
pub(super) fn check_no_node_is_excluded(view: &View) -> Result<(), String> {
    for service in view.services.values() {
        let explanation = format!("{:?}", PlacementExplanation::of(view, service));
        if explanation.contains(SHORTAGE) {
            return Err(format!("a shortage excludes a node: {explanation}"));
        }
    }
    Ok(())
}

/// A sequence with failover, in whose first half one host after the other becomes short.
fn sequence_with_shortages(seed: u64) -> Vec<Command> {
    let (mut random, mut commands) = (Random(seed), sequence_with_failover(seed));
    for host in 0..HOSTS {
        commands.insert(random.below(commands.len() / 2), Command::Shortage(host));
    }
    commands
}

#[test]
fn services_run_and_volumes_fail_over_although_all_hosts_are_short() {
    let successes = check_sequences(chosen_seeds().unwrap_or(0..20), sequence_with_shortages);
    assert!(successes.get("failover") >= Some(&3), "volumes rarely fail over: {successes:?}");
}
