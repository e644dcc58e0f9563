//! The engine's side of subpath mounts. The pause container mounts the whole volume, the agent mounts the subpath at a
//! mount point on the host (`agent/mounts/subpaths`), and the container gets a bind mount of that mount point.

use std::path::{Path, PathBuf};

use bollard::models::{Mount as EngineMount, MountType};
use swarm_domain::access::swarm_api::binds_socket;
use swarm_domain::container::Mount;
use swarm_domain::service::TaskTemplate;
use swarm_domain::volume::subpath::{self, MissingSubpathPolicy};

use super::{
    ContainerCreationInput, Error, api_socket, cluster_volumes, expand, permanent, run_directory,
    user_mount,
};

/// A mount of a file or directory inside a volume, with its templates expanded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubpathMount {
    pub volume: String,
    /// The path inside the volume.
    pub subpath: String,
    /// What to do if the mount's subpath does not exist in the volume.
    pub if_missing: MissingSubpathPolicy,
    /// The path on the host at which the agent mounts the subpath.
    pub mount_point: PathBuf,
}

/// The directory with the subpath mount points of all tasks. It lies next to the daemon's run directory, not in it, so
/// that `rm -r` of the run directory cannot delete data in volumes.
pub fn subpath_directory(run_dir: &Path) -> PathBuf {
    let mut name = run_dir.file_name().unwrap_or_default().to_owned();
    name.push("-subpaths");
    run_dir.with_file_name(name)
}

/// Returns the volume subpath mounts of one of a task's containers. Fails with [`Error::Permanent`] if a template is invalid or
/// expands to a path outside the volume.
pub fn subpath_mounts(plan: &ContainerCreationInput) -> Result<Vec<SubpathMount>, Error> {
    let text = |text: &str| expand(text, plan).map_err(|error| permanent(&error));
    let mut all = Vec::new();
    for (index, mount) in plan.spec.task_template.container_spec.mounts.iter().enumerate() {
        let Some(subpath) = mount.subpath() else { continue };
        let subpath = text(subpath)?;
        subpath::check(&subpath).map_err(Error::Permanent)?;
        all.push(SubpathMount {
            volume: text(&mount.source)?,
            subpath,
            if_missing: mount.missing_subpath_policy(),
            mount_point: mount_point(plan, index),
        });
    }
    Ok(all)
}

/// The mount point on the host for the mount with the given index in a container's spec.
pub(super) fn mount_point(plan: &ContainerCreationInput, index: usize) -> PathBuf {
    let task = subpath_directory(run_directory(plan)).join(plan.task.id.to_string());
    task.join(format!("{index}-{}", plan.part))
}

/// The engine's mounts for the mounts in a container's spec. A subpath or an image becomes a bind mount of its mount point,
/// and the engine's socket may become that of a role or of the node.
pub(super) fn engine_mounts(plan: &ContainerCreationInput) -> Result<Vec<EngineMount>, Error> {
    let convert = |(index, mount): (usize, &Mount)| {
        let whole = user_mount(mount, plan)?;
        if mount.is_cluster_volume() {
            let source = Some(cluster_volumes::host_path(plan, mount)?.display().to_string());
            return Ok(EngineMount { typ: Some(MountType::BIND), source, ..whole });
        }
        if binds_socket(mount)
            && let Some(socket) = api_socket(plan)
        {
            return Ok(EngineMount { source: Some(socket.display().to_string()), ..whole });
        }
        let is_image = mount.mounted_image().is_some();
        if mount.subpath().is_none() && !is_image {
            return Ok(whole);
        }
        let source = Some(mount_point(plan, index).display().to_string());
        let whole =
            EngineMount { read_only: is_image.then_some(true).or(whole.read_only), ..whole };
        Ok(EngineMount { typ: Some(MountType::BIND), source, volume_options: None, ..whole })
    };
    plan.spec.task_template.container_spec.mounts.iter().enumerate().map(convert).collect()
}

