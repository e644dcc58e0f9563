//! Alarms that only the affected node can detect. The node publishes them to all managers in its node description.

use swarm_domain::Node;
use swarm_domain::node::{Reachability, ReportedAlarm};

use crate::alarm::{Alarm, AlarmName, local_alarms};
use crate::facts::{HealthInputs, name_of};

/// The alarms that a node reports to the managers: they endanger data, routes or the node's membership, and cannot be
/// derived from the replicated state.
const REPORTED: [AlarmName; 11] = [
    AlarmName::ManagerWithoutVote,
    AlarmName::SocketStale,
    AlarmName::EngineSwarmMode,
    AlarmName::ProxyDown,
    AlarmName::NodeBroken,
    AlarmName::DiskFull,
    AlarmName::IdentityTwice,
    AlarmName::CertificateExpiring,
    AlarmName::DiskLow,
    AlarmName::LogLarge,
    AlarmName::BackupOverdue,
];

/// Returns the alarm conditions that this node reports to the managers. Each manager decides on its own when a condition
/// has lasted long enough to raise an alarm.
pub fn alarms_to_report(facts: &HealthInputs<'_>) -> Vec<ReportedAlarm> {
    let found = local_alarms(facts).into_iter().filter(|alarm| REPORTED.contains(&alarm.name));
    let report = |Alarm { name, subject, text }| {
        let subject = if name == AlarmName::IdentityTwice { subject } else { String::new() };
        ReportedAlarm { name: name.as_str().to_owned(), subject, text }
    };
    found.map(report).collect()
}

/// Returns the alarms that a node has reported. Reports of a node that is down are stale and ignored; such a node has its
/// own alarm.
pub(crate) fn of_node(node: &Node) -> impl Iterator<Item = Alarm> {
    let is_current = node.status.reachability == Reachability::Reachable;
    let described = node.description.iter().filter(move |_| is_current);
    described.flat_map(|it| &it.alarms).filter_map(|reported| {
        let name = REPORTED.into_iter().find(|name| name.as_str() == reported.name)?;
        // Only a leader can report an alarm about another node.
        let subject = match name {
            AlarmName::IdentityTwice => node.manager.map(|_| reported.subject.clone())?,
            _ => name_of(node),
        };
        Some(Alarm { name, subject, text: reported.text.clone() })
    })
}

#[cfg(test)]
mod tests {
    use swarm_domain::Timestamp;
    use swarm_state::fixtures::{commit, node, node_id, put, small};
    use swarm_state::{Precondition, State};

    use super::*;
    use crate::alerts::{AlertEvaluator, UsageSample};
    use crate::{DataDiskFreeSpace, LocalNodeStatus, alarms};

    /// A cluster whose worker `n2` has reported the alarms of these facts.
    fn reported_by_worker(local: &LocalNodeStatus, reachability: Reachability) -> State {
        let (mut state, mut worker) = (small(), node(2));
        let reports = alarms_to_report(&HealthInputs { now: Timestamp(0), local, state: None });
        worker.description.as_mut().unwrap().alarms = reports;
        worker.status.reachability = reachability;
        commit(&mut state, vec![put(worker, Precondition::Any)]).0.unwrap();
        state
    }

    fn seen_by_manager(state: &State) -> Vec<String> {
        let local = LocalNodeStatus { node: Some(node_id(1)), ..LocalNodeStatus::default() };
        let found = alarms(&HealthInputs { now: state.clock, local: &local, state: Some(state) });
        found.iter().map(|it| format!("{}/{}", it.name.as_str(), it.subject)).collect()
    }

    fn full_disk() -> LocalNodeStatus {
        let data_disk = Some(DataDiskFreeSpace { path: "/var/lib/docker".to_owned(), free: 0 });
        LocalNodeStatus { data_disk, ..LocalNodeStatus::default() }
    }

    #[test]
    fn managers_show_reported_alarms_while_the_node_is_up() {
        let local = LocalNodeStatus {
            backup_overdue: Some("none since Monday".to_owned()),
            has_clock_stepped: true,
            duplicate_identities: [node_id(3)].into(),
            ..full_disk()
        };
        let up = reported_by_worker(&local, Reachability::Reachable);
        assert_eq!(seen_by_manager(&up), ["disk-full/n2", "backup-overdue/n2"]);
        let down = reported_by_worker(&local, Reachability::Unreachable);
        assert_eq!(seen_by_manager(&down), ["node-down/n2"]);
    }

    #[test]
    fn managers_show_the_failing_reverse_proxy_of_a_worker() {
        let proxy_error = Some("its process exits".to_owned());
        let local = LocalNodeStatus { proxy_error, ..LocalNodeStatus::default() };
        let state = reported_by_worker(&local, Reachability::Reachable);
        assert_eq!(seen_by_manager(&state), ["proxy-down/n2"]);
    }

    #[test]
    fn a_full_disk_fires_the_disk_alert_without_a_measurement() {
        let state = reported_by_worker(&full_disk(), Reachability::Reachable);
        let (mut watch, usage) = (AlertEvaluator::default(), UsageSample::default());
        assert_eq!(watch.evaluate(&state, &usage, Timestamp(0)), []);
        let firing = watch.evaluate(&state, &usage, Timestamp(3_600_000_000_000));
        let fired: Vec<_> = firing.iter().map(|it| (&*it.cause.alert, &*it.name)).collect();
        assert_eq!(fired, [("disk", "n2")]);
    }
}
