//! TLS connections to the remote API of managers on port 2376, authenticated by a token or a client certificate.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use anyhow::{Context as _, bail};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::address::host_and_port;

/// The default port of the managers' remote API.
const DEFAULT_API_PORT: u16 = 2376;

/// The address of a remote manager, with the TLS configuration and credentials for it.
#[derive(Clone)]
pub(crate) struct TlsEndpoint {
    host: String,
    port: u16,
    name: ServerName<'static>,
    config: Arc<ClientConfig>,
    /// The `Authorization` header, if the client authenticates with a token instead of a certificate.
    pub(super) authorization: Option<String>,
}

impl fmt::Debug for TlsEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl fmt::Display for TlsEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port, .. } = self;
        if host.contains(':') {
            write!(f, "tcp://[{host}]:{port}")
        } else {
            write!(f, "tcp://{host}:{port}")
        }
    }
}

impl PartialEq for TlsEndpoint {
    fn eq(&self, other: &Self) -> bool {
        (&self.host, self.port) == (&other.host, other.port)
            && Arc::ptr_eq(&self.config, &other.config)
    }
}

impl Eq for TlsEndpoint {}

impl TlsEndpoint {
    /// Creates the endpoint for `HOST[:PORT]`. `folder` must contain `ca.pem`, and also `cert.pem` and `key.pem` unless a
    /// token is given.
    ///
    /// # Errors
    /// Fails if the address is invalid or a file cannot be read.
    pub(super) fn new(endpoint: &str, folder: &Path, token: Option<&str>) -> anyhow::Result<Self> {
        let parts = host_and_port(endpoint).ok();
        let name = parts.and_then(|(host, _)| ServerName::try_from(host.to_owned()).ok());
        let (Some((host, port)), Some(name)) = (parts, name) else {
            bail!(
                "invalid host \"tcp://{endpoint}\": expected tcp://HOST:PORT, such as \
                 tcp://host-1:{DEFAULT_API_PORT}"
            );
        };
        let read = |name: &str| {
            let path = folder.join(name);
            std::fs::read(&path).with_context(|| {
                let way = "create it with `swarm token create` or `swarm user add` on a manager";
                format!("cannot read the TLS file {}: {way}", path.display())
            })
        };
        let mut roots = RootCertStore::empty();
        for root in CertificateDer::pem_slice_iter(&read("ca.pem")?) {
            roots.add(root.context("cannot parse ca.pem")?)?;
        }
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_root_certificates(roots);
        let config = match token {
            Some(_) => config.with_no_client_auth(),
            None => {
                let own = read("cert.pem")?;
                let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&own).collect();
                let key = PrivateKeyDer::from_pem_slice(&read("key.pem")?);
                let (chain, key) = (chain.context("cert.pem")?, key.context("key.pem")?);
                config.with_client_auth_cert(chain, key)?
            }
        };
        let authorization = token.map(|token| format!("Bearer {token}"));
        let port = port.unwrap_or(DEFAULT_API_PORT);
        Ok(Self { host: host.to_owned(), port, name, config: Arc::new(config), authorization })
    }

    /// Like [`new`](Self::new), with the directory from `DOCKER_CERT_PATH` (default `~/.docker`) and the token from
    /// `SWARM_TOKEN`.
    ///
    /// # Errors
    /// Fails if the address is invalid or a TLS file cannot be read.
    pub(super) fn from_env(endpoint: &str) -> anyhow::Result<Self> {
        let folder = std::env::var_os("DOCKER_CERT_PATH").map(PathBuf::from);
        let home = || PathBuf::from(std::env::var_os("HOME").unwrap_or_default()).join(".docker");
        let token = std::env::var("SWARM_TOKEN").ok().filter(|token| !token.is_empty());
        Self::new(endpoint, &folder.unwrap_or_else(home), token.as_deref())
    }

    pub(super) async fn connect(&self) -> io::Result<TlsStream<TcpStream>> {
        let stream = TcpStream::connect((self.host.as_str(), self.port)).await?;
        stream.set_nodelay(true)?;
        TlsConnector::from(Arc::clone(&self.config)).connect(self.name.clone(), stream).await
    }
}
