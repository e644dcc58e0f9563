//! What follows from the faults that nodes report for the current copies of their volumes.

use swarm_domain::Timestamp;
use swarm_domain::volume::copy::InactiveVolumeCopyKind;
use swarm_domain::volume::fault::{FailedDiskProbe, VolumeFault};

use super::copies::{CurrentVolumeCopy, VolumeOwnershipLookup};

impl VolumeOwnershipLookup<'_> {
    /// The fault for which no task may start on a copy.
    ///
    /// A service can still read from a full disk, so that counts only while the standby node has space. Otherwise two full hosts
    /// would also hand the volume back and forth.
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

    /// Whether the standby node reports a later version than the managers have recorded, as after the only one was put back to a
    /// snapshot. The copy may have been put back too: the next update, which is overdue, finds that out or records its error.
    pub(super) fn has_unrecorded_standby(self, copy: &CurrentVolumeCopy) -> bool {
        let Some(standby) = copy.standby().filter(|it| it.is_for_failover) else { return false };
        let recorded = copy.standby_recorded_as_of(standby);
        let marker = self.reported(standby.node, copy.volume()).and_then(|it| it.marker);
        let is_later = marker.is_some_and(|it| {
            it.kind == InactiveVolumeCopyKind::Standby
                && it.data_set == copy.data_set()
                && it.as_of > recorded
        });
        is_later
            && standby.copied > Timestamp::default()
            && standby.error.is_empty()
            && self.state.node(standby.node).is_some_and(|it| it.takes_tasks())
    }

    /// The failed probe of a copy's disk, if the disk has completed no write since.
    pub(super) fn dead_disk(self, copy: &CurrentVolumeCopy) -> Option<FailedDiskProbe> {
        let report = self.state.node(copy.node())?.volume_faults()?;
        let probe = report.disks.get(copy.volume()).copied();
        probe.filter(|it| !VolumeFault::Disk(it.fault).has_all_writes())
    }
}
