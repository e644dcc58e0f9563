//! WebSockets (RFC 6455): accepting an upgrade, and the middleware that sends a stream of JSON lines over one.
//!
//! A browser opens at most six HTTP/1.1 connections to a host for all its tabs, but WebSockets do not count.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::FromRequestParts;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures::{SinkExt as _, StreamExt as _};
use http::request::Parts;
use http::{HeaderValue, Method, Request, StatusCode, header};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_util::sync::CancellationToken;

pub(crate) use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
pub(crate) use tokio_tungstenite::tungstenite::{Error as WebSocketError, Message};

use crate::context::HandlerContext;
use crate::error::Error;
use crate::server::access::RequestSource;
pub(crate) use swarm_api_types::accounts::browser::is_websocket_request as is_requested;
use swarm_api_types::accounts::browser::{WEBSOCKET_SUBPROTOCOL, subprotocols};
use swarm_domain::text::base64;
use swarm_env::{AsyncTaskScope, Clock, Instant, crypto};

const MAX_INCOMING_MESSAGE_BYTES: usize = 64 << 10;
/// The size of each WebSocket's read buffer, in bytes.
const READ_BUFFER_BYTES: usize = 4 << 10;
/// The maximum length of the reason in a close frame, in bytes (RFC 6455, 5.5).
const MAX_CLOSE_REASON_BYTES: usize = 123;
/// The interval between pings, which keep proxies from closing an idle connection and reveal a lost client.
const PING_INTERVAL: Duration = Duration::from_secs(20);
/// How long to wait for a client to confirm that its WebSocket is closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The text that a server appends to the client's key to compute `Sec-WebSocket-Accept` (RFC 6455, 1.3).
const HANDSHAKE_GUID: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// An extractor for a valid WebSocket handshake that has not been accepted yet. Any other request is rejected with 400.
#[derive(Debug)]
pub(crate) struct WebSocketUpgrade {
    connection: OnUpgrade,
    /// The value of the response header `Sec-WebSocket-Accept`.
    accept_key: String,
    /// Whether the client offered the API's subprotocol, which the response must then confirm.
    has_subprotocol: bool,
    /// The token that is cancelled when a remote client is no longer authorized.
    revoked: CancellationToken,
    clock: Arc<dyn Clock>,
    scope: AsyncTaskScope,
}

impl FromRequestParts<HandlerContext> for WebSocketUpgrade {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, ctx: &HandlerContext) -> Result<Self, Error> {
        let text = |name| parts.headers.get(name).and_then(|it| it.to_str().ok());
        let is_valid = parts.method == Method::GET
            && is_requested(&parts.headers)
            && text(header::SEC_WEBSOCKET_VERSION) == Some("13");
        let (true, Some(key), Some(connection)) =
            (is_valid, text(header::SEC_WEBSOCKET_KEY), parts.extensions.get::<OnUpgrade>())
        else {
            return Err(Error::bad_request(
                "this request requires a WebSocket handshake of version 13 (Upgrade: websocket)",
            ));
        };
        let revoked = match parts.extensions.get::<RequestSource>() {
            Some(RequestSource::Remote(remote)) => remote.closed.clone(),
            _ => CancellationToken::new(),
        };
        Ok(Self {
            connection: connection.clone(),
            accept_key: base64::encode(&crypto::legacy_digest(
                format!("{key}{HANDSHAKE_GUID}").as_bytes(),
            )),
            has_subprotocol: subprotocols(&parts.headers).any(|it| it == WEBSOCKET_SUBPROTOCOL),
            revoked,
            clock: Arc::clone(&ctx.deps.env.clock),
            scope: ctx.scope.clone(),
        })
    }
}

impl WebSocketUpgrade {
    /// Returns the response that completes the handshake, and runs the handler in an async task with the given name. The
    /// handler is dropped when the client is no longer authorized or the daemon stops.
    pub(crate) fn accept<F>(
        self,
        name: &'static str,
        handler: impl FnOnce(WebSocket) -> F + Send + 'static,
    ) -> Response
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let Self { connection, accept_key, has_subprotocol, revoked, clock, scope } = self;
        scope.spawn(name, async move {
            let served = async {
                match connection.await {
                    Ok(connection) => handler(WebSocket::new(connection, clock).await).await,
                    Err(error) => tracing::debug!(%error, "the upgrade to a WebSocket failed"),
                }
            };
            tokio::select! {
                biased;
                () = revoked.cancelled() => {}
                () = served => {}
            }
        });
        let headers = [
            (header::CONNECTION, "Upgrade"),
            (header::UPGRADE, "websocket"),
            (header::SEC_WEBSOCKET_ACCEPT, accept_key.as_str()),
        ];
        let mut response = (StatusCode::SWITCHING_PROTOCOLS, headers).into_response();
        if has_subprotocol {
            let subprotocol = HeaderValue::from_static(WEBSOCKET_SUBPROTOCOL);
            response.headers_mut().insert(header::SEC_WEBSOCKET_PROTOCOL, subprotocol);
        }
        response
    }
}

