//! Merges the logs of several tasks into one stream, in the order of time.

use std::collections::BTreeMap;

use swarm_domain::Timestamp;
use tokio::sync::mpsc;

use super::log_source::LogItem;

/// Merges finite logs, each sorted by time, into one sorted stream.
#[derive(Debug, Default)]
pub(super) struct LogMerger {
    sources: Vec<mpsc::Receiver<LogItem>>,
    /// The next log item of each merged log, ordered by timestamp.
    heads: BTreeMap<(Timestamp, usize), LogItem>,
    /// The indexes of the logs whose next item has not been read yet.
    unread: Vec<usize>,
}

impl LogMerger {
    /// Adds a log to the set of logs that are merged.
    pub(super) fn push(&mut self, source: mpsc::Receiver<LogItem>) {
        self.unread.push(self.sources.len());
        self.sources.push(source);
    }

    /// Returns the oldest remaining item of all merged logs; `None` when all logs have ended.
    pub(super) async fn next(&mut self) -> Option<LogItem> {
        while let Some(source) = self.unread.last().copied() {
            let item = self.sources[source].recv().await;
            self.unread.pop();
            self.heads.extend(item.map(|item| ((item.at, source), item)));
        }
        let ((_, source), item) = self.heads.pop_first()?;
        self.unread.push(source);
        Some(item)
    }
}
