//! A manager's encryption keys on disk, and the unlock key that protects them.
//!
//! ```text
//!   unlock key (replicated, and kept by operators)
//!      └─ decrypts ─▶ raft.key: the data key of this manager
//!                        ├─ decrypts ─▶ raft/: log and snapshots
//!                        └─ decrypts ─▶ certificates/: the private key (via a key derived from the data key)
//! ```
//!
//! So a new unlock key replaces only one small file, atomically: after a power failure, either the
//! old key opens everything or the new one does. Without autolock, `raft.key` holds the data key
//! unencrypted, and file permissions alone protect it and the private key.
//!
//! ```text
//!   raft.key   [magic: 8][0 plain, 1 locked][generation: 8][data key, encrypted if locked][digest: 8]
//!              or, while it was never locked, the 32 bytes of the data key: as releases without a
//!              lock read and write it
//! ```
//!
//! A manager that was down during a rotation still unlocks with its previous key. Enabling autolock later does not replace the
//! data key; demoting and promoting the manager does.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use parking_lot::Mutex;
use swarm_domain::node::advice::REPLACE_NODE;
use swarm_domain::{Autolock, UnlockKey};
use swarm_env::crypto::{self, EncryptionKey};
use swarm_env::{Env, files};
use swarm_identity::{CertificateDir, PrivateKeyEncryptionState};

const MAGIC: &[u8; 8] = b"swmkey1\n";
const PLAIN: u8 = 0;
const LOCKED: u8 = 1;
const DIGEST_LEN: usize = 8;
/// The associated data (AAD) for the authenticated encryption of the data key, which is the key that encrypts a manager's
/// data at rest.
const PURPOSE: &[u8] = b"swarm data key";
/// The context for deriving the key that encrypts the node's private key.
const NODE_KEY: &[u8] = b"swarm node private key";

/// This node's keys: its TLS private key and, on a manager, the key that encrypts the manager's data. Clones share the
/// same keys.
#[derive(Clone, Debug)]
pub(super) struct Keyring {
    path: PathBuf,
    certificates: CertificateDir,
    env: Env,
    opened: Arc<Mutex<Option<DecryptedDataKey>>>,
}

/// The decrypted key that encrypts this manager's data, and the autolock setting with which it is stored on disk.
#[derive(Clone, derive_more::Debug)]
#[debug("Opened({lock:?})")]
struct DecryptedDataKey {
    data_key: [u8; 32],
    lock: Autolock,
}

/// Whether the key that encrypts this manager's data is missing, stored unencrypted, or locked with the unlock key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DataEncryptionKeyState {
    /// There is no key for encrypting manager data at rest, because this node was never a manager.
    Missing,
    /// The key that encrypts this manager's data is stored unencrypted on disk and has been loaded.
    Unencrypted,
    /// The key that encrypts this manager's data is itself encrypted on disk, and needs the cluster's unlock key
    /// (autolock).
    Locked,
}

/// Why the key that encrypts this manager's data could not be decrypted with the unlock key.
#[derive(Debug, thiserror::Error)]
pub(super) enum UnlockError {
    #[error("the unlock key does not decrypt this manager's data")]
    WrongKey,
    /// The key file cannot be read or is damaged.
    #[error(transparent)]
    Failed(#[from] anyhow::Error),
}

/// The parsed content of the file `raft.key`, which stores the key that encrypts this manager's data.
enum DataKeyFile {
    Plain { generation: u64, data_key: [u8; 32] },
    Locked { generation: u64, sealed: Vec<u8> },
}

impl Keyring {
    /// Creates the keyring for a state directory. No file is read yet.
    pub(super) fn new(state_dir: &Path, env: &Env) -> Self {
        Self {
            path: state_dir.join("raft.key"),
            certificates: CertificateDir::new(state_dir),
            env: env.clone(),
            opened: Arc::default(),
        }
    }

    pub(super) fn certificates(&self) -> CertificateDir {
        self.certificates.clone()
    }

