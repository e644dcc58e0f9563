//! What follows from the faults that nodes report for the current copies of their volumes.

use swarm_domain::Timestamp;
use swarm_domain::volume::fault::{FailedDiskProbe, VolumeFault};

use super::copies::{CurrentVolumeCopy, VolumeOwnershipLookup};

impl VolumeOwnershipLookup<'_> {
    /// The fault for which no task may start on a copy.
    ///
    /// A service can still read from a full disk, so that counts only while the standby node has space. Otherwise two full hosts
    /// would also hand the volume back and forth.
    #[must_use]
    pub fn fault(self, copy: &CurrentVolumeCopy) -> Option<VolumeFault> {
        let report = self.state.node(copy.node())?.volume_faults()?;
        if report.behind.get(copy.volume()) == Some(&copy.serial()) {
            return Some(VolumeFault::RolledBack);
        }
        let fault = VolumeFault::Disk(report.disks.get(copy.volume())?.fault);
        let standby =
            copy.standby().filter(|it| it.is_for_failover && it.copied > Timestamp::default());
        let standby = standby.and_then(|it| self.state.node(it.node));
        let has_space = standby.is_some_and(|it| it.takes_tasks_without_shortage());
        (has_space || !fault.has_all_writes()).then_some(fault)
    }

    /// The failed probe of a copy's disk, if the disk has completed no write since.
    pub(super) fn dead_disk(self, copy: &CurrentVolumeCopy) -> Option<FailedDiskProbe> {
        let report = self.state.node(copy.node())?.volume_faults()?;
        let probe = report.disks.get(copy.volume()).copied();
        probe.filter(|it| !VolumeFault::Disk(it.fault).has_all_writes())
    }
}
