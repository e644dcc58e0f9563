//! Finds out whether the file systems that a failover concerns accept writes. The managers decide what follows
//! (`state/volumes/failover/{handover,readiness}`).
//!
//! A node whose journal hangs for long sends no heartbeats, so they cannot ask it to stop its writers. If the disk of a volume
//! has failed too, it lets its volume leases expire instead.
//!
//! A probe writes one byte every 5 s, outside the volume's files. A disk is full below 1 MiB of free space, or below 64 MiB once
//! the service has ended. A volume leaves a full disk only for a standby node that is not short of space itself.
//!
//! A failover loses writes, so a disk counts as hung only after 20 s, and as failing only for `EIO` and `EROFS`.

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use nix::errno::Errno;
use nix::fcntl::OFlag;
use swarm_domain::node::usage::DISK_FULL_THRESHOLD;
use swarm_domain::volume::fault::{DISK_HANG_TIMEOUT, DiskFault, FailedDiskProbe};
use swarm_domain::{AssignmentSet, Timestamp};

use crate::AgentHandle;

const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// The free space below which no program can be expected to write. The blocks that are reserved for root do not count.
const NO_SPACE: u64 = 1 << 20;

/// What a probe writes beside.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum DiskProbeTarget {
    /// The current copy or the standby copy of a volume.
    Volume(String),
    /// The journal of a standby node, which records each task before it starts.
    State,
}

/// What one probe has found.
#[derive(Clone, Copy, Debug)]
struct DiskReading {
    write_error: Option<Errno>,
    free_bytes: Option<u64>,
    /// Whether the volume has tasks on this node, none of which runs.
    have_tasks_stopped: bool,
}

impl DiskReading {
    /// Other errors, such as a lack of file descriptors, say nothing about the disk.
    fn fault(self, before: Option<DiskFault>) -> Option<DiskFault> {
        let needed = if before == Some(DiskFault::Full) {
            2 * DISK_FULL_THRESHOLD
        } else if self.have_tasks_stopped {
            // A database that cannot allocate its next log file exits, and leaves less than that file's size free.
            DISK_FULL_THRESHOLD
        } else {
            NO_SPACE
        };
        match self.write_error {
            Some(Errno::EIO | Errno::EROFS) => Some(DiskFault::Failing),
            Some(Errno::ENOSPC | Errno::EDQUOT) => Some(DiskFault::Full),
            _ => self.free_bytes.is_some_and(|it| it < needed).then_some(DiskFault::Full),
        }
    }
}

/// Probes each target for as long as a failover concerns it, or it has a fault.
pub(super) async fn run(agent: AgentHandle) {
    let mut sets = agent.assignments();
    let (mut probed, mut probes) = (BTreeSet::new(), FuturesUnordered::new());
    loop {
        for target in agent.probe_targets(&sets.borrow_and_update()) {
            if probed.insert(target.clone()) {
                probes.push(agent.probe_disk(target));
            }
        }
        tokio::select! {
            biased;
            Some(target) = probes.next() => drop(probed.remove(&target)),
            changed = sets.changed() => if changed.is_err() { return },
        }
    }
}

impl AgentHandle {
    fn probe_targets(&self, set: &AssignmentSet) -> Vec<DiskProbeTarget> {
        let with_standby = set.volume_leases().filter(|it| it.standby.is_some());
        let is_standby = set.volume_leases().any(|it| it.standby == Some(self.settings.node));
        let volumes = with_standby.map(|it| DiskProbeTarget::Volume(it.volume.clone()));
        volumes.chain(is_standby.then_some(DiskProbeTarget::State)).collect()
    }

    /// Whether the node lets its volume leases expire, and then gives them up.
    pub(super) fn is_releasing_leases(&self) -> bool {
        *self.channels.fencing.is_disk_hanging.borrow()
            && self.channels.fencing.volume_faults.borrow().broken_disk().is_some()
    }

    /// Returns the target when it needs no more probes.
    async fn probe_disk(&self, target: DiskProbeTarget) -> DiskProbeTarget {
        let (mut root, mut fault) = (None, None);
        while fault.is_some()
            || self.probe_targets(&self.channels.assignments.set.borrow()).contains(&target)
        {
            self.deps.env.clock.sleep(PROBE_INTERVAL).await;
            // The engine is asked once, since it fails together with its disk.
            if root.is_none() {
                root = match &target {
                    DiskProbeTarget::Volume(name) => {
                        self.deps.runtime.volume_dir(name).await.ok().flatten()
                    }
                    DiskProbeTarget::State => Some(self.settings.data_dir.clone()),
                };
            }
            let Some(root) = &root else { continue };
            let reading = self.read_disk(&target, root.clone()).await;
            fault = reading.and_then(|it| it.fault(fault));
            self.set_disk_fault(&target, fault);
        }
        target
    }