    /// Loads the key that encrypts this manager's data, if it is stored unencrypted. Returns whether the key is missing,
    /// unencrypted or locked.
    pub(super) fn load(&self) -> anyhow::Result<DataEncryptionKeyState> {
        Ok(match self.read()? {
            None => DataEncryptionKeyState::Missing,
            Some(DataKeyFile::Plain { generation, data_key }) => {
                let lock = Autolock { generation, key: None };
                self.cache_key(DecryptedDataKey { data_key, lock });
                DataEncryptionKeyState::Unencrypted
            }
            Some(DataKeyFile::Locked { .. }) => DataEncryptionKeyState::Locked,
        })
    }

    /// Decrypts the data key with the unlock key. A wrong key changes nothing.
    pub(super) fn unlock(&self, key: &UnlockKey) -> Result<(), UnlockError> {
        let Some(DataKeyFile::Locked { generation, sealed }) = self.read()? else {
            return Err(anyhow::anyhow!("{} is not locked", self.path.display()).into());
        };
        let opened = EncryptionKey::new(key.expose())
            .decrypt(&purpose(generation), &sealed)
            .map_err(|_| UnlockError::WrongKey)?;
        let data_key = <[u8; 32]>::try_from(opened.as_slice()).map_err(|_| self.damaged())?;
        self.cache_key(DecryptedDataKey {
            data_key,
            lock: Autolock { generation, key: Some(key.clone()) },
        });
        Ok(())
    }

    /// Returns the key that encrypts this manager's data. If there is none, generates one and stores it according to the
    /// autolock setting `lock`.
    pub(super) fn data_key(&self, lock: &Autolock) -> anyhow::Result<[u8; 32]> {
        if let Some(opened) = &*self.opened.lock() {
            return Ok(opened.data_key);
        }
        match self.load()? {
            DataEncryptionKeyState::Missing => {
                let made =
                    DecryptedDataKey { data_key: self.env.entropy.key(), lock: lock.clone() };
                self.write(&made)?;
                self.cache_key(made.clone());
                Ok(made.data_key)
            }
            DataEncryptionKeyState::Unencrypted | DataEncryptionKeyState::Locked => {
                let opened = self.opened.lock().as_ref().map(|opened| opened.data_key);
                opened.ok_or_else(|| anyhow::anyhow!("{} is locked", self.path.display()))
            }
        }
    }

    /// Rewrites this node's keys on disk, encrypted with the unlock key or unencrypted, as the cluster's autolock setting
    /// (`wanted`) requires. Does nothing if they are already stored that way, or if a newer setting has already been
    /// applied.
    ///
    /// The private key is encrypted before the data key is, and decrypted after it: at any moment,
    /// either the old unlock key or the new one opens everything on the disk.
    pub(super) fn apply_autolock(&self, wanted: &Autolock) -> anyhow::Result<()> {
        let mut slot = self.opened.lock();
        let Some(opened) = slot.as_mut() else { return Ok(()) };
        if wanted.generation < opened.lock.generation {
            return Ok(());
        }
        if wanted.key.is_some() {
            self.certificates.set_protection(PrivateKeyEncryptionState::Encrypted)?;
        }
        if *wanted != opened.lock {
            let changed = DecryptedDataKey { data_key: opened.data_key, lock: wanted.clone() };
            self.write(&changed)?;
            *opened = changed;
            tracing::info!(
                generation = wanted.generation,
                is_locked = wanted.key.is_some(),
                "applied a new autolock setting to this manager's data key"
            );
        }
        if wanted.key.is_none() {
            self.certificates.set_protection(PrivateKeyEncryptionState::Plain)?;
        }
        Ok(())
    }

    /// Deletes the key that encrypts this manager's data, because the node is no longer a manager; that data becomes
    /// unreadable. The node's TLS private key is kept, unencrypted.
    pub(super) fn delete_data_key(&self) -> anyhow::Result<()> {
        let mut slot = self.opened.lock();
        if slot.is_some() {
            // Without the data key, an encrypted private key would be lost, so it is decrypted
            // first.
            self.certificates.set_protection(PrivateKeyEncryptionState::Plain)?;
        }
        *slot = None;
        self.certificates.clear_encryption_key();
        files::remove(&self.path).with_context(|| self.error_context())
    }

