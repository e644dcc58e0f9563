//! The requests that the leader sends to the CSI plugin on a node, their responses, and a node's report on its plugins.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::AttachmentGeneration;
use super::spec::{CapacityRange, MAX_SPEC_BYTES, Topology, TopologyRequirement, VolumeAccessMode};
use crate::container::null_default;
use crate::{ClusterVolumeId, Labels, Node};

/// The time within which a node answers a request. A plugin that needs longer is asked again.
pub const CSI_REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

/// The cluster volumes that a node has mounted, each with the attachment for which it did so.
pub type MountedClusterVolumes = BTreeMap<ClusterVolumeId, AttachmentGeneration>;

/// Where a node's settings say that a CSI plugin listens.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(untagged, deny_unknown_fields)]
#[serde(expecting = "expected the path of a socket, or { node = PATH, controller = PATH }")]
pub enum CsiSockets {
    /// One process has the node service, the controller service, or both.
    Unified(PathBuf),
    /// Each service has a process of its own.
    Split { node: PathBuf, controller: PathBuf },
}

/// One of the two parts of a CSI plugin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CsiService {
    Node,
    /// The service that creates, attaches and deletes volumes.
    Controller,
}

impl CsiSockets {
    /// Returns the socket that gets the calls to a service.
    pub fn of(&self, service: CsiService) -> &PathBuf {
        match (self, service) {
            (Self::Unified(path), _)
            | (Self::Split { node: path, .. }, CsiService::Node)
            | (Self::Split { controller: path, .. }, CsiService::Controller) => path,
        }
    }
}

/// A node's report on one socket of a CSI plugin (Docker: `NodeCSIInfo`). A split plugin has two, the node service's first.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CsiPluginInfo {
    /// The plugin's normalized name, from the engine or from the node's settings.
    pub plugin_name: String,
    /// The plugin's ID for the node; empty if this instance cannot mount volumes.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// The maximum number of the plugin's volumes that can be attached to the node; 0 for no limit.
    pub max_volumes_per_node: u64,
    /// Where the node is, in the plugin's terms.
    pub accessible_topology: Topology,
    /// Whether this instance of the plugin can create and attach volumes.
    pub has_controller: bool,
    /// Whether its controller lacks the calls that attach and detach volumes, so that it cannot fence a node.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cannot_detach: bool,
    /// Why the plugin cannot be used; `None` if it responds. The other fields keep their last known values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl CsiPluginInfo {
    /// Whether this instance of the plugin can mount volumes, as far as it has ever responded.
    pub fn has_node_service(&self) -> bool {
        !self.node_id.is_empty()
    }
}

impl Node {
    /// Returns the node's report on the controller of the CSI plugin with this name.
    pub fn csi_controller(&self, name: &str) -> Option<&CsiPluginInfo> {
        let mut plugins = self.description.as_ref()?.csi_plugins.iter();
        plugins.find(|it| it.plugin_name == name && it.has_controller)
    }

