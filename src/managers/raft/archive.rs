//! Backups: the cluster state in one file, encrypted with a passphrase.
//!
//! ```text
//!   [magic: 8][length: 4][header: JSON][(length: 4, encrypted chunk)…][SHA-256 of all that is before it: 32]
//!   content of the chunks = a snapshot (`codec`)
//!   a chunk's associated data is the header, its number and whether it is the last
//! ```
//!
//! The digest distinguishes damage from a wrong passphrase, without the passphrase. The header is
//! not encrypted: it names the cluster, the time and the size, and how a key is derived from the
//! passphrase.

use serde::{Deserialize, Serialize};
use swarm_domain::text::base64;
use swarm_domain::{ClusterId, Timestamp};
use swarm_env::Entropy;
use swarm_env::crypto::{self, EncryptionKey, Hasher};
use swarm_state::State;

use super::codec::{self, CodecError, RaftLogEntryId};
use super::types::{LogId, SnapshotMeta, StoredMembership};

const MAGIC: &[u8; 8] = b"swmbak1\n";
const FORMAT: u32 = 1;
const CHUNK_SIZE: usize = 1 << 20;
const DIGEST_LEN: usize = 32;
/// The number of PBKDF2-HMAC-SHA-256 rounds for deriving a backup's key, as OWASP recommended in 2023. Each guess of a
/// passphrase then costs a tenth of a second.
const PBKDF2_ROUNDS: u32 = 600_000;
/// The maximum number of PBKDF2 rounds that the header of a backup may specify.
const MAX_PBKDF2_ROUNDS: u32 = 10_000_000;
/// The minimum length of a passphrase, in bytes.
pub const MIN_PASSPHRASE_LEN: usize = 12;

/// The header of a backup, readable without the passphrase.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct BackupSummary {
    pub format: u32,
    #[serde(rename = "ClusterID")]
    pub cluster: ClusterId,
    /// The time at which the backup was made.
    pub created: Timestamp,
    /// The index of the last Raft log entry that the backup includes.
    pub index: u64,
    /// The term of the last Raft log entry that the backup includes.
    pub term: u64,
    /// The number of nodes in the backed-up cluster state, managers included.
    pub nodes: usize,
    /// The number of managers in the backed-up cluster state.
    pub managers: usize,
    /// The number of services in the backed-up cluster state.
    pub services: usize,
    /// The number of secrets in the backed-up cluster state.
    pub secrets: usize,
    /// The number of configs in the backed-up cluster state.
    pub configs: usize,
    /// The rounds of PBKDF2 for the passphrase.
    pub rounds: u32,
    /// The salt of PBKDF2 for the passphrase, in base 64.
    pub salt: String,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackupFileError {
    #[error(
        "the passphrase is too short: it must have at least {MIN_PASSPHRASE_LEN} characters, \
         since it protects every secret in the swarm"
    )]
    PassphraseTooShort,
    /// No backup can be made, because this manager has no cluster state yet.
    #[error("there is nothing to back up yet: this manager does not have the swarm's state")]
    Empty,
    #[error("this is not a backup of a swarm")]
    NotABackup,
    #[error(
        "a newer release wrote this backup (format {0}); the backup is not damaged: install \
         that release here, then try again"
    )]
    Newer(u32),
    #[error("this backup is damaged: {0}; use another one")]
    Damaged(String),
    #[error("wrong passphrase for this backup")]
    WrongPassphrase,
}

