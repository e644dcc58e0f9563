//! Volume affinity: how strongly a service's mounts bind its tasks to the nodes that hold the volumes.
//!
//! A path that suggests a cache is ignored if the data seems to matter: the volume has scheduled backups, another service keeps
//! data in it, it is a claim of a Kubernetes manifest, or the service runs at most once.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{LABEL_DATA, volume_name};
use crate::backup::plan::BackupPlan;
use crate::container::{Mount, MountKind};
use crate::task::Slot;
use crate::{Labels, ServiceSpec};

/// The service label with a comma-separated list of volumes: those that the service shares with other services, and those
/// that must be on the same node as the service's own volumes. With it, the scheduler can take into account services that
/// the same deploy has not created yet.
pub const LABEL_DATA_GROUP: &str = crate::labels::DATA_GROUP;

/// The prefix of the name of a volume that the containers of one task share, such as an `emptyDir`.
pub const TASK_VOLUME_PREFIX: &str = "{{.Task.ID}}-";

/// Paths whose content programs can recreate.
const REPLACEABLE_PATHS: [&str; 4] = ["/tmp", "/var/tmp", "/var/log", "/var/cache"];
/// Directory names whose content programs can recreate.
const REPLACEABLE_DIRECTORIES: [&str; 2] = ["cache", ".cache"];

/// How strongly a mount binds a task to the node that holds its volume, from weakest to strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum VolumeAffinity {
    /// No affinity: the data is reachable from every node, or there is none.
    Free,
    /// The task prefers the node that holds its volume but may run elsewhere, because a label declares that the data can
    /// be recreated.
    Prefers,
    /// The task prefers the node that holds its volume but may run elsewhere, because a mount path such as `/var/log`
    /// suggests that the data can be recreated. This does not apply if any service keeps persistent data in the same
    /// volume.
    Guessed,
    /// The task only reads the volume, and runs on a node that has its current copy.
    Reads,
    /// The task only runs on the volume's node, and tasks of two versions may write concurrently.
    Shared,
    /// The task only runs on the volume's node, and never alongside another task of its slot.
    Binds,
}

impl VolumeAffinity {
    /// Classifies a mount by its volume's label, else by its service's label, else by its driver, mode and path.
    pub fn of(mount: &Mount, service: &Labels) -> Self {
        if mount.kind != MountKind::Volume || mount.source.is_empty() {
            return Self::Free;
        }
        if let Some(declared) = label_of(mount, service).and_then(Self::named) {
            return if mount.read_only { declared.min(Self::Reads) } else { declared };
        }
        let driver = mount.extra.get("VolumeOptions").and_then(|it| it.get("DriverConfig"));
        let name = driver.and_then(|it| it.get("Name")?.as_str()).unwrap_or_default();
        let device = driver.and_then(|it| it.get("Options")?.get("device").and_then(Value::as_str));
        // A backup schedule or the at-most-once label shows that the data matters.
        let is_valued =
            || BackupPlan::of(mount).is_some() || crate::service::once::is_declared(service);
        if !matches!(name, "" | "local") || device.is_some_and(|device| !device.is_empty()) {
            Self::Free
        } else if mount.read_only {
            Self::Reads
        } else if is_replaceable_path(&mount.target) && !is_valued() {
            Self::Guessed
        } else {
            Self::Binds
        }
    }

    /// Parses a value of the `swarm.data` label.
    pub fn named(label: &str) -> Option<Self> {
        match label {
            "bind" => Some(Self::Binds),
            "prefer" => Some(Self::Prefers),
            "free" => Some(Self::Free),
            "shared" => Some(Self::Shared),
            _ => None,
        }
    }

    /// The value of the `swarm.data` label; `None` for an affinity that is only inferred.
    pub const fn label_value(self) -> Option<&'static str> {
        match self {
            Self::Binds => Some("bind"),
            Self::Prefers => Some("prefer"),
            Self::Free => Some("free"),
            Self::Shared => Some("shared"),
            Self::Guessed | Self::Reads => None,
        }
    }

    /// Whether the task keeps data in the volume that must not be lost.
    pub fn is_writer(self) -> bool {
        self >= Self::Shared
    }

    /// Whether the task may only run on a node that has the current copy of the volume, if there is one.
    pub fn needs_current_copy(self) -> bool {
        self >= Self::Guessed
    }
}

