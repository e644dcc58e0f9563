//! Cluster volumes: storage that a CSI plugin provisions, and attaches to the nodes of the tasks that mount it.
//!
//! The record of a volume lists its attachments and the tasks that may be using each of them. The planner adds and releases
//! both (`planner/volumes/cluster_volumes`). The leader makes the CSI calls that follow from the record
//! (`state/cluster_volumes/operations`). Node-local volumes and their claims are in `domain/volume`.
//!
//! `controllers/cluster_volumes` writes the results of those calls, and `app/cluster_volumes` the rest of the record.

pub mod csi;
pub mod mount;
pub mod plugin_name;
pub mod spec;
pub mod storage_class;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use self::csi::{CsiError, ProvisionedSnapshot, ProvisionedVolume};
use self::spec::{ClusterVolumeSpec, Topology, TopologyRequirement, VolumeSharing, VolumeUsage};
use super::{ClusterVolumeId, Labels, Meta, NodeId, TaskId, Timestamp};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterVolume {
    pub id: ClusterVolumeId,
    /// The timestamps and revisions of the volume's creation and last changes.
    pub meta: Meta,
    /// The settings that the user has chosen.
    pub spec: ClusterVolumeSpec,
    /// The progress of provisioning, attaching and removing the volume.
    pub status: ClusterVolumeStatus,
}

/// The state of a cluster volume in its storage system, as far as the cluster knows it.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ClusterVolumeStatus {
    /// The plugin's description of the volume; `None` until the plugin has created it.
    pub provisioned: Option<ProvisionedVolume>,
    /// The nodes to which the volume is or may be attached.
    pub attachments: BTreeMap<NodeId, VolumeAttachment>,
    /// The volume's snapshots, by name.
    pub snapshots: BTreeMap<String, VolumeSnapshot>,
    /// The last error of each operation that is being retried.
    pub failures: Vec<OperationFailure>,
    /// Whether a user has asked to delete the volume.
    pub removing: bool,
    /// Where the cluster asks the plugin to create a volume whose spec names no topology. It is recorded until the volume
    /// exists, because a plugin refuses a repeated call that asks for another place.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_topology: Option<TopologyRequirement>,
    /// The name of a node that a recovery has removed while it had the volume, which is paused for that reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused_for_host: Option<String>,
}

/// The attachment of a cluster volume to one node. It is recorded before the first CSI call, and removed after the last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct VolumeAttachment {
    /// The fencing token that distinguishes this attachment from earlier ones to the same node.
    pub generation: AttachmentGeneration,
    /// The CSI call that the attachment is waiting for.
    pub state: AttachmentState,
    /// The plugin's ID for the node, which is needed to detach the volume from a node that has left the cluster.
    pub csi_node_id: String,
    /// The values that the plugin's controller has returned for the plugin on the node.
    pub publish_context: Labels,
    /// The tasks that may be using the volume on the node. They outlive the records of tasks on a lost node.
    pub users: BTreeMap<TaskId, VolumeUser>,
}

/// A number that is greater for each later attachment of a volume to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct AttachmentGeneration(pub u64);

/// The states of an attachment, in order (Docker: `PublishState`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AttachmentState {
    /// The controller has not confirmed that the volume is attached.
    PendingPublish,
    /// The volume is attached, and the node may mount it.
    Published,
    /// No task uses the volume on the node any more, and the node must unmount it.
    PendingNodeUnpublish,
    /// The node has unmounted the volume or is fenced, and the controller must detach the volume.
    PendingControllerUnpublish,
}

impl AttachmentState {
    /// Whether the volume is being detached, so that no task may start to use the attachment.
    pub fn is_released(self) -> bool {
        self > Self::Published
    }
}

/// A task that may be using a cluster volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct VolumeUser {
    /// Whether the task may write to the volume.
    pub is_writer: bool,
    /// Whether the task's node stops the task when it loses contact with the leader.
    pub is_self_fencing: bool,
    /// The longest time that the task's containers take to stop.
    pub stop_time: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeSnapshot {
    /// When the user asked for the snapshot.
    pub created_at: Timestamp,
    /// The plugin's description of the snapshot; `None` until the plugin has taken it.
    pub provisioned: Option<ProvisionedSnapshot>,
    /// Whether a user has asked to delete the snapshot.
    pub removing: bool,
}

