//! Certificates of the remote API port. They have their own root CA: node certificates are not valid on that port, and
//! client certificates are not valid between nodes.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose, SanType,
};
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use rustls::{Error, ServerConfig};
use swarm_domain::cluster::CertificateAuthority;
use swarm_domain::secret::Sensitive;
use swarm_domain::{ClusterId, Timestamp};
use swarm_env::Clock;
use swarm_env::crypto::tls_provider;

use super::IdentityError;
use super::any_certificate::AnyCertVerifier;
use super::authority::{CLOCK_SKEW_ALLOWANCE, ROOT_VALIDITY, date, failed, issuer};
use super::certificate::certificates;
use super::tls::{ServerTls, roots, time};

/// Validity of a manager's server certificate; managers replace it long before it expires.
const SERVER_VALIDITY: Duration = Duration::from_secs(90 * 24 * 3600);

#[derive(Clone, Debug)]
pub struct ClientCertificate {
    pub certificate_pem: String,
    pub der: Vec<u8>,
    /// The private key, PEM.
    pub key_pem: Sensitive,
}

/// Creates the root CA of a cluster's remote API port.
pub fn client_root(
    cluster: ClusterId,
    now: Timestamp,
) -> Result<CertificateAuthority, IdentityError> {
    let key = KeyPair::generate().map_err(|error| failed(&error))?;
    let mut params = named("swarm-api-ca");
    params.distinguished_name.push(DnType::OrganizationName, cluster.to_string());
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.not_before = date(now.before(CLOCK_SKEW_ALLOWANCE))?;
    params.not_after = date(now.after(ROOT_VALIDITY))?;
    let root = params.self_signed(&key).map_err(|error| failed(&error))?;
    let key_pem = Sensitive::new(key.serialize_pem().as_bytes());
    Ok(CertificateAuthority { root_pem: root.pem(), key_pem })
}

pub fn issue_client_certificate(
    root: &CertificateAuthority,
    account: &str,
    now: Timestamp,
    until: Timestamp,
) -> Result<ClientCertificate, IdentityError> {
    let mut params = named(account);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    sign(root, params, now, until)
}

fn named(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

fn sign(
    root: &CertificateAuthority,
    mut params: CertificateParams,
    now: Timestamp,
    until: Timestamp,
) -> Result<ClientCertificate, IdentityError> {
    let key = KeyPair::generate().map_err(|error| failed(&error))?;
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.use_authority_key_identifier_extension = true;
    params.not_before = date(now.before(CLOCK_SKEW_ALLOWANCE))?;
    params.not_after = date(until)?;
    let signed = params.signed_by(&key, &issuer(root)?).map_err(|error| failed(&error))?;
    Ok(ClientCertificate {
        certificate_pem: signed.pem(),
        der: signed.der().to_vec(),
        key_pem: Sensitive::new(key.serialize_pem().as_bytes()),
    })
}

/// Builds the TLS configuration of a manager's remote API port. `names` are all host names and addresses that clients use
/// for it. The handshake accepts any client certificate, or none: the API then authenticates the client by the
/// certificate's digest, and can explain a refusal.
pub fn remote_api_tls(
    root: &CertificateAuthority,
    names: &[String],
    clock: &Arc<dyn Clock>,
) -> Result<ServerTls, IdentityError> {
    let mut params = named("swarm-api");
    for name in names {
        params.subject_alt_names.push(match name.parse::<IpAddr>() {
            Ok(addr) => SanType::IpAddress(addr),
            Err(_) => SanType::DnsName(name.as_str().try_into().map_err(|error| failed(&error))?),
        });
    }
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let now = clock.now();
    let made = sign(root, params, now, now.after(SERVER_VALIDITY))?;
    let key = PrivateKeyDer::from_pem_slice(made.key_pem.expose())
        .map_err(|error| IdentityError::Key(error.to_string()))?;
    let mismatch = |error: Error| IdentityError::Mismatch(error.to_string());
    let hints = roots(&root.root_pem)?.subjects();
    let verifier = AnyCertVerifier::new(&tls_provider(), hints);
    let mut server = ServerConfig::builder_with_details(Arc::new(tls_provider()), time(clock))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(mismatch)?
        .with_client_cert_verifier(Arc::new(verifier))
        .with_single_cert(certificates(&made.certificate_pem)?, key)
        .map_err(mismatch)?;
    server.alpn_protocols = vec![b"http/1.1".to_vec()];
    server.send_tls13_tickets = 0;
    Ok(Arc::new(server))
}