#[doc(hidden)]
impl Mount {
    /// Whether the mount is a named volume that outlives its task. The node removes two kinds of volumes with the task:
    /// anonymous volumes, and volumes that are named after the task and labelled `swarm.data=free`.
    pub fn is_persistent_volume(&self) -> bool {
        let suffix = self.source.strip_prefix(TASK_VOLUME_PREFIX);
        let is_ephemeral = suffix.is_some_and(|suffix| !suffix.contains("{{"))
            && label_of(self, &Labels::new()).and_then(VolumeAffinity::named)
                == Some(VolumeAffinity::Free);
        self.kind == MountKind::Volume && !self.source.is_empty() && !is_ephemeral
    }
}

fn label_of<'a>(mount: &'a Mount, service: &'a Labels) -> Option<&'a str> {
    let options = mount.extra.get("VolumeOptions");
    let own = options.and_then(|it| it.get("Labels")?.get(LABEL_DATA)?.as_str());
    own.or_else(|| service.get(LABEL_DATA).map(String::as_str))
}

/// Whether a path suggests that its content can be recreated: `/var/log` and `/app/.cache`, but not `/kafka/logs`.
pub fn is_replaceable_path(path: &str) -> bool {
    let path = path.trim_end_matches('/');
    let directory = path.rsplit('/').next().unwrap_or_default();
    REPLACEABLE_PATHS.contains(&path) || REPLACEABLE_DIRECTORIES.contains(&directory)
}

/// A named volume in a service spec that ties tasks to the node that holds it, as a requirement or a preference: its
/// affinity is not `Free`. Templates in its name are not yet expanded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeBoundVolumeTemplate {
    /// The volume's name, possibly with templates.
    pub source: String,
    /// How strongly the volume ties a task to the node that holds it: the strongest affinity among the volume's mounts.
    pub tie: VolumeAffinity,
}

/// A volume that the tasks of one slot (replica) mount, and that binds them to the node that holds it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeBoundVolume {
    /// The volume's name as the spec has it.
    pub source: String,
    pub name: String,
    /// How strongly the volume ties a task to the node that holds it: the strongest affinity among the volume's mounts.
    pub tie: VolumeAffinity,
}

impl NodeBoundVolumeTemplate {
    /// Expands the volume's name for one slot of a service; `None` if the name differs for each task or node.
    pub fn of_slot(&self, service: &str, slot: Slot) -> Option<NodeBoundVolume> {
        let name = volume_name(&self.source, service, slot)?;
        Some(NodeBoundVolume { source: self.source.clone(), name, tie: self.tie })
    }

    /// The volume's name, if all slots have the same one.
    pub fn common_name(&self, service: &str) -> Option<String> {
        let name = |number| volume_name(&self.source, service, Slot::Number(number));
        name(1).filter(|first| Some(first) == name(2).as_ref())
    }
}

#[doc(hidden)]
impl ServiceSpec {
    /// Lists the named volumes, across all containers of a task, that tie the task to the node that holds them. `labels`
    /// must be the labels of the service's current spec, because a label change does not replace running tasks.
    pub fn tied_sources(&self, labels: &Labels) -> Vec<NodeBoundVolumeTemplate> {
        let mut all: Vec<NodeBoundVolumeTemplate> = Vec::new();
        let mounts = self.task_template.containers().flat_map(|it| &it.mounts);
        for mount in mounts.filter(|_| !self.is_attachment()) {
            let tie = VolumeAffinity::of(mount, labels);
            match all.iter_mut().find(|it| it.source == mount.source) {
                _ if tie == VolumeAffinity::Free => {}
                Some(known) => known.tie = known.tie.max(tie),
                None => all.push(NodeBoundVolumeTemplate { source: mount.source.clone(), tie }),
            }
        }
        all
    }

    /// The volumes that bind a slot's tasks to a node, according to this spec's own labels.
    pub fn tied_volumes(&self, slot: Slot) -> Vec<NodeBoundVolume> {
        let sources = self.tied_sources(&self.labels);
        sources.iter().filter_map(|it| it.of_slot(&self.name, slot)).collect()
    }

    /// The names of the volumes that all replicas of the service share, and that require a task to run on the node with
    /// the up-to-date copy.
    pub fn common_volumes(&self) -> BTreeSet<String> {
        let sources = self.tied_sources(&self.labels);
        let needed = sources.iter().filter(|it| it.tie.needs_current_copy());
        needed.filter_map(|it| it.common_name(&self.name)).collect()
    }

