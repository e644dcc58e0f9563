//! `swarm volume …`: the volumes of all nodes.

mod adopt;
mod backup;
mod backups;
mod detach;
pub(crate) mod drain;
mod dump;
mod inspect;
mod ls;
mod rm;
mod snapshot;
mod steps;
mod transfer;

use clap::Subcommand;
use serde::Deserialize;

use self::backup::{VolumeBackupFlags, VolumeRestoreFlags};
use self::transfer::{CopyFlags, TransferFlags};
use super::shell::Shell;
use crate::client::ApiPath;

/// `swarm volume`.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum VolumeCommand {
    /// List the volumes of all nodes
    #[command(
        visible_alias = "list",
        after_help = "Examples:
  swarm volume ls
  swarm volume ls --size
  swarm volume ls --filter node=host-2 --filter service=shop_db
  swarm volume ls --format '{{.Node}}/{{.Name}}'"
    )]
    Ls(ls::VolumeListArgs),
    /// Display where volumes are, and whose data they hold
    #[command(after_help = "Examples:
  swarm volume inspect shop_db-data
  swarm volume inspect host-2/shop_db-data")]
    Inspect(inspect::InspectArgs),
    /// Remove volumes with all that is in them; data that a service returns to is spared
    #[command(
        visible_alias = "remove",
        after_help = "Examples:
  swarm volume rm host-2/shop_db-data
  swarm volume rm --node host-2 shop_db-data shop_files"
    )]
    Rm(rm::RmArgs),
    /// Remove the volumes of all nodes that no container uses and that have no name
    #[command(after_help = "Examples:
  swarm volume prune                 # says what would go, and asks
  swarm volume prune --all           # also what removed services and `volume move` have left")]
    Prune(rm::PruneArgs),
    /// Give up the data of a volume that is lost or missing: its services begin with an empty one
    #[command(after_help = "Examples:
  swarm volume detach host-2/shop_db-data

The volume itself is kept. When its node is back, the old task is stopped there, and
`swarm volume use host-2/shop_db-data` returns to the old data.")]
    Detach(detach::DetachArgs),
    /// Let a service go on with the copy of its data on another node
    #[command(after_help = "Examples:
  swarm volume use host-3/shop_db-data
  swarm volume use host-3/shop_db-data host-3/shop_db-wal     # all volumes of a service together

Writes that came after the copy was made stay in the former copy, which is kept.")]
    Use(adopt::UseArgs),
    /// Make a second copy of a volume on another node, while its service runs
    #[command(after_help = "Examples:
  swarm volume copy db-data host-3
  swarm volume copy host-2/db-data host-3 --limit 20MB
  swarm volume copy --every 15m db-data host-3        # and keep it up to date")]
    Copy(CopyFlags),
    /// Move a volume to another node, with its services and their other volumes; they stop for moments only
    #[command(after_help = "Examples:
  swarm volume move db-data host-3
  swarm volume move host-2/db-data host-3")]
    Move(TransferFlags),
    /// Back up a volume while its service runs
    #[command(after_help = "Examples:
  swarm volume backup db-data --to /mnt/backup --keep daily=7,weekly=4
  swarm volume backup db-data --to /mnt/backup --dump 'pg_dumpall -U postgres'
  swarm volume backup files --command 'restic backup --stdin --stdin-filename files.tar.zst'")]
    Backup(VolumeBackupFlags),
    /// List the backups of a volume, with time, size and origin
    #[command(after_help = "Examples:
  swarm volume backups db-data                     # where its label swarm.backup.to says
  swarm volume backups db-data --from /mnt/backup
  swarm volume backups db-data --from s3://bucket/swarm --credentials s3-keys")]
    Backups(backups::VolumeBackupsArgs),
    /// Copy a volume into a new one on the same node, while its service runs
    #[command(after_help = "Examples:
  swarm volume snapshot db-data                    # prints the name of the new volume
  swarm volume snapshot db-data before-upgrade
  swarm volume restore db-data --from before-upgrade")]
    Snapshot(snapshot::SnapshotArgs),
    /// Put a backup in the place of a volume's data, which is kept under another name; or load a dump
    #[command(after_help = "Examples:
  swarm volume restore db-data --from /mnt/backup                  # the newest one
  swarm volume restore host-3/db-data --from /mnt/backup/db-data-2026-01-31T030000Z.tar.zst
  swarm volume restore db-data --from /mnt/backup --exec 'psql -U postgres'   # the newest dump
  swarm volume restore db-data --from /mnt/backup --stdout > dump.sql")]
    Restore(VolumeRestoreFlags),
}

impl VolumeCommand {
    pub(crate) async fn run(self, shell: &mut Shell) -> anyhow::Result<()> {
        match self {
            Self::Ls(args) => ls::run(shell, &args).await,
            Self::Inspect(args) => inspect::run(shell, &args).await,
            Self::Rm(args) => rm::run(shell, &args).await,
            Self::Prune(args) => rm::prune(shell, &args).await,
            Self::Detach(args) => detach::run(shell, &args).await,
            Self::Use(args) => adopt::run(shell, &args).await,
            Self::Copy(flags) => flags.copy(shell).await,
            Self::Move(flags) => flags.relocate(shell).await,
            Self::Backup(flags) => flags.run(shell).await,
            Self::Backups(args) => backups::run(shell, &args).await,
            Self::Snapshot(args) => snapshot::run(shell, &args).await,
            Self::Restore(flags) => flags.run(shell).await,
        }
    }
}

/// A volume as the API tells it.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ApiVolume {
    pub(crate) node: String,
    pub(crate) hostname: String,
    pub(crate) name: String,
    pub(crate) services: Vec<String>,
    pub(crate) last_use: Option<String>,
    pub(crate) state: String,
    /// `current`, `standby`, `superseded` or `incomplete`; `None` if the cluster does not track the data.
    #[serde(default)]
    pub(crate) standing: Option<String>,
    /// The time whose data a copy has that is not the current one.
    #[serde(default)]
    pub(crate) as_of: Option<String>,
    /// The slots of services that run only where the volume is.
    #[serde(default)]
    pub(crate) tied: Vec<String>,
    /// Bytes on the disk, if that was asked for and is known.
    #[serde(default)]
    pub(crate) size: Option<u64>,
}

/// The volume that a user names: `NAME`, or `NODE/NAME`.
pub(crate) async fn named(shell: &Shell, name: &str) -> anyhow::Result<ApiVolume> {
    shell.client.get(&ApiPath::new(["x", "v1", "volumes"]).query("volume", name)).await
}