impl VolumeSnapshot {
    /// Whether a volume can be created from the snapshot.
    pub fn is_ready(&self) -> bool {
        !self.removing && self.provisioned.as_ref().is_some_and(|it| it.is_ready)
    }
}

/// A step in the life cycle of a cluster volume that takes a call to its plugin.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ClusterVolumeOperation {
    /// Provisions the volume.
    Create,
    Attach(NodeId, AttachmentGeneration),
    /// Stages and publishes the volume on a node.
    Mount(NodeId, AttachmentGeneration),
    /// Unpublishes and unstages the volume on a node.
    Unmount(NodeId, AttachmentGeneration),
    Detach(NodeId, AttachmentGeneration),
    CreateSnapshot(String),
    DeleteSnapshot(String),
    /// Deletes the volume with its data.
    Delete,
}

/// The error with which an operation on a cluster volume has failed last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct OperationFailure {
    pub operation: ClusterVolumeOperation,
    /// The error of the last attempt.
    pub error: CsiError,
}

/// The name of a snapshot together with that of its volume, written `VOLUME@SNAPSHOT`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, derive_more::Display)]
#[serde(rename_all = "PascalCase")]
#[display("{volume}@{snapshot}")]
pub struct SnapshotReference {
    pub volume: String,
    pub snapshot: String,
}

impl std::str::FromStr for SnapshotReference {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts = text.split_once('@').filter(|it| !it.0.is_empty() && !it.1.is_empty());
        let (volume, snapshot) = parts.ok_or_else(|| format!("{text:?} is not VOLUME@SNAPSHOT"))?;
        Ok(Self { volume: volume.to_owned(), snapshot: snapshot.to_owned() })
    }
}

/// Returns the name by which a plugin knows a volume, and with which the names of its snapshots begin. The ID, unlike the
/// volume's name, is not reused by a later volume or by another cluster on the same storage.
pub fn name_in_storage(id: impl fmt::Display) -> String {
    format!("swarm-{id}")
}

impl ClusterVolume {
    /// Returns the tasks that may be using the volume, each with its node.
    pub fn users(&self) -> impl Iterator<Item = (NodeId, &VolumeUser)> {
        let attachments = self.status.attachments.iter();
        attachments.flat_map(|(node, it)| it.users.values().map(|user| (*node, user)))
    }

    /// Returns the node of a task with which the volume's sharing mode forbids one more task.
    pub fn conflicting_user(&self, usage: VolumeUsage) -> Option<NodeId> {
        let conflicts = |user: &VolumeUser| match self.spec.options.access_mode.sharing {
            VolumeSharing::None => true,
            VolumeSharing::OneWriter => user.is_writer && usage == VolumeUsage::ReadWrite,
            VolumeSharing::ReadOnly | VolumeSharing::All => false,
        };
        self.users().find(|(_, user)| conflicts(user)).map(|(node, _)| node)
    }

    /// Whether a user of the volume keeps a task on another node from taking its place.
    pub fn is_exclusive_user(&self, user: &VolumeUser) -> bool {
        let usage = if user.is_writer { VolumeUsage::ReadWrite } else { VolumeUsage::ReadOnly };
        self.spec.options.access_mode.is_exclusive_for(usage)
    }

    /// Returns the topologies from which the volume is accessible; empty for all, and until the volume is created.
    pub fn accessible_topology(&self) -> &[Topology] {
        self.status.provisioned.as_ref().map_or(&[], |it| &it.accessible_topology)
    }

    /// Returns the last error of an operation that is being retried.
    pub fn failure(&self, operation: &ClusterVolumeOperation) -> Option<&CsiError> {
        self.status.failures.iter().find(|it| it.operation == *operation).map(|it| &it.error)
    }
}
