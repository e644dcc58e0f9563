//! Engine requests that bollard cannot make, or whose responses it cannot parse. Each uses its own connection.

use std::path::Path;

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Empty, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use swarm_env::AsyncTaskScope;
use tokio::net::UnixStream;

use super::{Act, classify_response};
use crate::Error;

/// Maximum number of bytes of a response that are read; a typical one has a few thousand.
const MAX_RESPONSE_BYTES: usize = 1 << 20;

#[derive(Deserialize)]
struct ErrorResponse {
    message: String,
}

/// Sends a request, and returns the response as soon as its headers have arrived.
pub(crate) async fn send(
    socket: &Path,
    scope: &AsyncTaskScope,
    request: Request<Empty<Bytes>>,
) -> Result<Response<Incoming>, Error> {
    let stream = UnixStream::connect(socket).await.map_err(|error| connection_error(&error))?;
    let (mut sender, connection) =
        http1::handshake(TokioIo::new(stream)).await.map_err(|error| connection_error(&error))?;
    scope.spawn("engine request", async move {
        if let Err(error) = connection.await {
            tracing::debug!(%error, "a connection to the engine ended");
        }
    });
    sender.send_request(request).await.map_err(|error| connection_error(&error))
}

/// The error for an engine that cannot be reached.
pub(crate) fn connection_error(error: &dyn std::fmt::Display) -> Error {
    Error::Unreachable(format!("the container engine cannot be reached: {error}"))
}

/// Reads and parses a whole JSON response.
pub(crate) async fn read<T: DeserializeOwned>(response: Response<Incoming>) -> Result<T, Error> {
    let status = response.status();
    if status != StatusCode::OK {
        return Err(response_error(status, response.into_body()).await);
    }
    let bytes = read_body(response.into_body()).await?;
    serde_json::from_slice(&bytes).map_err(|error| {
        Error::Transient(format!("cannot parse the container engine's response: {error}"))
    })
}

pub(crate) async fn response_error(status: StatusCode, body: Incoming) -> Error {
    let bytes = match read_body(body).await {
        Ok(bytes) => bytes,
        Err(error) => return error,
    };
    let said = serde_json::from_slice::<ErrorResponse>(&bytes).map(|said| said.message);
    let text = said.unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into_owned());
    classify_response(status.as_u16(), &text, Act::Query)
}

/// Reads a whole body; empty if it exceeds `MAX_RESPONSE_BYTES`.
async fn read_body(body: Incoming) -> Result<Bytes, Error> {
    match Limited::new(body, MAX_RESPONSE_BYTES).collect().await {
        Ok(whole) => Ok(whole.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => Ok(Bytes::new()),
        Err(error) => Err(connection_error(&error)),
    }
}
