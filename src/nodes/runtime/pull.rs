//! Pulls an image, with a user's credentials if given.
//!
//! The request is not made by bollard, which encodes credentials in base 64 with `+` and `/`. The
//! engine expects the URL alphabet and silently ignores other credentials, so a password with `?`,
//! `~`, `>` or a letter beyond ASCII would fail as "unauthorized". Here the engine gets the header
//! as the user sent it.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Empty};
use hyper::body::Incoming;
use serde::Deserialize;
use swarm_domain::container::RegistryAuth;
use swarm_domain::service::image::tagged;
use swarm_domain::text::url;
use swarm_env::{AsyncTaskScope, Clock};

use super::Error;
use super::docker::request::{connection_error, response_error, send};

/// Maximum number of bytes of a progress line that are read; a normal line has a few hundred.
const MAX_LINE_BYTES: usize = 1 << 20;

/// A line of the engine's progress stream for an image pull.
#[derive(Deserialize)]
struct PullProgress {
    #[serde(rename = "errorDetail")]
    failure: Option<PullFailure>,
    /// The error message of a failed pull, in the engine's deprecated plain-text field.
    error: Option<String>,
}

#[derive(Deserialize)]
struct PullFailure {
    message: String,
}

/// Requests the pull from the engine, at a path that begins with the API version (`/v1.41`). The caller reads the
/// response with [`follow`].
pub(super) async fn start(
    socket: &Path,
    scope: &AsyncTaskScope,
    prefix: &str,
    image: &str,
    auth: Option<&RegistryAuth>,
) -> Result<Response<Incoming>, Error> {
    send(socket, scope, request(prefix, image, auth)?).await
}

/// Returns the error for an image pull for which the engine has reported no progress within `idle_timeout`.
pub(super) fn stalled(idle_timeout: Duration) -> Error {
    Error::Permanent(format!("the pull made no progress for {} s", idle_timeout.as_secs()))
}

fn request(
    prefix: &str,
    image: &str,
    auth: Option<&RegistryAuth>,
) -> Result<Request<Empty<Bytes>>, Error> {
    // Without a tag, the engine would pull every tag.
    let image = url::escape(&tagged(image));
    let mut request = Request::builder()
        .method(Method::POST)
        .uri(format!("{prefix}/images/create?fromImage={image}"))
        .header(header::HOST, "docker");
    if let Some(auth) = auth {
        let mut value = HeaderValue::from_str(auth.expose())
            .map_err(|_| Error::Permanent("the registry credentials are malformed".to_owned()))?;
        value.set_sensitive(true);
        request = request.header("X-Registry-Auth", value);
    }
    request.body(Empty::new()).map_err(|error| Error::Permanent(error.to_string()))
}

/// Reads the progress of a pull to its end. Fails if no progress is reported for `idle_timeout`.
pub(super) async fn follow(
    response: Response<Incoming>,
    clock: &(dyn Clock + 'static),
    idle_timeout: Duration,
) -> Result<(), Error> {
    let status = response.status();
    let mut body = response.into_body();
    if status != StatusCode::OK {
        return Err(response_error(status, body).await);
    }
    let mut line = Vec::new();
    while let Some(frame) =
        clock.timeout(idle_timeout, body.frame()).await.map_err(|_| stalled(idle_timeout))?
    {
        let Ok(data) = frame.map_err(|error| connection_error(&error))?.into_data() else {
            continue;
        };
        for byte in data {
            if byte == b'\n' {
                check_line(&line)?;
                line.clear();
            } else if line.len() < MAX_LINE_BYTES {
                line.push(byte);
            }
        }
    }
    check_line(&line)
}

/// Returns an error if a progress line reports one.
fn check_line(line: &[u8]) -> Result<(), Error> {
    // Lines without an error only report progress, which is ignored.
    let Ok(said) = serde_json::from_slice::<PullProgress>(line) else { return Ok(()) };
    let failure = said.failure.map(|failure| failure.message).or(said.error);
    failure.map_or(Ok(()), |failure| Err(Error::Permanent(failure)))
}

#[cfg(test)]
mod tests;
