//! `swarm volume`: manages the volumes of all nodes.

mod adopt;
mod backup;
mod backups;
mod cluster;
mod create;
mod detach;
pub(crate) mod drain;
mod dump;
mod inspect;
mod ls;
mod restore;
mod rm;
mod snapshot;
mod steps;
mod transfer;
mod verify;

use clap::Subcommand;

use self::backup::VolumeBackupFlags;
use self::restore::VolumeRestoreFlags;
use self::transfer::{VolumeCopyArgs, VolumeTransferArgs};
use super::command_context::CommandContext;

/// The subcommands of `swarm volume`, which manage the volumes on all nodes.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum VolumeCommand {
    /// Create a volume on one node, a share on all nodes, or a cluster volume
    Create(Box<create::VolumeCreateArgs>),
    /// List the volumes of all nodes
    #[command(
        visible_alias = "list",
        after_help = "Examples:
  swarm volume ls
  swarm volume ls --size
  swarm volume ls --cluster
  swarm volume ls --filter node=host-2 --filter service=shop_db
  swarm volume ls --format '{{.Node}}/{{.Name}}'"
    )]
    Ls(ls::VolumeListArgs),
    /// Display detailed information on volumes, including their nodes and services
    #[command(after_help = "Examples:
  swarm volume inspect shop_db-data
  swarm volume inspect host-2/shop_db-data")]
    Inspect(inspect::VolumeInspectArgs),
    /// Change the availability of a cluster volume
    #[command(after_help = "Examples:
  swarm volume update --availability drain db-data    # stops its tasks and detaches it
  swarm volume update --availability active db-data")]
    Update(cluster::VolumeUpdateArgs),
    /// Manage storage classes, which hold the settings for new cluster volumes
    #[command(subcommand)]
    Class(cluster::class::StorageClassCommand),
    /// Remove volumes and their data, unless a service still needs the data
    #[command(
        visible_alias = "remove",
        after_help = "Examples:
  swarm volume rm host-2/shop_db-data
  swarm volume rm --node host-2 shop_db-data shop_files"
    )]
    Rm(rm::VolumeRemoveArgs),
    /// Remove unused anonymous volumes on all nodes
    #[command(after_help = "Examples:
  swarm volume prune                 # lists the volumes and prompts for confirmation
  swarm volume prune --all           # also leftovers of removed services and `volume move`")]
    Prune(rm::VolumePruneArgs),
    /// Abandon the data of a lost or missing volume, so that its services start with an empty one
    #[command(after_help = "Examples:
  swarm volume detach host-2/shop_db-data

The volume itself is kept. When its node returns, the old task is stopped there, and
`swarm volume use host-2/shop_db-data` switches back to the old data.")]
    Detach(detach::VolumeDetachArgs),
    /// Switch a service to a copy of its data on another node
    #[command(after_help = "Examples:
  swarm volume use host-3/shop_db-data
  swarm volume use host-3/shop_db-data host-3/shop_db-wal     # all volumes of a service together

Writes made after the copy was taken remain only in the previous copy, which is kept.")]
    Use(adopt::UseVolumeCopyArgs),
    /// Create a standby copy of a volume on another node, while its service keeps running
    #[command(after_help = "Examples:
  swarm volume copy db-data host-3
  swarm volume copy host-2/db-data host-3 --limit 20MB
  swarm volume copy --every 15m db-data host-3        # and keep it up to date
  swarm volume copy --every 30s --failover db-data host-3

With --every, an interrupted update leaves the last complete copy. The destination node needs
twice the volume's size for that.")]
    Copy(VolumeCopyArgs),
    /// Move a volume to another node, with its services and their other volumes; the services stop briefly
    #[command(after_help = "Examples:
  swarm volume move db-data host-3
  swarm volume move host-2/db-data host-3")]
    Move(VolumeTransferArgs),
    /// Back up a volume while its service keeps running
    #[command(after_help = "Examples:
  swarm volume backup db-data                      # as the volume's labels swarm.backup.* say
  swarm volume backup db-data --to /mnt/backup --keep daily=7,weekly=4
  swarm volume backup db-data --to /mnt/backup --dump postgres
  swarm volume backup files --command 'restic backup --stdin --stdin-filename files.tar.zst'")]
    Backup(VolumeBackupFlags),
    /// List the backups of a volume, with their time, size, origin and restore tests
    #[command(after_help = "Examples:
  swarm volume backups db-data                     # in the location from its label swarm.backup.to
  swarm volume backups db-data --from /mnt/backup
  swarm volume backups db-data --from s3://bucket/swarm --credentials s3-keys")]
    Backups(backups::VolumeBackupsArgs),
    /// Test a backup: restore a dump into a throwaway server, or verify the checksums of files
    #[command(after_help = "Examples:
  swarm volume verify db-data                      # the newest backup, found by its labels
  swarm volume verify db-data --from /mnt/backup")]
    Verify(verify::VolumeVerifyArgs),
    /// Copy a volume to a new volume on the same node, while its service keeps running
    #[command(after_help = "Examples:
  swarm volume snapshot db-data                    # prints the name of the new volume
  swarm volume snapshot db-data before-upgrade
  swarm volume restore db-data --from before-upgrade

The snapshot of a cluster volume is taken by its plugin, and is named VOLUME@NAME.")]
    Snapshot(snapshot::VolumeSnapshotArgs),
    /// List the snapshots of cluster volumes
    #[command(after_help = "Examples:
  swarm volume snapshots db-data
  swarm volume create --from-snapshot db-data@before-upgrade db-restored
  swarm volume rm db-data@before-upgrade")]
    Snapshots(cluster::list::SnapshotListArgs),
    /// Restore a volume from a backup, keeping the previous data under another name, or load a dump
    #[command(after_help = "Examples:
  swarm volume restore db-data                     # the newest backup, found by its labels
  swarm volume restore staging_db --from shop_db   # the newest dump of another volume
  swarm volume restore db-data --from /mnt/backup
  swarm volume restore host-3/db-data --from /mnt/backup/db-data-2026-01-31T030000Z.tar.zst
  swarm volume restore db-data --from /mnt/backup --exec 'mongorestore --archive --drop'
  swarm volume restore db-data --from /mnt/backup --stdout > dump.sql")]
    Restore(VolumeRestoreFlags),
}

impl VolumeCommand {
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        match self {
            Self::Create(args) => create::run(ctx, &args).await,
            Self::Ls(args) => ls::run(ctx, &args).await,
            Self::Inspect(args) => inspect::run(ctx, &args).await,
            Self::Update(args) => cluster::update(ctx, &args).await,
            Self::Snapshots(args) => cluster::list::snapshots(ctx, &args).await,
            Self::Class(command) => command.run(ctx).await,
            Self::Rm(args) => rm::run(ctx, &args).await,
            Self::Prune(args) => rm::prune(ctx, &args).await,
            Self::Detach(args) => detach::run(ctx, &args).await,
            Self::Use(args) => adopt::run(ctx, &args).await,
            Self::Copy(flags) => flags.copy(ctx).await,
            Self::Move(flags) => flags.relocate(ctx).await,
            Self::Backup(flags) => flags.run(ctx).await,
            Self::Backups(args) => backups::run(ctx, &args).await,
            Self::Verify(args) => verify::run(ctx, &args).await,
            Self::Snapshot(args) => snapshot::run(ctx, &args).await,
            Self::Restore(flags) => flags.run(ctx).await,
        }
    }
}
