//! The private key, certificate and trusted roots of a node, and the file that stores them.
//!
//! One file holds all three, so that a crash during a renewal cannot leave a certificate with the key of another. With
//! autolock, the private key in the file is encrypted.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_domain::cluster::CertificateAuthority;
use swarm_domain::node::Role;
use swarm_domain::secret::Sensitive;
use swarm_domain::text::base64;
use swarm_domain::{Cluster, ClusterId, NodeId, Timestamp};
use swarm_env::crypto::EncryptionKey;
use swarm_env::{Clock, OsEntropy, files};

use super::authority::{self, IssuedCertificate};
use super::{Certificate, Identity, IdentityError, NodeIdentity, NodeKey};

const END_CERTIFICATE: &str = "-----END CERTIFICATE-----";
/// The line in the credentials file between the node's certificates and the trusted root certificates. It is written only
/// if there are several node certificates or several roots.
const ROOTS_SEPARATOR: &str = "# Trusted roots";
const BEGIN_SEALED: &str = "-----BEGIN SEALED PRIVATE KEY-----";
const END_SEALED: &str = "-----END SEALED PRIVATE KEY-----";
/// The AEAD associated data that is used when a node's private key is encrypted.
const PURPOSE: &[u8] = b"swarm node private key";

/// The key and certificates by which a node proves its identity and checks others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credentials {
    /// The node's private key, PEM.
    pub key_pem: Sensitive,
    /// The node's certificate, PEM; during a root rotation, followed by the cross-signed certificate that chains to the
    /// old root.
    pub certificate_pem: String,
    /// The root certificates that the node trusts, PEM.
    pub root_pem: String,
}

impl Credentials {
    /// Prepares the credentials for TLS. Checks that the parts belong together, but not that they
    /// are still valid, so that an expired identity can be shown to users.
    pub fn identity(&self, clock: &Arc<dyn Clock>) -> Result<Identity, IdentityError> {
        Identity::new(self, clock)
    }

    pub fn certificate(&self) -> Result<Certificate, IdentityError> {
        Certificate::from_pem(&self.certificate_pem)
    }

    /// Serializes the credentials for their file; `key` is the private key, plain or encrypted. With one certificate and
    /// one root, the file has the layout that all releases can read.
    pub(super) fn to_file(&self, key: &[u8]) -> Vec<u8> {
        let count = |pem: &str| pem.matches(END_CERTIFICATE).count();
        let is_plain = (count(&self.certificate_pem), count(&self.root_pem)) == (1, 1);
        let mark = if is_plain { None } else { Some(ROOTS_SEPARATOR.as_bytes()) };
        let parts = [Some(self.certificate_pem.as_bytes()), mark, Some(self.root_pem.as_bytes())];
        let mut text = Vec::new();
        for part in parts.into_iter().flatten().chain([key]) {
            text.extend_from_slice(part.trim_ascii());
            text.push(b'\n');
        }
        text
    }

    pub fn from_file(text: &str) -> Option<Self> {
        let (certificate, roots_and_key) = match text.split_once(ROOTS_SEPARATOR) {
            Some(parts) => parts,
            None => text.split_at_checked(text.find(END_CERTIFICATE)? + END_CERTIFICATE.len())?,
        };
        let end = roots_and_key.rfind(END_CERTIFICATE)? + END_CERTIFICATE.len();
        let (roots, key) = roots_and_key.split_at_checked(end)?;
        Some(Self {
            key_pem: Sensitive::new(key.trim().as_bytes()),
            certificate_pem: certificate.trim().to_owned(),
            root_pem: roots.trim().to_owned(),
        })
    }
}

/// Creates the CA of a new cluster and the credentials of its first manager, which gets a new ID unless `node` is given.
pub fn bootstrap_cluster(
    cluster: ClusterId,
    node: Option<NodeId>,
    now: Timestamp,
    validity: Duration,
) -> Result<(CertificateAuthority, NodeIdentity, Credentials), IdentityError> {
    let authority = authority::create(cluster, now)?;
    let (identity, credentials) = manager(cluster, node, |request, identity| {
        let certificate_pem = authority::sign(&authority, request, identity, now, validity)?;
        Ok(IssuedCertificate { certificate_pem, root_pem: authority.root_pem.clone() })
    })?;
    Ok((authority, identity, credentials))
}

