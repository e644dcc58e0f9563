//! The settings of a cluster volume. Their JSON is the body of Docker's `POST /volumes/create`.

use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::SnapshotReference;
use crate::Labels;
use crate::container::null_default;
use crate::volume::is_valid_name;

/// The maximum length of the name of a volume, a group or a snapshot.
const MAX_NAME_BYTES: usize = 128;
/// The maximum size of a volume's settings as JSON.
pub(super) const MAX_SPEC_BYTES: usize = 16 << 10;

/// The settings of a cluster volume. Only its availability can change.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ClusterVolumeSpec {
    /// The volume's name, unique among cluster volumes.
    pub name: String,
    /// The name of the CSI plugin.
    pub driver: String,
    /// The plugin's parameters for the volume.
    #[serde(deserialize_with = "null_default")]
    pub driver_opts: Labels,
    #[serde(deserialize_with = "null_default")]
    pub labels: Labels,
    /// The settings that local volumes lack.
    #[serde(rename = "ClusterVolumeSpec")]
    pub options: ClusterVolumeOptions,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from_snapshot: Option<SnapshotReference>,
    /// The storage class from which the volume has its driver and plugin settings; empty for none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub storage_class: String,
    /// The group that gets the root directory of the new volume, which every user may then write to (Kubernetes: `fsGroup`).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub writable_group: Option<u32>,
}

/// How a cluster volume is provisioned and shared (Docker: `ClusterVolumeSpec`).
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ClusterVolumeOptions {
    /// The group of interchangeable volumes to which the volume belongs; empty for none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub group: String,
    /// How many nodes and tasks may use the volume at a time.
    #[serde(deserialize_with = "null_default")]
    pub access_mode: VolumeAccessMode,
    /// Where the volume must be accessible.
    #[serde(deserialize_with = "null_default")]
    pub accessibility_requirements: TopologyRequirement,
    /// The bounds of the volume's size.
    #[serde(deserialize_with = "null_default")]
    pub capacity_range: CapacityRange,
    /// The secrets that the plugin gets with each call.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub secrets: Vec<VolumeSecret>,
    /// Whether tasks may use the volume.
    pub availability: VolumeAvailability,
}

/// How tasks use a cluster volume.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeAccessMode {
    /// How many nodes may use the volume at a time.
    pub scope: VolumeScope,
    /// How many tasks may read and write the volume at a time.
    pub sharing: VolumeSharing,
    #[serde(deserialize_with = "null_default")]
    pub mount_volume: FileSystemOptions,
    /// Docker's request for a raw block device, which validation refuses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub block_volume: Option<Labels>,
}

impl VolumeAccessMode {
    /// Whether a task that uses the volume can keep a task on another node from using it in the same way.
    pub fn is_exclusive_for(&self, usage: VolumeUsage) -> bool {
        self.scope == VolumeScope::Single
            || match self.sharing {
                VolumeSharing::None => true,
                VolumeSharing::OneWriter => usage == VolumeUsage::ReadWrite,
                VolumeSharing::ReadOnly | VolumeSharing::All => false,
            }
    }
}

/// Whether a task mounts a volume read-only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum VolumeUsage {
    ReadOnly,
    /// The task may write to the volume.
    ReadWrite,
}

