//! Streaming request and response bodies: each chunk is forwarded as it arrives.

use std::error::Error;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame as BodyFrame, Incoming, SizeHint};
use parking_lot::{Mutex, MutexGuard};
use swarm_env::{Clock, Instant};
use tokio::sync::Notify;

use super::client_connection::ClientConnection;
use super::context::RequestContext;
use super::middleware::compress::GzipBody;

/// An error while reading or writing a body.
pub(super) type BodyError = Box<dyn Error + Send + Sync>;

#[derive(Debug)]
pub(super) struct RequestBody {
    /// The client's request body; `None` for requests without a body.
    replayable: Option<Arc<ReplayableBody>>,
    /// The number of buffered chunks of the client's request body that the current attempt has already sent to the
    /// backend task.
    chunks_sent: usize,
}

/// The body of a client's request, which can be replayed if the request is retried on another task.
#[derive(derive_more::Debug)]
#[debug("ReplayableBody({length:?})")]
pub(super) struct ReplayableBody {
    state: Mutex<ReplayableBodyState>,
    length: SizeHint,
    /// The number of request body bytes received from the client so far.
    pub(super) bytes: AtomicU64,
    /// The size in bytes above which reading the body fails.
    max_bytes: u64,
    /// The time in milliseconds at which the last chunk of the request body arrived from the client.
    last_chunk_at: AtomicU64,
    client_connection: Arc<ClientConnection>,
    clock: Arc<dyn Clock>,
    /// Notified when an attempt stops reading the body.
    reader_dropped: Notify,
    /// Notified when the response has ended.
    pub(super) response_ended: Notify,
}

struct ReplayableBodyState {
    /// `None` once the rest of the body is being discarded.
    body: Option<Incoming>,
    /// Whether the body has ended or failed.
    has_ended: bool,
    /// The number of attempts that may still read the body.
    readers: usize,
    /// Wakes the attempt that waits for the next chunk.
    reader_waker: Waker,
    /// The chunks received so far, if they are buffered for a retry.
    replay_buffer: Option<Vec<Bytes>>,
    /// Completes when the task is ready for the body (`100 Continue`).
    continue_signal: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl ReplayableBody {
    /// Wraps the body of a client's request. If the request is retryable, every chunk is kept for retries.
    pub(super) fn new(body: Incoming, context: &RequestContext) -> Self {
        let replay_buffer = context.is_retryable.then(Vec::new);
        let length = body.size_hint();
        let state = Mutex::new(ReplayableBodyState {
            body: Some(body),
            has_ended: false,
            readers: 0,
            reader_waker: Waker::noop().clone(),
            replay_buffer,
            continue_signal: None,
        });
        let bytes = AtomicU64::new(0);
        let replayable = Self {
            state,
            length,
            bytes,
            last_chunk_at: AtomicU64::new(0),
            max_bytes: context.max_body_bytes,
            client_connection: Arc::clone(&context.client_connection),
            clock: Arc::clone(&context.worker.clock),
            reader_dropped: Notify::new(),
            response_ended: Notify::new(),
        };
        replayable.record_activity();
        replayable
    }

    fn state(&self) -> MutexGuard<'_, ReplayableBodyState> {
        self.state.lock()
    }

    fn record_activity(&self) {
        let now = u64::try_from(self.clock.instant().0.as_millis()).unwrap_or_default();
        self.last_chunk_at.store(now, Ordering::Relaxed);
    }

    /// Whether the client's request body has exceeded the maximum size that the route allows.
    pub(super) fn is_too_large(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) > self.max_bytes
    }

    /// Returns the arrival time of the last chunk.
    pub(super) fn last_chunk_at(&self) -> Instant {
        Instant(Duration::from_millis(self.last_chunk_at.load(Ordering::Relaxed)))
    }

    /// Whether nothing more of the body is expected from the client.
    pub(super) fn is_received(&self) -> bool {
        self.length.exact() == Some(self.bytes.load(Ordering::Relaxed)) || self.state().has_ended
    }

    /// Takes the rest of the body once no task reads it, or once the response has ended and no chunk has been forwarded for
    /// `stall_timeout`. Returns `None` if there is no rest.
    pub(super) async fn take_unwanted(&self, stall_timeout: Duration) -> Option<Incoming> {
        let released = async {
            while self.state().readers > 0 {
                self.reader_dropped.notified().await;
            }
        };
        let stalled = async {
            self.response_ended.notified().await;
            let remaining =
                || self.last_chunk_at().after(stall_timeout).since(self.clock.instant());
            while !remaining().is_zero() {
                self.clock.sleep(remaining()).await;
            }
        };
        tokio::select! {
            () = released => {}
            () = stalled => {}
        }
        let mut state = self.state();
        state.reader_waker.wake_by_ref();
        if state.has_ended { None } else { state.body.take() }
    }

    /// Delays reading the body until the given future completes.
    pub(super) fn wait_for(&self, continue_signal: Pin<Box<dyn Future<Output = ()> + Send>>) {
        self.state().continue_signal = Some(continue_signal);
    }
}

