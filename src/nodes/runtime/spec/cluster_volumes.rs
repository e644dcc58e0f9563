//! The engine's side of cluster volumes. The CSI plugin mounts a volume once on the host (`agent/csi`), and each container
//! gets a bind mount of that path.

use std::path::{Path, PathBuf};

use swarm_domain::ClusterVolumeId;
use swarm_domain::container::Mount;

use super::{ContainerCreationInput, Error, run_directory, user_mount};

/// The directory in which CSI plugins mount volumes. It lies next to the daemon's run directory, not in it, so that
/// `rm -r` of the run directory cannot delete data in volumes.
pub fn csi_directory(run_dir: &Path) -> PathBuf {
    let mut name = run_dir.file_name().unwrap_or_default().to_owned();
    name.push("-csi");
    run_dir.with_file_name(name)
}

/// The path below the directory of CSI mounts at which a plugin publishes a volume.
pub fn csi_target_path(directory: &Path, volume: ClusterVolumeId) -> PathBuf {
    directory.join(volume.to_string()).join("target")
}

/// Returns the path on the host of the cluster volume that a task was assigned for one of its mounts.
pub(super) fn host_path(plan: &ContainerCreationInput, mount: &Mount) -> Result<PathBuf, Error> {
    let assigned = plan.task.cluster_volumes.iter().find(|it| it.source == mount.source);
    let missing = || Error::Permanent(format!("the task has no cluster volume {}", mount.source));
    Ok(csi_target_path(&csi_directory(run_directory(plan)), assigned.ok_or_else(missing)?.volume))
}

/// Returns the cluster volumes that a container may write to, each as its path on the host and its path in the container.
pub(crate) fn writable_cluster_volumes(
    plan: &ContainerCreationInput,
) -> Result<Vec<(PathBuf, String)>, Error> {
    let mounts = plan.spec.task_template.container_spec.mounts.iter();
    let paths = |it| Ok((host_path(plan, it)?, user_mount(it, plan)?.target.unwrap_or_default()));
    mounts.filter(|it| it.is_cluster_volume() && !it.read_only).map(paths).collect()
}
