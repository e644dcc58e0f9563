//! Decides when a host has run out of a resource that containers need in order to start or to write.

use std::collections::BTreeSet;
use std::fmt;

use swarm_domain::node::usage::DISK_FULL_THRESHOLD;

use super::disks::INODES_FULL_THRESHOLD;

/// The available memory, with free swap, below which the kernel is about to kill processes.
const MIN_MEMORY_BYTES: u64 = 64 << 20;
/// The space that the run directory needs for the secrets and configs of a task.
const MIN_RUN_DIRECTORY_BYTES: u64 = 1 << 20;

/// A resource of a host that can run out. Those with a path are of that directory's file system.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HostResource {
    /// Write access, which the kernel takes away after errors of the disk.
    WriteAccess(String),
    /// The bytes for images, containers, volumes or the daemon's state.
    DiskSpace(String),
    /// The bytes for the files of tasks, which are in memory.
    RunDirectorySpace(String),
    /// The number of files.
    Inodes(String),
    /// The bytes of available memory and free swap.
    Memory,
    /// The IDs of processes and threads.
    ProcessIds,
    OpenFiles,
    TrackedConnections,
    /// Root's quota of keys, of which each container takes one.
    KernelKeys,
    /// Pseudo-terminals.
    Terminals,
    Mounts,
    /// The IDs of memory cgroups, with cgroup v1.
    MemoryCgroups,
}

/// How much of a resource there is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostResourceReading {
    pub resource: HostResource,
    /// The amount that the host has in all.
    pub limit: u64,
    /// The amount that is left.
    pub free: u64,
}

impl HostResourceReading {
    /// Returns the free amounts below which a shortage begins, and from which it ends.
    fn thresholds(&self) -> (u64, u64) {
        let least = match self.resource {
            HostResource::WriteAccess(_) => return (1, 1),
            HostResource::DiskSpace(_) => DISK_FULL_THRESHOLD,
            HostResource::RunDirectorySpace(_) => MIN_RUN_DIRECTORY_BYTES,
            HostResource::Inodes(_) => INODES_FULL_THRESHOLD,
            HostResource::Memory => MIN_MEMORY_BYTES,
            HostResource::ProcessIds
            | HostResource::OpenFiles
            | HostResource::TrackedConnections
            | HostResource::KernelKeys
            | HostResource::Terminals
            | HostResource::Mounts
            | HostResource::MemoryCgroups => {
                return (self.limit.div_ceil(50), self.limit.div_ceil(10));
            }
        };
        (least, 2 * least)
    }
}

/// The message has no amount, because each change of it is written to the Raft log.
impl fmt::Display for HostResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (what, remedy) = match self {
            Self::WriteAccess(path) => {
                return write!(
                    f,
                    "the file system of {path} is read-only: check `dmesg` for errors of its disk"
                );
            }
            Self::DiskSpace(path) | Self::RunDirectorySpace(path) => {
                (format!("space on the file system of {path}"), "delete files there, or enlarge it")
            }
            Self::Inodes(path) => (
                format!("inodes on the file system of {path}"),
                "delete small files there (`du --inodes` finds them)",
            ),
            Self::Memory => {
                ("memory".to_owned(), "stop what uses it (`swarm top`), and set memory limits")
            }
            Self::ProcessIds => (
                "process IDs".to_owned(),
                "stop what leaks processes or threads, or raise the sysctls kernel.pid_max and \
                 kernel.threads-max",
            ),
            Self::OpenFiles => ("open files".to_owned(), "raise the sysctl fs.file-max"),
            Self::TrackedConnections => (
                "entries for tracked connections".to_owned(),
                "raise the sysctl net.netfilter.nf_conntrack_max",
            ),
            Self::KernelKeys => {
                ("kernel keys".to_owned(), "raise the sysctl kernel.keys.root_maxkeys")
            }
            Self::Terminals => ("pseudo-terminals".to_owned(), "raise the sysctl kernel.pty.max"),
            Self::Mounts => (
                "mounts".to_owned(),
                "remove leaked ones (`findmnt`), or raise the sysctl fs.mount-max",
            ),
            Self::MemoryCgroups => ("memory cgroups".to_owned(), "reboot it"),
        };
        write!(f, "the host has run out of {what}: {remedy}")
    }
}

/// The resources that a host has run out of.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shortages(BTreeSet<HostResource>);

impl Shortages {
    /// Updates the shortages from new readings. One ends only well above its threshold, so that the node does not flap.
    pub fn update(&mut self, readings: &[HostResourceReading]) {
        let is_short = |reading: &&HostResourceReading| {
            let (begins, ends) = reading.thresholds();
            reading.free < if self.0.contains(&reading.resource) { ends } else { begins }
        };
        self.0 = readings.iter().filter(is_short).map(|it| it.resource.clone()).collect();
    }

    /// Returns what the host is short of, with advice; empty if it lacks nothing.
    pub fn reason(&self) -> String {
        self.0.first().map(ToString::to_string).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shortage_ends_only_well_above_its_threshold() {
        let inodes = HostResource::Inodes("/d".to_owned());
        for (resource, series) in [
            (HostResource::TrackedConnections, [30, 19, 99, 100, 30]),
            (inodes, [300, 255, 511, 512, 300]),
        ] {
            let mut shortages = Shortages::default();
            let is_short = series.map(|free| {
                shortages.update(&[HostResourceReading {
                    resource: resource.clone(),
                    limit: 1000,
                    free,
                }]);
                shortages.reason() == resource.to_string()
            });
            assert_eq!(is_short, [false, true, true, false, false], "{resource}");
        }
    }
}
