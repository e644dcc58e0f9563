//! The host's paths and the volumes that a container's mounts refer to.

use std::collections::BTreeMap;

use bollard::models::{ContainerCreateBody, MountVolumeOptions};
use swarm_domain::admission::{MountAccess, mounted_path, volume_path};
use swarm_domain::collections::CollectMap as _;
use swarm_domain::container::{Mount, MountKind};
use swarm_domain::volume::host_path::{HostPathOptions, HostPathType};
use swarm_domain::volume::{LABEL_WRITABLE, subpath};

use super::{ContainerCreationInput, Error, expand, permanent, user_mount};

/// A path of the host that a mount refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BindSource {
    /// The host path of the mount's source, with its templates expanded.
    pub path: String,
    /// The host path of the mount's source as written in the service spec, before template expansion. The managers have
    /// checked only this form.
    pub written: String,
    pub access: MountAccess,
}

/// The paths of the host that the mounts of a task's containers refer to.
pub fn bind_sources(plan: &ContainerCreationInput) -> Result<Vec<BindSource>, Error> {
    let mut sources = Vec::new();
    for mount in plan.spec.task_template.containers().flat_map(|it| &it.mounts) {
        let made = user_mount(mount, plan)?;
        let (path, written, access) = match mount.kind {
            MountKind::Bind if plan.spec.is_role_mount(mount) => continue,
            MountKind::Bind => (made.source, mount.source.as_str(), MountAccess::of(mount)),
            MountKind::Volume => {
                let path = made.volume_options.as_ref().and_then(device);
                // The volume outlives this mount, and a later mount may write to it.
                (path, mounted_path(mount).unwrap_or_default(), MountAccess::Write)
            }
            MountKind::Tmpfs | MountKind::Npipe | MountKind::Cluster => continue,
        };
        let written = written.to_owned();
        sources.extend(path.map(|path| BindSource { path, written, access }));
    }
    Ok(sources)
}

/// A bind mount whose source the agent checks or creates, with its templates expanded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPathMount {
    pub source: String,
    /// The host path of the bind mount's source, without its subpath.
    pub root: String,
    /// The subpath of the bind mount, relative to the base host path (`root`), which it must not escape; may be empty.
    pub subpath: String,
    /// The file type that the bind mount's base host path must have, like Kubernetes' `hostPath.type`; any type if
    /// `None`.
    pub kind: Option<HostPathType>,
    /// Whether the bind mount's host path is created as a directory if it does not exist.
    pub creates_mountpoint: bool,
    pub access: MountAccess,
}

/// Returns the bind mounts of one of a task's containers whose host paths the agent must check or create. Fails with
/// [`Error::Permanent`] if a template or an option is invalid.
pub fn host_path_mounts(plan: &ContainerCreationInput) -> Result<Vec<HostPathMount>, Error> {
    let text = |text: &str| expand(text, plan).map_err(|error| permanent(&error));
    let mounts = plan.spec.task_template.container_spec.mounts.iter();
    let mut all = Vec::new();
    for mount in mounts.filter(|it| it.kind == MountKind::Bind) {
        let mut options = mount.host_path_options().map_err(Error::Permanent)?;
        if options == HostPathOptions::default() && !mount.creates_mountpoint() {
            continue;
        }
        let source = text(&mount.source)?;
        options.subpath = text(&options.subpath)?;
        subpath::check(&options.subpath).map_err(Error::Permanent)?;
        let mismatch =
            || permanent(&format!("the host path {source} does not end with its subpath"));
        all.push(HostPathMount {
            root: options.root(&source).ok_or_else(mismatch)?.to_owned(),
            source,
            subpath: options.subpath,
            kind: options.kind,
            creates_mountpoint: mount.creates_mountpoint(),
            access: MountAccess::of(mount),
        });
    }
    Ok(all)
}

/// The mount targets of the volumes that must be world-writable, each with the ID of the group that should own the
/// directory.
pub fn writable_mounts(body: &ContainerCreateBody) -> BTreeMap<String, u32> {
    let mounts = body.host_config.iter().flat_map(|host| host.mounts.iter().flatten());
    let wanted = mounts.filter_map(|mount| {
        let labels = mount.volume_options.as_ref()?.labels.as_ref()?;
        Some((mount.target.clone()?, labels.get(LABEL_WRITABLE)?.parse().ok()?))
    });
    wanted.collect_map()
}

/// The volume mounts of a task's containers, each with the name of its volume after template expansion.
pub fn named_volumes(plan: &ContainerCreationInput) -> Result<Vec<(String, &Mount)>, Error> {
    let mounts = plan.spec.task_template.containers().flat_map(|it| &it.mounts);
    let volumes = mounts.filter(|mount| mount.kind == MountKind::Volume);
    let names = volumes.map(|mount| Ok(user_mount(mount, plan)?.source.map(|name| (name, mount))));
    Ok(names.collect::<Result<Vec<_>, Error>>()?.into_iter().flatten().collect())
}

fn device(volume: &MountVolumeOptions) -> Option<String> {
    let driver = volume.driver_config.as_ref()?;
    let options = driver.options.as_ref()?;
    let option = |name: &str| options.get(name).map(String::as_str);
    volume_path(driver.name.as_deref().unwrap_or_default(), option).map(str::to_owned)
}