/// Defines an enum whose variants are Docker's words. The first is the default, which an empty string also means.
macro_rules! keywords {
    ($(#[$doc:meta])* $name:ident {
        $(#[$first_doc:meta])* $first:ident = $first_word:literal,
        $($(#[$variant_doc:meta])* $variant:ident = $word:literal,)+
    }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
        pub enum $name {
            $(#[$first_doc])*
            #[default]
            #[serde(rename = $first_word, alias = "")]
            $first,
            $($(#[$variant_doc])* #[serde(rename = $word)] $variant,)+
        }

        impl $name {
            /// Returns Docker's word for the value.
            pub const fn as_str(self) -> &'static str {
                match self { Self::$first => $first_word, $(Self::$variant => $word,)+ }
            }
        }

        impl FromStr for $name {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                match text {
                    $first_word => Ok(Self::$first),
                    $($word => Ok(Self::$variant),)+
                    _ => Err(format!("{text:?} is not one of {}", [$first_word, $($word),+].join(", "))),
                }
            }
        }
    };
}

keywords! {
    /// The number of nodes to which a cluster volume may be attached at a time.
    VolumeScope {
        /// The volume is attached to one node at most.
        Single = "single",
        /// The volume may be attached to any number of nodes.
        Multi = "multi",
    }
}

keywords! {
    /// How tasks may share a cluster volume.
    VolumeSharing {
        /// Only one task uses the volume at a time.
        None = "none",
        /// Any number of tasks read the volume, and none writes it.
        ReadOnly = "readonly",
        /// Any number of tasks read the volume, and one at most writes it.
        OneWriter = "onewriter",
        /// Any number of tasks read and write the volume.
        All = "all",
    }
}

keywords! {
    /// Whether tasks may use a cluster volume.
    VolumeAvailability {
        /// New tasks may use the volume.
        Active = "active",
        /// Running tasks keep the volume, but no new task gets it.
        Pause = "pause",
        /// Tasks that use the volume are stopped, and the volume is detached.
        Drain = "drain",
    }
}

/// The options with which a plugin formats and mounts a volume.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FileSystemOptions {
    /// The type of the file system; empty for the plugin's default.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub fs_type: String,
    /// The mount options, such as `noatime`.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub mount_flags: Vec<String>,
}

/// The topologies from which a new volume must or should be accessible.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TopologyRequirement {
    /// The volume must be accessible from at least one of these topologies.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub requisite: Vec<Topology>,
    /// The plugin tries these topologies first, in order.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub preferred: Vec<Topology>,
}

/// A part of the infrastructure, such as a zone or a rack, in a plugin's terms.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Topology {
    /// The value for each topological domain, such as `zone=a`.
    #[serde(deserialize_with = "null_default")]
    pub segments: Labels,
}

impl Topology {
    /// Whether the topology has no segment, or one without a key or a value.
    pub(super) fn is_blank(&self) -> bool {
        self.segments.is_empty()
            || self.segments.iter().any(|it| it.0.is_empty() || it.1.is_empty())
    }

    /// Whether a node with this topology lies within one of `areas`. An empty list means everywhere.
    pub fn is_within(&self, areas: &[Self]) -> bool {
        let has = |(key, value): (&String, &String)| {
            self.segments.iter().any(|it| it.0.eq_ignore_ascii_case(key) && it.1 == value)
        };
        areas.is_empty() || areas.iter().any(|area| area.segments.iter().all(has))
    }
}

/// The bounds of a volume's size, in bytes. Zero means no bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CapacityRange {
    /// The minimum size.
    pub required_bytes: i64,
    /// The maximum size.
    pub limit_bytes: i64,
}

/// A secret of the cluster that a CSI plugin gets.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeSecret {
    /// The key under which the plugin expects the secret.
    pub key: String,
    /// The name of the secret.
    pub secret: String,
}

/// Checks the name of a cluster volume, a group or a snapshot.
pub fn check_name(field: &str, name: &str) -> Result<(), String> {
    if is_valid_name(name) && name.len() <= MAX_NAME_BYTES {
        return Ok(());
    }
    Err(format!(
        "{field}: {name:?} is not a valid name: use up to {MAX_NAME_BYTES} letters, digits, '_', '.' and '-', and begin \
         with a letter or a digit"
    ))
}

