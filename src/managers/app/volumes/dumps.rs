//! Restores a dump. This changes no files directly: the dump is streamed to a command in the service's container, or to the
//! client.

use std::time::Duration;

use swarm_dispatcher::{DatabaseRestoreCommand, RestoreOptions};
use swarm_domain::NodeId;
use swarm_domain::backup::name::BackupKind;
use swarm_domain::backup::preset::is_own_command;
use swarm_domain::text::shell;
use swarm_domain::volume::restore::PendingRestore;
use swarm_state::{View, VolumeOperation};

use super::backups::command_service;
use super::maintenance::is_lost;
use super::pending_restores;
use super::restores::RestoreVolumeRequest;
use super::steps::{self, ProgressEvent, ProgressReceiver, ProgressSender};
use super::stored_backups::{backup_labels, choose};
use super::users::node_with_volume;
use crate::{App, Caller, Error};

/// The options of a restore that apply if the backup is a dump.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct LoadOptions {
    pub command: DatabaseRestoreCommand,
    /// Whether the volume's present data is given up instead of being kept in a snapshot.
    pub skips_snapshot: bool,
}

/// Keeps the data that a load will replace, under the name that a restore of files would give it. Returns that name.
pub(super) async fn keep_previous_data(
    app: &App,
    node: NodeId,
    volume: &str,
    steps: &ProgressSender,
) -> Result<String, Error> {
    let (tunnels, clock) = (app.tunnels()?, &app.env.clock);
    // The name has whole seconds, and must differ from that of the restore before.
    clock.sleep(Duration::from_secs(1)).await;
    let name = format!("{volume}-before-{}", clock.now().brief().replace(':', ""));
    steps.report(ProgressEvent::Reading);
    tunnels.snapshot(node, volume, &name).await.map_err(|error| {
        let Error { kind, message } = error.into();
        let text = format!(
            "cannot take a snapshot of the present data: {message}; to load the dump without one, add --no-snapshot"
        );
        Error::new(kind, text)
    })?;
    steps.report(ProgressEvent::PreviousDataKept(name.clone()));
    Ok(name)
}

/// Starts to stream a database dump from a backup into a restore command, or to the client if no command is given.
pub fn restore(
    app: &App,
    caller: &Caller,
    view: &View,
    request: RestoreVolumeRequest,
    mut command: Option<DatabaseRestoreCommand>,
) -> Result<ProgressReceiver, Error> {
    caller.authorize_volume(view, VolumeOperation::Restore, &request.volume)?;
    if request.source.is_snapshot() {
        return Err(Error::invalid(
            "a volume snapshot cannot be restored as a dump: give the absolute path of a dump \
             or of its directory, or s3://BUCKET/PREFIX",
        ));
    }
    let mut flags = " --stdout".to_owned();
    if let Some(load) = &mut command {
        if load.command.as_ref().is_none_or(|it| it.trim().is_empty()) {
            return Err(Error::invalid(
                "name the command that reads the dump, such as 'psql -U postgres'",
            ));
        }
        caller.authorize_volume_commands(view, &request.volume)?;
        flags = suggested_flags(view, &request.volume, load);
        load.service = command_service(view, &request.volume, &load.service);
    }
    let (own, pending) = (app.clone(), pending_restores::draft(app, caller, view, &request)?);
    Ok(steps::begin(app, |steps| async move {
        let backup = choose(&own, request, Some(BackupKind::Dump), &flags, &steps).await?;
        let Some(command) = command else {
            return stream(&own, pending.node, backup, None, &steps).await;
        };
        let load = Some(LoadOptions { command, skips_snapshot: true }.into());
        pending_restores::run(&own, PendingRestore { load, ..pending }, backup, &steps).await
    }))
}

/// Makes a node load a dump, or send it if there is no command, and reports the output.
pub(super) async fn stream(
    app: &App,
    node: NodeId,
    backup: RestoreOptions,
    command: Option<DatabaseRestoreCommand>,
    steps: &ProgressSender,
) -> Result<(), Error> {
    let is_download = command.is_none();
    if !is_download {
        steps.report(ProgressEvent::Loading);
    }
    let mut output = app.tunnels()?.restore_dump(node, backup, command).await?;
    while let Some(chunk) = output.next().await? {
        // No output is dropped for a slow client. A command runs to completion even if the client has disconnected.
        steps.0.send(ProgressEvent::Output(chunk)).await.ok();
        if steps.is_abandoned() && is_download {
            return Err(unread_download());
        }
    }
    Ok(())
}

/// Returns the error of a download whose client has disconnected.
pub(super) fn unread_download() -> Error {
    Error::unavailable("the client has stopped reading the backup, so its file is incomplete")
}

/// Completes a request that names no command with the volume's label `swarm.backup.load`. Without that label, the node uses
/// the preset that made the dump, which needs no permission to run commands.
pub(super) fn labelled_command(
    caller: &Caller,
    view: &View,
    request: &RestoreVolumeRequest,
    mut load: DatabaseRestoreCommand,
) -> Result<DatabaseRestoreCommand, Error> {
    let volume = &request.volume;
    if node_with_volume(view, volume, None).is_ok_and(|node| is_lost(view, node)) {
        return Err(Error::unavailable(format!(
            "a dump is loaded into the running database, but the node of volume {volume} is down: \
             start it, or detach the volume so that the database starts empty elsewhere, and restore then"
        )));
    }
    let command =
        backup_labels(view, volume).into_iter().map(|it| it.load).find(|it| !it.is_empty());
    if command.is_some() {
        caller.authorize_volume_commands(view, volume)?;
    }
    (load.command, load.service) = (command, command_service(view, volume, &load.service));
    Ok(load)
}

pub(super) fn suggested_flags(view: &View, volume: &str, load: &DatabaseRestoreCommand) -> String {
    let lacks_label =
        backup_labels(view, volume).iter().any(|it| is_own_command(&it.dump) && it.load.is_empty());
    let mut flags = match &load.command {
        Some(command) => format!(" --exec {}", shell::quote(command)),
        None if lacks_label => " --exec COMMAND".to_owned(),
        None => String::new(),
    };
    if !load.service.is_empty() {
        flags += &format!(" --service {}", load.service);
    }
    flags
}
