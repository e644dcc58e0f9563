//! The bodies of the routes below `/x/v1/volumes`. Times are in RFC 3339 format.

use serde::{Deserialize, Serialize};
use swarm_domain::Labels;
use swarm_domain::backup::name::BackupKind;
use swarm_domain::backup::restore_test::{RestoreTest, RestoreTestStatus};
use swarm_domain::volume::data_set::VolumeDataSetId;

use super::status::StatusAlarm;

/// A volume in the response to `GET /x/v1/volumes`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ApiVolume {
    /// The ID of the volume's node.
    pub node: String,
    pub hostname: String,
    pub name: String,
    /// The service replicas (slots) whose data the volume holds.
    pub services: Vec<String>,
    pub last_use: Option<String>,
    pub state: String,
    /// The role of this node's copy of the volume: `current` (the live data), `standby` (synced periodically for
    /// failover), `superseded` (replaced by a copy on another node), `incomplete`, or `newer` (than the current one, after a
    /// restore of the cluster). `None` if the cluster does not track the volume's data.
    #[serde(default)]
    pub standing: Option<String>,
    /// The service replicas (slots) that are pinned to the volume's node.
    #[serde(default)]
    pub tied: Vec<String>,
    /// For a standby or outdated copy of a volume, the point in time that its data reflects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub as_of: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_set: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<VolumeBackupStatus>,
    #[serde(default, skip_serializing_if = "RestoreTestStatus::is_empty")]
    pub restore_tests: RestoreTestStatus,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<StandbyCopyStatus>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover: Option<FailoverStatus>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_failover: Option<LastFailover>,
    /// The size on disk in bytes. It is omitted unless it was requested, and `null` if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<Option<u64>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_schedule: Option<VolumeBackupSchedule>,
    /// The raised alarms about this copy of the volume.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub alarms: Vec<StatusAlarm>,
}

/// When and where a volume is backed up, according to its labels.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct VolumeBackupSchedule {
    /// The cron expression of the volume's backups.
    pub schedule: String,
    /// The time zone of the cron expression; empty for UTC.
    pub time_zone: String,
    pub next: Option<String>,
    /// The directory on the volume's node, or the `s3://` URL, that receives the backups.
    pub destination: String,
    /// The retention policy, such as `daily=7`; empty if all backups are kept.
    pub keep: String,
    pub kind: BackupKind,
    pub encrypted: bool,
}

/// The response to `GET /x/v1/volumes/{name}/details`: all copies of a volume, and the services that mount it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct VolumeDetailsResponse {
    pub copies: Vec<ApiVolume>,
    pub mounted_by: Vec<VolumeMountingService>,
    /// The backup location in the volume's labels, which is used if a request names none.
    pub labelled_backup_location: Option<String>,
    pub stack_backup_locations: Vec<String>,
    /// The reason why the caller cannot back up the volume to the first of its backup locations.
    pub backup_refusal: Option<String>,
    pub backup_needs_passphrase: bool,
    /// The reason why the caller cannot restore or download backups.
    pub restore_refusal: Option<String>,
    /// The reason why the caller cannot move, copy or detach the volume, or switch to another copy.
    pub transfer_refusal: Option<String>,
    /// The reason why the caller cannot end the updates of the standby copy.
    pub unschedule_refusal: Option<String>,
    /// The reason why the caller may not remove copies of the volume.
    pub remove_refusal: Option<String>,
    /// The volume's snapshots with default names, which include the data from before each restore.
    pub snapshots: Vec<ApiVolume>,
}

/// The response to `GET /x/v1/volumes/{name}/restore-plan`: what the restore of a backup or snapshot would do.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct VolumeRestorePlan {
    pub kind: BackupKind,
    /// The name of the node on which the volume is restored.
    pub node: String,
    /// The services that get the restored data. They restart for files, and keep running for a dump.
    pub services: Vec<String>,
    /// Whether the node has data in the volume, which the volume `NAME-before-TIME` would keep.
    pub has_previous_data: bool,
    /// The name of another node whose copy the services would leave behind.
    pub previous_node: Option<String>,
}

/// A node in the response to `GET /x/v1/volumes/{name}/destinations`, which lists the best destination first.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct VolumeDestination {
    /// The ID of the node.
    pub node: String,
    pub hostname: String,
    /// The volumes that would move together.
    pub volumes: Vec<String>,
    /// The services that a move would stop, and start on the node.
    pub services: Vec<String>,
    /// Whether the node has the standby copy, which a move would use up.
    pub standby: bool,
    /// The reason why the volume cannot move to the node.
    pub move_refusal: Option<String>,
    /// The reason why the node cannot keep a standby copy.
    pub standby_refusal: Option<String>,
}

