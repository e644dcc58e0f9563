//! Forwards another program's HTTP request to the daemon, for the proxy of `swarm dashboard`.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use anyhow::Context as _;
use bytes::Bytes;
use http::{HeaderMap, Method, Response, StatusCode};
use http_body_util::Full;
use hyper::body::{Body, Frame, Incoming, SizeHint};

use super::{ConnectionPool, HttpConnection};
use crate::{Client, LONG_REQUEST_TIMEOUT, REQUEST_TIMEOUT, RequestTimeout, os};

#[doc(hidden)]
impl Client {
    /// Sends a request with this client's credentials, and returns the response whatever its status. The body of the
    /// response is streamed, and a response with status 101 can be upgraded.
    pub async fn forward(
        &self,
        method: Method,
        path_and_query: &str,
        headers: HeaderMap,
        body: Bytes,
    ) -> anyhow::Result<Response<ForwardedResponseBody>> {
        let limit = if method == Method::GET { REQUEST_TIMEOUT } else { LONG_REQUEST_TIMEOUT };
        let request = self.request_builder(method, path_and_query).body(Full::new(body));
        let mut request = request.context("cannot build the request")?;
        request.headers_mut().extend(headers);
        let late = || RequestTimeout { path: path_and_query.to_owned(), seconds: limit.as_secs() };
        let (response, connection) =
            os::timeout(limit, self.pool.send(request)).await.ok_or_else(late)??;
        let connection =
            (response.status() != StatusCode::SWITCHING_PROTOCOLS).then_some(connection);
        Ok(response.map(|body| {
            let mut body = ForwardedResponseBody { body, connection, pool: self.pool.clone() };
            if body.is_end_stream() {
                body.release_connection();
            }
            body
        }))
    }
}

/// The body of the daemon's response to a forwarded request. At its end, the connection is returned to the pool.
#[derive(Debug)]
pub struct ForwardedResponseBody {
    body: Incoming,
    connection: Option<HttpConnection>,
    pool: ConnectionPool,
}

impl ForwardedResponseBody {
    fn release_connection(&mut self) {
        if let Some(connection) = self.connection.take() {
            self.pool.release(connection);
        }
    }
}

impl Body for ForwardedResponseBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        // A server does not poll a body of known length again after its last byte.
        if frame.is_none() || self.body.is_end_stream() {
            self.release_connection();
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
