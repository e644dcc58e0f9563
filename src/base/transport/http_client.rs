//! The HTTP client for servers that users configure: `http` and `https`, one connection per request, no redirects.
//!
//! Trusts the root certificates of the machine's distribution, or a given bundle. Speaks TLS 1.2 and 1.3. This is the only
//! client that uses the forward proxy; connections within the cluster and probes are always direct.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::uri::PathAndQuery;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{CertificateError, ClientConfig, RootCertStore};
use swarm_domain::cluster::admission_webhook::AdmissionWebhook;
use swarm_env::{ByteStream, Env, ForwardProxy, HttpOrigin};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::{http_connect, root_cause};

/// The files in which distributions keep trusted root certificates: Debian and Alpine, Fedora and RHEL, their older
/// releases, SUSE.
pub(super) const SYSTEM_ROOT_FILES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
];

/// The root certificates against which a server's certificate is verified.
#[derive(Clone, Copy, Debug)]
pub enum TrustedRoots<'a> {
    /// The certificates in the first readable one of these files.
    Files(&'a [&'a str]),
    /// The certificates in this PEM text, which a user has configured for one server.
    Bundle(&'a str),
}

impl TrustedRoots<'_> {
    /// The root certificates of the machine's distribution.
    pub const SYSTEM: Self = Self::Files(&SYSTEM_ROOT_FILES);

    /// Returns the roots for the forward proxy, to which the bundle of a server does not apply.
    const fn for_proxy(self) -> Self {
        match self {
            Self::Files(_) => self,
            Self::Bundle(_) => Self::SYSTEM,
        }
    }
}

/// The future that drives a request's connection; it must be polled while the response is read.
type ConnectionDriver = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The response of an external HTTP server, with a streaming body.
#[derive(derive_more::Debug)]
#[debug("HttpResponse({status:?})")]
pub struct HttpResponse {
    pub status: StatusCode,
    pub headers: http::HeaderMap,
    body: Incoming,
    /// The future that drives the connection; `None` once the connection has ended.
    connection: Option<ConnectionDriver>,
}

