//! A streamed response body that can fail, so that clients do not mistake a truncated stream for a complete one.

use axum::body::{Body, Bytes};
use futures::{Stream, StreamExt as _};

/// The error that ends a streamed response before it is complete, with the reason.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct IncompleteStreamError(pub(crate) &'static str);

/// A chunked body. After an error the connection is closed without the last chunk, which every HTTP client reports.
pub(crate) fn body(
    chunks: impl Stream<Item = Result<Bytes, IncompleteStreamError>> + Send + 'static,
) -> Body {
    Body::from_stream(chunks.then(|chunk| async {
        if chunk.is_err() {
            // hyper discards what it has buffered at an error, and flushes while the body is pending.
            tokio::task::yield_now().await;
        }
        chunk
    }))
}
