//! TLS connections to the remote API of managers on port 2376, authenticated by a token or a client certificate.
//!
//! An endpoint may list several managers. The client keeps using the first one that completes a handshake, because an
//! exec session exists on one manager only.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use anyhow::{Context as _, bail};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use swarm_domain::text::advice::CommandHost::AnyManager;
use swarm_values::UsageError;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::address::host_and_port;
use crate::docker_config::TCP_SCHEME;
use crate::os;

pub const DEFAULT_API_PORT: u16 = 2376;
/// How long a connection attempt runs alone before the next address is also tried (RFC 8305).
const CONNECTION_ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// The timeout for connecting to one manager, including the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The host and port of a manager's remote API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ManagerAddress {
    host: String,
    port: u16,
    name: ServerName<'static>,
}

impl ManagerAddress {
    /// Parses a comma-separated list of `HOST[:PORT]`, each of which may begin with `tcp://`.
    pub(crate) fn parse_list(text: &str) -> anyhow::Result<Vec<Self>> {
        let parse = |one: &str| {
            let (host, port) = host_and_port(one.strip_prefix(TCP_SCHEME).unwrap_or(one)).ok()?;
            let name = ServerName::try_from(host.to_owned()).ok()?;
            Some(Self { host: host.to_owned(), port: port.unwrap_or(DEFAULT_API_PORT), name })
        };
        text.split(',').map(parse).collect::<Option<Vec<_>>>().with_context(|| {
            UsageError(format!(
                "invalid host \"tcp://{}\": expected tcp://HOST:PORT, such as \
                 tcp://host-1:{DEFAULT_API_PORT}, or several managers as tcp://host-1,host-2",
                text.strip_prefix(TCP_SCHEME).unwrap_or(text)
            ))
        })
    }
}

impl fmt::Display for ManagerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port, .. } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

/// The client's failover state for a list of remote managers, which determines the order in which it tries to connect to
/// them.
#[derive(Debug, Default)]
struct ManagerFailoverState {
    first: usize,
    /// Whether the manager that is tried first has accepted a connection. If so, the other managers are tried only after
    /// it has failed.
    is_established: bool,
}

/// The addresses of remote managers, with the TLS configuration and credentials for them.
#[derive(Clone)]
pub struct TlsEndpoint {
    /// The addresses of the remote managers that the client can connect to; never empty.
    managers: Arc<[ManagerAddress]>,
    selection: Arc<Mutex<ManagerFailoverState>>,
    config: Arc<ClientConfig>,
    /// The `Authorization` header, if the client authenticates with a token instead of a certificate.
    pub(crate) authorization: Option<String>,
}

impl fmt::Debug for TlsEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl fmt::Display for TlsEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let managers: Vec<_> = self.managers.iter().map(ToString::to_string).collect();
        write!(f, "{TCP_SCHEME}{}", managers.join(","))
    }
}

impl PartialEq for TlsEndpoint {
    fn eq(&self, other: &Self) -> bool {
        self.managers == other.managers && Arc::ptr_eq(&self.config, &other.config)
    }
}

impl Eq for TlsEndpoint {}

impl TlsEndpoint {
    /// Creates the endpoint for a list of managers. `directory` must contain `ca.pem`, and also `cert.pem` and `key.pem`
    /// unless an `Authorization` header is given.
    pub fn new(
        managers: &str,
        directory: &Path,
        authorization: Option<String>,
    ) -> anyhow::Result<Self> {
        let managers = ManagerAddress::parse_list(managers)?.into();
        if authorization.as_deref().is_some_and(|it| http::HeaderValue::from_str(it).is_err()) {
            bail!(
                "the API token contains invalid characters: use it as `swarm token create` printed it"
            );
        }
        let config = Arc::new(client_config(directory, authorization.is_none())?);
        Ok(Self { managers, selection: Arc::default(), config, authorization })
    }

    /// Returns the number of manager addresses that the client can connect to.
    pub(crate) fn manager_count(&self) -> usize {
        self.managers.len()
    }

    /// Moves the manager that is currently in use to the end of the failover order, so that the next connection tries the
    /// other managers first.
    pub(crate) fn skip_current_manager(&self) {
        let mut selection = self.selection.lock();
        let first = (selection.first + 1) % self.managers.len();
        *selection = ManagerFailoverState { first, is_established: false };
    }

    /// Connects to the manager that accepted the last connection, or else to the first manager that completes a TLS
    /// handshake. No request has been sent at this point, so failing over is safe for every request.
    pub(crate) async fn connect(&self) -> io::Result<TlsStream<TcpStream>> {
        let ManagerFailoverState { first, is_established } = *self.selection.lock();
        let count = self.managers.len();
        if is_established
            && count > 1
            && let Ok(stream) = self.connect_to(&self.managers[first]).await
        {
            return Ok(stream);
        }
        let attempts = (0..count).map(|offset| async move {
            let index = (first + offset) % count;
            let manager = &self.managers[index];
            match self.connect_to(manager).await {
                Ok(stream) => Ok((index, stream)),
                Err(error) if count > 1 => Err(io::Error::other(format!("{manager}: {error}"))),
                Err(error) => Err(error),
            }
        });
        let (first, stream) = first_success(attempts.collect()).await?;
        *self.selection.lock() = ManagerFailoverState { first, is_established: true };
        Ok(stream)
    }

