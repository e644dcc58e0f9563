//! The assignment journal: the node's assignments, its last task statuses and the known managers, on disk.
//!
//! The journal is an append-only file of checksummed records; assignments, except endpoints, take effect only after their
//! record is on disk (fdatasync). An incomplete tail is truncated when the file is opened, and a file that has grown is
//! compacted. Secrets and registry credentials are encrypted with a key that exists only in memory (`run_dir`), so the
//! disk reveals none of them: after a reboot a manager sends them again.
//!
//! ```text
//!   file    magic, records…
//!   record  length u32 · CRC-32 of the rest u32 · kind u8 · payload
//! ```

pub(crate) mod journal_writer;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use swarm_domain::certificate::CERTIFICATE;
use swarm_domain::container::{PullOptions, RegistryAuth};
use swarm_domain::node::assignment::{AssignmentDiff, AssignmentItem};
use swarm_domain::secret::Sensitive;
use swarm_domain::text::hex;
use swarm_domain::{AssignmentSet, NodeId, Secret, ServiceSpec, SpecVersion, TaskId, TaskStatus};
use swarm_env::{AppendOnlyFile, Entropy, Env, InjectedBug, crypto::EncryptionKey, files};

use super::codec;

const MAGIC: &[u8; 8] = b"swarmlg1";
const RECORD_HEADER_LEN: usize = 8;
/// Maximum length of a valid record, longer than any set of assignments; a greater length means corruption.
const MAX_RECORD_LEN: usize = 256 << 20;
/// The journal file is compacted when it exceeds four times its size after the last compaction plus this many bytes.
const COMPACTION_SLACK: u64 = 1 << 20;
const PURPOSE: &[u8] = b"secret in the agent's ledger";
const PURPOSE_AUTH: &[u8] = b"registry credentials in the agent's ledger";

const KIND_DIFF: u8 = 1;
const KIND_STATUS: u8 = 2;
const KIND_MANAGERS: u8 = 3;
/// Type tag of the journal's first record, which has the ID of the node that the journal belongs to.
const KIND_NODE: u8 = 4;

#[derive(Debug, thiserror::Error)]
#[error("assignment journal {path}: {source}")]
pub struct JournalError {
    path: PathBuf,
    source: io::Error,
}

/// The state stored in the agent's on-disk journal: this node's assignments, its task statuses and the known managers.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct JournalContent {
    /// The tasks and related objects that the managers have assigned to this node.
    pub(super) set: AssignmentSet,
    /// The last status of each assigned task.
    pub(super) statuses: BTreeMap<TaskId, TaskStatus>,
    /// The managers that this agent can connect to, as stored in its on-disk journal.
    pub(super) managers: Vec<(NodeId, SocketAddr)>,
}

#[derive(Clone, Debug)]
pub(super) enum JournalEntry {
    /// A journal entry that records a change to the tasks and related objects that are assigned to this node.
    Diff(AssignmentDiff),
    Status(TaskId, TaskStatus),
    /// A journal entry that records a new list of the cluster's managers.
    Managers(Vec<(NodeId, SocketAddr)>),
}

/// The on-disk log of this node's assignments and task statuses, from which a restarted agent recovers without a manager.
#[derive(Debug)]
pub(super) struct AssignmentJournal {
    path: PathBuf,
    node: NodeId,
    env: Env,
    /// The journal file, open for appending; it is reopened after each compaction.
    file: Option<Box<dyn AppendOnlyFile>>,
    key: EncryptionKey,
    content: JournalContent,
    len: u64,
    compact_at: u64,
    damaged: bool,
    /// Whether the journal file contained a TLS certificate of the reverse proxy that could not be decrypted.
    has_lost_certificates: bool,
}