/// The response to a request for a long-running volume operation with the parameter `detach`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DetachedVolumeOperation {
    /// The operation's ID in `GET /x/v1/volumes/{name}/operations`.
    pub id: String,
    /// For a download, the single-use ticket for `GET /x/v1/volumes/{name}/download/{ticket}`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ticket: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct VolumeMountingService {
    pub service: String,
    pub read_only: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct VolumeBackupStatus {
    /// The time of the last backup; `None` before the first.
    pub last: Option<String>,
    /// Why the volume's last scheduled backup failed; empty if it succeeded.
    pub error: String,
}

/// The state of a volume's standby copy, which is kept on another node and synced periodically.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StandbyCopyStatus {
    /// The name of the node that holds the volume's standby copy; `None` if that node was removed.
    pub node: Option<String>,
    /// The interval between two syncs of the volume's standby copy, in seconds.
    pub every: u64,
    /// The point in time that the data in the volume's standby copy reflects; `None` before the first sync.
    pub of: Option<String>,
    /// Why the last sync of the volume's standby copy failed; empty if it succeeded.
    pub error: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct FailoverStatus {
    /// The oldest that the standby copy may be when the volume's node is found to be down, in seconds.
    pub max_age: u64,
    /// The longest period of writes that a failover may lose, in seconds: the maximum age, plus the time that a disconnected
    /// node needs to stop its tasks. `None` if it would not stop them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_missing_seconds: Option<u64>,
    /// Whether the volume would fail over if its node were lost now.
    pub ready: bool,
    /// Why the volume is not ready to fail over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// The automatic failover by which a copy of a volume has become the current one.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct LastFailover {
    pub at: String,
    /// The name of the node that was lost.
    pub from: String,
    /// The point in time whose data the standby copy had.
    pub as_of: String,
    /// The length of the period that includes all missing writes: until the lost node had certainly stopped writing.
    pub missing_seconds: u64,
    /// The part of that period before the node was found to be down or its disk failed, which the maximum age limits.
    #[serde(default)]
    pub copy_age_seconds: u64,
}

/// A volume in the response to `GET /x/v1/volumes/unused`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct UnusedVolume {
    /// The ID of the volume's node.
    pub node: String,
    /// The name of the volume's node; `None` if that node was removed.
    pub hostname: Option<String>,
    pub name: String,
    pub anonymous: bool,
    /// The service replicas (slots) whose data the volume held.
    pub services: Vec<String>,
    /// The size on disk in bytes, if it is known.
    pub size: Option<u64>,
}

/// The body of `POST /x/v1/volumes/detach` and `POST /x/v1/volumes/use`, which names the volume to act on.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct VolumeDetachOrUseRequest {
    /// The volume to act on, as `NAME` or `NODE/NAME`.
    pub volume: String,
    /// For `POST /x/v1/volumes/use`, which switches a service to a copy of its volume on another node: the other volumes
    /// whose copies on that node are switched to at the same time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub with: Vec<String>,
}

/// The response to `POST /x/v1/volumes/detach`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct VolumeDetachResponse {
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// The body of `POST /x/v1/volumes/{name}/create`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeCreateRequest {
    /// The name or ID of the node that gets the volume; `None` lets the manager choose.
    pub node: Option<String>,
    /// The volume driver; empty for `local`.
    pub driver: String,
    pub driver_opts: Labels,
    pub labels: Labels,
}

/// The response to `POST /x/v1/volumes/{name}/create`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct VolumeCreationResponse {
    /// The names of the nodes that have the volume.
    pub nodes: Vec<String>,
    pub warnings: Vec<String>,
}

/// The body of `POST /x/v1/volumes/remove`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct VolumeRemoval {
    /// The volume to remove, as `NAME` or `NODE/NAME`.
    pub volume: String,
    /// Whether to succeed if the volume does not exist.
    #[serde(default)]
    pub force: bool,
}

/// The response to `GET /x/v1/volumes/{name}/backups`: a volume's backups in a directory or under an S3 prefix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct VolumeBackupList {
    /// The directory or `s3://` URL that holds the listed volume backups.
    pub location: String,
    /// The name of the node that read the list of backups from the backup directory or S3 bucket.
    pub listed_by: String,
    /// The verified backups, newest first.
    pub backups: Vec<ListedBackup>,
    /// What that node reports about the volume's restore tests, with the reasons.
    #[serde(default)]
    pub restore_tests: RestoreTestStatus,
}

