//! The backups and snapshots of a volume, below `/x/v1/volumes/{name}`.

use axum::extract::{Path, State};
use axum::response::Response;
use bytes::Bytes;
use http::HeaderMap;
use swarm_api_types::cluster_backups::PASSPHRASE_HEADER;
use swarm_api_types::volumes::{ListedBackup, VolumeBackupList, VolumeRestorePlan};
use swarm_app::volumes::plans::{RestoreEffects, plan_restore};
use swarm_app::volumes::restores::{self, RestoreVolumeRequest};
use swarm_app::volumes::stored_backups::{
    self, BackupSource, StoredBackup, StoredBackups, reading_node,
};
use swarm_app::volumes::{backups, dumps, verification};
use swarm_dispatcher::{BackupOptions, DatabaseRestoreCommand};
use swarm_domain::NodeId;
use swarm_domain::backup::plan::timeout_seconds;
use swarm_domain::text::base64;
use swarm_domain::volume::operation::VolumeOperationKind;
use swarm_state::View;

use super::steps;
use crate::context::HandlerContext;
use crate::error::Error;
use crate::protocol::extract::ApiRequest;
use crate::protocol::json_response::SnapshotResponse as _;

/// `POST /x/v1/volumes/{name}/backup`: backs up a volume and streams the progress.
pub(crate) async fn back_up(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    req: ApiRequest,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let (view, caller) = (ctx.read(&req).await?.view, &req.by.caller);
    let node = backups::resolve_node(&view, &name, req.params.non_empty("node"))?;
    let text = |key: &str| req.params.get(key).unwrap_or_default().to_owned();
    let credentials =
        backups::credentials(caller, &view, &name, req.params.non_empty("credentials"))?;
    let request = BackupOptions {
        volume: name.clone(),
        directory: text("directory"),
        command: text("command"),
        dump: text("dump"),
        before: text("pre"),
        after: text("post"),
        passphrase: passphrase(&headers)?,
        keep: text("keep"),
        credentials,
        service: text("service"),
        timeout_seconds: timeout(&req)?,
        ..BackupOptions::default()
    };
    let events = backups::back_up(&ctx.app, caller, &view, node, request)?;
    steps::respond(&ctx, &req, VolumeOperationKind::Backup, &name, events)
}

/// `POST /x/v1/volumes/{name}/verify`: verifies a stored backup, a dump by a restore test, and streams the progress.
pub(crate) async fn verify(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    req: ApiRequest,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let view = ctx.read(&req).await?.view;
    let node = backups::resolve_node(&view, &name, req.params.non_empty("node"))?;
    let request = restore_request(&view, node, &name, &req, &headers)?;
    let events = verification::verify(&ctx.app, &req.by.caller, &view, request)?;
    steps::respond(&ctx, &req, VolumeOperationKind::Verify, &name, events)
}

/// `POST /x/v1/volumes/{name}/snapshot`: copies a volume into a new volume on the same node and streams the progress.
pub(crate) async fn snapshot(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let (view, caller) = (ctx.read(&req).await?.view, &req.by.caller);
    let node = backups::resolve_node(&view, &name, req.params.non_empty("node"))?;
    let copy = req.params.get("as").unwrap_or_default().to_owned();
    let events = backups::snapshot(&ctx.app, caller, node, name.clone(), copy)?;
    steps::respond(&ctx, &req, VolumeOperationKind::Snapshot, &name, events)
}

/// `POST /x/v1/volumes/{name}/restore`: restores a volume from a backup or snapshot and streams the progress. A dump is loaded
/// by its preset, or by the command in the volume's labels.
pub(crate) async fn restore(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    req: ApiRequest,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let view = ctx.read(&req).await?.view;
    let node = backups::resolve_node(&view, &name, req.params.non_empty("node"))?;
    let request = restore_request(&view, node, &name, &req, &headers)?;
    let skips_snapshot = req.params.flag("no-snapshot");
    let load = dumps::LoadOptions { command: load_options(&req)?, skips_snapshot };
    let events = restores::restore(&ctx.app, &req.by.caller, request, load)?;
    steps::respond(&ctx, &req, VolumeOperationKind::Restore, &name, events)
}

