//! Questions to the container engine of any node.

use axum::body::Body;
use http::{Method, Request};
use serde_json::Value;

use super::context::Ctx;
use super::engine::refusal;
use super::error::Error;
use crate::domain::NodeId;

/// The longest answer that is read, in bytes.
const ANSWER_BYTES_MAX: usize = 64 << 20;

impl Ctx {
    /// Asks a node's engine and reads its whole answer as JSON.
    ///
    /// # Errors
    /// Within seconds if the node is away; the engine's own words if it refuses.
    pub(super) async fn ask_engine(
        &self,
        node: NodeId,
        method: Method,
        path: &str,
    ) -> Result<Value, Error> {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .body(Body::empty())
            .map_err(|error| Error::internal(error.to_string()))?;
        let is_here = self.deps.control.state().node == Some(node);
        let answer = match is_here {
            true => self.engine.pass(request, None).await?,
            false => {
                let connection = self.app.lines()?.engine(node).await?;
                self.engine.forward_over(connection, request, None).await?
            }
        };
        if !answer.status().is_success() {
            return Err(refusal(answer).await);
        }
        let bytes = axum::body::to_bytes(answer.into_body(), ANSWER_BYTES_MAX).await;
        let bytes = bytes.map_err(|error| Error::bad_gateway(&error))?;
        serde_json::from_slice(&bytes).map_err(|error| Error::bad_gateway(&error))
    }
}
