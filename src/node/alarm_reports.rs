//! Measures this node's disks, and reports the alarms that only this node can detect to the managers.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::node::ReportedAlarm;
use swarm_domain::node::usage::{DataDirectoryKind, DirectoryDiskSpace, Disk};
use swarm_env::HostInfo;
use swarm_health::{DataDiskFreeSpace, HealthInputs};
use swarm_raft::Store;

use super::membership::NodeHandle;

/// The interval between checks of this node's alarms and disks.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// The number of alarm checks after which the messages of alarms that are still firing are updated. This is done rarely
/// because the messages contain changing numbers, and every update is a write to the Raft log.
const CHECKS_PER_TEXT_REFRESH: u64 = 20;

/// Reports this node's alarms for as long as the daemon runs.
pub async fn report(node: NodeHandle) {
    let clock = &node.inner.env.clock;
    let mut reported: Vec<ReportedAlarm> = Vec::new();
    for check in 0.. {
        clock.sleep(clock.aligned_interval(POLL_INTERVAL)).await;
        let local = node.collect_vitals().local;
        let view = node.inner.store.borrow().as_ref().map(Store::view);
        let facts = HealthInputs { now: clock.now(), local: &local, state: view.as_deref() };
        let alarms = swarm_health::alarms_to_report(&facts);
        let key = |it: &ReportedAlarm| (it.name.clone(), it.subject.clone());
        if check % CHECKS_PER_TEXT_REFRESH == 0
            || alarms.iter().map(key).ne(reported.iter().map(key))
        {
            reported = alarms;
        }
        if let Some(agent) = &node.inner.parts.borrow().agent {
            agent.report_alarms(reported.clone());
        }
    }
}

/// Measures free disk space for as long as the daemon runs. This runs separately from the alarm reports, because a call
/// to the container engine or a file system may hang.
pub async fn measure_disks(node: NodeHandle) {
    let inner = &node.inner;
    let mut of_engine = Vec::new();
    loop {
        inner.env.clock.sleep(inner.env.clock.aligned_interval(POLL_INTERVAL)).await;
        let Some(agent) = inner.parts.borrow().agent.clone() else { continue };
        if of_engine.is_empty() {
            of_engine = agent.engine_directories().await;
        }
        let of_daemon = (DataDirectoryKind::Daemon, inner.settings.state_dir.clone());
        let directories: Vec<_> = of_engine.iter().cloned().chain([of_daemon]).collect();
        let machine = Arc::clone(&inner.env.machine);
        let measured = inner.scope.blocking(move || measure(&*machine, &directories)).await;
        let measured = measured.unwrap_or_default();
        let fullest = measured.iter().min_by_key(|it| it.disk.free);
        let fullest =
            fullest.map(|it| DataDiskFreeSpace { path: it.path.clone(), free: it.disk.free });
        agent.set_directory_disk_space(measured);
        // Nothing waits for this value, so the watchers of `parts` are not woken.
        inner.parts.send_if_modified(|parts| {
            parts.data_disk = fullest;
            false
        });
    }
}

fn measure(
    machine: &dyn HostInfo,
    directories: &[(DataDirectoryKind, PathBuf)],
) -> Vec<DirectoryDiskSpace> {
    let measure_one = |(kind, directory): &(DataDirectoryKind, PathBuf)| {
        let path = directory.to_str()?.to_owned();
        // Some file systems report no size at all.
        let (size, free) = machine.disk(&path).filter(|(size, _)| *size > 0)?;
        Some(DirectoryDiskSpace { kind: *kind, path, disk: Disk { size, free } })
    };
    directories.iter().filter_map(measure_one).collect()
}
