//! The HTTP client for servers that users configure: `http` and `https`, one connection per request, no redirects.
//!
//! Trusts the root certificates of the machine's distribution. Speaks TLS 1.2 and 1.3.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::uri::PathAndQuery;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri, header};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{CertificateError, ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::root_cause;
use crate::env::Env;

/// The files in which distributions keep trusted root certificates: Debian and Alpine, Fedora,
/// SUSE.
pub(super) const SYSTEM_ROOT_FILES: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
];

/// The future that drives a request's connection; it must be polled while the response is read.
type ConnectionDriver = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The response of an external HTTP server, with a streaming body.
pub struct HttpResponse {
    /// The HTTP status code.
    pub status: StatusCode,
    /// The response headers.
    pub headers: http::HeaderMap,
    body: Incoming,
    /// The future that drives the connection; `None` once the connection has ended.
    connection: Option<ConnectionDriver>,
}

impl fmt::Debug for HttpResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpResponse").field("status", &self.status).finish_non_exhaustive()
    }
}

impl HttpResponse {
    /// Returns the next chunk of the body; `None` at its end.
    ///
    /// # Errors
    /// When the connection breaks before the end.
    pub async fn next(&mut self) -> Result<Option<Bytes>, String> {
        loop {
            let frame = drive_with_connection(&mut self.connection, self.body.frame()).await;
            match frame.transpose().map_err(|error| root_cause(&error))? {
                None => return Ok(None),
                // Frames without data are trailers, which are skipped.
                Some(frame) => {
                    if let Ok(data) = frame.into_data() {
                        return Ok(Some(data));
                    }
                }
            }
        }
    }
}

/// Sends a request to the server in its URL.
///
/// # Errors
/// When there is no response; the message is written for users.
pub async fn send_request(request: Request<Bytes>) -> Result<HttpResponse, String> {
    send_with_roots(request, &SYSTEM_ROOT_FILES).await
}

/// Sends a request, and verifies the server's certificate against the roots in the first readable file of `roots`.
pub(super) async fn send_with_roots(
    request: Request<Bytes>,
    roots: &[&str],
) -> Result<HttpResponse, String> {
    let uri = request.uri().clone();
    let host = uri.host().unwrap_or_default();
    // The brackets around an IPv6 address belong to the URL, not to the address.
    let name = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    let is_https = uri.scheme_str() == Some("https");
    let port = uri.port_u16().unwrap_or(if is_https { 443 } else { 80 });
    let stream = TcpStream::connect((name.as_str(), port)).await;
    let stream =
        stream.map_err(|error| format!("cannot connect to {name} port {port}: {error}"))?;
    if !is_https {
        return exchange(stream, &uri, request).await;
    }
    let server = ServerName::try_from(name).map_err(|error| error.to_string())?;
    let connector = TlsConnector::from(Arc::new(tls_config(roots)?));
    let stream = connector.connect(server, stream).await;
    exchange(stream.map_err(|error| describe_tls_error(&error))?, &uri, request).await
}

/// The maximum size of a response that is read into memory, in bytes.
const MAX_BUFFERED_RESPONSE_BYTES: usize = 1 << 20;

/// Sends a request to an OIDC identity provider and returns its complete response.
///
/// # Errors
/// When there is no response in time; the message is written for users.
pub async fn fetch_from_identity_provider(
    env: &Env,
    request: Request<Bytes>,
) -> Result<Response<Bytes>, String> {
    // The timeout is short, because a user is waiting.
    fetch_buffered(env, request, &SYSTEM_ROOT_FILES, Duration::from_secs(5)).await
}

/// Sends a request and returns the response with its complete body, within a timeout.
pub(super) async fn fetch_buffered(
    env: &Env,
    request: Request<Bytes>,
    roots: &[&str],
    limit: Duration,
) -> Result<Response<Bytes>, String> {
    let whole = async {
        let mut response = send_with_roots(request, roots).await?;
        let mut body = Vec::new();
        while let Some(chunk) = response.next().await? {
            body.extend_from_slice(&chunk);
            if body.len() > MAX_BUFFERED_RESPONSE_BYTES {
                return Err("the response is too large".to_owned());
            }
        }
        let mut whole = Response::new(body.into());
        (*whole.status_mut(), *whole.headers_mut()) = (response.status, response.headers);
        Ok(whole)
    };
    let timed_out = |_| Err(format!("no response within {} s", limit.as_secs()));
    env.clock.timeout(limit, whole).await.unwrap_or_else(timed_out)
}

/// Describes a failed TLS handshake for users.
fn describe_tls_error(error: &std::io::Error) -> String {
    let unknown = rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer);
    let cause = error.get_ref().and_then(|it| it.downcast_ref::<rustls::Error>());
    if cause == Some(&unknown) {
        return "TLS: this machine does not trust the certificate's issuer: install the issuer's CA \
             certificate on every manager (update-ca-certificates)".to_owned();
    }
    format!("TLS: {}", root_cause(error))
}

/// The TLS settings with this machine's root certificates, read for each request, as they may have
/// changed.
fn tls_config(root_files: &[&str]) -> Result<ClientConfig, String> {
    let mut roots = RootCertStore::empty();
    let found = root_files.iter().find_map(|path| CertificateDer::pem_file_iter(path).ok());
    // Certificates that rustls cannot parse are skipped.
    roots.add_parsable_certificates(found.into_iter().flatten().filter_map(Result::ok));
    if roots.is_empty() {
        return Err(
            "this machine has no trusted root certificates: install ca-certificates".to_owned()
        );
    }
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?;
    Ok(config.with_root_certificates(roots).with_no_client_auth())
}

async fn exchange<S>(stream: S, uri: &Uri, request: Request<Bytes>) -> Result<HttpResponse, String>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let (mut parts, body) = request.into_parts();
    let path = uri.path_and_query().cloned().unwrap_or_else(|| PathAndQuery::from_static("/"));
    parts.uri = path.into();
    let host = uri.authority().map_or("", |authority| authority.as_str());
    let host = HeaderValue::from_str(host).map_err(|error| error.to_string())?;
    parts.headers.insert(header::HOST, host);
    let agent = HeaderValue::from_static(concat!("swarm/", env!("CARGO_PKG_VERSION")));
    parts.headers.insert(header::USER_AGENT, agent);
    // hyper sends no length with an empty body, which Amazon S3 answers with status 411.
    if [Method::PUT, Method::POST, Method::PATCH].contains(&parts.method) {
        parts.headers.insert(header::CONTENT_LENGTH, body.len().into());
    }
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
        .await
        .map_err(|error| root_cause(&error))?;
    let mut connection: Option<ConnectionDriver> = Some(Box::pin(async move {
        if let Err(error) = connection.await {
            tracing::trace!(%error, "a connection to a web server ended");
        }
    }));
    let sent = sender.send_request(Request::from_parts(parts, Full::new(body)));
    let response =
        drive_with_connection(&mut connection, sent).await.map_err(|error| root_cause(&error))?;
    let (parts, body) = response.into_parts();
    Ok(HttpResponse { status: parts.status, headers: parts.headers, body, connection })
}

/// Awaits a future while also driving the connection that it depends on.
async fn drive_with_connection<T>(
    connection: &mut Option<ConnectionDriver>,
    wanted: impl Future<Output = T>,
) -> T {
    let mut wanted = std::pin::pin!(wanted);
    if let Some(open) = connection {
        tokio::select! {
            biased;
            done = &mut wanted => return done,
            // The connection has ended, but data that arrived before can still be read.
            () = open => {}
        }
        *connection = None;
    }
    wanted.await
}