/// Writes the cluster state as an encrypted backup. Deriving the key from the passphrase takes a tenth of a second.
pub fn write(
    state: &State,
    passphrase: &[u8],
    now: Timestamp,
    entropy: &(dyn Entropy + 'static),
) -> Result<(BackupSummary, Vec<u8>), BackupFileError> {
    if passphrase.len() < MIN_PASSPHRASE_LEN {
        return Err(BackupFileError::PassphraseTooShort);
    }
    let cluster = state.cluster.as_ref().ok_or(BackupFileError::Empty)?;
    let salt = entropy.id();
    let summary = BackupSummary {
        format: FORMAT,
        cluster: cluster.id,
        created: now,
        index: state.position.index,
        term: state.position.term,
        nodes: state.nodes.values().count(),
        managers: state.managers().count(),
        services: state.services.values().filter(|service| !service.removing).count(),
        secrets: state.secrets.values().count(),
        configs: state.configs.values().count(),
        rounds: PBKDF2_ROUNDS,
        salt: base64::encode(&salt),
    };
    let damaged = |error: &dyn std::fmt::Display| BackupFileError::Damaged(error.to_string());
    let header = serde_json::to_vec(&summary).map_err(|error| damaged(&error))?;
    let content = codec::encode_snapshot(&meta(state), state).map_err(|error| damaged(&error))?;
    let key = EncryptionKey::new(&crypto::derive_from_passphrase(passphrase, &salt, PBKDF2_ROUNDS));
    let mut out = MAGIC.to_vec();
    put(&mut out, &header)?;
    let last = content.len().div_ceil(CHUNK_SIZE).saturating_sub(1);
    for (number, chunk) in content.chunks(CHUNK_SIZE).enumerate() {
        put(
            &mut out,
            &key.encrypt(entropy, &associated_data(&header, number, last - number), chunk),
        )?;
    }
    out.extend_from_slice(&crypto::digest(&out));
    Ok((summary, out))
}

/// Reads a whole backup and checks every part.
pub fn read(content: &[u8], passphrase: &[u8]) -> Result<(BackupSummary, State), BackupFileError> {
    let (summary, header, mut rest) = open(content)?;
    let damaged = |what: &str| BackupFileError::Damaged(what.to_owned());
    let salt = base64::decode(&summary.salt).map_err(BackupFileError::Damaged)?;
    if summary.rounds > MAX_PBKDF2_ROUNDS {
        return Err(damaged("its header specifies too many key derivation rounds"));
    }
    let key =
        EncryptionKey::new(&crypto::derive_from_passphrase(passphrase, &salt, summary.rounds));
    let mut plain = Vec::with_capacity(rest.len());
    let mut number = 0;
    while !rest.is_empty() {
        let (ciphertext, after) = take(rest).ok_or_else(|| damaged("a chunk is truncated"))?;
        let chunk = key
            .decrypt(&associated_data(header, number, after.len()), ciphertext)
            .map_err(|_| BackupFileError::WrongPassphrase)?;
        plain.extend_from_slice(&chunk);
        number += 1;
        rest = after;
    }
    let (_, state) = codec::decode_snapshot(&plain).map_err(|error| match error {
        CodecError::Format { found } => BackupFileError::Newer(found.into()),
        CodecError::Damaged { .. } => BackupFileError::Damaged(error.to_string()),
    })?;
    let cluster = state.cluster.as_ref().map(|cluster| cluster.id);
    if cluster != Some(summary.cluster) || state.position.index != summary.index {
        return Err(damaged("its header does not match its content"));
    }
    Ok((summary, state))
}

/// Checks the digest of a backup and reads its header.
pub fn summary(content: &[u8]) -> Result<BackupSummary, BackupFileError> {
    open(content).map(|(summary, _, _)| summary)
}

/// Returns the summary, the raw header and the encrypted chunks of a backup.
fn open(content: &[u8]) -> Result<(BackupSummary, &[u8], &[u8]), BackupFileError> {
    let damaged = |what: &str| BackupFileError::Damaged(what.to_owned());
    let body = content.strip_prefix(MAGIC).ok_or(BackupFileError::NotABackup)?;
    let (header, _) = take(body).ok_or_else(|| damaged("it is truncated"))?;
    // A newer format may end differently, so the format is checked before the digest.
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Format {
        format: u32,
    }
    if let Ok(Format { format }) = serde_json::from_slice(header)
        && format > FORMAT
    {
        return Err(BackupFileError::Newer(format));
    }
    let end = content.len().checked_sub(DIGEST_LEN).ok_or_else(|| damaged("it is truncated"))?;
    let (whole, digest) = content.split_at(end);
    if crypto::digest(whole) != *digest {
        return Err(damaged("its checksum is wrong"));
    }
    let body = whole.get(MAGIC.len()..).unwrap_or_default();
    let (header, chunks) = take(body).ok_or_else(|| damaged("it is truncated"))?;
    let summary = serde_json::from_slice(header)
        .map_err(|error| BackupFileError::Damaged(format!("its header: {error}")))?;
    Ok((summary, header, chunks))
}

/// Returns the Raft snapshot metadata for a backup. The metadata has the Raft log position of the cluster state but no
/// members, because a restored manager starts alone.
fn meta(state: &State) -> SnapshotMeta {
    let at = state.position;
    let id = LogId::from(RaftLogEntryId { term: at.term, leader: 0, index: at.index });
    SnapshotMeta { last_log_id: Some(id), last_membership: StoredMembership::default() }
}

fn put(out: &mut Vec<u8>, bytes: &[u8]) -> Result<(), BackupFileError> {
    let length = u32::try_from(bytes.len())
        .map_err(|_| BackupFileError::Damaged("a part is too long".to_owned()))?;
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(bytes);
    Ok(())
}

fn take(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_at_checked(4)?;
    let length = u32::from_le_bytes(length.try_into().ok()?);
    rest.split_at_checked(usize::try_from(length).ok()?)
}

/// The associated data for encrypting a chunk: the header, the chunk's number, and whether it is the last.
fn associated_data(header: &[u8], number: usize, rest: usize) -> [u8; 32] {
    let mut hasher = Hasher::new();
    hasher.update(b"swarm backup\0");
    hasher.update(header);
    hasher.update(&(number as u64).to_le_bytes());
    hasher.update(&[u8::from(rest == 0)]);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use swarm_env::OsEntropy;

    use super::*;

    const SECRET: &[u8] = b"correct horse battery";

    #[test]
    fn backup_round_trips_and_is_encrypted() {
        let state = swarm_state::fixtures::small();
        let (summary, file) = write(&state, SECRET, Timestamp(7), &OsEntropy).unwrap();
        assert_eq!(super::summary(&file), Ok(summary.clone()));
        let (read_summary, read_state) = read(&file, SECRET).unwrap();
        assert_eq!(read_summary, summary);
        assert_eq!(read_state.objects().collect::<Vec<_>>(), state.objects().collect::<Vec<_>>());
        assert_eq!(read_state.position, state.position);
        let refused = read(&file, b"incorrect horse battery").map(|_| ());
        assert_eq!(refused, Err(BackupFileError::WrongPassphrase));
        let short = write(&state, b"short", Timestamp(7), &OsEntropy);
        assert_eq!(short.map(|_| ()), Err(BackupFileError::PassphraseTooShort));
        let key = state.cluster.as_ref().unwrap().token_key.clone();
        assert!(!file.windows(key.expose().len()).any(|window| window == key.expose()));
    }

    #[test]
    fn backup_of_a_newer_release_is_not_reported_as_damaged() {
        use swarm_domain::cluster::Cluster;
        let mut state = swarm_state::fixtures::small();
        let cluster = (**state.cluster.as_ref().unwrap()).clone();
        let format = swarm_domain::Format(200);
        state.cluster = Some(std::sync::Arc::new(Cluster { format, ..cluster }));
        let (_, file) = write(&state, SECRET, Timestamp(7), &OsEntropy).unwrap();
        assert_eq!(read(&file, SECRET).map(|_| ()), Err(BackupFileError::Newer(200)));
    }

    #[test]
    fn damage_is_distinguished_from_a_wrong_passphrase() {
        let state = swarm_state::fixtures::small();
        let (_, file) = write(&state, SECRET, Timestamp(7), &OsEntropy).unwrap();
        for at in (0..file.len()).step_by(37) {
            let mut damaged = file.clone();
            damaged[at] ^= 4;
            assert!(super::summary(&damaged).is_err(), "byte {at}");
        }
        for length in (0..file.len()).step_by(41) {
            assert!(super::summary(&file[..length]).is_err(), "{length} bytes");
        }
        assert_eq!(super::summary(b"tar").unwrap_err(), BackupFileError::NotABackup);
    }
}
