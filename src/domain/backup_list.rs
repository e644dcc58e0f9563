//! The response of `GET /x/v1/volumes/{name}/backups`, for the daemon and its clients.

use serde::{Deserialize, Serialize};

use super::backup_name::BackupKind;
use super::data_set::DataSet;

/// The backups of a volume in a directory or under a prefix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct VolumeBackupList {
    /// The directory or the `s3://` address.
    pub location: String,
    /// The name of the node that has read the location.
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
    /// Its path or address, for a restore.
    pub path: String,
    /// When it began, in RFC 3339.
    pub time: String,
    /// Its size in bytes.
    pub size: u64,
    /// The format of its content.
    pub kind: BackupKind,
    /// The host name of the node that made it; `None` if an earlier release did.
    pub node: Option<String>,
    /// The data that it holds; `None` if that was not tracked.
    pub data_set: Option<DataSet>,
    /// Whether the volume has this data set now.
    pub current: bool,
}