    /// Returns the node's report on the CSI plugin with this name; of a split plugin, that on its node service.
    pub fn csi_plugin(&self, name: &str) -> Option<&CsiPluginInfo> {
        self.description.as_ref()?.csi_plugins.iter().find(|it| it.plugin_name == name)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CsiRequest {
    /// The name of the plugin.
    pub plugin: String,
    /// The cluster volume that the request is about. A node runs one request at a time for each.
    pub volume: ClusterVolumeId,
    /// The credentials for the storage system.
    pub secrets: CsiSecrets,
    pub call: CsiCall,
}

/// The contents of the secrets that a plugin gets, by key. `Debug` shows only the keys.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct CsiSecrets(pub Labels);

impl fmt::Debug for CsiSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CsiCall {
    /// `CreateVolume`.
    Create(CreateVolumeCall),
    /// `ValidateVolumeCapabilities`.
    Validate(ValidateVolumeCall),
    /// `ControllerPublishVolume`, if the plugin has it.
    Attach(AttachmentCall),
    /// `NodeStageVolume`, if the plugin has it, and `NodePublishVolume`.
    Mount(AttachmentCall),
    /// `NodeUnpublishVolume`, and `NodeUnstageVolume` if the plugin has it.
    Unmount(AttachmentCall),
    /// `ControllerUnpublishVolume`, if the plugin has it.
    Detach(AttachmentCall),
    CreateSnapshot {
        volume_id: String,
        /// The name by which the plugin recognises a repeated call.
        name: String,
    },
    /// `DeleteSnapshot`, with the plugin's ID for the snapshot.
    DeleteSnapshot(String),
    /// `DeleteVolume`, with the plugin's ID for the volume.
    Delete(String),
}

impl CsiCall {
    /// Returns the part of the plugin that gets the call.
    pub const fn service(&self) -> CsiService {
        match self {
            Self::Mount(_) | Self::Unmount(_) => CsiService::Node,
            Self::Create(_)
            | Self::Validate(_)
            | Self::Attach(_)
            | Self::Detach(_)
            | Self::CreateSnapshot { .. }
            | Self::DeleteSnapshot(_)
            | Self::Delete(_) => CsiService::Controller,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateVolumeCall {
    /// The name by which the plugin recognises a repeated call.
    pub name: String,
    pub parameters: Labels,
    /// How tasks will use the volume.
    pub access_mode: VolumeAccessMode,
    /// The bounds of the volume's size.
    pub capacity: CapacityRange,
    /// Where the volume must be accessible.
    pub topology: TopologyRequirement,
    /// The topology that the cluster has chosen in place of the user. A plugin without topologies does not get it.
    #[serde(default)]
    pub default_topology: Option<TopologyRequirement>,
    /// The plugin's ID for the snapshot whose data the volume gets.
    pub snapshot_id: Option<String>,
}

/// The arguments for asking whether a volume exists and supports an access mode.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValidateVolumeCall {
    pub volume: ProvisionedVolume,
    /// How tasks will use the volume.
    pub access_mode: VolumeAccessMode,
}

/// The arguments of the calls that concern a volume on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachmentCall {
    pub volume: ProvisionedVolume,
    /// How tasks use the volume.
    pub access_mode: VolumeAccessMode,
    pub node_id: String,
    /// The attachment that the call belongs to. A node ignores a delayed call for an earlier one.
    pub generation: AttachmentGeneration,
    /// The values that the controller returned when it attached the volume.
    pub publish_context: Labels,
    /// The group for which the node makes a new file system writable.
    pub writable_group: Option<u32>,
}

/// The result of a successful call to a CSI plugin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CsiResponse {
    /// The volume exists.
    Created(ProvisionedVolume),
    /// The plugin confirms that the volume supports the access mode.
    Validated,
    /// The volume is attached, with this publish context.
    Attached(Labels),
    /// The snapshot exists, but may not be ready yet.
    Snapshot(ProvisionedSnapshot),
    /// The call has no result.
    Done,
}

/// A plugin's description of a volume that it has created (Docker: `Info`).
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ProvisionedVolume {
    #[serde(rename = "VolumeID")]
    pub volume_id: String,
    /// The size of the volume; 0 if it is unknown.
    pub capacity_bytes: i64,
    /// The values that the plugin needs with later calls.
    #[serde(deserialize_with = "null_default")]
    pub volume_context: Labels,
    /// The topologies from which the volume is accessible; empty for all.
    #[serde(deserialize_with = "null_default")]
    pub accessible_topology: Vec<Topology>,
}

impl ProvisionedVolume {
    /// Checks the description that a user gives of an existing volume.
    pub fn validate(&self) -> Result<(), String> {
        let id = &self.volume_id;
        let problem = if id.is_empty() || id.trim() != id || id.contains(char::is_control) {
            "VolumeID: give the plugin's ID for the volume, without surrounding spaces or control characters"
        } else if self.capacity_bytes < 0 {
            "CapacityBytes: a size must not be negative"
        } else if self.volume_context.contains_key("") {
            "VolumeContext: write each entry as KEY=VALUE"
        } else if self.accessible_topology.iter().any(Topology::is_blank) {
            "AccessibleTopology: write each topology as KEY=VALUE,KEY=VALUE"
        } else if serde_json::to_vec(self).is_ok_and(|json| json.len() > MAX_SPEC_BYTES) {
            "Info: the description of a volume must not exceed 16 KiB"
        } else {
            return Ok(());
        };
        Err(problem.to_owned())
    }
}

/// A plugin's description of a snapshot that it has taken.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ProvisionedSnapshot {
    #[serde(rename = "SnapshotID")]
    pub snapshot_id: String,
    /// The minimum size of a volume that is created from the snapshot; 0 if it is unknown.
    pub size_bytes: i64,
    /// Whether the plugin has finished processing the snapshot.
    pub is_ready: bool,
}

/// The failure of a request to a CSI plugin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "PascalCase")]
#[error("{message}")]
pub struct CsiError {
    /// What the failure says about the effect of the call.
    pub kind: CsiErrorKind,
    pub message: String,
    /// Whether the plugin itself has ended an indeterminate call, so that the call is not still in progress. This is not stored.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_plugin_failure: bool,
}

/// What the failure of a CSI call says about its effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CsiErrorKind {
    /// The call may have had its effect, as after a timeout.
    Indeterminate,
    /// The plugin has refused the call for a reason that may pass, such as a lack of capacity.
    Rejected,
    /// The plugin does not support the call or its arguments.
    Invalid,
}

impl CsiError {
    pub fn new(kind: CsiErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), is_plugin_failure: false }
    }

    /// Creates the error for a call whose effect is unknown.
    pub fn indeterminate(message: impl Into<String>) -> Self {
        Self::new(CsiErrorKind::Indeterminate, message)
    }

    /// Whether the call has certainly had no effect.
    pub fn is_definite(&self) -> bool {
        self.kind != CsiErrorKind::Indeterminate
    }
}
