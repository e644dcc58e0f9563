//! The bodies of the routes below `/x/v1/cluster-volumes`. A volume has the form of Docker's `Volume`, with more fields.

use serde::{Deserialize, Serialize};
use swarm_domain::Labels;
use swarm_domain::cluster_volume::AttachmentState;
use swarm_domain::cluster_volume::csi::{CsiError, ProvisionedVolume};
use swarm_domain::cluster_volume::spec::{
    ClusterVolumeOptions, ClusterVolumeSpec, VolumeAvailability,
};

/// A cluster volume (Docker: `Volume`).
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ApiClusterVolume {
    pub name: String,
    pub driver: String,
    /// Always empty: the path differs by node.
    pub mountpoint: String,
    pub created_at: String,
    pub labels: Labels,
    /// Always `global`.
    pub scope: String,
    /// The plugin's parameters for the volume.
    pub options: Labels,
    pub cluster_volume: ClusterVolumeDetails,
}

/// The fields that only cluster volumes have (Docker: `ClusterVolume`).
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ClusterVolumeDetails {
    #[serde(rename = "ID")]
    pub id: String,
    pub version: ClusterVolumeVersion,
    pub created_at: String,
    pub updated_at: String,
    pub spec: ClusterVolumeOptions,
    pub publish_status: Vec<PublishStatus>,
    /// The plugin's description of the volume; absent until the plugin has created it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub info: Option<ProvisionedVolume>,
    /// The error of the last attempt to create the volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub creation_error: Option<CsiError>,
    pub removing: bool,
    /// The storage class with which the volume was created; empty for none.
    pub storage_class: String,
    /// The reasons why the volume is stuck.
    pub problems: Vec<String>,
    /// The names of the services that mount the volume, as far as the caller may see them.
    pub services: Vec<String>,
    pub snapshots: Vec<ApiVolumeSnapshot>,
}

/// The version of a volume's settings, which Docker's update request must name.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ClusterVolumeVersion {
    pub index: u64,
}

/// The attachment of a cluster volume to a node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PublishStatus {
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// The node's name, or its ID if it has left the cluster.
    pub hostname: String,
    pub state: AttachmentState,
    pub publish_context: Labels,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ApiVolumeSnapshot {
    pub name: String,
    pub created_at: String,
    /// The size that the plugin reports; 0 if it is unknown.
    pub size_bytes: i64,
    pub ready: bool,
    pub removing: bool,
    /// The error of the last attempt to take the snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub creation_error: Option<CsiError>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ClusterVolumeUpdateRequest {
    pub availability: VolumeAvailability,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct ClusterVolumeAdoptionRequest {
    /// The volume's settings. Its name is taken from the route.
    pub spec: ClusterVolumeSpec,
    /// What the plugin returned when it created the volume.
    pub info: ProvisionedVolume,
    /// Whether to record the volume without asking the plugin, which need not be running then.
    #[serde(default)]
    pub skip_validation: bool,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ClusterVolumeAdoption {
    /// Whether the plugin has confirmed the volume.
    pub validated: bool,
}

/// What a request to forget a cluster volume does if the volume cannot be detached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StuckDetachPolicy {
    /// The request waits for the plugin, and fails after a timeout.
    Wait,
    /// The volume may stay attached in the storage system.
    Force,
}
