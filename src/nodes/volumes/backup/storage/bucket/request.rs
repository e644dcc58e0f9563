//! Signed requests to an object store, with checksums and retries, and parsing of its XML responses.

use std::time::Duration;

use bytes::Bytes;
use http::{Request, StatusCode, header};
use md5::{Digest as _, Md5};
use rusty_s3::Method;
use rusty_s3::signing::sign;
use swarm_domain::text::base64;
use swarm_env::ExponentialBackoff;
use swarm_transport::{HttpResponse, send_request};

use super::ObjectStore;
use crate::error::VolumeError;

const CONTENT_MD5: &str = "content-md5";
/// How long the signature of a request is valid, in seconds.
const SIGNATURE_TTL_SECS: u64 = 3600;
/// Timeout until the response to a request begins: parts may be uploaded over slow links.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// Idle timeout while a response body is read.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of attempts of an S3 request. The delay between attempts doubles with each retry.
pub(super) const MAX_ATTEMPTS: u32 = 6;
const RETRY_BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(500), Duration::from_secs(8));
/// Maximum size of an S3 response body that is read as text, such as a listing or an error. Backup downloads are not
/// limited.
const MAX_TEXT_BYTES: usize = 8 << 20;

/// The payload of an S3 request: the body of an upload, or the byte range of a resumed download.
#[derive(Debug)]
pub(super) enum S3RequestBody {
    None,
    /// The offset at which a download resumes.
    ResumeAt(usize),
    /// A request body with its MD5 checksum. A bucket with Object Lock refuses uploads without the checksum.
    Body {
        bytes: Bytes,
        md5: String,
    },
}

impl S3RequestBody {
    pub(super) fn new(bytes: Bytes) -> Self {
        Self::Body { md5: base64::encode(&Md5::digest(&bytes)), bytes }
    }
}

impl ObjectStore {
    /// Sends an S3 request, and retries if the server is busy or the connection fails. An empty object name addresses the
    /// bucket itself; `query` must be sorted.
    pub(super) async fn send(
        &self,
        method: Method,
        name: &str,
        query: &[(&str, &str)],
        content: S3RequestBody,
    ) -> Result<HttpResponse, VolumeError> {
        let mut back_off = RETRY_BACKOFF;
        for tries in 1.. {
            let request = self.request(method, name, query, &content)?;
            let response =
                self.env.clock.timeout(RESPONSE_TIMEOUT, send_request(&self.env, request)).await;
            let error = match response.unwrap_or_else(|late| Err(late.to_string())) {
                Ok(response)
                    if response.status == StatusCode::OK
                        && matches!(content, S3RequestBody::ResumeAt(1..)) =>
                {
                    return Err(VolumeError::ObjectStore(format!(
                        "{}: the server cannot resume a download",
                        self.display_path(name)
                    )));
                }
                Ok(response) if response.status.is_success() => return Ok(response),
                Ok(response) => {
                    let status = response.status;
                    let text = self.text(response).await.unwrap_or_default();
                    let code =
                        element_texts(&text, "Code").next().unwrap_or_else(|| status.to_string());
                    let error = error_message(&code, &text);
                    let passes =
                        status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
                    if !passes {
                        return Err(VolumeError::ObjectStore(format!(
                            "{}: {error}",
                            self.display_path(name)
                        )));
                    }
                    error
                }
                Err(error) => error,
            };
            if tries >= MAX_ATTEMPTS {
                return Err(VolumeError::ObjectStore(format!(
                    "{}: {error}",
                    self.display_path(name)
                )));
            }
            tracing::debug!(error, "retrying a request to an object store");
            self.env.clock.sleep(back_off.advance()).await;
        }
        Err(VolumeError::ObjectStore("no request was sent to the object store".to_owned()))
    }

    pub(super) fn request(
        &self,
        method: Method,
        name: &str,
        query: &[(&str, &str)],
        content: &S3RequestBody,
    ) -> Result<Request<Bytes>, VolumeError> {
        let now = self.env.clock.now().brief().parse();
        let now = now.map_err(|error| format!("invalid system time: {error}"))?;
        let address = match name {
            "" => self.bucket.base_url().clone(),
            name => self.bucket.object_url(&format!("{}{name}", self.prefix)),
        };
        let (key, secret) = (self.credentials.key(), self.credentials.secret());
        let (token, region) = (self.credentials.token(), self.bucket.region());
        let query = query.iter().copied();
        let mut request = Request::builder().method(method.to_str());
        let (mut body, mut checksum) = (Bytes::new(), None);
        match content {
            S3RequestBody::None | S3RequestBody::ResumeAt(0) => {}
            S3RequestBody::ResumeAt(at) => {
                request = request.header(header::RANGE, format!("bytes={at}-"))
            }
            S3RequestBody::Body { bytes, md5 } => {
                request = request.header(CONTENT_MD5, md5);
                (body, checksum) = (bytes.clone(), Some((CONTENT_MD5, md5.as_str())));
            }
        }
        let headers = checksum.into_iter();
        let uri = sign(
            &now,
            method,
            address,
            key,
            secret,
            token,
            region,
            SIGNATURE_TTL_SECS,
            query,
            headers,
        );
        request
            .uri(uri.as_str())
            .body(body)
            .map_err(|error| VolumeError::ObjectStore(error.to_string()))
    }

    pub(super) async fn text(&self, mut response: HttpResponse) -> Result<String, VolumeError> {
        let mut text = Vec::new();
        loop {
            let next = self.env.clock.timeout(IDLE_TIMEOUT, response.next()).await;
            match next
                .unwrap_or_else(|late| Err(late.to_string()))
                .map_err(VolumeError::ObjectStore)?
            {
                Some(piece) if text.len() + piece.len() <= MAX_TEXT_BYTES => text.extend(piece),
                Some(_) => {
                    return Err(VolumeError::ObjectStore(format!(
                        "{}: the response is too long",
                        self.display_path("")
                    )));
                }
                None => return Ok(String::from_utf8_lossy(&text).into_owned()),
            }
        }
    }
}

/// Formats a server's error response for users.
pub(super) fn error_message(code: &str, text: &str) -> String {
    match element_texts(text, "Message").next() {
        Some(message) => format!("{code}: {message}"),
        None => format!("the server responded with {code}"),
    }
}

/// The contents of all XML elements with the given name. S3 responses are flat enough for this simple parser.
pub(super) fn elements<'a>(text: &'a str, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let (open, close) = (format!("<{name}>"), format!("</{name}>"));
    let mut rest = text;
    std::iter::from_fn(move || {
        let (_, after) = rest.split_once(&open)?;
        let (content, after) = after.split_once(&close)?;
        rest = after;
        Some(content)
    })
}

pub(super) fn element_texts<'a>(
    text: &'a str,
    name: &str,
) -> impl Iterator<Item = String> + use<'a> {
    let marks = [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&#34;", "\""), ("&amp;", "&")];
    elements(text, name).map(move |value| {
        marks.iter().fold(value.to_owned(), |all, (mark, plain)| all.replace(mark, plain))
    })
}
