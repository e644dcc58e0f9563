//! Waits for a write to the journal, and keeps the session useful if that takes long.

use std::time::Duration;

use super::{ManagerSession, SessionEndReason};
use crate::journal::JournalEntry;

/// How long messages wait for a write. After that they are read, at the price of a new session if one has assignments.
const SLOW_WRITE: Duration = Duration::from_secs(5);
/// If a write takes longer, the disk counts as hanging: the node stops its heartbeats, so that its tasks move to other nodes.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(30);
/// The same once the disk of a volume has failed. It leaves time to hand the volume over.
const FLUSH_TIMEOUT_AFTER_FAULT: Duration = Duration::from_secs(10);

impl ManagerSession<'_> {
    /// Returns whether the entry is on disk. Heartbeats continue meanwhile, so that a slow flush evicts no task.
    pub(super) async fn write(&mut self, entry: JournalEntry) -> bool {
        let connector = self.connector;
        let (channels, clock) = (&connector.channels, &connector.env.clock);
        let mut write = std::pin::pin!(channels.tasks.write(entry));
        let began = clock.instant();
        let has_fault = channels.fencing.volume_faults.borrow().broken_disk().is_some();
        let timeout = if has_fault { FLUSH_TIMEOUT_AFTER_FAULT } else { FLUSH_TIMEOUT };
        let mut is_linked = true;
        let written = loop {
            let now = clock.instant();
            let is_slow = now.since(began) >= SLOW_WRITE;
            // Assignments in the journal must be applied, so an error of the link does not abort the write. The session ends with
            // its next heartbeat.
            let outcome = tokio::select! {
                biased;
                written = &mut write => break written,
                () = clock.sleep(began.after(timeout).since(now)) => {
                    channels.fencing.is_disk_hanging.send_replace(true);
                    break write.await;
                }
                () = clock.sleep(self.next_heartbeat.since(now)), if is_linked => match self.heartbeat().await {
                    Ok(()) if is_slow && self.sent == self.committed => {
                        self.report(channels, &mut channels.reports.description.subscribe()).await
                    }
                    sent => sent,
                },
                message = self.link.incoming.recv(), if is_linked && is_slow => match message {
                    Some(Ok(message)) => self.receive_without_journal(message),
                    Some(Err(_)) | None => Err(SessionEndReason::Closed),
                },
            };
            is_linked = outcome.is_ok();
        };
        channels.fencing.is_disk_hanging.send_replace(false);
        self.has_missed_assignments |= written.is_err() || !is_linked;
        written.is_ok()
    }
}