/// Issues a manager's key and certificate directly with the CA in the cluster state. They are for the node ID `node` if
/// it is given, and otherwise for a new node.
pub fn issue_manager_credentials(
    cluster: &Cluster,
    node: Option<NodeId>,
    now: Timestamp,
) -> Result<(NodeIdentity, Credentials), IdentityError> {
    manager(cluster.id, node, |request, identity| authority::issue(cluster, request, identity, now))
}

fn manager(
    cluster: ClusterId,
    node: Option<NodeId>,
    issue: impl FnOnce(
        authority::SigningRequest,
        NodeIdentity,
    ) -> Result<IssuedCertificate, IdentityError>,
) -> Result<(NodeIdentity, Credentials), IdentityError> {
    let key = NodeKey::generate()?;
    let node = node.unwrap_or_else(|| key.node_id());
    let identity = NodeIdentity { cluster, node, role: Role::Manager };
    let request = authority::SigningRequest::from_pem(&key.request()?)?;
    let IssuedCertificate { certificate_pem, root_pem } = issue(request, identity)?;
    Ok((identity, Credentials { key_pem: key.pem(), certificate_pem, root_pem }))
}

/// Whether the node's private key is stored in plain text or encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum PrivateKeyEncryptionState {
    /// The key is stored in plain text: any reader of the file has it.
    #[default]
    Plain,
    /// The node's private key is stored encrypted, so using it requires the encryption key as well as the file.
    Encrypted,
}

/// The directory with the credentials of a node: `certificates/` in its state directory. Clones
/// share their settings.
#[derive(Clone, Debug)]
pub struct CertificateDir {
    file: PathBuf,
    storage: Arc<Mutex<PrivateKeyStorageSettings>>,
}

/// The form in which the private key is written, and the key that encrypts it.
#[derive(Debug, Default)]
struct PrivateKeyStorageSettings {
    protection: PrivateKeyEncryptionState,
    key: Option<EncryptionKey>,
}

impl CertificateDir {
    /// Creates the handle for the certificate directory below a state directory, without accessing any file. Private keys
    /// are written in plain text until an encryption key is set.
    pub fn new(state_dir: &Path) -> Self {
        let file = state_dir.join("certificates").join("swarm-node.pem");
        Self { file, storage: Arc::default() }
    }

    /// Sets the key that encrypts the node's private key on disk, and whether later writes store the private key
    /// encrypted or in plain text. Accesses no file.
    pub fn set_encryption_key(&self, key: EncryptionKey, protection: PrivateKeyEncryptionState) {
        *self.storage.lock() = PrivateKeyStorageSettings { protection, key: Some(key) };
    }

    /// Discards the encryption key; private keys are written in plain text from now on.
    pub fn clear_encryption_key(&self) {
        *self.storage.lock() = PrivateKeyStorageSettings::default();
    }

    /// Sets whether the private key is stored in plain text or encrypted, and durably rewrites the file if that changes.
    /// Blocks for a disk sync. Fails when the file cannot be read or written, or the encryption key is not set; the file stays
    /// unchanged then.
    pub fn set_protection(
        &self,
        protection: PrivateKeyEncryptionState,
    ) -> Result<(), IdentityError> {
        let mut storage = self.storage.lock();
        let content = files::read(&self.file).map_err(|error| self.error("read", &error))?;
        if let Some(content) = content.filter(|content| protection_of(content) != protection) {
            let credentials = self.parse(&content, storage.key.as_ref())?;
            let changed = PrivateKeyStorageSettings { protection, key: storage.key.clone() };
            self.write(&credentials, &changed)?;
        }
        storage.protection = protection;
        Ok(())
    }

    /// Whether the private key is stored in plain text or encrypted; `None` if this machine is not a node.
    pub fn protection(&self) -> Result<Option<PrivateKeyEncryptionState>, IdentityError> {
        let content = files::read(&self.file).map_err(|error| self.error("read", &error))?;
        Ok(content.as_deref().map(protection_of))
    }