/// Returns the mounts of a task's pause container: each of the task's volumes that has subpath mounts or is in memory.
/// Because the pause container mounts them, the engine creates these volumes, keeps them mounted while it runs, and does
/// not prune them.
pub(crate) fn pause_container_mounts(template: &TaskTemplate) -> Vec<Mount> {
    let mut held: Vec<Mount> = Vec::new();
    for mount in template.containers().flat_map(|it| &it.mounts) {
        let is_needed = mount.subpath().is_some() || mount.is_task_memory_volume();
        if is_needed && held.iter().all(|it| it.source != mount.source) {
            let target = format!("/volumes/{}", held.len());
            let mut whole = Mount { target, read_only: true, ..mount.clone() };
            whole.remove_subpath();
            held.push(whole);
        }
    }
    held
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::create_body;
    use super::super::fixtures::plan_of;
    use super::*;

    fn plan(subpath: &str) -> ContainerCreationInput {
        let mount = json!({"Source": "data", "Target": "/a", "ReadOnly": true, "VolumeOptions": {"Subpath": subpath}});
        let spec = json!({"TaskTemplate": {"ContainerSpec": {"Image": "app", "Mounts": [mount]}}});
        plan_of(serde_json::from_value(spec).unwrap())
    }

    #[test]
    fn pause_container_mounts_the_volume_and_main_container_its_subpath() {
        let parts = plan("{{.Node.Hostname}}/logs").parts();
        let first_mount =
            |plan| create_body(plan).unwrap().host_config.unwrap().mounts.unwrap().remove(0);
        let (pause, main) = (first_mount(&parts[0]), first_mount(&parts[1]));
        assert_eq!(pause.source.as_deref(), Some("data"));
        assert_eq!(pause.volume_options.unwrap().subpath, None);
        let subpath = subpath_mounts(&parts[1]).unwrap().remove(0);
        assert_eq!(
            (subpath.subpath.as_str(), subpath.if_missing),
            ("n1/logs", MissingSubpathPolicy::Fail)
        );
        assert!(subpath.mount_point.starts_with("/run/swarm-subpaths"));
        assert_eq!(main.source.as_deref(), subpath.mount_point.to_str());
        assert_eq!((main.typ, main.read_only), (Some(MountType::BIND), Some(true)));
    }

    #[test]
    fn a_role_replaces_the_engine_at_every_target_and_in_every_container() {
        let sources = [
            "/var/run/docker.sock",
            "/run/docker.sock/",
            "//var/./run//docker.sock",
            "/run/a/../docker.sock",
        ];
        for source in sources {
            for target in ["/var/run/docker.sock", "/run//docker.sock", "/tmp/docker.sock"] {
                let container = json!({"Image": "app", "Mounts": [{"Type": "bind", "Source": source, "Target": target}]});
                let companions = json!([
                    {"Name": "with", "ContainerSpec": container},
                    {"Name": "without", "ContainerSpec": {"Image": "app"}},
                ]);
                let template = json!({"ContainerSpec": container, "Companions": companions});
                let spec = json!({"Labels": {"swarm.api": "viewer"}, "TaskTemplate": template});
                for part in plan_of(serde_json::from_value(spec).unwrap()).parts() {
                    let mounts = create_body(&part).unwrap().host_config.unwrap().mounts;
                    let mut sockets: Vec<_> =
                        mounts.into_iter().flatten().filter_map(|it| it.source).collect();
                    sockets.retain(|it| it.contains(".sock"));
                    let count = match part.part.as_str() {
                        "" if target.starts_with("/tmp") => 2,
                        "" | "with" => 1,
                        _ => 0,
                    };
                    assert_eq!(
                        sockets,
                        vec!["/run/swarm/api/viewer.sock"; count],
                        "{source} at {target}"
                    );
                }
            }
        }
    }

    #[test]
    fn a_template_cannot_expand_to_a_path_outside_the_volume() {
        let error = subpath_mounts(&plan("{{\"..\"}}/other")).unwrap_err();
        assert!(error.to_string().contains("contains '..'"), "{error}");
    }
}