impl AssignmentJournal {
    /// Opens or creates the journal of a node. A journal of another node (from an earlier use of this machine) counts as
    /// empty. `key_file` should be on an in-memory file system.
    pub(super) fn open(
        node: NodeId,
        path: &Path,
        key_file: &Path,
        env: &Env,
    ) -> Result<Self, JournalError> {
        let fail = |source| JournalError { path: path.to_owned(), source };
        let key = load_or_create_key(key_file, &*env.entropy).map_err(fail)?;
        let bytes = env.device.read(path).map_err(fail)?.unwrap_or_default();
        let mut journal = Self {
            path: path.to_owned(),
            node,
            env: env.clone(),
            file: None,
            key,
            content: JournalContent::default(),
            len: 0,
            compact_at: 0,
            damaged: false,
            has_lost_certificates: false,
        };
        let good = journal.replay(&bytes);
        if good < bytes.len() {
            tracing::warn!(
                lost = bytes.len() - good,
                "truncated an incomplete record at the end of the assignment journal"
            );
        }
        match journal.rewrite() {
            // The records that could be read are valid, and their tasks run: a full disk is no
            // reason to stop managing them. The next write creates a new file, and reports its own
            // error.
            Err(error) if good > 0 => {
                tracing::warn!(%error, "cannot rewrite the assignment journal: will retry");
            }
            written => written.map_err(fail)?,
        }
        Ok(journal)
    }

    /// The environment (clock, disk and random numbers) that the journal uses.
    pub(super) const fn env(&self) -> &Env {
        &self.env
    }

    pub(super) const fn content(&self) -> &JournalContent {
        &self.content
    }

    /// Whether the journal contained TLS certificates of the reverse proxy that cannot be decrypted, because the
    /// encryption key was lost, as after a reboot.
    pub(super) const fn has_lost_certificates(&self) -> bool {
        self.has_lost_certificates
    }

    /// Writes entries in order, and flushes them to disk if one of them changes the assignments. After an error none of
    /// the entries takes effect, and the next write starts a new file.
    pub(super) fn write(&mut self, entries: Vec<JournalEntry>) -> Result<(), JournalError> {
        let written = self.check(&entries).and_then(|()| {
            let appended = self.append(entries);
            self.damaged = appended.is_err();
            appended
        });
        written.map_err(|source| JournalError { path: self.path.clone(), source })
    }

    /// Checks that each assignment diff starts at the Raft log position of the assignments before it; otherwise replaying
    /// the journal would silently skip the diff.
    fn check(&self, entries: &[JournalEntry]) -> io::Result<()> {
        // Tests that inject this bug must find it by its effects, not by this check.
        if self.env.faults.has(InjectedBug::StaleAssignments) {
            return Ok(());
        }
        // The agent waits until each diff is written, so there is hardly ever a second one, which needs a copy of the
        // set.
        let mut known = Cow::Borrowed(&self.content.set);
        let mut before = None;
        for entry in entries {
            let JournalEntry::Diff(diff) = entry else { continue };
            if let Some(before) = before.replace(diff) {
                known.to_mut().apply(AssignmentDiff::clone(before)).map_err(io::Error::other)?;
            }
            known.check(diff).map_err(io::Error::other)?;
        }
        Ok(())
    }

    fn append(&mut self, entries: Vec<JournalEntry>) -> io::Result<()> {
        if self.damaged || self.file.is_none() {
            self.rewrite()?;
        }
        let mut bytes = Vec::new();
        for entry in &entries {
            self.encode(entry, &mut bytes);
        }
        let is_due = entries.iter().any(|entry| matches!(entry, JournalEntry::Diff(_)));
        if let Some(file) = &mut self.file {
            file.append(&bytes)?;
            if is_due && !self.env.faults.has(InjectedBug::JournalNotSynced) {
                file.sync()?;
            }
        }
        self.len += bytes.len() as u64;
        for entry in entries {
            self.content.apply(entry);
        }
        if self.len > self.compact_at
            && let Err(error) = self.rewrite()
        {
            // The entries are on disk and in effect. The next write retries the compaction.
            tracing::warn!(%error, "cannot compact the assignment journal: will retry");
        }
        Ok(())
    }

