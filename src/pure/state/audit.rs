//! The newest audit records, kept in the replicated state. All managers apply the same records and so compute the same
//! hashes; each manager also writes them to its own files.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::Timestamp;
use swarm_domain::access::audit::AuditRecord;

use super::State;

/// The number of audit records kept in the replicated state. It bounds how far a manager may fall behind in writing them
/// to its files while its disk is slow or while it restarts.
const RETAINED_RECORDS: u64 = 1_000;
/// How long a manager may take to write a committed audit record to its audit log files.
const MAX_WRITE_DELAY: Duration = Duration::from_secs(3);

impl State {
    pub fn last_record(&self) -> Option<&Arc<AuditRecord>> {
        // Audit records are numbered consecutively, so the last number follows from the first.
        let first = self.audit.values().next()?.number;
        self.audit.get(&(first + self.audit.len() as u64 - 1))
    }

    /// Returns the sequence numbers of the audit records after record `last`, if the first of them is old enough that a
    /// manager should have written it to its audit log files by now.
    pub fn overdue_audit_records(&self, last: u64, now: Timestamp) -> Option<RangeInclusive<u64>> {
        let (_, next) = self.audit.range(last + 1..).next()?;
        let is_overdue = next.number > last + 1 || now.since(next.at) > MAX_WRITE_DELAY;
        is_overdue.then_some(last + 1..=self.last_record()?.number)
    }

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_that_lacks_older_records_is_overdue() {
        let mut state = State::default();
        (0..RETAINED_RECORDS + 5).for_each(|_| state.record(""));
        let (now, later) = (state.clock, state.clock.after(2 * MAX_WRITE_DELAY));
        assert_eq!(state.overdue_audit_records(1_005, later), None);
        assert_eq!(state.overdue_audit_records(1_003, now), None);
        assert_eq!(state.overdue_audit_records(1_003, later), Some(1_004..=1_005));
        assert_eq!(state.overdue_audit_records(2, now), Some(3..=1_005));
    }
}
