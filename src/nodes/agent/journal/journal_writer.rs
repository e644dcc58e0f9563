//! The async task that writes the assignment journal.

use std::time::Duration;

use swarm_env::AsyncTaskScope;
use tokio::sync::{mpsc, oneshot, watch};

use super::{AssignmentJournal, JournalEntry};

/// Capacity of the queue of journal entries; writers wait while the queue is full.
const QUEUE_CAPACITY: usize = 1024;
/// Delay before a failed journal write is retried.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Maximum number of journal entries that are written with one flush.
const MAX_BATCH_SIZE: usize = 256;

/// A journal entry, and the channel to a caller that waits until the entry is on disk.
pub(crate) type PendingJournalEntry = (JournalEntry, Option<oneshot::Sender<Result<(), String>>>);

/// Starts the writer. Returns its queue, and the error of its last write, which is empty after a success.
pub(crate) fn start(
    journal: AssignmentJournal,
    scope: &AsyncTaskScope,
) -> (mpsc::Sender<PendingJournalEntry>, watch::Sender<Option<String>>) {
    let (entries, receiver) = mpsc::channel(QUEUE_CAPACITY);
    let (writer, error) = (scope.clone(), watch::Sender::default());
    let failed = error.clone();
    scope.spawn("journal", async move { write_journal(journal, receiver, failed, &writer).await });
    (entries, error)
}

/// Writes queued entries to the assignment journal in batches: all entries that arrived during the previous write share
/// one disk flush.
async fn write_journal(
    journal: AssignmentJournal,
    mut entries: mpsc::Receiver<PendingJournalEntry>,
    failed: watch::Sender<Option<String>>,
    scope: &AsyncTaskScope,
) {
    let mut journal = journal;
    let mut batch = Vec::with_capacity(MAX_BATCH_SIZE);
    loop {
        // After a failure, the write is retried even without new entries: a node that accepts no tasks may never have new
        // ones.
        let is_failing = failed.borrow().is_some();
        tokio::select! {
            biased;
            count = entries.recv_many(&mut batch, MAX_BATCH_SIZE) => if count == 0 { return },
            () = journal.env().clock.sleep(RETRY_DELAY), if is_failing => {}
        }
        let (entries, waiting): (Vec<_>, Vec<_>) = batch.drain(..).unzip();
        let write = move || {
            let result = journal.write(entries);
            (journal, result)
        };
        let Some((back, result)) = scope.blocking(write).await else { return };
        journal = back;
        if let Err(error) = &result {
            tracing::error!(%error, "cannot write the assignment journal");
        }
        let result = result.map_err(|error| error.to_string());
        let why = result.clone().err();
        failed.send_if_modified(|known| std::mem::replace(known, why.clone()) != why);
        for done in waiting.into_iter().flatten() {
            // The caller may have stopped waiting.
            drop(done.send(result.clone()));
        }
    }
}
