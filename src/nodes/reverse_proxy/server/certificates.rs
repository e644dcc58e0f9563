//! Selects the certificate for a TLS handshake by the client's server name (SNI).
//!
//! After a reboot, a handshake waits for up to 10 s until a manager has sent the certificates.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use swarm_domain::collections::CollectMap as _;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::{ClientHello, ResolvesServerCert};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{ServerConfig, crypto};
use x509_parser::extensions::GeneralName;

use crate::protocol::CertificatePem;

/// All TLS certificates of the proxy. They can be replaced while it serves clients.
#[derive(Debug)]
pub(super) struct CertificateResolver {
    /// The certificates by their DNS names; wildcards as `*.parent`.
    by_name: ArcSwap<BTreeMap<String, Arc<CertifiedKey>>>,
    /// The self-signed certificate for host names that have no certificate. Browsers show a warning for it, but clients
    /// that skip verification can connect.
    fallback: Arc<CertifiedKey>,
    /// Whether the node has lost its certificates in a reboot and waits for a manager to send them again.
    are_pending: AtomicBool,
}

impl CertificateResolver {
    /// Creates a resolver that has only the self-signed fallback certificate.
    pub(super) fn new() -> anyhow::Result<Self> {
        let made = rcgen::generate_simple_self_signed(["no-certificate-yet.invalid".to_owned()])?;
        let key = PrivateKeyDer::try_from(made.signing_key.serialize_der())
            .map_err(anyhow::Error::msg)?;
        let fallback = CertifiedKey::from_der(
            vec![made.cert.der().clone()],
            key,
            &swarm_env::crypto::tls_provider(),
        )?;
        Ok(Self {
            by_name: ArcSwap::default(),
            fallback: Arc::new(fallback),
            are_pending: AtomicBool::new(false),
        })
    }

    /// Replaces all certificates. Returns an error message for each one that is invalid.
    pub(super) fn set(&self, certificates: &[CertificatePem]) -> Vec<String> {
        let mut errors = Vec::new();
        let mut by_name: BTreeMap<String, (i64, Arc<CertifiedKey>)> = BTreeMap::new();
        for certificate in certificates {
            let (names, not_after, key) = match parse_certificate(certificate) {
                Ok(read) => read,
                Err(problem) => {
                    errors.push(format!("ignoring an invalid TLS certificate: {problem:#}"));
                    continue;
                }
            };
            for name in names {
                let better = by_name.get(&name).is_none_or(|(other, _)| *other < not_after);
                if better {
                    by_name.insert(name, (not_after, Arc::clone(&key)));
                }
            }
        }
        self.by_name
            .store(Arc::new(by_name.into_iter().map(|(name, (_, key))| (name, key)).collect_map()));
        errors
    }

    /// Whether the node is still waiting for a manager to resend its TLS certificates after a reboot. Until then, it is
    /// unknown which hosts have a certificate.
    pub(super) fn are_pending(&self) -> bool {
        self.are_pending.load(Ordering::Acquire)
    }

    /// Records whether the node is waiting for a manager to resend the TLS certificates that it lost in a reboot.
    #[expect(clippy::fn_params_excessive_bools, reason = "a setter")]
    pub(super) fn set_pending(&self, are_pending: bool) {
        self.are_pending.store(are_pending, Ordering::Release);
    }

    /// Returns the certificate for a lower-case host name, not counting the fallback.
    fn find(&self, host: &str) -> Option<Arc<CertifiedKey>> {
        let by_name = self.by_name.load();
        let wildcard = || by_name.get(&format!("*.{}", host.split_once('.')?.1));
        by_name.get(host).or_else(wildcard).cloned()
    }

    /// Whether a host has a certificate, so that its clients can be redirected to HTTPS without a warning.
    pub(super) fn covers(&self, host: &str) -> bool {
        self.find(host).is_some()
    }
}

impl ResolvesServerCert for CertificateResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let found = hello.server_name().and_then(|name| self.find(&name.to_ascii_lowercase()));
        Some(found.unwrap_or_else(|| Arc::clone(&self.fallback)))
    }
}

/// Parses a certificate into its lower-case DNS names, its expiry as Unix time, and its signing key.
fn parse_certificate(
    certificate: &CertificatePem,
) -> anyhow::Result<(Vec<String>, i64, Arc<CertifiedKey>)> {
    let chain = CertificateDer::pem_slice_iter(certificate.chain.as_bytes())
        .collect::<Result<Vec<_>, _>>()?;
    let key = PrivateKeyDer::from_pem_slice(certificate.key.as_bytes())?;
    let first = chain.first().ok_or_else(|| anyhow::anyhow!("the certificate chain is empty"))?;
    let (_, parsed) = x509_parser::parse_x509_certificate(first)?;
    let not_after = parsed.validity().not_after.timestamp();
    let names = parsed.subject_alternative_name()?.map(|it| &it.value.general_names);
    let names = names.into_iter().flatten().filter_map(|name| match name {
        GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
        _ => None,
    });
    let names = names.collect();
    Ok((
        names,
        not_after,
        Arc::new(CertifiedKey::from_der(chain, key, &swarm_env::crypto::tls_provider())?),
    ))
}

pub(super) fn acceptor(certificates: Arc<CertificateResolver>) -> anyhow::Result<TlsAcceptor> {
    let config = ServerConfig::builder_with_provider(Arc::new(swarm_env::crypto::tls_provider()));
    let config = config.with_safe_default_protocol_versions()?.with_no_client_auth();
    let mut config = config.with_cert_resolver(certificates);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec(), b"http/1.0".to_vec()];
    // Clients resume sessions with a ticket, which any thread can decrypt.
    config.ticketer = crypto::ring::Ticketer::new()?;
    Ok(TlsAcceptor::from(Arc::new(config)))
}
