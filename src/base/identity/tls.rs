//! TLS: a node's identity as a pair of rustls configurations (client and server) that are replaced
//! together.
//!
//! TLS 1.3 only, HTTP/2 only, no resumption (a renewed identity must not resume an old session),
//! trust in the cluster's own roots alone, time from the node's clock. Client certificates are
//! optional at this level so that a node without one can enrol; `transport` checks them for each
//! RPC.

use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::time_provider::TimeProvider;
use rustls::{
    AlertDescription, CertificateError, ClientConfig, Error, InvalidMessage, RootCertStore,
    ServerConfig,
};
use swarm_domain::Timestamp;
use swarm_domain::secret::Sensitive;
use swarm_domain::text::advice::CommandHost::ThatNode;
use swarm_env::Clock;
use swarm_env::crypto::tls_provider;
use tokio::sync::watch;

use super::any_certificate::AnyCertVerifier;
use super::{Certificate, Credentials, IdentityError};

/// The server name that clients of managers expect: only managers' certificates have it.
pub const MANAGER_NAME: &str = "swarm-manager";

/// The TLS configuration of an identity for outgoing connections.
pub type ClientTls = Arc<ClientConfig>;

/// The TLS configuration of an identity for incoming connections.
pub type ServerTls = Arc<ServerConfig>;

/// [`MANAGER_NAME`] as a rustls server name.
pub fn manager_name() -> Result<ServerName<'static>, IdentityError> {
    ServerName::try_from(MANAGER_NAME)
        .map_err(|error| IdentityError::Certificate(error.to_string()))
}

/// A node's certificate and trusted roots, with the TLS client and server configurations that are built from them.
#[derive(Clone, derive_more::Debug)]
#[debug("Identity({certificate:?})")]
pub struct Identity {
    pub certificate: Certificate,
    /// The roots that the node trusts, PEM.
    pub root_pem: String,
    /// The node's TLS configuration for incoming connections.
    pub server: ServerTls,
    /// The node's TLS configuration for outgoing connections.
    pub client: ClientTls,
    /// The certificates and the private key, as [`Credentials::from_file`] reads them.
    pub pem: Sensitive,
    verifier: Arc<dyn ClientCertVerifier>,
}

impl Identity {
    pub(super) fn new(parts: &Credentials, clock: &Arc<dyn Clock>) -> Result<Self, IdentityError> {
        let certificate = parts.certificate()?;
        let key = PrivateKeyDer::from_pem_slice(parts.key_pem.expose())
            .map_err(|error| IdentityError::Key(error.to_string()))?;
        let roots = roots(&parts.root_pem)?;
        let chain = super::certificate::certificates(&parts.certificate_pem)?;
        check_signatures(&chain, &parts.root_pem)?;
        let mismatch = |error: Error| IdentityError::Mismatch(error.to_string());
        let verifier = WebPkiClientVerifier::builder_with_provider(
            Arc::clone(&roots),
            Arc::new(tls_provider()),
        )
        .allow_unauthenticated()
        .build()
        .map_err(|error| IdentityError::Authority(error.to_string()))?;
        let mut server = ServerConfig::builder_with_details(Arc::new(tls_provider()), time(clock))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(mismatch)?
            .with_client_cert_verifier(Arc::clone(&verifier))
            .with_single_cert(chain.clone(), key.clone_key())
            .map_err(mismatch)?;
        server.alpn_protocols = vec![b"h2".to_vec()];
        server.send_tls13_tickets = 0;
        let client = ClientConfig::builder_with_details(Arc::new(tls_provider()), time(clock))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(mismatch)?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, key)
            .map_err(mismatch)?;
        let (server, client) = (Arc::new(server), finished(client));
        let pem = Sensitive::new(&parts.to_file(parts.key_pem.expose()));
        Ok(Self { certificate, root_pem: parts.root_pem.clone(), server, client, pem, verifier })
    }

    /// Returns the digest of the root CA certificates that the node trusts.
    pub fn trust_digest(&self) -> Result<[u8; 32], IdentityError> {
        super::certificate::trust_digest(&self.root_pem)
    }

    /// The roots that the node trusts, DER.
    pub fn roots(&self) -> Vec<CertificateDer<'static>> {
        Self::roots_of(&self.root_pem).unwrap_or_default()
    }

    pub fn roots_of(pem: &str) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
        super::certificate::certificates(pem)
    }

    /// Whether a peer's certificate, with the rest of the chain that the peer sent, still leads to
    /// a root that the node trusts. The certificate may have expired.
    pub fn trusts_chain(&self, chain: &[CertificateDer<'_>], now: Timestamp) -> bool {
        let Some((leaf, rest)) = chain.split_first() else { return false };
        let now = UnixTime::since_unix_epoch(std::time::Duration::from_nanos(now.0));
        let verified = self.verifier.verify_client_cert(leaf, rest, now);
        match verified {
            Ok(_) => true,
            Err(Error::InvalidCertificate(wrong)) => is_validity_period_error(&wrong),
            Err(_) => false,
        }
    }
}

