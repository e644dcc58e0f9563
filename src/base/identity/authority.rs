//! The cluster's certificate authority: its root certificate, and the certificates that it signs.
//!
//! The CA decides the whole content of a certificate. Only the public key is taken from a request: its subject, names,
//! usages and CA bit are ignored.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PublicKeyData,
    SanType,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use swarm_domain::cluster::{CertificateAuthority, RootRotation};
use swarm_domain::secret::Sensitive;
use swarm_domain::{Cluster, ClusterId, NodeId, Timestamp};
use swarm_env::crypto;
use time::OffsetDateTime;

use super::certificate::certificates;
use super::{Certificate, IdentityError, NodeIdentity, node_id_of, role_name};

/// Minimum validity period of a node certificate, the same as in Docker.
pub const MIN_VALIDITY: Duration = Duration::from_secs(3600);
/// The validity of the root certificate: 20 years.
pub(super) const ROOT_VALIDITY: Duration = Duration::from_secs(20 * 365 * 24 * 3600);
/// How far the start of a certificate's validity is backdated, so that nodes whose clocks are behind accept it.
pub(super) const CLOCK_SKEW_ALLOWANCE: Duration = Duration::from_secs(3600);
/// The largest certificate request that is parsed, in bytes.
pub const MAX_REQUEST_BYTES: usize = 4096;

/// Creates the root certificate and key of a new cluster.
pub fn create(cluster: ClusterId, now: Timestamp) -> Result<CertificateAuthority, IdentityError> {
    let key = KeyPair::generate().map_err(|error| failed(&error))?;
    let root = root_params(cluster, now)?.self_signed(&key).map_err(|error| failed(&error))?;
    Ok(of(&root, &key))
}

/// Creates the next root certificate and cross-signs it with the cluster's current root, so that nodes that trust only
/// the old root accept certificates of the next one.
pub fn start_rotation(cluster: &Cluster, now: Timestamp) -> Result<RootRotation, IdentityError> {
    let key = KeyPair::generate().map_err(|error| failed(&error))?;
    let root = root_params(cluster.id, now)?.self_signed(&key).map_err(|error| failed(&error))?;
    let issuer = issuer(&cluster.authority)?;
    let mut params = root_params(cluster.id, now)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.use_authority_key_identifier_extension = true;
    let cross = params.signed_by(&key, &issuer).map_err(|error| failed(&error))?;
    Ok(RootRotation { next: of(&root, &key), cross_pem: cross.pem() })
}

fn of(root: &rcgen::Certificate, key: &KeyPair) -> CertificateAuthority {
    CertificateAuthority {
        root_pem: root.pem(),
        key_pem: Sensitive::new(key.serialize_pem().as_bytes()),
    }
}

/// Builds the parameters of a root CA certificate. Its path length constraint is 1, so it may sign node certificates and,
/// during a rotation, the next root certificate.
fn root_params(cluster: ClusterId, now: Timestamp) -> Result<CertificateParams, IdentityError> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, "swarm-ca");
    params.distinguished_name.push(DnType::OrganizationName, cluster.to_string());
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.not_before = date(now.before(CLOCK_SKEW_ALLOWANCE))?;
    params.not_after = date(now.after(ROOT_VALIDITY))?;
    Ok(params)
}

pub(super) fn issuer(
    authority: &CertificateAuthority,
) -> Result<Issuer<'static, KeyPair>, IdentityError> {
    let key = std::str::from_utf8(authority.key_pem.expose())
        .map_err(|_| IdentityError::Authority("the key is not PEM".to_owned()))?;
    let key = KeyPair::from_pem(key).map_err(|error| failed(&error))?;
    Issuer::from_ca_cert_pem(&authority.root_pem, key).map_err(|error| failed(&error))
}

pub(super) fn failed(error: &rcgen::Error) -> IdentityError {
    IdentityError::Authority(error.to_string())
}

/// A certificate request whose sender has proven to hold the private key.
pub struct SigningRequest {
    csr: CertificateSigningRequestParams,
}

impl std::fmt::Debug for SigningRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Request({})", self.node_id())
    }
}

