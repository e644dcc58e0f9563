//! The newest audit records, kept in the replicated state. All managers apply the same records and so compute the same
//! hashes; each manager also writes them to its own files.

use std::sync::Arc;

use super::State;
use crate::domain::access::audit::AuditRecord;

/// The number of records kept in the state. It bounds how far a manager may fall behind while its disk is slow or while
/// it restarts.
const RETAINED_RECORDS: u64 = 1_000;

impl State {
    /// The newest record of the audit log.
    #[must_use]
    pub fn last_record(&self) -> Option<&Arc<AuditRecord>> {
        // Audit records are numbered consecutively, so the last number follows from the first.
        let first = self.audit.values().next()?.number;
        self.audit.get(&(first + self.audit.len() as u64 - 1))
    }

    /// Adds a record to the audit log.
    pub(super) fn record(&mut self, text: &str) {
        let last = self.last_record();
        let number = last.map_or(1, |last| last.number + 1);
        let before = last.map(|last| last.hash()).unwrap_or_default();
        let record = AuditRecord { number, at: self.clock, before, text: text.to_owned() };
        self.audit.insert(number, Arc::new(record));
        if let Some(old) = number.checked_sub(RETAINED_RECORDS) {
            self.audit.remove(&old);
        }
    }
}