/// A shared handle to the node's current certificate and TLS configuration. A certificate renewal replaces them without
/// closing existing connections. Clones are cheap and share the same identity.
#[derive(Clone, Debug)]
pub struct TlsIdentityHandle {
    current: Arc<watch::Sender<Arc<Identity>>>,
}

impl TlsIdentityHandle {
    /// Creates the shared handle with an initial identity.
    pub fn new(identity: Identity) -> Self {
        Self { current: Arc::new(watch::Sender::new(Arc::new(identity))) }
    }

    /// Returns the node's current certificate and TLS configuration.
    pub fn current(&self) -> Arc<Identity> {
        Arc::clone(&self.current.borrow())
    }

    /// Replaces the node's certificate and TLS configuration. Connections made from now on use the new ones.
    pub fn replace(&self, identity: Identity) {
        self.current.send_replace(Arc::new(identity));
    }

    /// Returns a watch receiver that is notified whenever the node's certificate is replaced, which includes every change
    /// of the node's role.
    pub fn watch(&self) -> watch::Receiver<Arc<Identity>> {
        self.current.subscribe()
    }
}

/// The TLS client configuration of a node that has no certificate yet.
#[derive(Clone, derive_more::Debug)]
#[debug("BootstrapTls")]
pub struct BootstrapClientTlsConfig {
    /// The TLS configuration for outgoing connections of a node that has no certificate yet.
    pub client: ClientTls,
}

/// A configuration that trusts a root certificate and sends no client certificate.
pub fn pinned(
    root_pem: &str,
    clock: &Arc<dyn Clock>,
) -> Result<BootstrapClientTlsConfig, IdentityError> {
    let client = ClientConfig::builder_with_details(Arc::new(tls_provider()), time(clock))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|error| IdentityError::Authority(error.to_string()))?
        .with_root_certificates(roots(root_pem)?)
        .with_no_client_auth();
    Ok(BootstrapClientTlsConfig { client: finished(client) })
}

/// A configuration that trusts any server. Only for fetching the root certificate, which is then
/// checked against the digest in the join token; no secret and no other request may be sent over
/// such a connection.
pub fn unverified(clock: &Arc<dyn Clock>) -> Result<BootstrapClientTlsConfig, IdentityError> {
    let client = ClientConfig::builder_with_details(Arc::new(tls_provider()), time(clock))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|error| IdentityError::Authority(error.to_string()))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyCertVerifier::new(
            &tls_provider(),
            Vec::new(),
        )))
        .with_no_client_auth();
    Ok(BootstrapClientTlsConfig { client: finished(client) })
}

/// Whether a certificate was refused only because it has expired or is not valid yet. All root certificates of a cluster
/// have the same name, so a certificate of another root fails with a bad signature, not with an unknown issuer.
const fn is_validity_period_error(wrong: &CertificateError) -> bool {
    matches!(
        wrong,
        CertificateError::Expired
            | CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYet
            | CertificateError::NotValidYetContext { .. }
    )
}

pub fn explain_handshake_error(error: &std::io::Error) -> String {
    let Some(tls) = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) else {
        return match error.kind() {
            std::io::ErrorKind::UnexpectedEof => {
                "the other side closed the connection: is this the port of a swarm manager?".into()
            }
            _ => error.to_string(),
        };
    };
    match tls {
        Error::InvalidMessage(InvalidMessage::InvalidContentType)
        | Error::InvalidMessage(InvalidMessage::UnknownProtocolVersion) => {
            "the other side does not speak TLS: is this the port of a swarm manager (2377 unless \
             chosen otherwise)?"
                .to_owned()
        }
        Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
            "the other side is a member of another swarm".to_owned()
        }
        Error::InvalidCertificate(CertificateError::BadSignature) => {
            "the other side's certificate was signed by a root certificate that this node does \
             not trust: one of the two missed a rotation of the root"
                .to_owned()
        }
        Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        ) => "the other side is not a manager".to_owned(),
        Error::InvalidCertificate(wrong) if is_validity_period_error(wrong) => {
            explain_validity_period_error(wrong)
        }
        Error::AlertReceived(AlertDescription::CertificateExpired) => {
            "it does not accept this node's certificate: by its clock the certificate has \
             expired, or is not valid yet. Compare `date` on the two machines and set the clock \
             that is wrong; if both are right, `swarm info` here says what to do"
                .to_owned()
        }
        Error::AlertReceived(
            AlertDescription::UnknownCA
            | AlertDescription::DecryptError
            | AlertDescription::BadCertificate
            | AlertDescription::CertificateUnknown,
        ) => "it does not accept this node's certificate: it is a member of another swarm".into(),
        other => other.to_string(),
    }
}