    /// Reads the node's certificate, even while the private key is encrypted; `None` if this machine is not a node.
    pub fn certificate(&self) -> Result<Option<Certificate>, IdentityError> {
        let content = files::read(&self.file).map_err(|error| self.error("read", &error))?;
        let text = content.as_deref().map(String::from_utf8_lossy);
        text.map(|text| Certificate::from_pem(&text)).transpose()
    }

    /// Reads the credentials; `None` if this machine is not a node.
    pub fn load(&self) -> Result<Option<Credentials>, IdentityError> {
        let key = self.storage.lock().key.clone();
        let content = files::read(&self.file).map_err(|error| self.error("read", &error))?;
        content.map(|content| self.parse(&content, key.as_ref())).transpose()
    }

    /// Replaces the credentials, durably. Blocks for a disk sync. Fails when the file cannot be written; the old credentials
    /// stay valid then.
    pub fn save(&self, credentials: &Credentials) -> Result<(), IdentityError> {
        let storage = self.storage.lock();
        self.write(credentials, &storage)
    }

    /// Deletes the credentials durably, after which this machine is no longer a node.
    pub fn remove(&self) -> Result<(), IdentityError> {
        files::remove(&self.file).map_err(|error| self.error("written", &error))
    }

    fn write(
        &self,
        credentials: &Credentials,
        storage: &PrivateKeyStorageSettings,
    ) -> Result<(), IdentityError> {
        let content = match (storage.protection, &storage.key) {
            (PrivateKeyEncryptionState::Plain, _) => {
                credentials.to_file(credentials.key_pem.expose())
            }
            (PrivateKeyEncryptionState::Encrypted, Some(key)) => {
                let sealed = key.encrypt(&OsEntropy, PURPOSE, credentials.key_pem.expose());
                let text = format!("{BEGIN_SEALED}\n{}\n{END_SEALED}", base64::encode(&sealed));
                credentials.to_file(text.as_bytes())
            }
            (PrivateKeyEncryptionState::Encrypted, None) => {
                let locked = std::io::Error::other("its encryption key is not available");
                return Err(self.error("written", &locked));
            }
        };
        let dir = self.file.parent().unwrap_or(&self.file);
        files::private_dir(dir)
            .and_then(|()| files::replace(&self.file, &content))
            .map_err(|error| self.error("written", &error))
    }

    fn parse(
        &self,
        content: &[u8],
        key: Option<&EncryptionKey>,
    ) -> Result<Credentials, IdentityError> {
        let failed = |reason: &str| self.error("read", &std::io::Error::other(reason.to_owned()));
        let credentials =
            std::str::from_utf8(content).ok().and_then(Credentials::from_file).ok_or_else(|| {
                failed(
                    "it is not a certificate, a root certificate and a key: it was changed or is damaged",
                )
            })?;
        let Some(sealed) = encrypted_part(credentials.key_pem.expose()) else {
            return Ok(credentials);
        };
        let Some(key) = key else {
            return Err(failed(
                "its private key is encrypted, and the key to decrypt it is not available",
            ));
        };
        let opened = base64::decode(sealed.trim())
            .ok()
            .and_then(|sealed| key.decrypt(PURPOSE, &sealed).ok())
            .ok_or_else(|| {
                failed("its encrypted private key is damaged, or belongs to another raft.key")
            })?;
        Ok(Credentials { key_pem: Sensitive::new(&opened), ..credentials })
    }

    fn error(&self, action: &'static str, error: &std::io::Error) -> IdentityError {
        IdentityError::Files {
            path: self.file.display().to_string(),
            action,
            reason: error.to_string(),
        }
    }
}

fn protection_of(content: &[u8]) -> PrivateKeyEncryptionState {
    let marker = BEGIN_SEALED.as_bytes();
    let is_sealed = content.windows(marker.len()).any(|window| window == marker);
    if is_sealed { PrivateKeyEncryptionState::Encrypted } else { PrivateKeyEncryptionState::Plain }
}

/// Returns the text between the begin and end lines of an encrypted private key; `None` if the key is not encrypted.
fn encrypted_part(key: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(key).ok()?.trim();
    text.strip_prefix(BEGIN_SEALED)?.strip_suffix(END_SEALED)
}