    /// Connects to one manager, whose DNS name may have several addresses.
    async fn connect_to(&self, manager: &ManagerAddress) -> io::Result<TlsStream<TcpStream>> {
        let connecting = async {
            let addresses = tokio::net::lookup_host((manager.host.as_str(), manager.port)).await?;
            let attempts = addresses.map(|address| async move {
                let stream = TcpStream::connect(address).await?;
                stream.set_nodelay(true)?;
                let connector = TlsConnector::from(Arc::clone(&self.config));
                connector.connect(manager.name.clone(), stream).await
            });
            first_success(attempts.collect()).await
        };
        let timed_out = || Err(io::Error::new(io::ErrorKind::TimedOut, "the connection timed out"));
        os::timeout(CONNECT_TIMEOUT, connecting).await.unwrap_or_else(timed_out)
    }
}

/// Returns the result of the first attempt that succeeds, or all errors. Each attempt starts when an earlier one fails,
/// or after [`CONNECTION_ATTEMPT_DELAY`].
async fn first_success<T, F: Future<Output = io::Result<T>>>(attempts: Vec<F>) -> io::Result<T> {
    let (mut waiting, mut running) = (attempts.into_iter(), FuturesUnordered::new());
    let mut errors = Vec::new();
    loop {
        running.extend(waiting.next());
        match os::timeout(CONNECTION_ATTEMPT_DELAY, running.next()).await {
            Some(Some(Ok(value))) => return Ok(value),
            Some(Some(Err(error))) => errors.push(error.to_string()),
            Some(None) => break,
            None => {}
        }
    }
    errors.dedup();
    Err(io::Error::other(errors.join("; ")))
}

/// Builds the TLS configuration from the files in a directory.
#[expect(clippy::fn_params_excessive_bools, reason = "the absence of a token")]
fn client_config(directory: &Path, with_certificate: bool) -> anyhow::Result<ClientConfig> {
    let read = |name: &str, remedy: &str| {
        let path = directory.join(name);
        let failed = || format!("cannot read the TLS file {}: {remedy}", path.display());
        std::fs::read(&path).with_context(failed)
    };
    let remedy = &format!(
        "create it with `swarm token create NAME --ca ca.pem` {AnyManager} and set \
         DOCKER_CERT_PATH to its directory, or use `swarm context import NAME FILE`"
    );
    let mut roots = RootCertStore::empty();
    for root in CertificateDer::pem_slice_iter(&read("ca.pem", remedy)?) {
        roots.add(root.context("cannot parse ca.pem")?)?;
    }
    if roots.is_empty() {
        bail!("ca.pem contains no certificate: {remedy}");
    }
    let provider = provider();
    let config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_root_certificates(roots);
    if !with_certificate {
        return Ok(config.with_no_client_auth());
    }
    let remedy = &format!(
        "run `swarm token create NAME` {AnyManager} and set SWARM_TOKEN to that token, or run \
         `swarm user add NAME` {AnyManager} and import its file with `swarm context import NAME FILE`"
    );
    let own = read("cert.pem", remedy)?;
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&own).collect();
    let key = PrivateKeyDer::from_pem_slice(&read("key.pem", remedy)?);
    let (chain, key) =
        (chain.context("cannot parse cert.pem")?, key.context("cannot parse key.pem")?);
    Ok(config.with_client_auth_cert(chain, key)?)
}

/// Starts TLS for HTTP/2 on a stream, without a client certificate. The server's must be for `name`, from the PEM root `root`.
pub(crate) async fn connect_grpc<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    name: &'static str,
    root: &str,
) -> anyhow::Result<TlsStream<S>> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(root.as_bytes()).flatten());
    let provider = provider();
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(TlsConnector::from(Arc::new(config)).connect(ServerName::try_from(name)?, stream).await?)
}

#[expect(
    deprecated,
    reason = "ring is the only provider in use (docs/contributing/decisions.md#tls-provider)"
)]
fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn managers_are_listed_with_commas() {
        let parsed = ManagerAddress::parse_list("tcp://a,tcp://b:1,[::1]").unwrap();
        let parsed: Vec<_> = parsed.iter().map(ToString::to_string).collect();
        assert_eq!(parsed, ["a:2376", "b:1", "[::1]:2376"]);
        for wrong in ["tcp://", "tcp://a,", "tcp://a:x", "tcp://a b"] {
            assert!(ManagerAddress::parse_list(wrong).is_err(), "{wrong}");
        }
    }

    #[tokio::test]
    async fn an_attempt_that_hangs_or_fails_does_not_block_the_next() {
        let failing = |text: &'static str| async move { Err(io::Error::other(text)) }.boxed();
        let attempts = vec![std::future::pending().boxed(), failing("a"), async { Ok(3) }.boxed()];
        assert_eq!(first_success(attempts).await.unwrap(), 3);
        let error = first_success(vec![failing("a"), failing("b")]).await.unwrap_err();
        assert_eq!(error.to_string(), "a; b");
    }
}
