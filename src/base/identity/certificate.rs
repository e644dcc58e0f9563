//! A node's private key, its certificate request, and its certificate.

use rcgen::{CertificateParams, DistinguishedName, KeyPair, PublicKeyData};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use swarm_domain::node::Role;
use swarm_domain::secret::Sensitive;
use swarm_domain::{NodeId, Timestamp};
use swarm_env::crypto;
use x509_parser::prelude::{FromDer, X509Certificate, X509Name};
use x509_parser::x509::AttributeTypeAndValue;

use super::{IdentityError, NodeIdentity, role_name};

/// A node's private key (ECDSA P-256). Each certificate gets a new one.
#[derive(derive_more::Debug)]
#[debug("NodeKey(hidden)")]
pub struct NodeKey {
    pair: KeyPair,
}

impl NodeKey {
    /// Generates a new private key with the operating system's random number generator.
    pub fn generate() -> Result<Self, IdentityError> {
        let pair = KeyPair::generate().map_err(|error| IdentityError::Key(error.to_string()))?;
        Ok(Self { pair })
    }

    /// Reads the private key of an existing certificate.
    pub fn from_pem(pem: &Sensitive) -> Result<Self, IdentityError> {
        let unusable = |reason: String| IdentityError::Key(reason);
        let text = std::str::from_utf8(pem.expose()).map_err(|it| unusable(it.to_string()))?;
        let pair = KeyPair::from_pem(text).map_err(|it| unusable(it.to_string()))?;
        Ok(Self { pair })
    }

    /// Returns the node ID that is derived from this key pair. A node that joins the cluster with the key gets this ID.
    pub fn node_id(&self) -> NodeId {
        node_id_of(self.pair.der_bytes())
    }

    /// The private key, PEM (PKCS#8).
    pub fn pem(&self) -> Sensitive {
        Sensitive::new(self.pair.serialize_pem().as_bytes())
    }

    /// A certificate signing request, as PEM. The request names no subject: the CA decides whom the certificate
    /// identifies.
    pub fn request(&self) -> Result<String, IdentityError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params
            .serialize_request(&self.pair)
            .and_then(|request| request.pem())
            .map_err(|error| IdentityError::Request(error.to_string()))
    }
}

/// Creates a certificate signing request for the host names of a web site, in DER form. The private key comes from
/// [`NodeKey::generate`].
pub fn site_request(key: &Sensitive, names: &[String]) -> Result<Vec<u8>, IdentityError> {
    let key = NodeKey::from_pem(key)?;
    let unusable = |error: rcgen::Error| IdentityError::Request(error.to_string());
    let mut params = CertificateParams::new(names).map_err(unusable)?;
    params.distinguished_name = DistinguishedName::new();
    let request = params.serialize_request(&key.pair).map_err(unusable)?;
    Ok(request.der().to_vec())
}

/// The ID of a node that enrols with a public key (its raw bits). Since the ID is a digest of the key, the node can
/// repeat a request whose response was lost, and no other node can request the same ID.
pub fn node_id_of(public_key: &[u8]) -> NodeId {
    let mut hasher = crypto::Hasher::new();
    hasher.update(b"swarm node id\0");
    hasher.update(public_key);
    let digest = hasher.finish();
    let mut id = [0; 16];
    id.copy_from_slice(&digest[..16]);
    NodeId::from_bytes(id)
}

/// A node's certificate and its content. Reading one does not check who signed it.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("Certificate({identity}, until {not_after})")]
pub struct Certificate {
    /// The node, cluster and role that the certificate names.
    pub identity: NodeIdentity,
    /// The start of the validity.
    pub not_before: Timestamp,
    /// The end of the validity.
    pub not_after: Timestamp,
    pub der: CertificateDer<'static>,
}

impl Certificate {
    /// Reads the first certificate of a PEM text.
    pub fn from_pem(pem: &str) -> Result<Self, IdentityError> {
        let der = CertificateDer::from_pem_slice(pem.as_bytes())
            .map_err(|error| IdentityError::Certificate(format!("no PEM certificate: {error}")))?;
        Self::from_der(&der)
    }