/// A verified volume backup in the response to `GET /x/v1/volumes/{name}/backups`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ListedBackup {
    pub name: String,
    /// The backup's path or URL, in the form that a restore request accepts.
    pub path: String,
    /// When the backup began, in RFC 3339 format.
    pub time: String,
    /// The size of the backup in bytes.
    pub size: u64,
    /// The format of the backup's content.
    pub kind: BackupKind,
    /// The host name of the node that made the backup; `None` for backups of earlier releases.
    pub node: Option<String>,
    /// The ID of the data set in the backup; `None` if it was not tracked. A data set is one continuous history of writes
    /// to a volume, and its ID tells copies of the same data from unrelated data.
    pub data_set: Option<VolumeDataSetId>,
    /// Whether the backup is an earlier state of the data that the volume holds now, rather than of unrelated data under
    /// the same volume name.
    pub current: bool,
    /// The last restore test that the backup has passed or failed; `None` if only its checksum was verified.
    #[serde(default)]
    pub restore_test: Option<RestoreTest>,
}

/// One line of the streamed response to a long-running volume operation. The last line is `Done` or `Failed`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "Step", rename_all = "lowercase", rename_all_fields = "PascalCase")]
pub enum VolumeProgressEvent {
    /// The planned move of a volume has passed its checks and can begin.
    Planned(MovePlan),
    /// A warning for the user about a volume operation, which continues nevertheless.
    Warning {
        message: String,
    },
    /// The volume's data is being copied while the services that use it keep running.
    Copying(TransferProgress),
    /// The last changes to the volume are being copied while the services that use it are stopped.
    Finishing(TransferProgress),
    /// A transfer was interrupted and is retried.
    Interrupted {
        message: String,
    },
    /// The listed services are being stopped, so that they can restart with the moved or restored volume.
    Switching {
        services: Vec<String>,
    },
    /// The volume was moved, and was unavailable for `pause` milliseconds.
    Moved {
        pause: u64,
    },
    Reading,
    /// A backup was written to `file`, and its checksum is verified. `file` is empty if a command has read the backup.
    Stored {
        file: String,
        bytes: u64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        restore_test: Option<RestoreTest>,
    },
    /// The backup is read back, and a dump is restored into a throwaway server.
    Verifying {
        file: String,
    },
    /// The backup is intact, and has passed its restore test if it got one.
    Verified {
        file: String,
        restore_test: Option<RestoreTest>,
    },
    Copied,
    /// The backup file that was selected for restoring the volume.
    Selected {
        file: String,
    },
    /// A base64-encoded chunk of a database dump, or of the standard output of the command that loads the dump.
    Stdout {
        data: String,
    },
    /// A base64-encoded chunk of the standard error of the command that loads a database dump.
    Stderr {
        data: String,
    },
    /// The backup is a dump, and is being loaded into the running database.
    Loading,
    /// The backup is being unpacked next to the volume.
    Unpacking,
    /// The volume was restored. `former` is the name of another volume that keeps the data from before the restore; it is
    /// empty if there was no such data.
    Restored {
        former: String,
    },
    /// The volume operation succeeded.
    Done,
    Failed {
        error: String,
    },
    /// A progress event that only a newer daemon defines, and that this client ignores.
    #[serde(other)]
    Unknown,
}

/// The plan for moving a volume: the volumes and services that must move together, and their destination node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct MovePlan {
    /// The name of the destination node.
    pub node: String,
    pub volumes: Vec<String>,
    pub services: Vec<String>,
}

/// The progress, in bytes, of one round of copying a volume to another node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct TransferProgress {
    /// The bytes of the volume that have been compared with the destination's copy so far.
    pub done: u64,
    pub total: u64,
    /// The number of bytes that differed from the destination's copy of the volume and were therefore sent.
    pub sent: u64,
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn round_trip<T: Serialize + serde::de::DeserializeOwned>(value: &Value) -> Value {
        json!(serde_json::from_value::<T>(value.clone()).unwrap())
    }

    #[test]
    fn steps_keep_their_json() {
        for step in [
            json!({"Step": "planned", "Node": "b", "Volumes": ["data"], "Services": ["db"]}),
            json!({"Step": "finishing", "Done": 1, "Total": 2, "Sent": 3}),
            json!({"Step": "stored", "File": "/mnt/a", "Bytes": 4}),
            json!({"Step": "stdout", "Data": "YQ=="}),
            json!({"Step": "done"}),
        ] {
            assert_eq!(round_trip::<VolumeProgressEvent>(&step), step);
        }
    }

    #[test]
    fn step_of_a_newer_daemon_is_unknown() {
        let step = serde_json::from_value(json!({"Step": "compressing", "Level": 3}));
        assert!(matches!(step, Ok(VolumeProgressEvent::Unknown)));
    }

    #[test]
    fn volume_of_an_older_daemon_is_read() {
        let mut volume = json!({
            "Node": "id", "Hostname": "a", "Name": "data", "Services": [], "LastUse": null, "State": "in use",
        });
        let read = round_trip::<ApiVolume>(&volume);
        volume["Standing"] = Value::Null;
        volume["Tied"] = json!([]);
        assert_eq!(read, volume);
    }
}
