//! The host's paths and the volumes that a container's mounts refer to.

use std::collections::BTreeMap;

use bollard::models::{ContainerCreateBody, MountVolumeOptions};

use super::{ContainerPlan, Error, user_mount};
use crate::domain::admission::{MountAccess, mounted_path, volume_path};
use crate::domain::container::{Mount, MountKind};
use crate::domain::volume::LABEL_WRITABLE;

/// A path of the host that a mount refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BindSource {
    /// The path with its templates expanded.
    pub path: String,
    /// The path as written in the spec, which the managers have checked.
    pub written: String,
    /// The access that the mount gives to the container.
    pub access: MountAccess,
}

/// The paths of the host that the mounts of a task's containers refer to.
///
/// # Errors
/// [`Error::Permanent`] if a template is invalid.
pub fn bind_sources(plan: &ContainerPlan) -> Result<Vec<BindSource>, Error> {
    let mut sources = Vec::new();
    for mount in plan.spec.task_template.containers().flat_map(|it| &it.mounts) {
        let made = user_mount(mount, plan)?;
        let (path, written, access) = match mount.kind {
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

/// The mount targets of the volumes that must be world-writable, each with the ID of the group that should own the
/// directory.
#[must_use]
pub fn writable_mounts(body: &ContainerCreateBody) -> BTreeMap<String, u32> {
    let mounts = body.host_config.iter().flat_map(|host| host.mounts.iter().flatten());
    let wanted = mounts.filter_map(|mount| {
        let labels = mount.volume_options.as_ref()?.labels.as_ref()?;
        Some((mount.target.clone()?, labels.get(LABEL_WRITABLE)?.parse().ok()?))
    });
    wanted.collect()
}

/// The volume mounts of a task's containers, each with the name of its volume after template expansion.
///
/// # Errors
/// [`Error::Permanent`] if a template is invalid.
pub fn named_volumes(plan: &ContainerPlan) -> Result<Vec<(String, &Mount)>, Error> {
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
