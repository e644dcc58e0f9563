//! The encoding of JSON responses.

use axum::response::{IntoResponse, Response};
use http::{HeaderValue, StatusCode, header};
use serde::{Serialize, Serializer as _};
use swarm_app::{ReadConsistency, RequestStateSnapshot};

/// Responses to reads, whose headers say which state was read.
pub(crate) trait SnapshotResponse {
    /// Returns a 200 response with a JSON body; a header marks a response that may be stale.
    fn json(&self, value: &impl Serialize) -> Response;

    /// The same for an array, whose elements are encoded one by one: as a whole, the values of a large list take gigabytes.
    fn json_array(&self, elements: impl Iterator<Item: Serialize>) -> Response;
}

impl SnapshotResponse for RequestStateSnapshot {
    fn json(&self, value: &impl Serialize) -> Response {
        with_snapshot_headers(self, json(StatusCode::OK, value))
    }

    fn json_array(&self, elements: impl Iterator<Item: Serialize>) -> Response {
        let mut body = Vec::new();
        // Neither a value nor a vector can fail.
        serde_json::Serializer::new(&mut body).collect_seq(elements).ok();
        body.push(b'\n');
        with_snapshot_headers(
            self,
            ([(header::CONTENT_TYPE, "application/json")], body).into_response(),
        )
    }
}

fn with_snapshot_headers(read: &RequestStateSnapshot, mut response: Response) -> Response {
    let revision = HeaderValue::from(read.view.position.index);
    response.headers_mut().insert("x-swarm-revision", revision);
    if read.freshness == ReadConsistency::Stale {
        response.headers_mut().insert("x-swarm-stale", HeaderValue::from_static("true"));
    }
    response
}

/// Returns a JSON response as Docker writes it, with a trailing newline.
///
/// The body goes through a [`serde_json::Value`], so the order of its keys does not depend on the order of a struct's fields.
pub(crate) fn json(status: StatusCode, value: &impl Serialize) -> Response {
    let (status, value) = match serde_json::to_value(value) {
        Ok(value) => (status, value),
        Err(error) => {
            let message = format!("the response could not be encoded as JSON: {error}");
            let code = Some(swarm_api_types::errors::ErrorCode::Internal);
            let body = swarm_api_types::errors::ErrorResponse { message, code };
            (StatusCode::INTERNAL_SERVER_ERROR, serde_json::json!(body))
        }
    };
    let mut body = serde_json::to_vec(&value).unwrap_or_default();
    body.push(b'\n');
    (status, [(header::CONTENT_TYPE, "application/json")], body).into_response()
}