impl ClusterVolumeSpec {
    /// Checks the settings that do not depend on the cluster's state.
    pub fn validate(&self) -> Result<(), String> {
        let ClusterVolumeOptions { group, access_mode, capacity_range, .. } = &self.options;
        check_name("Name", &self.name)?;
        if !group.is_empty() {
            check_name("Group", group)?;
        }
        let CapacityRange { required_bytes, limit_bytes } = *capacity_range;
        let TopologyRequirement { requisite, preferred } = &self.options.accessibility_requirements;
        let problem = if access_mode.block_volume.is_some() {
            "AccessMode: raw block volumes are not supported: use `--type mount`"
        } else if required_bytes < 0 || limit_bytes < 0 {
            "CapacityRange: a size must not be negative"
        } else if limit_bytes > 0 && limit_bytes < required_bytes {
            "CapacityRange: the limit must not be less than the required size"
        } else if requisite.iter().chain(preferred).any(Topology::is_blank) {
            "AccessibilityRequirements: write each topology as KEY=VALUE,KEY=VALUE"
        } else if !requisite.is_empty() && preferred.iter().any(|it| !requisite.contains(it)) {
            "AccessibilityRequirements: each preferred topology must also be a required one"
        } else if self.options.secrets.iter().any(|it| it.key.is_empty() || it.secret.is_empty()) {
            "Secrets: write each secret as KEY=SECRET"
        } else if serde_json::to_vec(self).is_ok_and(|json| json.len() > MAX_SPEC_BYTES) {
            "the settings of a cluster volume must not exceed 16 KiB"
        } else {
            return Ok(());
        };
        Err(problem.to_owned())
    }

    /// Whether the spec has settings that the plugin or the kernel interprets, and that the cluster cannot check.
    pub fn has_plugin_settings(&self) -> bool {
        !self.driver_opts.is_empty()
            || !self.options.secrets.is_empty()
            || self.options.access_mode.mount_volume != FileSystemOptions::default()
    }

    /// Replaces the driver, its options, the secrets and the mount options with those of another volume.
    pub fn copy_plugin_settings(&mut self, other: &Self) {
        self.driver.clone_from(&other.driver);
        self.driver_opts.clone_from(&other.driver_opts);
        self.options.secrets.clone_from(&other.options.secrets);
        self.options.access_mode.mount_volume.clone_from(&other.options.access_mode.mount_volume);
    }

    /// Whether two specs describe the same volume, whatever its availability.
    pub fn has_same_settings(&self, other: &Self) -> bool {
        let mut other = other.clone();
        other.options.availability = self.options.availability;
        *self == other
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn validate(options: &Value) -> Result<(), String> {
        let body =
            json!({"Name": "db", "Driver": "d", "Labels": null, "ClusterVolumeSpec": options});
        serde_json::from_value::<ClusterVolumeSpec>(body).unwrap().validate()
    }

    #[test]
    fn invalid_settings_are_refused_with_their_field() {
        assert_eq!(validate(&json!({"AccessMode": {"Scope": ""}, "CapacityRange": null})), Ok(()));
        let zone = |name: &str| json!([{"Segments": {"zone": name}}]);
        for (options, expected) in [
            (json!({"Group": "a b"}), "Group: "),
            (json!({"AccessMode": {"BlockVolume": {}}}), "--type mount"),
            (json!({"CapacityRange": {"RequiredBytes": 2, "LimitBytes": 1}}), "the limit"),
            (json!({"AccessibilityRequirements": {"Requisite": zone("")}}), "KEY=VALUE"),
            (
                json!({"AccessibilityRequirements": {"Requisite": zone("a"), "Preferred": zone("b")}}),
                "must also be a required one",
            ),
            (json!({"Secrets": [{"Key": "token"}]}), "KEY=SECRET"),
        ] {
            let error = validate(&options).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn a_node_is_within_an_area_whose_segments_it_all_has() {
        let topology =
            |segments: Value| Topology { segments: serde_json::from_value(segments).unwrap() };
        let node = topology(json!({"region": "eu", "Zone": "a"}));
        assert!(node.is_within(&[]));
        assert!(node.is_within(&[topology(json!({"zone": "b"})), topology(json!({"zone": "a"}))]));
        assert!(!node.is_within(&[topology(json!({"region": "us", "zone": "a"}))]));
    }
}