impl HttpResponse {
    /// Returns the next chunk of the body; `None` at its end.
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

pub async fn send_request(env: &Env, request: Request<Bytes>) -> Result<HttpResponse, String> {
    send_with_roots(env, request, TrustedRoots::SYSTEM).await
}

/// Sends a request, and verifies the server's certificate against `roots`.
pub async fn send_with_roots(
    env: &Env,
    request: Request<Bytes>,
    roots: TrustedRoots<'_>,
) -> Result<HttpResponse, String> {
    let server = HttpOrigin::of(request.uri());
    let Some(proxy) = env.forward_proxy.proxy_for(&server)? else {
        return exchange(connect(&server, roots).await?, request, None).await;
    };
    let stream = connect(&proxy.origin, roots.for_proxy()).await;
    let mut stream = stream.map_err(|error| format!("the proxy {}: {error}", proxy.origin))?;
    if !server.is_https {
        return exchange(stream, request, Some(&proxy)).await;
    }
    http_connect::open_tunnel(&mut stream, &proxy, &server).await?;
    exchange(start_tls(stream, &server, roots).await?, request, None).await
}

async fn connect(
    origin: &HttpOrigin,
    roots: TrustedRoots<'_>,
) -> Result<Box<dyn ByteStream>, String> {
    let HttpOrigin { host, port, is_https } = origin;
    let stream = TcpStream::connect((host.as_str(), *port)).await;
    let stream =
        stream.map_err(|error| format!("cannot connect to {host} port {port}: {error}"))?;
    let stream: Box<dyn ByteStream> = Box::new(stream);
    if *is_https { start_tls(stream, origin, roots).await } else { Ok(stream) }
}

async fn start_tls(
    stream: Box<dyn ByteStream>,
    origin: &HttpOrigin,
    roots: TrustedRoots<'_>,
) -> Result<Box<dyn ByteStream>, String> {
    let name = ServerName::try_from(origin.host.clone()).map_err(|error| error.to_string())?;
    let stream = TlsConnector::from(Arc::new(tls_config(roots)?)).connect(name, stream).await;
    Ok(Box::new(stream.map_err(|error| describe_tls_error(&error, roots))?))
}

/// The maximum size of a response that is read into memory, in bytes.
const MAX_BUFFERED_RESPONSE_BYTES: usize = 1 << 20;

/// Sends a request to an OIDC identity provider and returns its complete response.
pub async fn fetch_from_identity_provider(
    env: &Env,
    request: Request<Bytes>,
) -> Result<Response<Bytes>, String> {
    // The timeout is short, because a user is waiting.
    fetch_buffered(env, request, TrustedRoots::SYSTEM, Duration::from_secs(5)).await
}

pub async fn fetch_from_admission_webhook(
    env: &Env,
    webhook: &AdmissionWebhook,
    request: Request<Bytes>,
) -> Result<Response<Bytes>, String> {
    let roots = if webhook.ca.is_empty() {
        TrustedRoots::SYSTEM
    } else {
        TrustedRoots::Bundle(&webhook.ca)
    };
    fetch_buffered(env, request, roots, webhook.timeout.duration()).await
}

/// Sends a request and returns the response with its complete body, within a timeout.
pub(super) async fn fetch_buffered(
    env: &Env,
    request: Request<Bytes>,
    roots: TrustedRoots<'_>,
    limit: Duration,
) -> Result<Response<Bytes>, String> {
    let whole = async {
        let mut response = send_with_roots(env, request, roots).await?;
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

fn describe_tls_error(error: &std::io::Error, roots: TrustedRoots<'_>) -> String {
    let unknown = rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer);
    let cause = error.get_ref().and_then(|it| it.downcast_ref::<rustls::Error>());
    if cause == Some(&unknown) && matches!(roots, TrustedRoots::Bundle(_)) {
        return "TLS: the certificate's issuer is not in the configured CA bundle".to_owned();
    }
    if cause == Some(&unknown) {
        return "TLS: this machine does not trust the certificate's issuer: install the issuer's CA \
             certificate on every manager (update-ca-certificates)".to_owned();
    }
    format!("TLS: {}", root_cause(error))
}

/// The TLS settings with the given root certificates. Files are read for each request, as they may have changed.
fn tls_config(trusted: TrustedRoots<'_>) -> Result<ClientConfig, String> {
    let mut roots = RootCertStore::empty();
    let certificates: Vec<_> = match trusted {
        TrustedRoots::Files(files) => {
            let found = files.iter().find_map(|path| CertificateDer::pem_file_iter(path).ok());
            found.into_iter().flatten().filter_map(Result::ok).collect()
        }
        TrustedRoots::Bundle(pem) => {
            CertificateDer::pem_slice_iter(pem.as_bytes()).filter_map(Result::ok).collect()
        }
    };
    // Certificates that rustls cannot parse are skipped.
    roots.add_parsable_certificates(certificates);
    if roots.is_empty() {
        return Err(
            "this machine has no trusted root certificates: install ca-certificates".to_owned()
        );
    }
    let provider = Arc::new(swarm_env::crypto::tls_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?;
    Ok(config.with_root_certificates(roots).with_no_client_auth())
}

/// Sends a request over a connection to its server or, if `proxy` is given, to a proxy that forwards the request.
async fn exchange(
    stream: Box<dyn ByteStream>,
    request: Request<Bytes>,
    proxy: Option<&ForwardProxy>,
) -> Result<HttpResponse, String> {
    let (mut parts, body) = request.into_parts();
    let uri = parts.uri.clone();
    if proxy.is_none() {
        let path = uri.path_and_query().cloned();
        parts.uri = path.unwrap_or_else(|| PathAndQuery::from_static("/")).into();
    }
    if let Some(credentials) = proxy.and_then(|proxy| proxy.authorization.as_deref()) {
        let credentials = HeaderValue::from_str(credentials).map_err(|error| error.to_string())?;
        parts.headers.insert(header::PROXY_AUTHORIZATION, credentials);
    }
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
