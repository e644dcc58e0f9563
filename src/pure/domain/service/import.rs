//! The replicas of a service that the cluster takes over from another orchestrator on the same hosts.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::task::Slot;
use crate::{NodeId, TaskState, Timestamp};

/// A replica that has run on a node before the service is created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct ImportedReplica {
    /// The replica's number, counted from 1; absent in a global service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slot: Option<u32>,
    /// The node on which the replica ran last, and which has its volumes.
    pub node: NodeId,
    /// Whether the replica starts again.
    pub state: ImportedReplicaState,
    /// The end of the restart delay for which the replica is waiting, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_before: Option<Timestamp>,
    /// The names of the cluster volumes that the replica has had, by the source of their mounts. It prefers them within a group.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub cluster_volumes: BTreeMap<String, String>,
}

/// The state in which a replica is taken over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ImportedReplicaState {
    /// The replica starts on its node.
    Running,
    /// The replica's task has exited with 0, so that the restart policy decides whether another starts.
    Complete,
    /// The replica's task has failed, so that the restart policy decides whether another starts.
    Failed,
}

impl ImportedReplica {
    pub fn task_slot(&self) -> Slot {
        self.slot.map_or(Slot::Node(self.node), Slot::Number)
    }
}

impl ImportedReplicaState {
    pub const fn task_state(self) -> TaskState {
        match self {
            Self::Running => TaskState::New,
            Self::Complete => TaskState::Complete,
            Self::Failed => TaskState::Failed,
        }
    }
}
