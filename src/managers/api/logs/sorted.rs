//! Merges the finite logs of single tasks in the order of time.
//!
//! The logs of a node share one connection. Those that wait for their turn can fill its flow control window, and so block the one
//! that is needed next. After a stall, all logs are therefore read ahead, and the order is kept only as memory allows.

use std::collections::{BTreeSet, VecDeque};
use std::future::poll_fn;
use std::task::{Context, Poll};
use std::time::Duration;

use swarm_domain::Timestamp;
use swarm_env::Env;
use tokio::sync::mpsc;

use super::source::LogItem;

/// How long the next line of a log may take. It is shorter than the time after which the dispatcher gives up on an agent.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The memory for the lines that are read ahead after a stall.
const MAX_READ_AHEAD_BYTES: usize = 32 << 20;

/// The logs of one request.
pub(super) struct SortedLogs {
    env: Env,
    /// Each log, and the items that have been read from it.
    logs: Vec<(mpsc::Receiver<LogItem>, VecDeque<LogItem>)>,
    /// The time of the first item and the index of each log that has one.
    heads: BTreeSet<(Timestamp, usize)>,
    /// The indexes of the logs that have no item and have not ended.
    awaited: Vec<usize>,
    bytes: usize,
    has_stalled: bool,
}

impl SortedLogs {
    pub(super) const fn new(env: Env) -> Self {
        Self {
            env,
            logs: Vec::new(),
            heads: BTreeSet::new(),
            awaited: Vec::new(),
            bytes: 0,
            has_stalled: false,
        }
    }

    pub(super) fn add(&mut self, items: mpsc::Receiver<LogItem>) {
        self.awaited.push(self.logs.len());
        self.logs.push((items, VecDeque::new()));
    }

    /// Returns the next item; `None` when all logs have ended. Cancelling the call loses no item.
    pub(super) async fn next(&mut self) -> Option<LogItem> {
        let clock = std::sync::Arc::clone(&self.env.clock);
        while clock.timeout(STALL_TIMEOUT, poll_fn(|cx| self.poll_heads(cx))).await.is_err() {
            self.has_stalled = true;
        }
        let (_, log) = self.heads.pop_first()?;
        let (_, read) = &mut self.logs[log];
        let item = read.pop_front()?;
        self.bytes -= size(&item);
        match read.front() {
            Some(next) => self.heads.extend([(next.at, log)]),
            None => self.awaited.push(log),
        }
        Some(item)
    }

    /// Reads until every log has an item or has ended, or until no more can be read ahead.
    fn poll_heads(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        for log in std::mem::take(&mut self.awaited) {
            match self.poll_log(log, cx) {
                Poll::Ready(at) => self.heads.extend(at.map(|at| (at, log))),
                Poll::Pending => self.awaited.push(log),
            }
        }
        if self.awaited.is_empty() {
            return Poll::Ready(());
        }
        if !self.has_stalled {
            return Poll::Pending;
        }
        for (_, log) in self.heads.clone() {
            while self.bytes < MAX_READ_AHEAD_BYTES
                && matches!(self.poll_log(log, cx), Poll::Ready(Some(_)))
            {}
        }
        if self.bytes < MAX_READ_AHEAD_BYTES { Poll::Pending } else { Poll::Ready(()) }
    }

    /// Reads one item of a log, and returns its time.
    fn poll_log(&mut self, log: usize, cx: &mut Context<'_>) -> Poll<Option<Timestamp>> {
        let (items, read) = &mut self.logs[log];
        items.poll_recv(cx).map(|item| {
            self.bytes += size(item.as_ref()?);
            read.extend(item);
            read.back().map(|it| it.at)
        })
    }
}

const fn size(item: &LogItem) -> usize {
    size_of::<LogItem>() + item.data.len()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use swarm_domain::{NodeId, TaskId};

    use super::*;
    use crate::logs::source::LogStream;

    /// Merges two logs of 100 lines, of which the earlier one is blocked until the later one has been read.
    async fn merged_times(line_bytes: usize) -> Vec<u64> {
        let (mut logs, data) =
            (SortedLogs::new(Env::system()), Bytes::from(vec![b'x'; line_bytes]));
        let senders = [100..200, 0..100].map(|times| {
            let (sender, items) = mpsc::channel(1);
            logs.add(items);
            (sender, times)
        });
        let write = async {
            for (sender, times) in senders {
                for at in times.map(Timestamp) {
                    let (task, node, container) =
                        (TaskId::from_bytes([1; 16]), NodeId::default(), String::new());
                    sender
                        .send(LogItem {
                            task,
                            node,
                            container,
                            stream: LogStream::Stdout,
                            at,
                            data: data.clone(),
                        })
                        .await
                        .unwrap();
                }
            }
        };
        let read = async {
            let mut times = Vec::new();
            while let Some(item) = logs.next().await {
                assert!(logs.bytes <= MAX_READ_AHEAD_BYTES + 2 * line_bytes);
                times.push(item.at.0);
            }
            times
        };
        tokio::join!(write, read).1
    }

    #[tokio::test(start_paused = true)]
    async fn a_log_that_another_one_blocks_is_still_read() {
        assert_eq!(merged_times(100).await, Vec::from_iter(0..200));
        let each: (Vec<_>, Vec<_>) =
            merged_times(1 << 20).await.into_iter().partition(|at| *at < 100);
        assert_eq!(each, (Vec::from_iter(0..100), Vec::from_iter(100..200)));
    }
}
