//! Task volumes: volumes that the containers of one task share and that are removed with the task, such as an `emptyDir`.

use serde_json::{Value, json};

use super::LABEL_DATA;
use super::mount::{TASK_VOLUME_PREFIX, VolumeAffinity};
use crate::container::auxiliary::AuxiliaryRole;
use crate::container::{Mount, MountKind};
use crate::service::TaskTemplate;

/// The tmpfs options that a task volume in memory may have. Each takes a number.
const TMPFS_OPTIONS: [&str; 3] = ["mode", "gid", "size"];

#[doc(hidden)]
impl Mount {
    /// Creates a mount of a task volume in memory, to which all users may write. `size` is its limit in bytes, and `group`
    /// is the ID of the group that owns new files.
    pub fn task_memory_volume(
        name: &str,
        target: &str,
        size: Option<i64>,
        group: Option<u32>,
    ) -> Self {
        let mode = group.map_or_else(|| "mode=1777".to_owned(), |it| format!("mode=3777,gid={it}"));
        let size = size.filter(|size| *size > 0).map(|size| format!(",size={size}"));
        let tmpfs =
            json!({"type": "tmpfs", "device": "tmpfs", "o": mode + &size.unwrap_or_default()});
        let options = json!({
            "NoCopy": true,
            "Labels": {LABEL_DATA: VolumeAffinity::Free.label_value()},
            "DriverConfig": {"Name": "local", "Options": tmpfs},
        });
        Self {
            kind: MountKind::Volume,
            source: format!("{TASK_VOLUME_PREFIX}{name}"),
            target: target.to_owned(),
            read_only: false,
            extra: [("VolumeOptions".to_owned(), options)].into(),
        }
    }

    /// Whether the mount is a named volume that is removed with its task.
    pub fn is_task_volume(&self) -> bool {
        self.kind == MountKind::Volume && !self.source.is_empty() && !self.is_persistent_volume()
    }

    /// Whether the mount is a task volume in memory. Its driver options give no more access than a tmpfs mount.
    pub fn is_task_memory_volume(&self) -> bool {
        let driver = self.extra.get("VolumeOptions").map_or(&Value::Null, |it| &it["DriverConfig"]);
        let options = &driver["Options"];
        let is_known = |option: &str| {
            option.split_once('=').is_some_and(|(name, value)| {
                TMPFS_OPTIONS.contains(&name) && value.parse::<u64>().is_ok()
            })
        };
        self.is_task_volume()
            && driver["Name"] == "local"
            && options.as_object().is_some_and(|options| options.len() == 3)
            && options["type"] == "tmpfs"
            && options["device"] == "tmpfs"
            && options["o"].as_str().is_some_and(|all| all.split(',').all(is_known))
    }
}

#[doc(hidden)]
impl TaskTemplate {
    /// Whether a task has a pause container, which holds its network namespace, keeps volumes mounted between the runs of
    /// its containers, and marks its task volumes for removal.
    pub fn has_pause_container(&self) -> bool {
        let mut mounts = self.container_spec.mounts.iter();
        !self.companions.is_empty()
            || mounts.any(|it| it.subpath().is_some() || it.is_task_volume())
    }

    /// Whether the spec needs an agent that supports volume subpaths. An older agent would mount the wrong files: the
    /// whole volume instead of a subpath, or an in-memory volume without the files that an init container wrote.
    pub fn needs_subpath_support(&self) -> bool {
        let init_containers = self.companions.iter().filter(|it| it.role == AuxiliaryRole::Init);
        self.containers().flat_map(|it| &it.mounts).any(|it| it.created_subpath().is_some())
            || init_containers
                .flat_map(|it| &it.container_spec.mounts)
                .any(Mount::is_task_memory_volume)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ServiceSpec;

    #[test]
    fn deployers_may_use_task_memory_volumes_but_no_other_driver_options() {
        let is_permitted = |mount: &Mount| {
            let mut spec = ServiceSpec::default();
            spec.task_template.container_spec.mounts = vec![mount.clone()];
            assert_eq!(spec.host_access().is_empty(), spec.beyond_deployers(None).is_empty());
            spec.host_access().is_empty()
        };
        let mut memory = Mount::task_memory_volume("cache", "/cache", Some(4096), Some(1001));
        memory.set_created_subpath("a");
        assert!(is_permitted(&memory));
        assert!(!is_permitted(&Mount { source: "cache".to_owned(), ..memory.clone() }));
        for (name, value) in
            [("o", "bind"), ("o", "size={{.Task.Slot}}"), ("type", "proc"), ("size", "1")]
        {
            let mut other = memory.clone();
            other.extra.get_mut("VolumeOptions").unwrap()["DriverConfig"]["Options"][name] =
                value.into();
            assert!(!is_permitted(&other), "{name}={value}");
        }
    }
}