impl SigningRequest {
    /// Parses a certificate signing request of at most [`MAX_REQUEST_BYTES`], and checks that it was signed with its own
    /// private key.
    pub fn from_pem(pem: &str) -> Result<Self, IdentityError> {
        if pem.len() > MAX_REQUEST_BYTES {
            return Err(IdentityError::Request(format!(
                "it is larger than {MAX_REQUEST_BYTES} bytes"
            )));
        }
        let csr = CertificateSigningRequestParams::from_pem(pem)
            .map_err(|error| IdentityError::Request(error.to_string()))?;
        Ok(Self { csr })
    }

    /// Returns the node ID that is derived from the public key in this certificate signing request.
    pub fn node_id(&self) -> NodeId {
        node_id_of(self.csr.public_key.der_bytes())
    }

    /// Parses and verifies a node's previous certificate, which the cluster CA must have signed for the same key as in
    /// this signing request. The previous certificate may have expired.
    pub fn verify_previous_certificate(
        &self,
        cluster: &Cluster,
        pem: &str,
    ) -> Result<Certificate, IdentityError> {
        let chain = certificates(pem)?;
        let certificate = Certificate::from_pem(pem)?;
        super::tls::verify_at(&cluster.roots_pem(), &chain, certificate.not_after)?;
        let is_here = certificate.identity.cluster == cluster.id;
        if !is_here || !certificate.has_public_key(self.csr.public_key.der_bytes()) {
            return Err(IdentityError::Mismatch(
                "the certificate belongs to another key or cluster".to_owned(),
            ));
        }
        Ok(certificate)
    }
}

/// Signs a certificate that is valid for `validity` (at least [`MIN_VALIDITY`]) from now on, and returns it as PEM.
pub fn sign(
    authority: &CertificateAuthority,
    request: SigningRequest,
    identity: NodeIdentity,
    now: Timestamp,
    validity: Duration,
) -> Result<String, IdentityError> {
    let failed = |error: rcgen::Error| failed(&error);
    let issuer = issuer(authority)?;
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, identity.node.to_string());
    params
        .distinguished_name
        .push(DnType::OrganizationalUnitName, role_name(identity.role).to_owned());
    params.distinguished_name.push(DnType::OrganizationName, identity.cluster.to_string());
    params.subject_alt_names = vec![
        SanType::DnsName(identity.node.to_string().try_into().map_err(failed)?),
        SanType::DnsName(role_name(identity.role).try_into().map_err(failed)?),
    ];
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.use_authority_key_identifier_extension = true;
    params.not_before = date(now.before(CLOCK_SKEW_ALLOWANCE))?;
    params.not_after = date(now.after(validity.max(MIN_VALIDITY)))?;
    let mut csr = request.csr;
    csr.params = params;
    csr.signed_by(&issuer).map(|certificate| certificate.pem()).map_err(failed)
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IssuedCertificate {
    /// The node's certificate, PEM; while the root is rotated, followed by the next root's
    /// certificate as signed by the old root.
    pub certificate_pem: String,
    /// The root certificates that the node must trust, PEM.
    pub root_pem: String,
}

/// Signs a node certificate with the cluster's current CA. The validity period comes from the cluster's settings.
pub fn issue(
    cluster: &Cluster,
    request: SigningRequest,
    identity: NodeIdentity,
    now: Timestamp,
) -> Result<IssuedCertificate, IdentityError> {
    let validity = cluster.spec.ca.node_cert_expiry.duration();
    let mut certificate_pem = sign(cluster.issuer(), request, identity, now, validity)?;
    if let Some(rotation) = &cluster.trust.rotation {
        certificate_pem = format!("{}\n{}", certificate_pem.trim_end(), rotation.cross_pem);
    }
    Ok(IssuedCertificate { certificate_pem, root_pem: cluster.roots_pem() })
}

/// The SHA-256 digest of a root certificate, as join tokens carry it.
pub fn digest(root_pem: &str) -> Result<[u8; 32], IdentityError> {
    let der = CertificateDer::from_pem_slice(root_pem.as_bytes())
        .map_err(|error| IdentityError::Authority(format!("no PEM certificate: {error}")))?;
    Ok(crypto::digest(&der))
}

pub(super) fn date(at: Timestamp) -> Result<OffsetDateTime, IdentityError> {
    let seconds = i64::try_from(at.0 / 1_000_000_000).unwrap_or(i64::MAX);
    OffsetDateTime::from_unix_timestamp(seconds)
        .map_err(|error| IdentityError::Authority(error.to_string()))
}
