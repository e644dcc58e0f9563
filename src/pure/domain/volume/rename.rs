//! What a rename in a stack's file means for the data of a service.

use super::database::{DatabaseVersion, UPGRADE_MANUAL, VersionMismatch};
use super::mount::VolumeAffinity;
use super::volume_name;
use crate::ServiceSpec;
use crate::container::Mount;
use crate::task::Slot;

/// A volume with data that a service may have had under another name.
#[derive(Clone, Copy, Debug)]
pub struct FormerVolume<'a> {
    pub service: &'a str,
    /// The volume's name in that service's spec.
    pub source: &'a str,
    pub database: Option<DatabaseVersion>,
    /// That service's stack, if it is another one and still uses the volume.
    pub running_stack: Option<&'a str>,
}

/// Returns the name by which another service reaches the volumes of a source: the templates for slots stay.
fn independent_name(source: &str, service: &str) -> String {
    source.replace("{{ .Service.Name }}", service).replace("{{.Service.Name}}", service)
}

impl FormerVolume<'_> {
    pub fn name(&self) -> String {
        independent_name(self.source, self.service)
    }
}

/// Says that the volume `source` of a spec lacks the data of a former one, and how to keep that.
pub fn new_volume_warning(spec: &ServiceSpec, source: &str, former: &FormerVolume<'_>) -> String {
    let (new, old, owner) = (independent_name(source, &spec.name), former.name(), former.service);
    let fact = format!("volume {new} starts empty, and the data of {owner} is in volume {old}");
    if let (Some(server), Some(files)) = (spec.database_in(source), former.database)
        && server.mismatch(files) == Some(VersionMismatch::CannotOpen)
    {
        return format!(
            "{fact}: to bring it from {files} to {server}, load its dump ({UPGRADE_MANUAL})"
        );
    }
    let first = match former.running_stack {
        Some(stack) => {
            format!("if stack {stack} was renamed, remove it with `swarm stack rm {stack}`, and")
        }
        None => "to keep it after a rename,".to_owned(),
    };
    format!("{fact}: {first} give the new volume `name: {old}` in the Compose file")
}

#[doc(hidden)]
impl ServiceSpec {
    /// Returns a mount of this spec that another service must not use while `other` does: both write there, and the volume allows
    /// one writer, or this service is a database or runs at most once.
    pub fn exclusive_mount_shared_with(&self, other: &Self) -> Option<&Mount> {
        let name = |spec: &Self, mount: &Mount| {
            let name = volume_name(&mount.source, &spec.name, Slot::Number(1));
            Some((mount.kind, name?, mount.subpath().map(str::to_owned)))
        };
        let is_exclusive = |mount: &&Mount| match VolumeAffinity::of(mount, &self.labels) {
            VolumeAffinity::Binds => true,
            VolumeAffinity::Shared => false,
            _ => self.is_once() || self.database_mounts().any(|it| it.0 == *mount),
        };
        self.data_mounts().filter(is_exclusive).find(|mount| {
            name(self, mount).is_some_and(|own| {
                other.data_mounts().any(|it| name(other, it).as_ref() == Some(&own))
            })
        })
    }

    /// The mounts in which the service keeps data.
    pub fn data_mounts(&self) -> impl Iterator<Item = &Mount> {
        self.task_template
            .containers()
            .flat_map(|it| &it.mounts)
            .filter(|it| self.keeps_data_in(it))
    }
}