    /// Renames a data key file that is left from when this node was previously a manager, before a new key is generated.
    /// The old key is kept because it may still be needed for a Raft log that was moved elsewhere.
    pub(super) fn set_aside(&self) -> anyhow::Result<()> {
        *self.opened.lock() = None;
        self.certificates.clear_encryption_key();
        if !self.path.exists() {
            return Ok(());
        }
        let name = |number: u32| self.path.with_file_name(format!("old-raft-{number}.key"));
        let free = (1..).map(name).find(|path| !path.exists()).unwrap_or_else(|| name(0));
        std::fs::rename(&self.path, free).with_context(|| self.error_context())
    }

    /// Caches the key that encrypts this manager's data in memory. Also gives the on-disk certificate store the key with
    /// which it encrypts the node's TLS private key.
    fn cache_key(&self, opened: DecryptedDataKey) {
        let protection = match opened.lock.key {
            Some(_) => PrivateKeyEncryptionState::Encrypted,
            None => PrivateKeyEncryptionState::Plain,
        };
        self.certificates
            .set_encryption_key(EncryptionKey::new(&opened.data_key).derive(NODE_KEY), protection);
        *self.opened.lock() = Some(opened);
    }

    fn read(&self) -> anyhow::Result<Option<DataKeyFile>> {
        let Some(content) = files::read(&self.path).with_context(|| self.error_context())? else {
            return Ok(None);
        };
        if let Ok(data_key) = <[u8; 32]>::try_from(content.as_slice()) {
            return Ok(Some(DataKeyFile::Plain { generation: 0, data_key }));
        }
        parse(&content).map(Some).ok_or_else(|| self.damaged())
    }

    fn write(&self, opened: &DecryptedDataKey) -> anyhow::Result<()> {
        let DecryptedDataKey { data_key, lock } = opened;
        if *lock == Autolock::default() {
            return files::replace(&self.path, data_key).with_context(|| self.error_context());
        }
        let mut content = MAGIC.to_vec();
        content.push(if lock.key.is_some() { LOCKED } else { PLAIN });
        content.extend_from_slice(&lock.generation.to_le_bytes());
        match &lock.key {
            Some(key) => {
                let seal = EncryptionKey::new(key.expose());
                let purpose = purpose(lock.generation);
                content.extend(seal.encrypt(&*self.env.entropy, &purpose, data_key));
            }
            None => content.extend_from_slice(data_key),
        }
        content.extend_from_slice(&crypto::digest(&content)[..DIGEST_LEN]);
        files::replace(&self.path, &content).with_context(|| self.error_context())
    }

    fn error_context(&self) -> String {
        format!("cannot use the manager's data key {}", self.path.display())
    }

    fn damaged(&self) -> anyhow::Error {
        anyhow::anyhow!(
            "the manager's data key {} is damaged: restore the state directory from a backup, \
             or {REPLACE_NODE}",
            self.path.display()
        )
    }
}

/// Returns the associated data (AAD) for encrypting this manager's data encryption key with the unlock key. It includes
/// the generation number of the autolock setting, so that the stored number cannot be changed without the unlock key.
fn purpose(generation: u64) -> Vec<u8> {
    [PURPOSE, &generation.to_le_bytes()].concat()
}

fn parse(content: &[u8]) -> Option<DataKeyFile> {
    let (body, digest) = content.split_at_checked(content.len().checked_sub(DIGEST_LEN)?)?;
    if crypto::digest(body)[..DIGEST_LEN] != *digest {
        return None;
    }
    let (kind, rest) = body.strip_prefix(MAGIC)?.split_first()?;
    let (generation, payload) = rest.split_at_checked(8)?;
    let generation = u64::from_le_bytes(generation.try_into().ok()?);
    match *kind {
        PLAIN => Some(DataKeyFile::Plain { generation, data_key: payload.try_into().ok()? }),
        LOCKED => Some(DataKeyFile::Locked { generation, sealed: payload.to_vec() }),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