impl RequestBody {
    /// The empty body.
    pub(super) const NONE: Self = Self { replayable: None, chunks_sent: 0 };

    /// Creates a request body that sends the client's body from its beginning.
    pub(super) fn new(replayable: Option<Arc<ReplayableBody>>) -> Self {
        if let Some(replayable) = &replayable {
            replayable.state().readers += 1;
        }
        Self { replayable, chunks_sent: 0 }
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        if let Some(replayable) = &self.replayable {
            replayable.state().readers -= 1;
            replayable.reader_dropped.notify_one();
        }
    }
}

impl HttpBody for RequestBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<BodyFrame<Bytes>, BodyError>>> {
        let Some(replayable) = self.replayable.clone() else { return Poll::Ready(None) };
        let mut state = replayable.state();
        if let Some(continue_signal) = &mut state.continue_signal {
            ready!(continue_signal.as_mut().poll(cx));
            state.continue_signal = None;
        }
        if let Some(part) = state
            .replay_buffer
            .as_ref()
            .and_then(|replay_buffer| replay_buffer.get(self.chunks_sent))
        {
            self.chunks_sent += 1;
            return Poll::Ready(Some(Ok(BodyFrame::data(part.clone()))));
        }
        let Some(body) = &mut state.body else {
            return Poll::Ready(Some(Err("the rest of the request body was discarded".into())));
        };
        let frame = Pin::new(&mut *body).poll_frame(cx);
        match &frame {
            Poll::Pending => state.reader_waker.clone_from(cx.waker()),
            Poll::Ready(Some(Ok(frame))) if frame.is_data() && !body.is_end_stream() => {}
            Poll::Ready(_) => state.has_ended = true,
        }
        replayable.client_connection.on_body_poll(&frame, || replayable.clock.instant());
        let frame = ready!(frame);
        if let Some(part) =
            frame.as_ref().and_then(|it| it.as_ref().ok()).and_then(BodyFrame::data_ref)
        {
            replayable.bytes.fetch_add(part.len() as u64, Ordering::Relaxed);
            if replayable.is_too_large() {
                return Poll::Ready(Some(Err("the request body is too large".into())));
            }
            replayable.record_activity();
            if let Some(replay_buffer) = &mut state.replay_buffer {
                replay_buffer.push(part.clone());
                self.chunks_sent += 1;
            }
        }
        Poll::Ready(frame).map_err(BodyError::from)
    }

    fn is_end_stream(&self) -> bool {
        let Some(replayable) = &self.replayable else { return true };
        let state = replayable.state();
        state.body.as_ref().is_some_and(Incoming::is_end_stream)
            && state.replay_buffer.as_ref().is_none_or(|it| it.len() == self.chunks_sent)
    }

    fn size_hint(&self) -> SizeHint {
        self.replayable
            .as_ref()
            .map_or_else(|| SizeHint::with_exact(0), |replayable| replayable.length)
    }
}

#[derive(Debug)]
pub(super) struct ResponseBody {
    content: ResponseBodySource,
    /// The context of the request, which ends when this body is dropped.
    context: RequestContext,
}

#[derive(Debug)]
pub(super) enum ResponseBodySource {
    Page(Bytes),
    /// A task's response body, unchanged.
    Task(Incoming),
    /// A task's response body that the proxy compresses.
    Gzip(Box<GzipBody>),
}

impl ResponseBody {
    pub(super) const fn new(content: ResponseBodySource, context: RequestContext) -> Self {
        Self { content, context }
    }
}

impl HttpBody for ResponseBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<BodyFrame<Bytes>, BodyError>>> {
        let frame = match &mut self.content {
            ResponseBodySource::Page(page) => {
                let page = std::mem::take(page);
                Poll::Ready((!page.is_empty()).then(|| Ok(BodyFrame::data(page))))
            }
            ResponseBodySource::Task(body) => {
                Pin::new(body).poll_frame(cx).map_err(BodyError::from)
            }
            ResponseBodySource::Gzip(body) => Pin::new(&mut **body).poll_frame(cx),
        };
        match &frame {
            Poll::Pending | Poll::Ready(Some(Err(_))) => {}
            Poll::Ready(Some(Ok(frame))) => match frame.data_ref() {
                Some(part) => self.context.bytes += part.len() as u64,
                None => self.context.is_response_complete = true,
            },
            Poll::Ready(None) => self.context.is_response_complete = true,
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        match &self.content {
            ResponseBodySource::Page(page) => page.is_empty(),
            ResponseBodySource::Task(body) => body.is_end_stream(),
            ResponseBodySource::Gzip(_) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.content {
            ResponseBodySource::Page(page) => SizeHint::with_exact(page.len() as u64),
            ResponseBodySource::Task(body) => body.size_hint(),
            ResponseBodySource::Gzip(_) => SizeHint::default(),
        }
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        self.context.is_response_complete |= self.is_end_stream();
    }
}
