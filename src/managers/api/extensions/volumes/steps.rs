//! The response of a long-running volume operation: a stream of progress events, one line of JSON each, or only its ID.

use axum::body::{Body, Bytes};
use axum::response::{IntoResponse, Response};
use futures::{Stream, StreamExt as _};
use http::{StatusCode, header};
use serde_json::json;
use swarm_api_types::volumes::{
    DetachedVolumeOperation, MovePlan, TransferProgress, VolumeProgressEvent,
};
use swarm_app::lookup;
use swarm_app::volumes::operations::{OperationTracker, RequestedOperation};
use swarm_app::volumes::steps::{ProgressEvent, ProgressReceiver};
use swarm_dispatcher::{DumpOutputChunk, VolumeCopyPassKind};
use swarm_domain::text::base64;
use swarm_domain::volume::operation::VolumeOperationKind;
use tokio_stream::wrappers::ReceiverStream;

use crate::context::{HandlerContext, json as answer};
use crate::error::Error;
use crate::protocol::extract::ApiRequest;

/// Records the operation that a request has started.
pub(super) fn track(
    ctx: &HandlerContext,
    req: &ApiRequest,
    kind: VolumeOperationKind,
    volume: &str,
    events: ProgressReceiver,
) -> Result<OperationTracker, Error> {
    let (view, parameter) = (ctx.store()?.view(), |name: &str| req.params.non_empty(name));
    let destination = parameter("to").and_then(|it| lookup::node(&view, it).ok());
    let request = RequestedOperation {
        kind,
        volume: volume.to_owned(),
        destination: destination.map(|it| it.title()),
        backup: parameter("file").or_else(|| parameter("as")).map(str::to_owned),
        has_own_command: ["command", "dump", "pre", "post"]
            .iter()
            .any(|it| parameter(it).is_some()),
    };
    Ok(OperationTracker::new(&ctx.app, &req.by, request, events)?)
}

/// Records an operation and streams its progress. With the parameter `detach`, responds at once and lets the operation run.
pub(super) fn respond(
    ctx: &HandlerContext,
    req: &ApiRequest,
    kind: VolumeOperationKind,
    volume: &str,
    events: ProgressReceiver,
) -> Result<Response, Error> {
    let tracker = track(ctx, req, kind, volume, events)?;
    if !req.params.flag("detach") {
        return Ok(stream_progress(ReceiverStream::new(tracker.attach())));
    }
    let id = tracker.id().to_owned();
    tracker.detach();
    Ok(answer(StatusCode::ACCEPTED, &DetachedVolumeOperation { id, ticket: None }))
}

pub(super) fn stream_progress(
    events: impl Stream<Item = ProgressEvent> + Send + 'static,
) -> Response {
    let lines = events.map(|step| Bytes::from(format!("{}\n", json!(volume_step(step)))));
    let body = Body::from_stream(lines.map(Ok::<_, !>));
    ([(header::CONTENT_TYPE, "application/x-ndjson")], body).into_response()
}

fn volume_step(event: ProgressEvent) -> VolumeProgressEvent {
    match event {
        ProgressEvent::Planned { host, volumes, services } => {
            VolumeProgressEvent::Planned(MovePlan { node: host, volumes, services })
        }
        ProgressEvent::Warning(message) => VolumeProgressEvent::Warning { message },
        ProgressEvent::Passing(kind, it) => {
            let progress = TransferProgress { done: it.done, total: it.total, sent: it.sent };
            if kind == VolumeCopyPassKind::Live {
                VolumeProgressEvent::Copying(progress)
            } else {
                VolumeProgressEvent::Finishing(progress)
            }
        }
        ProgressEvent::Interrupted(error) => {
            VolumeProgressEvent::Interrupted { message: Error::from(error).message }
        }
        ProgressEvent::Switching(services) => VolumeProgressEvent::Switching { services },
        ProgressEvent::Moved(pause) => VolumeProgressEvent::Moved {
            pause: u64::try_from(pause.as_millis()).unwrap_or(u64::MAX),
        },
        ProgressEvent::Reading => VolumeProgressEvent::Reading,
        ProgressEvent::Stored { file, bytes, restore_test } => {
            VolumeProgressEvent::Stored { file, bytes, restore_test }
        }
        ProgressEvent::Verifying(file) => VolumeProgressEvent::Verifying { file },
        ProgressEvent::Verified { file, restore_test } => {
            VolumeProgressEvent::Verified { file, restore_test }
        }
        ProgressEvent::Copied => VolumeProgressEvent::Copied,
        ProgressEvent::Selected(file) => VolumeProgressEvent::Selected { file },
        ProgressEvent::Output(DumpOutputChunk::Stdout(data)) => {
            VolumeProgressEvent::Stdout { data: base64::encode(&data) }
        }
        ProgressEvent::Output(DumpOutputChunk::Stderr(data)) => {
            VolumeProgressEvent::Stderr { data: base64::encode(&data) }
        }
        ProgressEvent::PreviousDataKept(name) => VolumeProgressEvent::Warning {
            message: format!(
                "the previous data is in the volume {name}; to go back, restore with --from {name}"
            ),
        },
        ProgressEvent::Loading => VolumeProgressEvent::Loading,
        ProgressEvent::Unpacking => VolumeProgressEvent::Unpacking,
        ProgressEvent::Restored(former) => VolumeProgressEvent::Restored { former },
        ProgressEvent::Done => VolumeProgressEvent::Done,
        ProgressEvent::Failed(error) => {
            VolumeProgressEvent::Failed { error: Error::from(error).message }
        }
    }
}
