//! Alarms for large logs and for full disks: the disk of a manager's Raft log, and the disks that hold any node's containers
//! and volumes.

use swarm_domain::collections::DynSort as _;
use swarm_domain::node::usage::DISK_FULL_THRESHOLD;

use crate::alarm::AlarmName;
use crate::facts::{DataDiskFreeSpace, LocalNodeStatus};

/// The free space in bytes below which the `disk-low` alarm is raised.
const DISK_LOW_THRESHOLD: u64 = 512 << 20;
/// The numbers of free inodes below which a disk counts as almost full, and as full.
const INODES_LOW_THRESHOLD: u64 = 8192;
pub(crate) const INODES_FULL_THRESHOLD: u64 = 256;
/// The number of logs that the alarm about large logs names.
const MAX_LISTED_LOGS: usize = 5;

/// Returns the most urgent alarm about the node's disks, with its message.
pub(crate) fn condition(local: &LocalNodeStatus) -> Option<(AlarmName, String)> {
    if let Some(lack) = local.log_disk.as_ref().and_then(|room| room.write_error.as_ref()) {
        return Some((
            AlarmName::DiskFull,
            format!("this manager can no longer store changes: {lack}"),
        ));
    }
    let data = |below: u64, consequence: &str| {
        let DataDiskFreeSpace { path, free } =
            local.data_disk.as_ref().filter(|it| it.free < below)?;
        Some(format!(
            "{} MiB are free on the file system of {path}, so {consequence}: free up space \
             there (on a manager, `swarm image prune` removes unused images)",
            free >> 20
        ))
    };
    let inodes = |below: u64, consequence: &str| {
        let DataDiskFreeSpace { path, free } =
            local.data_inodes.as_ref().filter(|it| it.free < below)?;
        Some(format!(
            "{free} inodes are free on the file system of {path}, so {consequence}: delete small \
             files there (`du --inodes` finds them)"
        ))
    };
    let full = data(DISK_FULL_THRESHOLD, "writes to it fail");
    if let Some(text) = full.or_else(|| inodes(INODES_FULL_THRESHOLD, "no file can be created")) {
        return Some((AlarmName::DiskFull, text));
    }
    let log = local.log_disk.as_ref().filter(|room| room.free < DISK_LOW_THRESHOLD).map(|room| {
        format!(
            "{} MiB are free on the file system of the raft log; free up space, or writes will \
             soon fail",
            room.free >> 20
        )
    });
    let low = log.or_else(|| data(DISK_LOW_THRESHOLD, "writes to it will soon fail"));
    let low = low.or_else(|| inodes(INODES_LOW_THRESHOLD, "new files will soon fail"));
    Some((AlarmName::DiskLow, low?))
}

/// Returns the message about the logs that are large and have no limit.
pub(crate) fn large_logs(local: &LocalNodeStatus) -> Option<String> {
    let mut logs: Vec<_> = local.large_logs.iter().collect();
    logs.dyn_sort_by_key(|(_, bytes)| std::cmp::Reverse(**bytes));
    let (largest, _) = logs.first()?;
    let listed = logs.iter().take(MAX_LISTED_LOGS);
    let listed: Vec<_> =
        listed.map(|(name, bytes)| format!("{name} ({} MiB)", **bytes >> 20)).collect();
    Some(format!(
        "the logs of {} grow without a limit: `swarm service update --force {largest}` starts \
         tasks whose logs are rotated, and `docker container prune --filter \
         label=com.docker.swarm.service.name={largest}` on this node then deletes the old logs",
        listed.join(", ")
    ))
}