    /// Parses a node certificate from its DER encoding.
    pub fn from_der(der: &CertificateDer<'_>) -> Result<Self, IdentityError> {
        let (rest, certificate) = X509Certificate::from_der(der)
            .map_err(|error| IdentityError::Certificate(error.to_string()))?;
        if !rest.is_empty() {
            return Err(IdentityError::Certificate("it has trailing bytes".to_owned()));
        }
        let identity = identity(certificate.subject())?;
        let validity = certificate.validity();
        let not_before = timestamp(validity.not_before.timestamp());
        let not_after = timestamp(validity.not_after.timestamp());
        Ok(Self { identity, not_before, not_after, der: der.clone().into_owned() })
    }

    /// Whether the certificate belongs to a public key (its raw bits).
    pub(super) fn has_public_key(&self, public_key: &[u8]) -> bool {
        let parsed = X509Certificate::from_der(&self.der);
        parsed.is_ok_and(|(_, it)| it.public_key().subject_public_key.data.as_ref() == public_key)
    }

    pub fn check_validity(&self, now: Timestamp) -> Result<(), IdentityError> {
        let (from, until) = (self.not_before, self.not_after);
        if now > until {
            return Err(IdentityError::Expired { from, until, now });
        }
        if now < from {
            return Err(IdentityError::NotYetValid { from, until, now });
        }
        Ok(())
    }

    /// Checks that a newly signed certificate is usable: it is already valid and not yet due for renewal. If it is not,
    /// the clock of the manager that signed it differs from this machine's clock.
    pub fn check_fresh(&self, now: Timestamp) -> Result<(), IdentityError> {
        let (from, until) = (self.not_before, self.not_after);
        let left = until.since(now);
        if now < from || left < until.since(from) / 5 {
            return Err(IdentityError::ClockSkew { from, until, now });
        }
        Ok(())
    }

    pub fn expired(&self, now: Timestamp) -> bool {
        now > self.not_after
    }
}

fn timestamp(seconds: i64) -> Timestamp {
    Timestamp(u64::try_from(seconds).unwrap_or_default().saturating_mul(1_000_000_000))
}

fn identity(subject: &X509Name<'_>) -> Result<NodeIdentity, IdentityError> {
    let wrong = |what: &str| IdentityError::Certificate(what.to_owned());
    let node = only(subject.iter_common_name())
        .and_then(|text| text.parse().ok())
        .ok_or_else(|| wrong("its common name is not exactly one node id"))?;
    let cluster = only(subject.iter_organization())
        .and_then(|text| text.parse().ok())
        .ok_or_else(|| wrong("its organization is not exactly one cluster id"))?;
    let role = only(subject.iter_organizational_unit())
        .and_then(|text| [Role::Worker, Role::Manager].into_iter().find(|r| role_name(*r) == text))
        .ok_or_else(|| wrong("its subject must have exactly one organizational unit (OU), which names the worker \
             or manager role"))?;
    Ok(NodeIdentity { cluster, node, role })
}

/// Returns the value of an attribute of a certificate's subject, if the attribute occurs exactly once.
fn only<'a>(mut values: impl Iterator<Item = &'a AttributeTypeAndValue<'a>>) -> Option<&'a str> {
    let value = values.next()?.as_str().ok()?;
    values.next().is_none().then_some(value)
}

/// Parses all certificates in a PEM text. Fails if there is none.
pub(super) fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    match parsed {
        Ok(all) if !all.is_empty() => Ok(all),
        Ok(_) => Err(IdentityError::Authority("no PEM certificate".to_owned())),
        Err(error) => Err(IdentityError::Authority(format!("no PEM certificate: {error}"))),
    }
}

/// The SHA-256 digest of all root certificates of a PEM text, in their order. For a single
/// certificate it equals [`digest`](crate::authority::digest).
pub fn trust_digest(roots_pem: &str) -> Result<[u8; 32], IdentityError> {
    let mut hasher = crypto::Hasher::new();
    for root in certificates(roots_pem)? {
        hasher.update(&root);
    }
    Ok(hasher.finish())
}
