//! Alarms for full disks: the disk of a manager's Raft log, and the disks that hold any node's containers and volumes.

use super::alarm::AlarmName;
use super::facts::{DataDiskFreeSpace, LocalNodeStatus};

/// The free space in bytes below which the `disk-low` alarm is raised.
const DISK_LOW_THRESHOLD: u64 = 512 << 20;
/// The free space in bytes below which a disk counts as full. The Raft log also stops accepting writes at this point.
const DISK_FULL_THRESHOLD: u64 = 64 << 20;

/// Returns the most urgent alarm about the node's disks, with its message.
pub(super) fn condition(local: &LocalNodeStatus) -> Option<(AlarmName, String)> {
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
             there (`swarm image prune`)",
            free >> 20
        ))
    };
    if let Some(text) = data(DISK_FULL_THRESHOLD, "writes to it fail") {
        return Some((AlarmName::DiskFull, text));
    }
    let log = local.log_disk.as_ref().filter(|room| room.free < DISK_LOW_THRESHOLD).map(|room| {
        format!(
            "{} MiB are free on the file system of the raft log; free up space, or writes will \
             soon fail",
            room.free >> 20
        )
    });
    Some((
        AlarmName::DiskLow,
        log.or_else(|| data(DISK_LOW_THRESHOLD, "writes to it will soon fail"))?,
    ))
}
