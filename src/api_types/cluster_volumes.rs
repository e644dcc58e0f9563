//! The bodies of the routes below `/x/v1/cluster-volumes`. A volume has the form of Docker's `Volume`, with more fields.

use serde::{Deserialize, Serialize};

use crate::domain::Labels;
use crate::domain::cluster_volume::AttachmentState;
use crate::domain::cluster_volume::csi::{CsiError, ProvisionedVolume};
use crate::domain::cluster_volume::spec::{ClusterVolumeOptions, VolumeAvailability};

/// A cluster volume (Docker: `Volume`).
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ApiClusterVolume {
    pub(crate) name: String,
    pub(crate) driver: String,
    /// Always empty: the path differs by node.
    pub(crate) mountpoint: String,
    pub(crate) created_at: String,
    pub(crate) labels: Labels,
    /// Always `global`.
    pub(crate) scope: String,
    /// The plugin's parameters for the volume.
    pub(crate) options: Labels,
    pub(crate) cluster_volume: ClusterVolumeDetails,
}

/// The fields that only cluster volumes have (Docker: `ClusterVolume`).
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ClusterVolumeDetails {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    pub(crate) version: ClusterVolumeVersion,
    pub(crate) created_at: String,
    pub(crate) updated_at: String,
    pub(crate) spec: ClusterVolumeOptions,
    pub(crate) publish_status: Vec<PublishStatus>,
    /// The plugin's description of the volume; absent until the plugin has created it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) info: Option<ProvisionedVolume>,
    /// The error of the last attempt to create the volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) creation_error: Option<CsiError>,
    pub(crate) removing: bool,
    /// The storage class with which the volume was created; empty for none.
    pub(crate) storage_class: String,
    /// The reasons why the volume is stuck.
    pub(crate) problems: Vec<String>,
    /// The names of the services that mount the volume, as far as the caller may see them.
    pub(crate) services: Vec<String>,
    pub(crate) snapshots: Vec<ApiVolumeSnapshot>,
}

/// The version of a volume's settings, which Docker's update request must name.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ClusterVolumeVersion {
    pub(crate) index: u64,
}

/// The attachment of a cluster volume to a node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct PublishStatus {
    #[serde(rename = "NodeID")]
    pub(crate) node_id: String,
    /// The node's name, or its ID if it has left the cluster.
    pub(crate) hostname: String,
    pub(crate) state: AttachmentState,
    pub(crate) publish_context: Labels,
}

/// A snapshot of a cluster volume.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ApiVolumeSnapshot {
    pub(crate) name: String,
    pub(crate) created_at: String,
    /// The size that the plugin reports; 0 if it is unknown.
    pub(crate) size_bytes: i64,
    pub(crate) ready: bool,
    pub(crate) removing: bool,
    /// The error of the last attempt to take the snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) creation_error: Option<CsiError>,
}

/// The request to change the availability of a cluster volume.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ClusterVolumeUpdateRequest {
    pub(crate) availability: VolumeAvailability,
}
