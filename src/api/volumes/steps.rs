//! The response of a long-running volume operation: a stream of progress events, one line of JSON each.

use axum::body::{Body, Bytes};
use axum::response::{IntoResponse, Response};
use futures::StreamExt as _;
use http::header;
use serde_json::{Value, json};
use tokio_stream::wrappers::ReceiverStream;

use crate::api::error::Error;
use crate::app::volumes::steps::{ProgressEvent, ProgressReceiver};
use crate::dispatcher::{OutputChunk, TransferPassKind};
use crate::domain::text::base64;

/// Streams progress events to the client as they occur.
pub(super) fn stream_progress(events: ProgressReceiver) -> Response {
    let lines =
        ReceiverStream::new(events).map(|step| Bytes::from(format!("{}\n", event_json(step))));
    let body = Body::from_stream(lines.map(Ok::<_, std::convert::Infallible>));
    ([(header::CONTENT_TYPE, "application/x-ndjson")], body).into_response()
}

fn event_json(step: ProgressEvent) -> Value {
    match step {
        ProgressEvent::Planned { host, volumes, services } => {
            json!({ "Step": "planned", "Node": host, "Volumes": volumes, "Services": services })
        }
        ProgressEvent::Warning(text) => json!({ "Step": "warning", "Message": text }),
        ProgressEvent::Passing(kind, it) => {
            let step = if kind == TransferPassKind::Live { "copying" } else { "finishing" };
            json!({ "Step": step, "Done": it.done, "Total": it.total, "Sent": it.sent })
        }
        ProgressEvent::Interrupted(error) => {
            json!({ "Step": "interrupted", "Message": Error::from(error).message })
        }
        ProgressEvent::Switching(services) => json!({ "Step": "switching", "Services": services }),
        ProgressEvent::Moved(pause) => {
            let pause = u64::try_from(pause.as_millis()).unwrap_or(u64::MAX);
            json!({ "Step": "moved", "Pause": pause })
        }
        ProgressEvent::Reading => json!({ "Step": "reading" }),
        ProgressEvent::Stored { file, bytes } => {
            json!({ "Step": "stored", "File": file, "Bytes": bytes })
        }
        ProgressEvent::Copied => json!({ "Step": "copied" }),
        ProgressEvent::Selected(file) => json!({ "Step": "selected", "File": file }),
        ProgressEvent::Output(OutputChunk::Stdout(data)) => {
            json!({ "Step": "stdout", "Data": base64::encode(&data) })
        }
        ProgressEvent::Output(OutputChunk::Stderr(data)) => {
            json!({ "Step": "stderr", "Data": base64::encode(&data) })
        }
        ProgressEvent::Unpacking => json!({ "Step": "unpacking" }),
        ProgressEvent::Restored(former) => json!({ "Step": "restored", "Former": former }),
        ProgressEvent::Done => json!({ "Step": "done" }),
        ProgressEvent::Failed(error) => {
            json!({ "Step": "failed", "Error": Error::from(error).message })
        }
    }
}