    /// Replays all complete records of the assignment journal's file; returns their total length in bytes.
    fn replay(&mut self, bytes: &[u8]) -> usize {
        if bytes.get(..MAGIC.len()) != Some(MAGIC.as_slice()) {
            return 0;
        }
        let Some((KIND_NODE, owner, mut at)) = read_record(bytes, MAGIC.len()) else { return 0 };
        if owner != self.node.encode() {
            tracing::warn!("discarding the assignment journal, which belongs to another node");
            return bytes.len();
        }
        while let Some((kind, payload, end)) = read_record(bytes, at) {
            match self.decode(kind, payload) {
                Some(entry) => self.content.apply(entry),
                None => return at,
            }
            at = end;
        }
        at
    }

    /// Compacts the journal: replaces its file with one that holds only the current state.
    fn rewrite(&mut self) -> io::Result<()> {
        let mut bytes = MAGIC.to_vec();
        put_record(KIND_NODE, &self.node.encode(), &mut bytes);
        self.encode(&JournalEntry::Diff(self.content.set.complete()), &mut bytes);
        for (task, status) in &self.content.statuses {
            self.encode(&JournalEntry::Status(*task, status.clone()), &mut bytes);
        }
        self.encode(&JournalEntry::Managers(self.content.managers.clone()), &mut bytes);
        self.file = None;
        let device = &self.env.device;
        device.replace(&self.path, &mut |out| out.write_all(&bytes))?;
        self.file = Some(device.open_append(&self.path)?);
        self.len = bytes.len() as u64;
        self.compact_at = self.len * 4 + COMPACTION_SLACK;
        Ok(())
    }

    fn encode(&self, entry: &JournalEntry, out: &mut Vec<u8>) {
        let (kind, payload) = match entry {
            JournalEntry::Diff(diff) => (KIND_DIFF, codec::encode_diff(&self.encrypt(diff))),
            JournalEntry::Status(task, status) => {
                (KIND_STATUS, codec::encode_status(*task, status))
            }
            JournalEntry::Managers(managers) => (KIND_MANAGERS, codec::encode_managers(managers)),
        };
        put_record(kind, &payload, out);
    }

    fn decode(&mut self, kind: u8, payload: &[u8]) -> Option<JournalEntry> {
        match kind {
            KIND_DIFF => {
                codec::decode_diff(payload).map(|diff| JournalEntry::Diff(self.decrypt(diff)))
            }
            KIND_STATUS => codec::decode_status(payload)
                .map(|(task, status)| JournalEntry::Status(task, status)),
            KIND_MANAGERS => codec::decode_managers(payload).map(JournalEntry::Managers),
            _ => None,
        }
    }

    fn encrypt(&self, diff: &AssignmentDiff) -> AssignmentDiff {
        let seal = |item: &AssignmentItem| match item {
            AssignmentItem::Secret(secret) => {
                let data = self.key.encrypt(&*self.env.entropy, PURPOSE, secret.data.expose());
                let data = Sensitive::new(&data);
                // The digests of replaced values must not reach the disk unencrypted.
                AssignmentItem::Secret(Arc::new(Secret {
                    data,
                    set_value: None,
                    ..Secret::clone(secret)
                }))
            }
            AssignmentItem::SpecVersion(version) => {
                AssignmentItem::SpecVersion(with_auth(version, |auth| {
                    let sealed = self.key.encrypt(
                        &*self.env.entropy,
                        PURPOSE_AUTH,
                        auth.expose().as_bytes(),
                    );
                    Some(RegistryAuth::new(hex::encode(&sealed)))
                }))
            }
            other => other.clone(),
        };
        AssignmentDiff { put: diff.put.iter().map(seal).collect(), ..diff.clone() }
    }

