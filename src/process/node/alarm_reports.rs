//! Reports the alarms that only this node can detect to the managers.

use std::time::Duration;

use swarm_api::NodeDiagnostics;
use swarm_domain::node::ReportedAlarm;
use swarm_domain::volume::fault::DiskFault;
use swarm_health::HealthInputs;
use swarm_raft::{LeaderIneligibilityReason, RaftMemberHealth, Store};

use super::membership::NodeHandle;

/// The interval between checks of this node's alarms and resources.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// The number of alarm checks after which the messages of alarms that are still firing are updated. This is done rarely
/// because the messages contain changing numbers, and every update is a write to the Raft log.
const CHECKS_PER_TEXT_REFRESH: u64 = 20;

/// Reports this node's alarms for as long as the daemon runs.
pub async fn report(node: NodeHandle) {
    let clock = &node.inner.env.clock;
    let mut reported: Vec<ReportedAlarm> = Vec::new();
    for check in (0..CHECKS_PER_TEXT_REFRESH).cycle() {
        clock.tick(POLL_INTERVAL).await;
        let NodeDiagnostics { local, raft, .. } = node.collect_vitals();
        let view = node.inner.store.borrow().as_ref().map(Store::view);
        let facts = HealthInputs { now: clock.now(), local: &local, state: view.as_deref() };
        let alarms = swarm_health::alarms_to_report(&facts);
        let key = |it: &ReportedAlarm| (it.name.clone(), it.subject.clone());
        if check == 0 || alarms.iter().map(key).ne(reported.iter().map(key)) {
            reported = alarms;
        }
        if let Some(agent) = &node.inner.parts.borrow().agent {
            agent.report_alarms(reported.clone());
            agent.set_raft_log_fault(raft.as_ref().and_then(log_fault));
        }
    }
}

fn log_fault(raft: &RaftMemberHealth) -> Option<DiskFault> {
    if raft.space_error.is_some() {
        return Some(DiskFault::Full);
    }
    raft.unfit_reasons.contains(&LeaderIneligibilityReason::Disk).then_some(DiskFault::Hung)
}
