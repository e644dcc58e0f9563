//! Unmounted data: data that a service had at a path of its containers, and that a later spec no longer shows there.
//!
//! Specs are compared by what each path shows, not by their mounts. So `/srv/a:/d/a` and `/srv:/d` are the same, and a
//! new mount hides the part of a volume below its target.

use std::fmt;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::LABEL_DATA;
use super::image_volume::{ImageVolumes, shadowed_mount};
use super::mount::{VolumeAffinity, is_replaceable_path};
use crate::ServiceSpec;
use crate::admission::mounted_path;
use crate::container::{ContainerSpec, Mount, MountKind};
use crate::labels::DATA_UNMOUNTED;

/// Host paths that services mount writable although they keep no data there.
const HOST_INTERFACES: [&str; 7] =
    ["/dev", "/proc", "/sys", "/run", "/var/run", "/etc/localtime", "/etc/timezone"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StorageKind {
    /// A named volume of the nodes' engines.
    Volume,
    /// A volume of a CSI plugin.
    ClusterVolume,
    /// A path of the node.
    HostPath,
}

/// The place where the files of a mount are stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataLocation {
    pub kind: StorageKind,
    /// The volume's name or the host path, before template expansion.
    pub source: String,
    /// The path inside the volume; empty for the whole volume and for a host path.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub subpath: String,
    /// The server and the full path, if the volume is a network share. Volumes with different names can be the same share.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub share: String,
}

/// Joins two paths, and drops empty components and `.`.
fn join(base: &str, rest: &str) -> String {
    let parts = base.split('/').chain(rest.split('/')).filter(|it| !matches!(*it, "" | "."));
    let root = if base.starts_with('/') { "/" } else { "" };
    format!("{root}{}", parts.collect::<Vec<_>>().join("/"))
}

/// Returns the server and the path of the network share that a mount's options name.
fn share_of(mount: &Mount) -> Option<String> {
    let options = &mount.extra.get("VolumeOptions")?["DriverConfig"]["Options"];
    let server = options["o"].as_str()?.split(',').find_map(|it| it.strip_prefix("addr="))?;
    let device = options["device"].as_str().filter(|_| mounted_path(mount).is_none())?;
    Some(format!("{server}{device}"))
}

impl DataLocation {
    pub fn volume(source: &str) -> Self {
        let (subpath, share) = Default::default();
        Self { kind: StorageKind::Volume, source: source.to_owned(), subpath, share }
    }

    /// Returns the location of a path below a mount's target; `None` if the mount's files do not outlive a task.
    fn of(mount: &Mount, rest: &str) -> Option<Self> {
        let volume = Self::volume(&mount.source);
        let subpath = join(mount.subpath().unwrap_or_default(), rest);
        match mount.kind {
            MountKind::Bind => Some(Self {
                kind: StorageKind::HostPath,
                source: join(&mount.source, rest),
                ..volume
            }),
            MountKind::Volume if mount.is_persistent_volume() => {
                let share = share_of(mount).map(|it| join(&it, &subpath)).unwrap_or_default();
                Some(Self { subpath, share, ..volume })
            }
            MountKind::Cluster if mount.is_cluster_volume() => {
                Some(Self { kind: StorageKind::ClusterVolume, subpath, ..volume })
            }
            MountKind::Volume | MountKind::Cluster | MountKind::Tmpfs | MountKind::Npipe => None,
        }
    }

    /// Whether two locations show the same files.
    pub fn is_same(&self, other: &Self) -> bool {
        (self.kind, &self.source, &self.subpath) == (other.kind, &other.source, &other.subpath)
            || !self.share.is_empty() && self.share == other.share
    }

    /// Whether this location is in the same volume as another one, or at or below the other's host path.
    fn is_reached_by(&self, other: &Self) -> bool {
        self.is_same(other)
            || self.kind == other.kind && Path::new(&self.source).starts_with(&other.source)
    }
}

impl fmt::Display for DataLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.share.is_empty() {
            return write!(f, "the share {}", self.share);
        }
        if !self.subpath.is_empty() {
            write!(f, "the path {} of ", self.subpath)?;
        }
        let kind = match self.kind {
            StorageKind::Volume => "volume",
            StorageKind::ClusterVolume => "cluster volume",
            StorageKind::HostPath => "host path",
        };
        write!(f, "the {kind} {}", self.source)
    }
}

/// Data that a container of a service had at a path, and no longer has there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnmountedData {
    /// The name of the sidecar or init container; empty for the main container.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub container: String,
    /// The path in the container; empty if it is not known, because the service was removed and created again.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub target: String,
    /// The place where the data is.
    pub location: DataLocation,
}

impl UnmountedData {
    /// Returns the entry of the label `swarm.data.unmounted` that confirms this change, such as `db-data:/data`.
    pub fn label_entry(&self) -> String {
        let source = join(&self.location.source, &self.location.subpath);
        if self.target.is_empty() { source } else { format!("{source}:{}", self.target) }
    }

