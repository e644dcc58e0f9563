//! Downloads of backups: as progress events for the command line, and as a file for a browser.
//!
//! A ticket works once, for the same account and manager, until two minutes after the phase `sending` begins.

use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use http::{HeaderMap, StatusCode, header};
use swarm_api_types::accounts::browser::PAGE_SECRET_HEADER;
use swarm_api_types::volumes::DetachedVolumeOperation;
use swarm_app::volumes::dumps;
use swarm_app::volumes::steps::ProgressEvent;
use swarm_app::volumes::stored_backups::reading_node;
use swarm_dispatcher::DumpOutputChunk;
use swarm_domain::text::url;
use swarm_domain::volume::operation::VolumeOperationKind;
use tokio::sync::mpsc;

use super::backups::restore_request;
use super::steps;
use crate::context::{HandlerContext, json};
use crate::dashboard::download_tickets::PendingDownload;
use crate::error::Error;
use crate::protocol::extract::ApiRequest;

/// `POST /x/v1/volumes/{name}/download`: streams the content of a backup as progress events. With `detach`, responds with a
/// `Ticket` for the content instead. The parameter `file` names the backup.
pub(crate) async fn start(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    req: ApiRequest,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let view = ctx.read(&req).await?.view;
    let node = reading_node(&ctx.app, &view, &name, req.params.non_empty("node"))?;
    let request = restore_request(&view, node, &name, &req, &headers)?;
    let file_name = req.params.flag("detach").then(|| file_name(&req)).transpose()?;
    let events = dumps::restore(&ctx.app, &req.by.caller, &view, request, None)?;
    let Some(file_name) = file_name else {
        return steps::respond(&ctx, &req, VolumeOperationKind::Download, &name, events);
    };
    let tracker = steps::track(&ctx, &req, VolumeOperationKind::Download, &name, events)?;
    let id = tracker.id().to_owned();
    let download = PendingDownload {
        account: req.by.caller.name().to_owned(),
        volume: name,
        file_name,
        page_secret: headers.get(PAGE_SECRET_HEADER).cloned(),
        events: tracker.attach(),
    };
    let ticket = Some(ctx.downloads.issue(&ctx.app, download));
    Ok(json(StatusCode::ACCEPTED, &DetachedVolumeOperation { id, ticket }))
}

/// Returns the name for the content of the requested backup, which is not compressed.
fn file_name(req: &ApiRequest) -> Result<String, Error> {
    let name = req.params.get("file").and_then(|it| it.rsplit('/').next()?.strip_suffix(".zst"));
    name.map(str::to_owned)
        .ok_or_else(|| Error::bad_request("file: expected the path of one backup"))
}

/// `GET /x/v1/volumes/{name}/download/{ticket}`: sends the content of a backup as a file. After a failure the connection is
/// closed without the body's last chunk, so that no client takes the file for complete.
pub(crate) async fn file(
    State(ctx): State<HandlerContext>,
    Path((name, ticket)): Path<(String, String)>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let download = ctx.downloads.redeem(&ticket, req.by.caller.name(), &name).ok_or_else(|| {
        let text =
            "the ticket is used, has expired or is from another manager: start the download again";
        Error::new(StatusCode::NOT_FOUND, text)
    })?;
    let disposition = format!("attachment; filename*=UTF-8''{}", url::escape(&download.file_name));
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream"),
        (header::CONTENT_DISPOSITION, disposition.as_str()),
        (header::CACHE_CONTROL, "no-store"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    let chunks = futures::stream::try_unfold(download.events, |mut events| async move {
        next_chunk(&mut events).await.map(|chunk| chunk.map(|it| (it, events)))
    });
    Ok((headers, Body::from_stream(chunks)).into_response())
}

/// Returns the next bytes of a download; `None` only if the node has confirmed its end.
async fn next_chunk(events: &mut mpsc::Receiver<ProgressEvent>) -> Result<Option<Bytes>, Error> {
    loop {
        match events.recv().await {
            Some(ProgressEvent::Output(DumpOutputChunk::Stdout(data))) => return Ok(Some(data)),
            Some(ProgressEvent::Done) => return Ok(None),
            Some(ProgressEvent::Failed(error)) => return Err(error.into()),
            Some(_) => {}
            None => return Err(Error::unavailable("the manager is stopping")),
        }
    }
}
