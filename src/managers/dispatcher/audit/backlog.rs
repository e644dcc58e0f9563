//! The audit records that this manager could not commit, because a disk was full or there was no quorum.
//!
//! The backlog is saved to a file, and committed as soon as possible. Records are lost if it overflows, or if the daemon
//! stops while it cannot be saved. An empty marker file, which needs no free block, reveals the second case to the next
//! start. A loss is then committed as a record of its own, which verification reports.

use std::io;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use swarm_domain::Timestamp;
use swarm_domain::access::audit::AuditEvent;
use swarm_env::Env;
use swarm_state::Change;

use super::AuditStorage;

/// The maximum number of uncommitted audit records that are queued, and that are sent in one Raft proposal.
const CAPACITY: usize = 1_000;
const MAX_BATCH_SIZE: usize = 100;
const PURPOSE: &[u8] = b"swarm audit backlog";

/// The audit records that wait to be committed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AuditBacklog {
    /// The texts of the audit records that are waiting to be committed through Raft, oldest first.
    records: Vec<String>,
    /// Whether uncommitted audit records were lost, and no audit record that reports the loss has been queued yet.
    has_lost_records: bool,
}

impl AuditBacklog {
    pub(super) const fn is_empty(&self) -> bool {
        self.records.is_empty() && !self.has_lost_records
    }

    /// Adds the audit record of an event to the backlog. The record gets the attribute `RequestedAt` with the time of the
    /// event, because a record's own timestamp is that of its commit.
    pub(super) fn push(&mut self, mut event: AuditEvent, at: Timestamp) {
        if self.records.len() >= CAPACITY {
            self.has_lost_records = true;
            return;
        }
        event.values.insert("RequestedAt".to_owned(), at.brief());
        self.records.push(event.to_text());
    }

    /// Inserts the uncommitted audit records that an earlier run of the daemon has saved at the front of the queue.
    pub(super) fn prepend(&mut self, saved: Self) {
        self.records.splice(..0, saved.records);
        self.has_lost_records |= saved.has_lost_records;
    }

    /// Returns the oldest uncommitted audit records, which stay in the queue until [`Self::remove_committed`] is called.
    pub(super) fn next_batch(&mut self, manager: String) -> Vec<Change> {
        if self.has_lost_records && self.records.len() < CAPACITY {
            self.has_lost_records = false;
            self.records.push(AuditEvent::loss(manager).to_text());
        }
        let batch = self.records.iter().take(MAX_BATCH_SIZE);
        batch.map(|text| Change::Note { text: text.clone() }).collect()
    }

    pub(super) fn remove_committed(&mut self, count: usize) {
        self.records.drain(..count);
    }

    /// Returns the problems that the verification of the audit log reports for the backlog: uncommitted and lost records.
    pub(super) fn flaws(&self) -> Vec<String> {
        let waiting = (!self.records.is_empty()).then(|| {
            format!(
                "records that are not committed yet because of a full disk or a lost quorum: {} (see `swarm status`)",
                self.records.len()
            )
        });
        let lost = "records were lost because of a full disk or a lost quorum";
        waiting.into_iter().chain(self.has_lost_records.then(|| lost.to_owned())).collect()
    }
}

/// The files that keep the queue of uncommitted audit records across a restart. All methods block.
#[derive(Clone, Debug)]
pub(super) struct AuditBacklogFiles {
    pub(super) storage: AuditStorage,
    pub(super) env: Env,
}

impl AuditBacklogFiles {
    fn content(&self) -> PathBuf {
        self.storage.dir.join("backlog")
    }

    /// The path of the marker file whose existence shows that audit records are missing from the saved backlog.
    fn marker(&self) -> PathBuf {
        self.storage.dir.join("backlog-incomplete")
    }

    pub(super) fn load(&self) -> AuditBacklog {
        let decode = |sealed: Vec<u8>| {
            let plain = self.storage.key.decrypt(PURPOSE, &sealed).ok()?;
            serde_json::from_slice::<AuditBacklog>(plain.as_slice()).ok()
        };
        let saved = match self.env.device.read(&self.content()) {
            Ok(None) => Some(AuditBacklog::default()),
            Ok(Some(sealed)) => decode(sealed),
            Err(_) => None,
        };
        let is_incomplete = saved.is_none() || self.env.device.length(&self.marker()).is_some();
        let mut backlog = saved.unwrap_or_default();
        backlog.has_lost_records |= is_incomplete;
        backlog
    }

    pub(super) fn save(&self, backlog: &AuditBacklog) -> io::Result<()> {
        let Env { device, entropy, .. } = &self.env;
        if backlog.is_empty() {
            device.remove(&self.content())?;
        } else {
            device.private_dir(&self.storage.dir)?;
            device.replace(&self.marker(), &mut |_| Ok(()))?;
            let sealed =
                self.storage.key.encrypt(&**entropy, PURPOSE, &serde_json::to_vec(backlog)?);
            device.replace(&self.content(), &mut |file| file.write_all(&sealed))?;
        }
        device.remove(&self.marker())
    }
}

#[cfg(test)]
mod tests {
    use swarm_env::crypto::EncryptionKey;

    use super::*;

    fn commit_all(backlog: &mut AuditBacklog) -> Vec<AuditEvent> {
        let mut events = Vec::new();
        while !backlog.is_empty() {
            let batch = backlog.next_batch("host-1".to_owned());
            backlog.remove_committed(batch.len());
            for change in batch {
                let Change::Note { text } = change else { panic!("{change:?}") };
                events.push(AuditEvent::read(&text));
            }
        }
        events
    }

    #[test]
    fn overflow_is_reported_and_committed_as_a_loss() {
        let mut backlog = AuditBacklog::default();
        (0..=CAPACITY).for_each(|_| backlog.push(AuditEvent::default(), Timestamp(0)));
        assert_eq!(backlog.flaws().len(), 2);
        let events = commit_all(&mut backlog);
        assert_eq!(events.iter().position(AuditEvent::is_loss), Some(CAPACITY));
        assert!(events[0].values.contains_key("RequestedAt") && backlog.flaws().is_empty());
    }

    #[test]
    fn restart_keeps_a_saved_backlog_and_reveals_an_unsaved_one() {
        let dir = tempfile::tempdir().unwrap();
        let storage =
            AuditStorage { dir: dir.path().join("audit"), key: EncryptionKey::new(&[7; 32]) };
        let files = AuditBacklogFiles { storage, env: Env::system() };
        assert!(files.load().is_empty());
        let mut backlog = AuditBacklog::default();
        backlog.push(AuditEvent::default(), Timestamp(0));
        files.save(&backlog).unwrap();
        assert_eq!(files.load(), backlog);
        std::fs::write(files.marker(), "").unwrap();
        let losses: Vec<_> =
            commit_all(&mut files.load()).iter().map(AuditEvent::is_loss).collect();
        assert_eq!(losses, [false, true]);
        files.save(&AuditBacklog::default()).unwrap();
        assert!(files.load().is_empty());
    }
}
