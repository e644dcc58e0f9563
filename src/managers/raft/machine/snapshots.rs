//! Snapshots on the disk: whole files, encrypted in chunks, verified by reading them back.
//!
//! ```text
//!   snap-<index>   [magic][(length: 4, encrypted chunk)…]
//!   a chunk's associated data is its number and whether it is the last
//! ```
//!
//! The two newest snapshots are kept. `codec` defines their content.

use std::fmt::Debug;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use swarm_env::Env;
use swarm_env::crypto::EncryptionKey;
use swarm_state::State;

use crate::Error;
use crate::codec::{self, CodecError};
use crate::types::SnapshotMeta;

const MAGIC: &[u8; 8] = b"swmsnap1";
const CHUNK_SIZE: usize = 1 << 20;
pub(crate) const RETAINED_SNAPSHOTS: usize = 2;

#[derive(Clone, Debug)]
pub(crate) struct SnapshotStore {
    dir: PathBuf,
    key: EncryptionKey,
    env: Env,
}

/// A snapshot that was read and decoded.
#[derive(Debug)]
pub(crate) struct LoadedSnapshot {
    pub(crate) meta: SnapshotMeta,
    pub(crate) state: State,
}

type Decoder<'a, T> = &'a dyn Fn(&[u8]) -> Result<T, CodecError>;

impl SnapshotStore {
    /// Opens a directory of snapshots; creates it if it does not exist.
    pub(crate) fn open(dir: PathBuf, key: &[u8; 32], env: &Env) -> Result<Self, Error> {
        let made = env.device.private_dir(&dir).and_then(|()| remove_partial_files(&dir, env));
        made.map_err(|error| Error::io("the snapshot directory", error))?;
        let key = EncryptionKey::new(key).derive(b"swarm raft snapshot");
        Ok(Self { dir, key, env: env.clone() })
    }

    /// Writes a snapshot durably, verifies it by reading it back from the device, and removes the
    /// oldest snapshots.
    pub(crate) fn write(&self, index: u64, content: &[u8]) -> io::Result<()> {
        let path = self.dir.join(format!("snap-{index:020}"));
        let Env { device, entropy, .. } = &self.env;
        device.replace(&path, &mut |file| {
            let mut out = io::BufWriter::new(file);
            out.write_all(MAGIC)?;
            let last = content.len().div_ceil(CHUNK_SIZE).saturating_sub(1);
            for (number, chunk) in content.chunks(CHUNK_SIZE).enumerate() {
                let ciphertext =
                    self.key.encrypt(&**entropy, &associated_data(number, last - number), chunk);
                let length = u32::try_from(ciphertext.len()).map_err(io::Error::other)?;
                out.write_all(&length.to_le_bytes())?;
                out.write_all(&ciphertext)?;
            }
            out.flush()
        })?;
        let written = self.open_file(&device.read_back(&path)?);
        if written.as_deref() != Some(content) {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("{} differs from what was written to it: check the disk", path.display()),
            ));
        }
        let mut all = device.list(&self.dir, "snap-")?;
        all.retain(|path| path.extension().is_none());
        let surplus = all.len().saturating_sub(RETAINED_SNAPSHOTS);
        all.iter().take(surplus).try_for_each(|path| device.remove(path))
    }

    /// The newest snapshot that is not damaged.
    pub(crate) fn newest(&self) -> Result<Option<LoadedSnapshot>, Error> {
        let newest = self.read_newest(&codec::decode_snapshot)?;
        Ok(newest.map(|((meta, state), _)| LoadedSnapshot { meta, state }))
    }

    /// The content of the newest snapshot that is not damaged, and the result of `decode` for it.
    pub(crate) fn read_newest<T>(
        &self,
        decode: Decoder<'_, T>,
    ) -> Result<Option<(T, Bytes)>, Error> {
        let failed = |error| Error::io("a snapshot", error);
        let device = &self.env.device;
        let mut all = device.list(&self.dir, "snap-").map_err(failed)?;
        all.retain(|path| path.extension().is_none());
        let mut damage = None;
        for path in all.iter().rev() {
            let content = device.read(path).map_err(failed)?.unwrap_or_default();
            match self.decode(path, &content, decode) {
                Ok(loaded) => return Ok(Some(loaded)),
                Err(Error::Corrupt { what, .. }) => {
                    tracing::error!(what, "skipped a damaged snapshot");
                    damage = Some(what);
                }
                // An older snapshot is no alternative to one of a newer format: this member would lose the entries after
                // it.
                Err(error) => return Err(error),
            }
        }
        let dir = self.dir.clone();
        damage.map_or(Ok(None), |what| Err(Error::Corrupt { dir, what }))
    }

    fn decode<T>(
        &self,
        path: &Path,
        content: &[u8],
        decode: Decoder<'_, T>,
    ) -> Result<(T, Bytes), Error> {
        let (name, dir) = (path.display(), self.dir.clone());
        let Some(bytes) = self.open_file(content) else {
            let what = format!("{name} is damaged, or was encrypted with another key");
            return Err(Error::Corrupt { dir, what });
        };
        let decoded = decode(&bytes).map_err(|error| {
            let what = format!("{name}: {error}");
            match error {
                CodecError::Format { .. } => Error::Newer { dir, what },
                CodecError::Damaged { .. } => Error::Corrupt { dir, what },
            }
        })?;
        Ok((decoded, bytes.into()))
    }

    fn open_file(&self, content: &[u8]) -> Option<Vec<u8>> {
        let mut rest = content.strip_prefix(MAGIC)?;
        let mut out = Vec::with_capacity(rest.len());
        let mut number = 0;
        while !rest.is_empty() {
            let (length, after) = rest.split_at_checked(4)?;
            let length = u32::from_le_bytes(length.try_into().ok()?);
            let (ciphertext, after) = after.split_at_checked(usize::try_from(length).ok()?)?;
            let chunk = self.key.decrypt(&associated_data(number, after.len()), ciphertext).ok()?;
            out.extend_from_slice(&chunk);
            number += 1;
            rest = after;
        }
        Some(out)
    }
}

/// Removes the partial files of snapshots whose writing a crash has interrupted.
fn remove_partial_files(dir: &Path, env: &Env) -> io::Result<()> {
    let mut all = env.device.list(dir, "snap-")?;
    all.retain(|path| path.extension().is_some());
    all.iter().try_for_each(|path| env.device.remove(path))
}

/// The associated data for encrypting a chunk: the chunk's number, and whether it is the last.
fn associated_data(number: usize, rest: usize) -> [u8; 9] {
    let mut associated_data = [0; 9];
    associated_data[..8].copy_from_slice(&(number as u64).to_le_bytes());
    associated_data[8] = u8::from(rest == 0);
    associated_data
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_snapshot_files_are_removed_on_open() {
        let dir = tempfile::tempdir().unwrap();
        let left = dir.path().join("snap-00000000000000000007.tmp");
        let whole = dir.path().join("snap-00000000000000000006");
        std::fs::write(&left, "half").unwrap();
        std::fs::write(&whole, "whole").unwrap();
        SnapshotStore::open(dir.path().to_owned(), &[7; 32], &Env::system()).unwrap();
        assert!(!left.exists() && whole.exists());
    }
}