/// `POST /x/v1/volumes/{name}/load`: restores a database dump by piping it into a command in the container of the service
/// that uses the volume. This is a separate route rather than a parameter of `restore`, because a daemon of an earlier
/// release would ignore the parameter and replace the volume's files.
pub(crate) async fn load(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    req: ApiRequest,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let view = ctx.read(&req).await?.view;
    let node = backups::resolve_node(&view, &name, req.params.non_empty("node"))?;
    let request = restore_request(&view, node, &name, &req, &headers)?;
    let command = Some(req.params.get("command").unwrap_or_default().to_owned());
    let command = Some(DatabaseRestoreCommand { command, ..load_options(&req)? });
    let events = dumps::restore(&ctx.app, &req.by.caller, &view, request, command)?;
    steps::respond(&ctx, &req, VolumeOperationKind::Load, &name, events)
}

/// `GET /x/v1/volumes/{name}/restore-plan`: says what a restore with the same parameters would do, or fails as it would.
pub(crate) async fn plan(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    req: ApiRequest,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let node = backups::resolve_node(&read.view, &name, req.params.non_empty("node"))?;
    let request = restore_request(&read.view, node, &name, &req, &headers)?;
    let RestoreEffects { kind, node, services, has_previous_data, previous_node } =
        plan_restore(&ctx.app, &req.by.caller, &read.view, &request).await?;
    Ok(read.json(&VolumeRestorePlan { kind, node, services, has_previous_data, previous_node }))
}

/// `GET /x/v1/volumes/{name}/backups`: lists the stored backups of a volume.
///
/// Each backup has the result of its last restore test in `RestoreTest`.
pub(crate) async fn list(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let node = reading_node(&ctx.app, &read.view, &name, req.params.non_empty("node"))?;
    let source = source(&read.view, &name, &req, "location")?;
    let StoredBackups { location, listed_by, backups, restore_tests } =
        stored_backups::list(&ctx.app, &read.view, node, &name, &source).await?;
    let backups = backups.into_iter().map(listed_backup).collect();
    Ok(read.json(&VolumeBackupList { location, listed_by, backups, restore_tests }))
}

fn listed_backup(
    StoredBackup { name, path, size, is_current, restore_test }: StoredBackup,
) -> ListedBackup {
    ListedBackup {
        name: name.to_string(),
        path,
        time: name.time.brief(),
        size,
        kind: name.kind,
        node: name.node,
        data_set: name.data_set,
        current: is_current,
        restore_test,
    }
}

pub(super) fn restore_request(
    view: &View,
    node: NodeId,
    volume: &str,
    req: &ApiRequest,
    headers: &HeaderMap,
) -> Result<RestoreVolumeRequest, Error> {
    let source = source(view, volume, req, "file")?;
    Ok(RestoreVolumeRequest {
        volume: volume.to_owned(),
        node,
        source,
        passphrase: passphrase(headers)?,
    })
}

/// Returns the backup source that the query parameter `key` names, with the credentials for reading it.
fn source(view: &View, volume: &str, req: &ApiRequest, key: &str) -> Result<BackupSource, Error> {
    let (location, secret) = (req.params.get(key), req.params.non_empty("credentials"));
    Ok(BackupSource::new(&req.by.caller, view, volume, location, secret)?)
}

/// Returns the requested service and timeout for loading a dump.
fn load_options(req: &ApiRequest) -> Result<DatabaseRestoreCommand, Error> {
    let service = req.params.get("service").unwrap_or_default().to_owned();
    Ok(DatabaseRestoreCommand { command: None, service, timeout_seconds: timeout(req)? })
}

/// Returns the requested timeout of backup and restore commands in seconds; 0 if none is given.
fn timeout(req: &ApiRequest) -> Result<u64, Error> {
    let seconds = req.params.non_empty("timeout").map_or(Ok(0), timeout_seconds);
    seconds.map_err(|reason| Error::bad_request(format!("timeout: {reason}")))
}

/// Returns the backup passphrase from the request's header. The result is empty if the header is absent.
fn passphrase(headers: &HeaderMap) -> Result<Bytes, Error> {
    let text =
        headers.get(PASSPHRASE_HEADER).and_then(|value| value.to_str().ok()).unwrap_or_default();
    base64::decode(text).map(Bytes::from).map_err(Error::bad_request)
}