/// Explains a peer's certificate that is only outside its validity period: the first thing to check is the clocks.
fn explain_validity_period_error(wrong: &CertificateError) -> String {
    let second = |time: &UnixTime| Timestamp(time.as_secs().saturating_mul(1_000_000_000)).brief();
    let (what, now) = match wrong {
        CertificateError::ExpiredContext { time, not_after } => {
            (format!("expired at {}", second(not_after)), Some(second(time)))
        }
        CertificateError::NotValidYetContext { time, not_before } => {
            (format!("is not valid before {}", second(not_before)), Some(second(time)))
        }
        CertificateError::NotValidYet => ("is not valid yet".to_owned(), None),
        _ => ("has expired".to_owned(), None),
    };
    let now = now.map(|now| format!(", and the clock of this machine says {now}"));
    format!(
        "the other side's certificate {what}{}: compare `date` on the two machines and set the \
         clock that is wrong; if both are right, `swarm status` {ThatNode} says what to do",
        now.unwrap_or_default()
    )
}

pub(super) fn time(clock: &Arc<dyn Clock>) -> Arc<dyn TimeProvider> {
    Arc::new(ClockTimeProvider { clock: Arc::clone(clock) })
}

fn finished(mut client: ClientConfig) -> Arc<ClientConfig> {
    client.alpn_protocols = vec![b"h2".to_vec()];
    client.resumption = rustls::client::Resumption::disabled();
    Arc::new(client)
}

pub(super) fn roots(root_pem: &str) -> Result<Arc<RootCertStore>, IdentityError> {
    let mut roots = RootCertStore::empty();
    for root in super::certificate::certificates(root_pem)? {
        roots.add(root).map_err(|error| IdentityError::Authority(error.to_string()))?;
    }
    Ok(Arc::new(roots))
}

/// Checks that a node's certificate chain is valid at the given time and leads to one of the trusted root certificates.
pub(super) fn verify_at(
    roots_pem: &str,
    chain: &[CertificateDer<'_>],
    at: Timestamp,
) -> Result<(), IdentityError> {
    let mismatch = |error: String| IdentityError::Mismatch(error);
    let Some((leaf, rest)) = chain.split_first() else {
        return Err(mismatch("there is no certificate".to_owned()));
    };
    let at = UnixTime::since_unix_epoch(std::time::Duration::from_nanos(at.0));
    WebPkiClientVerifier::builder_with_provider(roots(roots_pem)?, Arc::new(tls_provider()))
        .build()
        .map_err(|error| IdentityError::Authority(error.to_string()))?
        .verify_client_cert(leaf, rest, at)
        .map_err(|error| mismatch(error.to_string()))
        .map(drop)
}

/// Checks that each certificate was signed by a later one of the chain or by a root. (rustls checks
/// that the key belongs to the certificate.)
fn check_signatures(chain: &[CertificateDer<'_>], roots_pem: &str) -> Result<(), IdentityError> {
    use x509_parser::prelude::{FromDer, X509Certificate};
    let roots = super::certificate::certificates(roots_pem)?;
    let parse = |der| match X509Certificate::from_der(der) {
        Ok((_, certificate)) => Ok(certificate),
        Err(error) => Err(IdentityError::Authority(error.to_string())),
    };
    let roots = roots.iter().map(|der| parse(der)).collect::<Result<Vec<_>, _>>()?;
    let chain = chain.iter().map(|der| parse(der)).collect::<Result<Vec<_>, _>>()?;
    for (index, certificate) in chain.iter().enumerate() {
        let mut signers = chain.iter().skip(index + 1).chain(&roots);
        if !signers.any(|it| certificate.verify_signature(Some(it.public_key())).is_ok()) {
            return Err(IdentityError::Mismatch(
                "the certificate was not signed by a trusted root CA".to_owned(),
            ));
        }
    }
    Ok(())
}

/// Gives rustls the time of the node's clock.
#[derive(Debug)]
struct ClockTimeProvider {
    clock: Arc<dyn Clock>,
}

impl TimeProvider for ClockTimeProvider {
    fn current_time(&self) -> Option<UnixTime> {
        let now = std::time::Duration::from_nanos(self.clock.now().0);
        Some(UnixTime::since_unix_epoch(now))
    }
}