#[derive(Debug)]
pub(crate) struct WebSocket {
    stream: WebSocketStream<TokioIo<Upgraded>>,
    clock: Arc<dyn Clock>,
    last_ping: Instant,
}

impl WebSocket {
    async fn new(connection: Upgraded, clock: Arc<dyn Clock>) -> Self {
        let config = WebSocketConfig::default()
            .read_buffer_size(READ_BUFFER_BYTES)
            .max_message_size(Some(MAX_INCOMING_MESSAGE_BYTES))
            .max_frame_size(Some(MAX_INCOMING_MESSAGE_BYTES));
        let connection = TokioIo::new(connection);
        let stream = WebSocketStream::from_raw_socket(connection, Role::Server, Some(config)).await;
        Self { stream, last_ping: clock.instant(), clock }
    }

    /// Returns the client's next text or binary message, or `None` once the connection is closed or lost. Pings are sent
    /// and answered while this method waits. Cancel-safe.
    pub(crate) async fn receive(&mut self) -> Option<Message> {
        loop {
            let wait = PING_INTERVAL.saturating_sub(self.clock.instant().since(self.last_ping));
            let Ok(message) = self.clock.timeout(wait, self.stream.next()).await else {
                self.last_ping = self.clock.instant();
                self.send(Message::Ping(Bytes::new())).await.ok()?;
                continue;
            };
            let message = message?.ok()?;
            if message.is_text() || message.is_binary() {
                return Some(message);
            }
        }
    }

    /// Sends a message, and waits while the client is slow to read.
    pub(crate) async fn send(&mut self, message: Message) -> Result<(), WebSocketError> {
        self.stream.send(message).await
    }

    /// Closes the WebSocket with a status code and a reason, which is truncated to the protocol's limit.
    pub(crate) async fn close(mut self, code: CloseCode, reason: &str) {
        let reason = &reason[..reason.floor_char_boundary(MAX_CLOSE_REASON_BYTES)];
        let frame = CloseFrame { code, reason: reason.into() };
        let handshake = async {
            if self.stream.close(Some(frame)).await.is_ok() {
                // Closing a socket with unread input resets the connection, which can discard the last messages.
                while let Some(Ok(_)) = self.stream.next().await {}
            }
        };
        if self.clock.timeout(CLOSE_TIMEOUT, handshake).await.is_err() {
            tracing::debug!("a client did not confirm that its WebSocket is closed");
        }
    }
}

/// The middleware that sends a successful response of newline-delimited JSON over a WebSocket, if the request is a
/// WebSocket handshake. All other responses pass unchanged. It runs outside the authorization middleware.
pub(crate) async fn json_lines_middleware(
    upgrade: Result<WebSocketUpgrade, Error>,
    request: Request<Body>,
    next: Next,
) -> Response {
    let response = next.run(request).await;
    let kind = response.headers().get(header::CONTENT_TYPE);
    let is_json_lines = kind.is_some_and(|kind| kind == "application/x-ndjson");
    match upgrade {
        Ok(upgrade) if is_json_lines && response.status().is_success() => {
            let body = response.into_body();
            upgrade.accept("stream over a WebSocket", move |socket| send_lines(body, socket))
        }
        Ok(_) | Err(_) => response,
    }
}

/// Sends a body as text messages of whole lines. The close code is 1000 at the body's end, and 1011 if the body fails.
async fn send_lines(body: Body, mut socket: WebSocket) {
    let mut chunks = body.into_data_stream();
    let mut unsent = Vec::new();
    loop {
        let chunk = tokio::select! {
            biased;
            message = socket.receive() => match message {
                Some(_) => continue,
                None => return,
            },
            chunk = chunks.next() => chunk,
        };
        let chunk = match chunk {
            Some(Ok(chunk)) => chunk,
            Some(Err(error)) => return socket.close(CloseCode::Error, &error.to_string()).await,
            None => return socket.close(CloseCode::Normal, "").await,
        };
        if let Some(lines) = take_whole_lines(&mut unsent, &chunk)
            && socket.send(Message::text(lines)).await.is_err()
        {
            return;
        }
    }
}

/// Appends a chunk to the unsent bytes, and removes and returns the lines that are now complete.
fn take_whole_lines(unsent: &mut Vec<u8>, chunk: &[u8]) -> Option<String> {
    let end = chunk.iter().rposition(|byte| *byte == b'\n').map(|at| unsent.len() + at + 1);
    unsent.extend_from_slice(chunk);
    let rest = unsent.split_off(end?);
    Some(String::from_utf8_lossy(&std::mem::replace(unsent, rest)).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_hold_whole_lines_and_whole_characters() {
        let mut unsent = Vec::new();
        let text = "1\n2\n\"é\"\n".as_bytes();
        assert_eq!(take_whole_lines(&mut unsent, &text[..6]).as_deref(), Some("1\n2\n"));
        assert_eq!(take_whole_lines(&mut unsent, &text[6..8]), None);
        assert_eq!(take_whole_lines(&mut unsent, &text[8..]).as_deref(), Some("\"é\"\n"));
        assert!(unsent.is_empty());
    }
}
