//! The response of `GET /x/v1/volumes/{name}/backups`, for the daemon and its clients.

use serde::{Deserialize, Serialize};

use super::name::BackupKind;
use crate::domain::volume::data_set::DataSet;

/// The backups of a volume in a directory or under a prefix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct VolumeBackupList {
    /// The directory or the `s3://` address.
    pub location: String,
    /// The name of the node that listed the location.
    pub listed_by: String,
    /// The verified backups, newest first.
    pub backups: Vec<ListedBackup>,
}

/// A verified backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ListedBackup {
    /// The file's name.
    pub name: String,
    /// The backup's path or URL, as a restore takes it.
    pub path: String,
    /// When the backup began, in RFC 3339 format.
    pub time: String,
    /// The size in bytes.
    pub size: u64,
    /// Whether the backup holds the volume's files or a command's output.
    pub kind: BackupKind,
    /// The host name of the node that made the backup; `None` for backups of earlier releases.
    pub node: Option<String>,
    /// The ID of the volume data (data set) that the backup was made from; `None` if the cluster did not track it.
    pub data_set: Option<DataSet>,
    /// Whether the backup was made from the data that the volume currently holds.
    pub current: bool,
}