    /// Whether the label `swarm.data.unmounted` of a spec says that the change is intended.
    pub fn is_confirmed_by(&self, spec: &ServiceSpec) -> bool {
        let Some(label) = spec.labels.get(DATA_UNMOUNTED) else { return false };
        // The label is not split, because a path may contain commas.
        let (label, entry) =
            (format!(",{},", label.replace(", ", ",")), self.label_entry().replace(", ", ","));
        let ends: &[&str] = if self.target.is_empty() { &[",", ":", "/"] } else { &[","] };
        ends.iter().any(|end| label.contains(&format!(",{entry}{end}")))
    }

    /// Whether a spec has the data at its former path. If that path or its container is gone, any mount of the data counts.
    pub fn is_mounted_by(&self, spec: &ServiceSpec) -> bool {
        if !self.target.is_empty() && container(spec, &self.container).is_some() {
            return self.replacement_in(spec).is_some_and(|it| it.is_same(&self.location));
        }
        let mounts = spec.task_template.containers().flat_map(|it| &it.mounts);
        mounts.filter_map(|it| DataLocation::of(it, "")).any(|it| self.location.is_reached_by(&it))
    }

    /// Returns what a spec has at the data's former path; `None` if nothing there outlives a task.
    pub fn replacement_in(&self, spec: &ServiceSpec) -> Option<DataLocation> {
        Some(shown_at(container(spec, &self.container)?, &self.target)?.1)
    }
}

/// The containers of a service's tasks by name; the main container's name is empty.
fn named_containers(spec: &ServiceSpec) -> impl Iterator<Item = (&str, &ContainerSpec)> {
    let template = &spec.task_template;
    let auxiliaries = template.companions.iter().map(|it| (it.name.as_str(), &it.container_spec));
    std::iter::once(("", &template.container_spec)).chain(auxiliaries)
}

fn container<'a>(spec: &'a ServiceSpec, name: &str) -> Option<&'a ContainerSpec> {
    named_containers(spec).find(|it| it.0 == name).map(|it| it.1)
}

/// Returns the innermost mount at or above a path of a container, and the location of that path's files.
fn shown_at<'a>(container: &'a ContainerSpec, path: &str) -> Option<(&'a Mount, DataLocation)> {
    let below = |mount: &'a Mount| {
        Some((mount, Path::new(path).strip_prefix(&mount.target).ok()?.to_str()?))
    };
    let (mount, rest) = container.mounts.iter().filter_map(below).min_by_key(|it| it.1.len())?;
    Some((mount, DataLocation::of(mount, rest)?))
}

#[doc(hidden)]
impl ServiceSpec {
    /// Whether the service keeps data in a mount: it may write there, and the files are neither a cache nor an interface of
    /// the host.
    pub fn keeps_data_in(&self, mount: &Mount) -> bool {
        let affinity = if mount.kind == MountKind::Volume {
            Some(VolumeAffinity::of(mount, &self.labels))
        } else {
            self.labels.get(LABEL_DATA).and_then(|it| VolumeAffinity::named(it))
        };
        let is_valued = match affinity {
            Some(VolumeAffinity::Free) | None => !is_replaceable_path(&mount.target),
            Some(affinity) => affinity.is_writer(),
        };
        let source = Path::new(&mount.source);
        let is_interface = mount.kind == MountKind::Bind
            && (source.extension().is_some_and(|it| it == "sock")
                || HOST_INTERFACES.iter().any(|it| source.starts_with(it)));
        is_valued && !mount.read_only && !is_interface && DataLocation::of(mount, "").is_some()
    }

    /// Returns the files that this spec has at a path and the `next` one does not, each with this spec's mount of them.
    pub fn unmounted_by(&self, next: &Self) -> Vec<(&Mount, UnmountedData)> {
        let mut found: Vec<(&Mount, UnmountedData)> = Vec::new();
        for (name, before) in named_containers(self) {
            let added = container(next, name).into_iter().flat_map(|it| &it.mounts);
            for place in before.mounts.iter().chain(added.filter(|it| next.keeps_data_in(it))) {
                let target = join(&place.target, "");
                let Some((mount, location)) = shown_at(before, &target) else { continue };
                let data = UnmountedData { container: name.to_owned(), target, location };
                if !data.is_mounted_by(next) && found.iter().all(|it| it.1 != data) {
                    found.push((mount, data));
                }
            }
        }
        found
    }

