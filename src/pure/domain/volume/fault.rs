//! Faults that keep the current copy of a volume from being used although its node is up (docs/storage/failover.md).

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Node, Timestamp};

/// How long one small synchronous write may take until its disk counts as hung. A busy disk needs seconds, and a failover
/// loses writes.
pub const DISK_HANG_TIMEOUT: Duration = Duration::from_secs(20);

/// What is wrong with the current copy of a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VolumeFault {
    Disk(DiskFault),
    /// The copy is older than its standby copy, as after its host was put back to a snapshot.
    RolledBack,
}

impl VolumeFault {
    /// Whether the copy can be read and has every write, so that its standby copy can get the last ones.
    pub const fn has_all_writes(self) -> bool {
        matches!(self, Self::Disk(DiskFault::Full))
    }
}

/// Completes a sentence about the volume.
impl fmt::Display for VolumeFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Disk(DiskFault::Hung) => "is on a disk that completes no write",
            Self::Disk(DiskFault::Failing) => "is on a disk that fails or is read-only",
            Self::Disk(DiskFault::Full) => "is on a full disk",
            Self::RolledBack => "is older than its standby copy",
        })
    }
}

/// Why a file system accepts no writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DiskFault {
    Hung,
    Full,
    #[serde(other)]
    Failing,
}

/// A node's finding that the disk of a volume accepts no writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct FailedDiskProbe {
    pub fault: DiskFault,
    /// When the first probe that failed began, by the cluster's clock: the manager that receives the report sets it.
    pub since: Timestamp,
}

/// A version of a standby copy, with the [serial](super::claim::StandbyCopy::serial) that its source has stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NumberedStandbyVersion {
    pub as_of: Timestamp,
    pub serial: u64,
}

impl NumberedStandbyVersion {
    /// Whether the managers have lost the record of this version, given the one that they know. A later serial alone belongs to
    /// an update that was not installed, and a later time alone to a copy that was made by hand.
    pub fn is_later_than(self, known: Self) -> bool {
        self.as_of > known.as_of && self.serial > known.serial
    }
}

/// The faults that a node has found in its volumes, and in the disks that their failover needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeFaultReport {
    /// Only volumes with failover and their standby copies are probed.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub disks: BTreeMap<String, FailedDiskProbe>,
    /// The fault of the disk with the daemon's state, without which a standby node could not start the volume's tasks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state_disk: Option<DiskFault>,
    /// Why a manager's Raft log takes no entries, so that it could not help to commit a failover.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub raft_log: Option<DiskFault>,
    /// The [serial](super::claim::StandbyCopy::serial) that a volume has not reached. An entry counts only while that is
    /// the serial of the volume's standby copy, so a failover or a user's choice ends the fault without the node.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub behind: BTreeMap<String, u64>,
}

impl VolumeFaultReport {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Dates the failed probes that are not in the `known` report. A report that was delayed gets a later time, which never
    /// understates a loss.
    pub fn date(&mut self, known: Option<&Self>, now: Timestamp) {
        for (volume, probe) in &mut self.disks {
            let before = known.and_then(|it| it.disks.get(volume));
            probe.since = match before.filter(|it| it.fault == probe.fault) {
                Some(before) => before.since,
                None if probe.fault == DiskFault::Hung => now.before(DISK_HANG_TIMEOUT),
                None => now,
            };
        }
    }

    /// The first volume whose disk hangs or fails.
    pub fn broken_disk(&self) -> Option<(&str, DiskFault)> {
        let mut faults = self.disks.iter().map(|(volume, it)| (volume.as_str(), it.fault));
        faults.find(|(_, fault)| *fault != DiskFault::Full)
    }
}

impl Node {
    pub fn volume_faults(&self) -> Option<&VolumeFaultReport> {
        self.description.as_ref().map(|it| &it.volume_faults)
    }

    /// Whether the disk of one of the node's volumes hangs or fails.
    pub fn has_broken_disk(&self) -> bool {
        self.volume_faults().is_some_and(|it| it.broken_disk().is_some())
    }
}
