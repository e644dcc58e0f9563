//! Restores a dump. This changes no files directly: the dump is streamed to a command in the service's container, or to the
//! client.

use swarm_dispatcher::DatabaseRestoreCommand;
use swarm_domain::backup::name::BackupKind;
use swarm_domain::text::shell;
use swarm_state::{View, VolumeOperation};

use super::backups::{RestoreVolumeRequest, command_service};
use super::steps::{self, ProgressEvent, ProgressReceiver};
use super::stored_backups::choose;
use crate::{App, Caller, Error};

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
        if load.command.trim().is_empty() {
            return Err(Error::invalid(
                "name the command that reads the dump, such as 'psql -U postgres'",
            ));
        }
        caller.authorize_volume_commands(view, &request.volume)?;
        flags = format!(" --exec {}", shell::quote(&load.command));
        if !load.service.is_empty() {
            flags += &format!(" --service {}", load.service);
        }
        load.service = command_service(view, &request.volume, &load.service);
    }
    let (tunnels, own, node) = (app.tunnels()?, app.clone(), request.node);
    Ok(steps::begin(app, |steps| async move {
        let is_download = command.is_none();
        let backup = choose(&own, request, BackupKind::Dump, &flags, &steps).await?;
        let mut output = tunnels.restore_dump(node, backup, command).await?;
        while let Some(chunk) = output.next().await? {
            // No output is dropped for a slow client. A command runs to completion even if the client has disconnected.
            if steps.0.send(ProgressEvent::Output(chunk)).await.is_err() && is_download {
                return Err(Error::unavailable("the client has stopped reading the dump"));
            }
        }
        Ok(())
    }))
}
