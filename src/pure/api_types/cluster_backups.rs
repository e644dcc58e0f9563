//! The bodies of the routes for cluster backups and disaster recovery. Times are in RFC 3339 format.
//!
//! `POST /x/v1/backup` returns a backup file. `POST /x/v1/restore` takes one, and returns the node's ID as a JSON string.

use serde::{Deserialize, Serialize};

/// The request header with the base64-encoded passphrase of a cluster or volume backup.
pub const PASSPHRASE_HEADER: &str = "x-swarm-passphrase";

/// The response to `GET /x/v1/backups`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct BackupsResponse {
    #[serde(flatten)]
    pub schedule: BackupSchedule,
    pub files: Vec<BackupFileResponse>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct BackupSchedule {
    pub directory: String,
    /// The time of the last backup; `None` before the first.
    pub last: Option<String>,
    pub next: Option<String>,
    /// The time of the last attempt at a scheduled cluster backup, if that attempt failed.
    pub failed: Option<String>,
    /// Why the last scheduled cluster backup failed; empty if it succeeded.
    pub error: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct BackupFileResponse {
    pub name: String,
    /// The size of the backup file in bytes.
    pub size: usize,
    /// The summary of the backup; `None` if the file is damaged.
    #[serde(flatten)]
    pub summary: Option<BackupFileSummary>,
    /// A description of the damage to the backup file; empty if the file is intact.
    pub error: String,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct BackupFileSummary {
    pub created: String,
    #[serde(rename = "ClusterID")]
    pub cluster: String,
    /// The index of the last Raft log entry in the backup.
    pub index: u64,
    pub nodes: usize,
    pub services: usize,
}

/// The response to `POST /x/v1/recover`, which recovers a cluster from a loss of quorum by making one manager its only
/// manager.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ClusterRecoveryResponse {
    #[serde(rename = "NodeID")]
    pub node: String,
    pub addr: String,
    pub epoch: u64,
    pub term: u64,
    pub last_term: u64,
    pub last_index: u64,
    pub committed_index: u64,
    pub last_change: String,
    pub removed_managers: Vec<RemovedManager>,
    /// Whether nodes have seen a later state, which the recovery gives up.
    #[serde(default)]
    pub outdated: bool,
    pub nodes: usize,
    pub services: usize,
    pub tasks: usize,
}

/// A manager that is removed when the cluster is recovered from a loss of quorum.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RemovedManager {
    #[serde(rename = "ID")]
    pub id: String,
    pub hostname: String,
}