    /// Waits for the probe however long it takes, so that no second one is blocked beside it.
    async fn read_disk(&self, target: &DiskProbeTarget, root: PathBuf) -> Option<DiskReading> {
        let machine = std::sync::Arc::clone(&self.deps.env.machine);
        let mut probe = pin!(self.scope.blocking(move || {
            let error = write_to(&root).err().and_then(|it| it.raw_os_error()).map(Errno::from_raw);
            let space = machine.disk(&root.to_string_lossy()).filter(|(size, _)| *size > 0);
            (error, space.map(|(_, free)| free))
        }));
        let (write_error, free_bytes) =
            match self.deps.env.clock.timeout(DISK_HANG_TIMEOUT, &mut probe).await {
                Ok(read) => read?,
                Err(_) => {
                    self.set_disk_fault(target, Some(DiskFault::Hung));
                    probe.await?
                }
            };
        let have_tasks_stopped = match target {
            DiskProbeTarget::Volume(name) => self.have_tasks_stopped(name),
            DiskProbeTarget::State => false,
        };
        Some(DiskReading { write_error, free_bytes, have_tasks_stopped })
    }

    fn have_tasks_stopped(&self, volume: &str) -> bool {
        let (set, running) =
            (self.channels.assignments.set.borrow().clone(), self.channels.tasks.running_tasks());
        let users = set.tasks().filter(|task| task.volumes.iter().any(|it| it.name == volume));
        users.map(|it| running.contains(&it.id)).max() == Some(false)
    }

    fn set_disk_fault(&self, target: &DiskProbeTarget, fault: Option<DiskFault>) {
        self.channels.fencing.volume_faults.send_if_modified(|report| {
            let before = match (target, fault) {
                (DiskProbeTarget::Volume(name), Some(fault)) => {
                    let probe = FailedDiskProbe { fault, since: Timestamp::default() };
                    report.disks.insert(name.clone(), probe).map(|it| it.fault)
                }
                (DiskProbeTarget::Volume(name), None) => {
                    report.disks.remove(name).map(|it| it.fault)
                }
                (DiskProbeTarget::State, _) => std::mem::replace(&mut report.state_disk, fault),
            };
            if before != fault {
                tracing::warn!(disk = ?target, ?fault, "the state of a disk has changed");
            }
            before != fault
        });
    }
}

/// Writes to the file system of a volume, without a change that its containers or a copy could notice.
fn write_to(root: &Path) -> io::Result<()> {
    let opened =
        std::fs::File::options().write(true).custom_flags(OFlag::O_TMPFILE.bits()).open(root);
    let mut file = match opened {
        // The file system has no unnamed files, so the inode of the engine's directory for the volume is written instead.
        Err(error) if error.raw_os_error() == Some(Errno::EOPNOTSUPP as i32) => {
            let directory = std::fs::File::open(root.parent().unwrap_or(root))?;
            directory.set_permissions(directory.metadata()?.permissions())?;
            return directory.sync_all();
        }
        opened => opened?,
    };
    file.write_all(b"\n")?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEALTHY: DiskReading =
        DiskReading { write_error: None, free_bytes: Some(1 << 30), have_tasks_stopped: false };

    #[test]
    fn only_errors_of_the_disk_itself_are_faults() {
        for number in 1..=133 {
            let error = Errno::from_raw(number);
            let expected = match error {
                Errno::EIO | Errno::EROFS => Some(DiskFault::Failing),
                Errno::ENOSPC | Errno::EDQUOT => Some(DiskFault::Full),
                _ => None,
            };
            assert_eq!(DiskReading { write_error: Some(error), ..HEALTHY }.fault(None), expected);
        }
    }

    #[test]
    fn little_space_is_a_fault_only_once_the_tasks_have_stopped_and_until_there_is_plenty() {
        let with = |mib: u64| DiskReading { free_bytes: Some(mib << 20), ..HEALTHY };
        let full = Some(DiskFault::Full);
        assert_eq!([0, 15].map(|it| with(it).fault(None)), [full, None]);
        let stopped = |mib| DiskReading { have_tasks_stopped: true, ..with(mib) };
        assert_eq!([15, 64].map(|it| stopped(it).fault(None)), [full, None]);
        assert_eq!([127, 128].map(|it| with(it).fault(full)), [full, None]);
    }

    #[test]
    fn a_probe_leaves_no_trace_in_the_volume() {
        use std::os::unix::fs::MetadataExt as _;
        let volume = tempfile::tempdir().unwrap();
        let root = volume.path().join("_data");
        std::fs::create_dir(&root).unwrap();
        let changed = || root.metadata().map(|it| (it.ctime(), it.ctime_nsec())).unwrap();
        let before = changed();
        write_to(&root).unwrap();
        assert_eq!((changed(), std::fs::read_dir(&root).unwrap().count()), (before, 0));
    }
}
