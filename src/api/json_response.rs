//! The encoding of JSON responses.

use axum::response::{IntoResponse, Response};
use http::{HeaderValue, StatusCode, header};
use serde::Serialize;
use swarm_app::{ReadConsistency, RequestStateSnapshot};

/// Responses to reads, whose headers say which state was read.
pub(super) trait SnapshotResponse {
    /// Returns a 200 response with a JSON body; a header marks a response that may be stale.
    fn json(&self, value: &impl Serialize) -> Response;
}

impl SnapshotResponse for RequestStateSnapshot {
    fn json(&self, value: &impl Serialize) -> Response {
        let mut response = json(StatusCode::OK, value);
        let revision = HeaderValue::from(self.view.position.index);
        response.headers_mut().insert("x-swarm-revision", revision);
        if self.freshness == ReadConsistency::Stale {
            response.headers_mut().insert("x-swarm-stale", HeaderValue::from_static("true"));
        }
        response
    }
}

/// Returns a JSON response as Docker writes it, with a trailing newline.
///
/// The body goes through a [`serde_json::Value`], so the order of its keys does not depend on the order of a struct's fields.
pub(super) fn json(status: StatusCode, value: &impl Serialize) -> Response {
    let (status, value) = match serde_json::to_value(value) {
        Ok(value) => (status, value),
        Err(error) => {
            let message = format!("the response could not be encoded as JSON: {error}");
            (StatusCode::INTERNAL_SERVER_ERROR, serde_json::json!({ "message": message }))
        }
    };
    let body = format!("{value}\n");
    (status, [(header::CONTENT_TYPE, "application/json")], body).into_response()
}
