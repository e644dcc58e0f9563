//! Measures the resources of this host. A node that has run out of one is the last choice for new tasks.
//!
//! A shortage begins below 64 MiB of disk space or of memory with swap, 1 MiB in the run directory, 256 inodes, or 2 % of a
//! kernel limit. It ends at twice these amounts, or at 10 % of the limit.

mod kernel;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use swarm_domain::node::usage::{DataDirectoryKind, DirectoryDiskSpace, Disk};
use swarm_env::HostInfo;
use swarm_health::DataDiskFreeSpace;
use swarm_health::nodes::shortage::{HostResource, HostResourceReading, Shortages};

use super::alarm_reports::POLL_INTERVAL;
use super::membership::NodeHandle;

/// The number of measurements from one check of the logs' sizes to the next.
const MEASUREMENTS_PER_LOG_CHECK: u64 = 5;

/// What the node's alarms need of the latest measurement.
#[derive(Clone, Debug, Default)]
pub(super) struct DiskMeasurements {
    pub(super) least_space: Option<DataDiskFreeSpace>,
    pub(super) fewest_inodes: Option<DataDiskFreeSpace>,
    pub(super) large_logs: BTreeMap<String, u64>,
}

/// Measures the host's resources for as long as the daemon runs. This runs separately from the alarm reports, because a call
/// to the container engine or a file system may hang.
pub async fn measure(node: NodeHandle) {
    let inner = &node.inner;
    let (mut of_engine, mut shortages, mut large_logs) =
        (Vec::new(), Shortages::default(), BTreeMap::new());
    for round in (0..MEASUREMENTS_PER_LOG_CHECK).cycle() {
        inner.env.clock.tick(POLL_INTERVAL).await;
        let Some(agent) = inner.parts.borrow().agent.clone() else { continue };
        if of_engine.is_empty() {
            of_engine = agent.engine_directories().await;
        }
        let of_daemon = (DataDirectoryKind::Daemon, inner.settings.state_dir.clone());
        let directories: Vec<_> = of_engine.iter().cloned().chain([of_daemon]).collect();
        let (machine, run_dir) = (Arc::clone(&inner.env.machine), inner.settings.run_dir.clone());
        let measured = inner.scope.blocking(move || {
            let disks = disk_space(&*machine, &directories);
            (readings(&*machine, &disks, &run_dir), disks)
        });
        let (readings, disks) = measured.await.unwrap_or_default();
        shortages.update(&readings);
        agent.set_shortage(shortages.reason());
        if let Some((_, root)) = of_engine.first().filter(|_| round == 0) {
            large_logs = agent.large_logs(root).await;
        }
        let fullest = disks.iter().min_by_key(|it| it.disk.free);
        let inodes = readings.into_iter().filter_map(|it| match it.resource {
            HostResource::Inodes(path) if Path::new(&path) != inner.settings.run_dir => {
                Some(DataDiskFreeSpace { path, free: it.free })
            }
            _ => None,
        });
        let measurements = DiskMeasurements {
            least_space: fullest
                .map(|it| DataDiskFreeSpace { path: it.path.clone(), free: it.disk.free }),
            fewest_inodes: inodes.min_by_key(|it| it.free),
            large_logs: large_logs.clone(),
        };
        agent.set_directory_disk_space(disks);
        // Nothing waits for this value, so the watchers of `parts` are not woken.
        inner.parts.send_if_modified(|parts| {
            parts.disks = measurements;
            false
        });
    }
}

fn disk_space(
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

fn readings(
    machine: &dyn HostInfo,
    disks: &[DirectoryDiskSpace],
    run_dir: &Path,
) -> Vec<HostResourceReading> {
    let mounts = machine.kernel_file("/proc/self/mountinfo").unwrap_or_default();
    let mut readings = kernel::readings(|path| machine.kernel_file(path), &mounts);
    let mut add = |resource, amounts: Option<(u64, u64)>| {
        readings.extend(amounts.map(|(limit, free)| HostResourceReading { resource, limit, free }));
    };
    for DirectoryDiskSpace { path, disk, .. } in disks {
        add(HostResource::DiskSpace(path.clone()), Some((disk.size, disk.free)));
        add(HostResource::Inodes(path.clone()), machine.inodes(path));
        let is_read_only =
            std::fs::canonicalize(path).is_ok_and(|it| kernel::is_read_only(&mounts, &it));
        add(HostResource::WriteAccess(path.clone()), Some((1, u64::from(!is_read_only))));
    }
    let run_dir = run_dir.display().to_string();
    let space = machine.disk(&run_dir).filter(|(size, _)| *size > 0);
    add(HostResource::RunDirectorySpace(run_dir.clone()), space);
    add(HostResource::Inodes(run_dir.clone()), machine.inodes(&run_dir));
    readings
}
