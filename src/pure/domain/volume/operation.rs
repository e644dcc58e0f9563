//! The progress and outcome of a long-running operation on a volume. Managers keep these records in memory.

use serde::{Deserialize, Serialize};

use crate::backup::restore_test::RestoreTest;

/// A backup, restore, transfer or download of a volume that a user has requested.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct VolumeOperationRecord {
    pub id: String,
    pub volume: String,
    pub kind: VolumeOperationKind,
    /// The account that has requested the operation, as the audit log names it.
    pub account: String,
    /// When the operation began, in RFC 3339 format.
    pub started: String,
    /// When the operation ended; `None` while it runs.
    pub ended: Option<String>,
    pub phase: VolumeOperationPhase,
    /// The name of the node to which the volume is copied or moved.
    pub destination: Option<String>,
    /// The backup or snapshot that is read or written.
    pub backup: Option<String>,
    /// The volume that keeps the data from before a restore.
    pub previous_data: Option<String>,
    /// The bytes that were compared in the present round of a transfer, written to a backup, or downloaded.
    pub bytes: u64,
    /// The size of a volume that is transferred.
    pub total_bytes: Option<u64>,
    /// The restore test of the backup that was written or verified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_test: Option<RestoreTest>,
    pub warnings: Vec<String>,
    /// Why the operation has failed, or why it is being retried.
    pub error: Option<String>,
    /// Whether the request names a command. Errors may quote it, with any password in it.
    pub has_own_command: bool,
}

impl VolumeOperationRecord {
    pub const fn new(
        id: String,
        volume: String,
        kind: VolumeOperationKind,
        started: String,
    ) -> Self {
        Self {
            id,
            volume,
            kind,
            account: String::new(),
            started,
            ended: None,
            phase: VolumeOperationPhase::Starting,
            destination: None,
            backup: None,
            previous_data: None,
            bytes: 0,
            total_bytes: None,
            restore_test: None,
            warnings: Vec::new(),
            error: None,
            has_own_command: false,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum VolumeOperationKind {
    Backup,
    Verify,
    Snapshot,
    Restore,
    /// A dump is piped into a command of the user's.
    Load,
    Download,
    Move,
    Copy,
    /// The updates of a standby copy end.
    Unschedule,
}

impl VolumeOperationKind {
    /// The action in the operation's audit records, which is the last segment of its API route.
    pub const fn audit_action(self) -> &'static str {
        match self {
            Self::Backup => "backup",
            Self::Verify => "verify",
            Self::Snapshot => "snapshot",
            Self::Restore => "restore",
            Self::Load => "load",
            Self::Download => "download",
            Self::Move => "move",
            Self::Copy | Self::Unschedule => "copy",
        }
    }
}

/// How far an operation on a volume has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum VolumeOperationPhase {
    Starting,
    /// The volume is read for a backup or a snapshot.
    Reading,
    /// The backup is read back, and a dump is restored into a throwaway server.
    Verifying,
    /// The volume is copied while its services run.
    Copying,
    /// The last changes are copied while the services are stopped or paused.
    Finishing,
    Unpacking,
    /// The dump is loaded into the running database.
    Loading,
    /// The services are stopping, so that they can start on the new data.
    Switching,
    /// The backup is verified, and the client can read it.
    Sending,
    Done,
    Failed,
}
