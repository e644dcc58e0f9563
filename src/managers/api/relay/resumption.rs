//! Joins the responses of successive daemons into one stream (`protocol/resumable_stream`).

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::{Body, BodyDataStream};
use bytes::{Bytes, BytesMut};
use futures::StreamExt as _;
use http::{HeaderValue, header, request};

use super::deferred_body::DeferredBody;
use super::{RETRY_DELAY, RelayProxy};
use crate::protocol::relay::STREAM_POSITIONS;
use crate::protocol::resumable_stream::{ABORTED, StreamRecord, split_positions};
use crate::protocol::stream_body::{self, IncompleteStreamError};

/// The number of sources from which a stream is no longer resumed, because their positions must fit into a header.
const MAX_SOURCES: usize = 2048;
const NOT_RESUMED: IncompleteStreamError = IncompleteStreamError("the stream cannot be resumed");

struct ResumedStream {
    proxy: Arc<RelayProxy>,
    head: request::Parts,
    positions: BTreeMap<String, String>,
    chunks: BodyDataStream,
    buffer: BytesMut,
}

/// Returns the client's body for a resumable response that starts at these positions.
pub(super) fn body(
    proxy: Arc<RelayProxy>,
    mut head: request::Parts,
    start: &HeaderValue,
    first: Body,
) -> Body {
    head.headers.remove(header::CONTENT_LENGTH);
    let (chunks, buffer) = (first.into_data_stream(), BytesMut::new());
    let mut stream = ResumedStream { proxy, head, positions: BTreeMap::new(), chunks, buffer };
    stream.advance(start.to_str().unwrap_or_default());
    stream_body::body(futures::stream::try_unfold(stream, ResumedStream::next))
}

impl ResumedStream {
    fn advance(&mut self, list: &str) {
        if self.positions.len() < MAX_SOURCES {
            self.positions.extend(
                split_positions(list).map(|(source, it)| (source.to_owned(), it.to_owned())),
            );
        }
    }

    async fn next(mut self) -> Result<Option<(Bytes, Self)>, IncompleteStreamError> {
        loop {
            while let Some(StreamRecord { position, data }) = StreamRecord::decode(&mut self.buffer)
            {
                if position == ABORTED {
                    return Err(NOT_RESUMED);
                }
                self.advance(&position);
                if !data.is_empty() {
                    return Ok(Some((data, self)));
                }
            }
            match self.chunks.next().await {
                Some(Ok(chunk)) => self.buffer.extend_from_slice(&chunk),
                Some(Err(_)) => self.chunks = Box::pin(self.reopen()).await.ok_or(NOT_RESUMED)?,
                None => return Ok(None),
            }
        }
    }

    async fn reopen(&mut self) -> Option<BodyDataStream> {
        if self.positions.len() >= MAX_SOURCES {
            return None;
        }
        self.buffer.clear();
        let list: Vec<_> =
            self.positions.iter().map(|(source, it)| format!("{source}={it}")).collect();
        self.head.headers.insert(STREAM_POSITIONS, list.join(",").parse().ok()?);
        self.proxy.clock.sleep(RETRY_DELAY).await;
        let response =
            self.proxy.send_to_daemon(&self.head, &DeferredBody::default()).await.ok()?;
        response
            .headers()
            .contains_key(STREAM_POSITIONS)
            .then(|| response.into_body().into_data_stream())
    }
}
