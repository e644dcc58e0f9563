//! Many small requests over one long-lived gRPC stream, instead of one call each.
//!
//! ```text
//!   send ─▶ request ─▶ [stream] ─▶ the handler on the other side
//!     ▲                                  │
//!     └───────── response ◀──────────────┘     one at a time, so responses need no ids
//! ```
//!
//! Each unary call costs headers in both directions, an HTTP/2 stream and an authorization; requests that are sent
//! several times a second for months pay this only once per stream. A stream is dropped if it breaks, ends, or has a
//! pending response that its caller stopped waiting for. The next request opens a new stream, so a response is never
//! matched to the wrong request. The server ends each stream after [`MAX_STREAM_AGE`], so that the client is authorized
//! again. There is no other timeout: the caller sets its own.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::{Stream, stream};
use swarm_env::Clock;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status, Streaming};

/// How long the server keeps a request stream open. The limit forces a new authorization, because the client's
/// certificate may have expired or its manager may have been demoted since the stream was opened.
const MAX_STREAM_AGE: Duration = Duration::from_secs(60);
pub type RequestQueue<Q> = ReceiverStream<Q>;
pub type ResponseStream<A> = Pin<Box<dyn Stream<Item = Result<A, Status>> + Send>>;

/// The streaming RPC that carries the requests to another node.
#[async_trait]
pub trait StreamingRpcClient: Send + Sync {
    /// The type of requests. A request must be idempotent.
    type Request: Clone + Send + 'static;
    type Reply: Send + 'static;

    async fn open(
        &self,
        requests: RequestQueue<Self::Request>,
    ) -> Result<Response<Streaming<Self::Reply>>, Status>;
}

/// The client side of a long-lived stream of requests and responses.
pub struct RequestStream<W: StreamingRpcClient> {
    calls: W,
    stream: Option<OpenRequestStream<W>>,
}

struct OpenRequestStream<W: StreamingRpcClient> {
    requests: mpsc::Sender<W::Request>,
    responses: Streaming<W::Reply>,
}

impl<W: StreamingRpcClient> fmt::Debug for RequestStream<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RequestStream")
            .field("is_open", &self.stream.is_some())
            .finish_non_exhaustive()
    }
}

impl<W: StreamingRpcClient> RequestStream<W> {
    /// Creates a stream that is opened with the first request.
    pub fn new(calls: W) -> Self {
        Self { calls, stream: None }
    }

    /// Returns the gRPC client through which the request stream is opened.
    pub const fn calls(&self) -> &W {
        &self.calls
    }

    /// Sends a request and waits for the response. The caller sets the timeout.
    pub async fn send(&mut self, request: W::Request) -> Result<W::Reply, Status> {
        // The stream is put back only with the response: if the caller stops waiting, the stream is dropped.
        if let Some(mut open) = self.stream.take()
            && let Some(reply) = open.send(request.clone()).await
        {
            self.stream = Some(open);
            return Ok(reply);
        }
        // The channel has room for one request, so sending the first one cannot fail.
        let (requests, receiver) = mpsc::channel(1);
        requests.try_send(request).map_err(|error| Status::internal(error.to_string()))?;
        let responses = self.calls.open(ReceiverStream::new(receiver)).await?.into_inner();
        let mut open = OpenRequestStream { requests, responses };
        let reply = open.responses.message().await?;
        let reply =
            reply.ok_or_else(|| Status::unavailable("the stream ended without a response"))?;
        self.stream = Some(open);
        Ok(reply)
    }
}

impl<W: StreamingRpcClient> OpenRequestStream<W> {
    /// Sends a request on the open stream and returns the response. Returns `None` if the stream has ended or broken;
    /// opening the next stream will show the reason.
    async fn send(&mut self, request: W::Request) -> Option<W::Reply> {
        self.requests.send(request).await.ok()?;
        self.responses.message().await.ok()?
    }
}

/// The server side: handles the requests of a stream one after the other. An error ends the stream.
pub fn serve_requests<Q, A, F, Fut>(
    requests: Streaming<Q>,
    clock: Arc<dyn Clock>,
    handler: F,
) -> ResponseStream<A>
where
    Q: Send + 'static,
    A: Send + 'static,
    F: Fn(Q) -> Fut + Send + 'static,
    Fut: Future<Output = Result<A, Status>> + Send + 'static,
{
    let ends = clock.instant().after(MAX_STREAM_AGE);
    Box::pin(stream::unfold(Some((requests, handler)), move |state| {
        let clock = Arc::clone(&clock);
        async move {
            let (mut requests, handler) = state?;
            let request = requests.message().await.ok()??;
            if clock.instant() >= ends {
                return None;
            }
            let result = handler(request).await;
            let rest = result.is_ok().then_some((requests, handler));
            Some((result, rest))
        }
    }))
}
