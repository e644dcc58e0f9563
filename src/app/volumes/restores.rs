//! Restores a volume from a backup or a snapshot.

use bytes::Bytes;
use swarm_domain::NodeId;
use swarm_domain::backup::name::BackupKind;
use swarm_state::VolumeOperation;

use super::maintenance::is_lost;
use super::steps::{self, ProgressEvent, ProgressReceiver};
use super::stored_backups::{BackupSource, choose};
use super::{dumps, replacement};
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
    load: dumps::LoadOptions,
) -> Result<ProgressReceiver, Error> {
    let (view, volume, node) = (app.store()?.view(), request.volume.clone(), request.node);
    caller.authorize_volume(&view, VolumeOperation::Restore, &volume)?;
    // Which of the two checks applies is known only when the backup is chosen.
    let for_files = match load == dumps::LoadOptions::default() {
        true => replacement::check(&view, &volume, node),
        false => Err(Error::invalid(
            "--service, --timeout and --no-snapshot apply only to dumps, and this backup has files: omit them",
        )),
    };
    let dumps::LoadOptions { command, skips_snapshot } = load;
    let dump_flags = dumps::suggested_flags(&view, &volume, &command);
    let for_dump = dumps::labelled_command(caller, &view, &request, command);
    if (request.source.named_kind() == Some(BackupKind::Files) || is_lost(&view, node))
        && let Err(error) = for_files
    {
        return Err(error);
    }
    let (tunnels, own) = (app.tunnels()?, app.clone());
    Ok(steps::begin(app, |steps| async move {
        let request = choose(&own, request, None, &dump_flags, &steps).await?;
        if request.file.contains('/')
            && BackupKind::of_file(&request.file) == Some(BackupKind::Dump)
        {
            let command = for_dump?;
            if !skips_snapshot {
                dumps::keep_previous_data(&own, node, &volume, &steps).await?;
            }
            return dumps::stream(&own, node, request, Some(command), &steps).await;
        }
        for_files?;
        steps.report(ProgressEvent::Unpacking);
        let unpacked = tunnels.unpack(node, request).await?;
        let former = replacement::replace(&own, &steps, &volume, node, unpacked).await?;
        steps.report(ProgressEvent::Restored(former));
        Ok(())
    }))
}
