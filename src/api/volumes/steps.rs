//! The response of a long-running volume operation: a stream of progress events, one line of JSON each.

use axum::body::{Body, Bytes};
use axum::response::{IntoResponse, Response};
use futures::StreamExt as _;
use http::header;
use serde_json::json;
use tokio_stream::wrappers::ReceiverStream;

use crate::api::error::Error;
use crate::api_types::volumes::{MovePlan, TransferProgress, VolumeStep};
use crate::app::volumes::steps::{ProgressEvent, ProgressReceiver};
use crate::dispatcher::{DumpOutputChunk, TransferPassKind};
use crate::domain::text::base64;

/// Streams progress events to the client as they occur.
pub(super) fn stream_progress(events: ProgressReceiver) -> Response {
    let lines = ReceiverStream::new(events)
        .map(|step| Bytes::from(format!("{}\n", json!(volume_step(step)))));
    let body = Body::from_stream(lines.map(Ok::<_, std::convert::Infallible>));
    ([(header::CONTENT_TYPE, "application/x-ndjson")], body).into_response()
}

fn volume_step(event: ProgressEvent) -> VolumeStep {
    match event {
        ProgressEvent::Planned { host, volumes, services } => {
            VolumeStep::Planned(MovePlan { node: host, volumes, services })
        }
        ProgressEvent::Warning(message) => VolumeStep::Warning { message },
        ProgressEvent::Passing(kind, it) => {
            let progress = TransferProgress { done: it.done, total: it.total, sent: it.sent };
            if kind == TransferPassKind::Live {
                VolumeStep::Copying(progress)
            } else {
                VolumeStep::Finishing(progress)
            }
        }
        ProgressEvent::Interrupted(error) => {
            VolumeStep::Interrupted { message: Error::from(error).message }
        }
        ProgressEvent::Switching(services) => VolumeStep::Switching { services },
        ProgressEvent::Moved(pause) => {
            VolumeStep::Moved { pause: u64::try_from(pause.as_millis()).unwrap_or(u64::MAX) }
        }
        ProgressEvent::Reading => VolumeStep::Reading,
        ProgressEvent::Stored { file, bytes } => VolumeStep::Stored { file, bytes },
        ProgressEvent::Copied => VolumeStep::Copied,
        ProgressEvent::Selected(file) => VolumeStep::Selected { file },
        ProgressEvent::Output(DumpOutputChunk::Stdout(data)) => {
            VolumeStep::Stdout { data: base64::encode(&data) }
        }
        ProgressEvent::Output(DumpOutputChunk::Stderr(data)) => {
            VolumeStep::Stderr { data: base64::encode(&data) }
        }
        ProgressEvent::Unpacking => VolumeStep::Unpacking,
        ProgressEvent::Restored(former) => VolumeStep::Restored { former },
        ProgressEvent::Done => VolumeStep::Done,
        ProgressEvent::Failed(error) => VolumeStep::Failed { error: Error::from(error).message },
    }
}
