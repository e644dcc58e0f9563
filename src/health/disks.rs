//! Whether a node's disks are full: that of a manager's log, and those with the containers and volumes of any node.

use super::alarm::Name;
use super::facts::{DataDisk, OwnFacts};

/// Free bytes below which an alarm asks for more room.
const LOW_BELOW: u64 = 512 << 20;
/// Free bytes below which a disk counts as full; the log takes no writes from there on, either.
const FULL_BELOW: u64 = 64 << 20;

/// The most urgent alarm about the node's disks, with its text.
pub(super) fn condition(local: &OwnFacts) -> Option<(Name, String)> {
    if let Some(lack) = local.room.as_ref().and_then(|room| room.lack.as_ref()) {
        return Some((Name::DiskFull, format!("this manager stores no change any more: {lack}")));
    }
    let data = |below: u64, consequence: &str| {
        let DataDisk { path, free } = local.data_disk.as_ref().filter(|it| it.free < below)?;
        Some(format!(
            "{} MiB are free on the file system of {path}, so {consequence}: make room there (`swarm image prune`)",
            free >> 20
        ))
    };
    if let Some(text) = data(FULL_BELOW, "writes to it fail") {
        return Some((Name::DiskFull, text));
    }
    let log = local.room.as_ref().filter(|room| room.free < LOW_BELOW).map(|room| {
        format!(
            "{} MiB are free on the file system of the raft log; make room, soon nothing is written any more",
            room.free >> 20
        )
    });
    Some((Name::DiskLow, log.or_else(|| data(LOW_BELOW, "writes to it will soon fail"))?))
}