    /// The volumes that a service's label lists as shared with other services, or as required on the same node as the
    /// service's own volumes.
    pub fn volume_group(&self) -> impl Iterator<Item = &str> {
        let names = self.labels.get(LABEL_DATA_GROUP).into_iter().flat_map(|it| it.split(','));
        names.map(str::trim).filter(|name| !name.is_empty())
    }

    /// Sets the service label that lists the volumes which are shared with other services or must be on the same node,
    /// unless the service already has that label.
    pub fn set_default_volume_group(&mut self, volumes: &BTreeSet<String>) {
        let names: Vec<&str> = volumes.iter().map(String::as_str).collect();
        self.labels.entry(LABEL_DATA_GROUP.to_owned()).or_insert_with(|| names.join(","));
    }

    /// Whether the spec requires that its replicas do not share one copy of a volume, even if other services mount the
    /// volume too.
    pub fn separates_slots(&self) -> bool {
        let placement = self.task_template.placement.as_ref();
        self.is_once() || placement.is_some_and(|it| it.max_replicas > 0)
    }

    /// The unknown values of the `swarm.data` label in the spec.
    pub fn unknown_data_labels(&self) -> BTreeSet<&str> {
        let mounts = self.task_template.containers().flat_map(|it| &it.mounts);
        let labels = mounts.filter_map(|mount| label_of(mount, &self.labels));
        labels.filter(|label| VolumeAffinity::named(label).is_none()).collect()
    }
}

/// An earlier name of [`VolumeAffinity`].
#[deprecated(note = "use `VolumeAffinity`")]
pub type Tie = VolumeAffinity;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn mount(members: &Value) -> Mount {
        let mut all = json!({"Type": "volume", "Source": "db", "Target": "/data"});
        all.as_object_mut().unwrap().extend(members.as_object().unwrap().clone());
        serde_json::from_value(all).unwrap()
    }

    fn tie(members: &Value) -> VolumeAffinity {
        VolumeAffinity::of(&mount(members), &Labels::new())
    }

    #[test]
    fn affinity_follows_mount_kind_and_label() {
        assert_eq!(tie(&json!({})), VolumeAffinity::Binds);
        assert_eq!(tie(&json!({"Type": "bind", "Source": "/srv"})), VolumeAffinity::Free);
        assert_eq!(tie(&json!({"Source": ""})), VolumeAffinity::Free);
        assert_eq!(tie(&json!({"ReadOnly": true})), VolumeAffinity::Reads);
        let options = |options| tie(&json!({"VolumeOptions": options}));
        let share = json!({"type": "nfs", "o": "addr=10.0.0.9", "device": ":/srv"});
        assert_eq!(options(json!({"DriverConfig": {"Options": share}})), VolumeAffinity::Free);
        assert_eq!(options(json!({"DriverConfig": {"Name": "rexray"}})), VolumeAffinity::Free);
        assert_eq!(options(json!({"DriverConfig": {"Name": "local"}})), VolumeAffinity::Binds);
        assert_eq!(options(json!({"Labels": {LABEL_DATA: "free"}})), VolumeAffinity::Free);
        assert_eq!(options(json!({"Labels": {LABEL_DATA: "shared"}})), VolumeAffinity::Shared);
        assert_eq!(options(json!({"Labels": {LABEL_DATA: "?"}})), VolumeAffinity::Binds);
        let service = [(LABEL_DATA.to_owned(), "prefer".to_owned())].into();
        assert_eq!(VolumeAffinity::of(&mount(&json!({})), &service), VolumeAffinity::Prefers);
    }

    #[test]
    fn the_path_heuristic_is_narrow_and_yields_to_labels() {
        for path in ["/var/log", "/tmp/", "/app/.cache", "/srv/cache"] {
            assert_eq!(tie(&json!({"Target": path})), VolumeAffinity::Guessed, "{path}");
        }
        for path in ["/tmp/kafka-logs", "/data/commit-log", "/kafka/logs", "/var/cache/bind"] {
            assert_eq!(tie(&json!({"Target": path})), VolumeAffinity::Binds, "{path}");
        }
        let backup = json!({"Labels": {"swarm.backup.schedule": "0 3 * * *"}});
        assert_eq!(
            tie(&json!({"Target": "/var/log", "VolumeOptions": backup})),
            VolumeAffinity::Binds
        );
        let once = [("swarm.once".to_owned(), "true".to_owned())].into();
        assert_eq!(
            VolumeAffinity::of(&mount(&json!({"Target": "/var/log"})), &once),
            VolumeAffinity::Binds
        );
    }
}
