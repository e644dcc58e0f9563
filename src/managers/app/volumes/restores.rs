//! Restores a volume from a backup or a snapshot, and waits until its services work again.
//!
//! A restore is recorded in the state while it runs (`pending_restores`). Any manager can then repeat the attempt, because
//! the node does its part only once.

use bytes::Bytes;
use swarm_dispatcher::{DatabaseRestoreCommand, RestoreOptions};
use swarm_domain::NodeId;
use swarm_domain::backup::name::BackupKind;
use swarm_domain::volume::database::check_restored_files;
use swarm_domain::volume::restore::{PendingLoad, PendingRestore};
use swarm_state::{View, VolumeOperation};

use super::dumps::{self, LoadOptions};
use super::maintenance::is_lost;
use super::steps::{self, ProgressEvent, ProgressReceiver, ProgressSender};
use super::stored_backups::{BackupSource, choose};
use super::{pending_restores, replacement, restored_services};
use crate::{App, Caller, Error};

/// A request to restore a volume on a node from a backup or a snapshot.
#[derive(Debug)]
pub struct RestoreVolumeRequest {
    pub volume: String,
    pub node: NodeId,
    pub source: BackupSource,
    /// The backup's passphrase; empty if there is none.
    pub passphrase: Bytes,
}

/// Starts to restore a volume. For files, its services stop once the backup is unpacked, and restart on the restored data. A
/// dump is loaded into the running service, with the options in `load`.
pub fn restore(
    app: &App,
    caller: &Caller,
    request: RestoreVolumeRequest,
    load: LoadOptions,
) -> Result<ProgressReceiver, Error> {
    let (view, node) = (app.store()?.view(), request.node);
    caller.authorize_volume(&view, VolumeOperation::Restore, &request.volume)?;
    // Which of the two checks applies is known only when the backup is chosen.
    let for_files = match load == LoadOptions::default() {
        true => check_files(&view, &request),
        false => Err(Error::invalid(
            "--service, --timeout and --no-snapshot apply only to dumps, and this backup has files: omit them",
        )),
    };
    let LoadOptions { command, skips_snapshot } = load;
    let dump_flags = dumps::suggested_flags(&view, &request.volume, &command);
    let for_dump = dumps::labelled_command(caller, &view, &request, command);
    if (request.source.named_kind() == Some(BackupKind::Files) || is_lost(&view, node))
        && let Err(error) = for_files
    {
        return Err(error);
    }
    let (own, pending) = (app.clone(), pending_restores::draft(app, caller, &view, &request)?);
    Ok(steps::begin(app, |steps| async move {
        let kind = request.source.stands_for_dumps().then_some(BackupKind::Dump);
        let backup = choose(&own, request, kind, &dump_flags, &steps).await?;
        let is_dump = backup.file.contains('/')
            && BackupKind::of_file(&backup.file) == Some(BackupKind::Dump);
        let load = match is_dump {
            true => Some(LoadOptions { command: for_dump?, skips_snapshot }.into()),
            false => for_files.map(|()| None)?,
        };
        pending_restores::run(&own, PendingRestore { load, ..pending }, backup, &steps).await
    }))
}

/// Checks that files can replace a volume's data. Only the node sees those of a backup, so it checks their version itself.
pub(super) fn check_files(view: &View, request: &RestoreVolumeRequest) -> Result<(), Error> {
    let RestoreVolumeRequest { volume, node, source, .. } = request;
    replacement::check(view, volume, *node)?;
    let Some(original) = source.snapshot_name() else { return Ok(()) };
    let claims = view.claim_table.on_volume(volume);
    let servers = claims.filter_map(|claim| {
        let service = view.service_named(&claim.service).filter(|it| !it.removing)?;
        view.current_spec(service)?.database_in(&claim.source)
    });
    let files = Vec::from_iter(view.last_database(original));
    check_restored_files(&format!("volume {original}"), &files, &Vec::from_iter(servers))
        .map_err(Error::conflict)
}

/// Makes one attempt at putting a backup's data in place. Returns the volume that keeps the previous data, if there is one.
pub(super) async fn attempt(
    app: &App,
    pending: &PendingRestore,
    backup: RestoreOptions,
    steps: &ProgressSender,
) -> Result<Option<String>, Error> {
    let (volume, node) = (&pending.volume, pending.node);
    let Some(load) = pending.load.clone() else {
        steps.report(ProgressEvent::Unpacking);
        let unpacked = app.tunnels()?.unpack(node, backup).await?;
        let former = replacement::replace(app, steps, volume, node, unpacked).await?;
        return Ok(Some(former).filter(|it| !it.is_empty()));
    };
    let PendingLoad { command, service, timeout_seconds, skips_snapshot } = load;
    let former = match skips_snapshot {
        true => None,
        false => Some(dumps::keep_previous_data(app, node, volume, steps).await?),
    };
    let command = DatabaseRestoreCommand { command, service, timeout_seconds };
    dumps::stream(app, node, backup, Some(command), steps).await?;
    Ok(former)
}

/// Reports that the backup's data is in place, and waits until the volume's services work with it.
pub(super) async fn conclude(
    app: &App,
    pending: &PendingRestore,
    former: Option<String>,
    steps: &ProgressSender,
) -> Result<(), Error> {
    let PendingRestore { volume, node, holders, .. } = pending;
    steps.0.send(ProgressEvent::Restored(former.clone().unwrap_or_default())).await.ok();
    let view = app.read_to_change().await?.view;
    let (awaited, waiting) = restored_services::of_volume(&view, *node, volume);
    for reason in waiting {
        steps.0.send(ProgressEvent::Warning(reason)).await.ok();
    }
    let Err(failure) = restored_services::await_working(app, &awaited).await else { return Ok(()) };
    let way_back = match (holders.as_slice(), former) {
        ([holder], _) if holder != node && !is_lost(&view, *holder) => {
            format!(
                "; to go back, run `swarm volume use {}`",
                view.volume_reference(*holder, volume)
            )
        }
        (_, Some(former)) => format!(
            "; to go back, run `swarm volume restore {} --from {former}`",
            view.volume_reference(*node, volume)
        ),
        (_, None) => String::new(),
    };
    Err(Error::conflict(format!("volume {volume} has the backup's data, but {failure}{way_back}")))
}

impl From<LoadOptions> for PendingLoad {
    fn from(LoadOptions { command, skips_snapshot }: LoadOptions) -> Self {
        let DatabaseRestoreCommand { command, service, timeout_seconds } = command;
        Self { command, service, timeout_seconds, skips_snapshot }
    }
}
