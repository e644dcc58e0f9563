//! The record from which another manager finishes the restore of a volume.

use serde::{Deserialize, Serialize};

use crate::{NodeId, Timestamp};

/// A restore that has begun and has not ended. It has neither the user's passphrase nor the keys of an object store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PendingRestore {
    /// The node records this ID when it has done its part, and does not do that again.
    pub id: String,
    /// The manager that runs the restore.
    pub by: NodeId,
    /// The account that has asked for it; empty for a user of a manager's socket.
    pub account: String,
    pub began: Timestamp,
    pub volume: String,
    pub node: NodeId,
    /// The nodes that had a current copy of the volume at the beginning.
    pub holders: Vec<NodeId>,
    /// The path or URL of the backup, or the name of the snapshot.
    pub file: String,
    /// The name of the secret with the keys of the object store.
    pub credentials: Option<String>,
    /// The file on the node with the passphrase of the volume's scheduled backups; empty if there is none.
    pub passphrase_file: String,
    /// How the backup is loaded, if it is a dump.
    pub load: Option<PendingLoad>,
}

/// How a restore loads a dump.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PendingLoad {
    /// `None` for the preset that made the dump.
    pub command: Option<String>,
    pub service: String,
    pub timeout_seconds: u64,
    pub skips_snapshot: bool,
}