    /// Decrypts the secrets and registry credentials in a journal record. If the encryption key was lost, the affected
    /// secrets and service specs are left out, and a manager sends them again.
    fn decrypt(&mut self, diff: AssignmentDiff) -> AssignmentDiff {
        let open = |item: AssignmentItem| match item {
            AssignmentItem::Secret(secret) => {
                let Ok(data) = self.key.decrypt(PURPOSE, secret.data.expose()) else {
                    self.has_lost_certificates |= secret.spec.labels.contains_key(CERTIFICATE);
                    return None;
                };
                let data = Sensitive::new(&data);
                Some(AssignmentItem::Secret(Arc::new(Secret { data, ..Secret::clone(&secret) })))
            }
            AssignmentItem::SpecVersion(version) => {
                let opened = with_auth(&version, |auth| {
                    let text = self.key.decrypt(PURPOSE_AUTH, &hex::decode(auth.expose())?).ok()?;
                    String::from_utf8(text).ok().map(RegistryAuth::new)
                });
                let has_auth = |version: &SpecVersion| {
                    version.spec.task_template.container_spec.registry_auth().is_some()
                };
                (has_auth(&opened) == has_auth(&version))
                    .then_some(AssignmentItem::SpecVersion(opened))
            }
            other => Some(other),
        };
        AssignmentDiff { put: diff.put.into_iter().filter_map(open).collect(), ..diff }
    }
}

/// Returns a copy of a service spec with its registry credentials transformed (encrypted or decrypted), if the spec has
/// any.
fn with_auth(
    version: &Arc<SpecVersion>,
    change: impl FnOnce(&RegistryAuth) -> Option<RegistryAuth>,
) -> Arc<SpecVersion> {
    let container = &version.spec.task_template.container_spec;
    let Some(options) = &container.pull_options else { return Arc::clone(version) };
    let changed = change(&options.registry_auth);
    let mut spec = ServiceSpec::clone(&version.spec);
    spec.task_template.container_spec.pull_options =
        changed.map(|registry_auth| PullOptions { registry_auth });
    Arc::new(SpecVersion { spec: Arc::new(spec), ..SpecVersion::clone(version) })
}

impl JournalContent {
    fn apply(&mut self, entry: JournalEntry) {
        match entry {
            JournalEntry::Diff(diff) => {
                // Each diff was checked before it was written, and follows the previous one even after the tail was lost.
                self.set.apply(diff).ok();
                let set = &self.set;
                self.statuses.retain(|task, _| set.task(*task).is_some());
            }
            JournalEntry::Status(task, status) => {
                if self.set.task(task).is_some() {
                    self.statuses.insert(task, status);
                }
            }
            JournalEntry::Managers(managers) => self.managers = managers,
        }
    }
}

fn put_record(kind: u8, payload: &[u8], out: &mut Vec<u8>) {
    let mut crc = crc32fast::Hasher::new();
    crc.update(&[kind]);
    crc.update(payload);
    let length = u32::try_from(payload.len() + 1).unwrap_or(u32::MAX);
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(&crc.finalize().to_le_bytes());
    out.push(kind);
    out.extend_from_slice(payload);
}

/// The record at an offset and the offset of its end; `None` if the record is incomplete or
/// damaged.
fn read_record(bytes: &[u8], at: usize) -> Option<(u8, &[u8], usize)> {
    let word = |at: usize| -> Option<u32> {
        Some(u32::from_le_bytes(bytes.get(at..at + 4)?.try_into().ok()?))
    };
    let length = usize::try_from(word(at)?).ok()?;
    let crc = word(at + 4)?;
    let start = at + RECORD_HEADER_LEN;
    if length == 0 || length > MAX_RECORD_LEN {
        return None;
    }
    let body = bytes.get(start..start.checked_add(length)?)?;
    (crc32fast::hash(body) == crc).then(|| (body[0], &body[1..], start + length))
}

/// Reads the journal's encryption key from tmpfs, or creates the key on the first start after a boot.
fn load_or_create_key(path: &Path, entropy: &(dyn Entropy + 'static)) -> io::Result<EncryptionKey> {
    if let Some(bytes) = files::read(path)?
        && let Ok(bytes) = <[u8; 32]>::try_from(bytes.as_slice())
    {
        return Ok(EncryptionKey::new(&bytes));
    }
    let bytes = entropy.key();
    files::replace(path, &bytes)?;
    Ok(EncryptionKey::new(&bytes))
}

#[cfg(test)]
mod tests;