    /// Whether a `VOLUME` of an image hides the files at a path, so that this spec's containers never see them.
    pub fn hides_behind_image_volume(&self, data: &UnmountedData, known: &ImageVolumes) -> bool {
        container(self, &data.container).is_some_and(|it| {
            let mut volumes = known.get(&it.image).into_iter().flatten();
            volumes.any(|volume| {
                Path::new("/").join(volume) == Path::new(&data.target)
                    && shadowed_mount(it, volume).is_some()
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn spec(mounts: &Value) -> ServiceSpec {
        serde_json::from_value(json!({"TaskTemplate": {"ContainerSpec": {"Mounts": mounts}}}))
            .unwrap()
    }

    fn volume(source: &str, target: &str) -> Value {
        json!({"Type": "volume", "Source": source, "Target": target})
    }

    fn bind(source: &str, target: &str) -> Value {
        json!({"Type": "bind", "Source": source, "Target": target})
    }

    fn share(name: &str, device: &str, subpath: &str) -> Value {
        let driver = json!({"Options": {"type": "nfs", "o": "addr=nas,rw", "device": device}});
        let options = json!({"DriverConfig": driver, "Subpath": subpath});
        json!({"Source": name, "Target": "/d", "VolumeOptions": options})
    }

    fn unmounted(before: &Value, after: &Value) -> String {
        let (before, after) = (spec(before), spec(after));
        let found = before.unmounted_by(&after).into_iter().filter(|it| before.keeps_data_in(it.0));
        found.map(|(_, it)| format!("{} at {}", it.location, it.target)).collect()
    }

    #[test]
    fn every_change_of_what_a_path_shows_is_found() {
        let part = json!({"Source": "a", "Target": "/d", "VolumeOptions": {"Subpath": "x"}});
        for after in [
            json!([]),
            json!([bind("/srv", "/d")]),
            json!([volume("b", "/d")]),
            json!([volume("", "/d")]),
            json!([volume("a", "/e")]),
            json!([{"Type": "tmpfs", "Target": "/d"}]),
            json!([{"Type": "cluster", "Source": "a", "Target": "/d"}]),
            json!([part]),
        ] {
            assert_eq!(unmounted(&json!([volume("a", "/d")]), &after), "the volume a at /d");
        }
        let hidden = json!([volume("a", "/d"), volume("b", "/d/wal")]);
        for (before, after, expected) in [
            (bind("/srv", "/d"), json!([bind("/mnt", "/d")]), "the host path /srv at /d"),
            (part, json!([volume("a", "/d")]), "the path x of the volume a at /d"),
            (volume("a", "/d"), hidden, "the path wal of the volume a at /d/wal"),
            (share("a", ":/x", ""), json!([share("a", ":/x", "y")]), "the share nas:/x at /d"),
        ] {
            assert_eq!(unmounted(&json!([before]), &after), expected);
        }
    }

    #[test]
    fn other_words_for_the_same_files_and_mounts_without_data_are_not_found() {
        let read_only = json!({"Source": "a", "Target": "/d", "ReadOnly": true});
        for (before, after) in [
            (volume("a", "/d"), volume("a", "/d/")),
            (volume("a", "/d"), read_only.clone()),
            (bind("/srv/a", "/d/a"), bind("/srv/", "/d")),
            (share("a", ":/x/y", ""), share("b", ":/x", "y")),
            (read_only, volume("b", "/d")),
            (volume("a", "/var/cache"), volume("b", "/var/cache")),
            (volume("", "/d"), volume("b", "/d")),
            (bind("/var/run/docker.sock", "/d"), volume("b", "/e")),
        ] {
            assert_eq!(unmounted(&json!([before]), &json!([after])), "", "{before} to {after}");
        }
    }

    #[test]
    fn each_container_needs_its_own_mount_as_long_as_it_exists() {
        use crate::container::auxiliary::AuxiliarySpec;
        let with_sidecar = |main: &Value, sidecar: &Value| {
            let container_spec = spec(sidecar).task_template.container_spec;
            let name = "backup".to_owned();
            let mut spec = spec(main);
            spec.task_template.companions =
                vec![AuxiliarySpec { name, container_spec, ..AuxiliarySpec::default() }];
            spec
        };
        let (none, data) = (json!([]), json!([volume("a", "/d")]));
        let both = with_sidecar(&data, &data);
        let containers = |next: &ServiceSpec| -> Vec<String> {
            both.unmounted_by(next).into_iter().map(|it| it.1.container).collect()
        };
        assert_eq!(containers(&with_sidecar(&none, &data)), [""]);
        assert_eq!(containers(&with_sidecar(&data, &none)), ["backup"]);
        assert_eq!(containers(&spec(&data)), [""; 0]);
        assert_eq!(containers(&spec(&none)), ["", "backup"]);
    }

    #[test]
    fn the_label_confirms_only_the_data_that_it_names() {
        let is_confirmed = |target: &str, label: &str| {
            let labels = [(DATA_UNMOUNTED.to_owned(), label.to_owned())].into();
            let (container, target) = (String::new(), target.to_owned());
            let data = UnmountedData { container, target, location: DataLocation::volume("a") };
            data.is_confirmed_by(&ServiceSpec { labels, ..ServiceSpec::default() })
        };
        assert!(is_confirmed("/d", "b:/e, a:/d") && is_confirmed("", "a:/d"));
        for label in ["", "a", "a:/e", "aa:/d", "a:/d/x", "a/x:/d"] {
            assert!(!is_confirmed("/d", label), "{label}");
        }
    }
}
