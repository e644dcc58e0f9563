//! Subscribes to the logs of tasks and merges them into one stream.
//!
//! `service_logs` encodes that stream as Docker's frames, and `log_stream` as JSON events. Each selects its own tasks.

use futures::StreamExt as _;
use futures::stream::SelectAll;
use swarm_domain::task::log_filter::{DAEMON_RETAINED_BYTES, LogFilter, LogLineSelector};
use swarm_domain::task::log_lines::{ContainerLogLine, JOINED_LINE_QUEUE_CAPACITY};
use swarm_domain::{NodeId, TaskId};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::sorted::SortedLogs;
use super::source::{LogItem, LogStream, ServiceLogOptions};
use crate::context::HandlerContext;
use crate::error::Error;

#[derive(Default)]
pub(crate) struct LogMerger {
    /// The finite logs of single tasks, which are merged in the order of time.
    sorted: Option<SortedLogs>,
    /// The logs that are merged in the order of arrival.
    unsorted: SelectAll<ReceiverStream<LogItem>>,
}

impl LogMerger {
    /// Adds the logs of tasks, in the order of arrival.
    pub(crate) async fn add(
        &mut self,
        ctx: &HandlerContext,
        tasks: Vec<TaskId>,
        options: &ServiceLogOptions,
    ) -> Result<(), Error> {
        let items = subscribe(ctx, tasks, options).await?;
        self.unsorted.push(ReceiverStream::new(items));
        Ok(())
    }

    /// Adds the log of a task, in the order of time. The log must end, because no item is returned while it has none ready.
    pub(crate) async fn add_sorted(
        &mut self,
        ctx: &HandlerContext,
        task: TaskId,
        options: &ServiceLogOptions,
    ) -> Result<(), Error> {
        let items = subscribe(ctx, vec![task], options).await?;
        self.sorted.get_or_insert_with(|| SortedLogs::new(ctx.deps.env.clone())).add(items);
        Ok(())
    }

    /// Whether all logs have been read to their end.
    pub(crate) fn is_empty(&self) -> bool {
        self.sorted.is_none() && self.unsorted.is_empty()
    }

    /// Returns the next item, first of the sorted logs; `None` when all logs have ended. Cancelling the call loses no item.
    pub(crate) async fn next(&mut self) -> Option<LogItem> {
        if let Some(sorted) = &mut self.sorted
            && let Some(item) = sorted.next().await
        {
            return Some(item);
        }
        self.sorted = None;
        self.unsorted.next().await
    }
}

/// Subscribes to the logs of tasks. An agent filters each container by itself; filtering again puts the last lines of all
/// containers in the order of time.
async fn subscribe(
    ctx: &HandlerContext,
    tasks: Vec<TaskId>,
    options: &ServiceLogOptions,
) -> Result<mpsc::Receiver<LogItem>, Error> {
    let items = ctx.deps.logs.subscribe(tasks, options.clone()).await?;
    if options.filter == LogFilter::default() {
        return Ok(items);
    }
    let (sender, receiver) = mpsc::channel(JOINED_LINE_QUEUE_CAPACITY);
    let selector = LogLineSelector::new(options.filter.clone(), DAEMON_RETAINED_BYTES);
    ctx.scope.spawn("log-filter", async move {
        tokio::select! {
            () = sender.closed() => {}
            () = forward_selected(items, selector, &sender) => {}
        }
    });
    Ok(receiver)
}

/// Forwards the log lines that pass the filter. A warning about a task's missing output is sent after that task's lines.
async fn forward_selected(
    mut items: mpsc::Receiver<LogItem>,
    mut selector: LogLineSelector<(TaskId, NodeId)>,
    sender: &mpsc::Sender<LogItem>,
) {
    let mut has_ended = false;
    while !has_ended {
        let mut warning = None;
        match items.recv().await {
            Some(item) if item.stream == LogStream::Warning => {
                selector.finish(|(task, _)| *task == item.task);
                warning = Some(item);
            }
            Some(LogItem { task, node, container, stream, at, data }) => {
                let is_stderr = stream == LogStream::Stderr;
                selector.push(ContainerLogLine {
                    task: (task, node),
                    container,
                    is_stderr,
                    at,
                    data,
                });
            }
            None => {
                selector.finish(|_| true);
                has_ended = true;
            }
        }
        while let Some(item) = selector.pop().map(to_item).or_else(|| warning.take()) {
            if sender.send(item).await.is_err() {
                return;
            }
        }
    }
}

fn to_item(line: ContainerLogLine<(TaskId, NodeId)>) -> LogItem {
    let ContainerLogLine { task: (task, node), container, is_stderr, at, data } = line;
    let stream = if is_stderr { LogStream::Stderr } else { LogStream::Stdout };
    LogItem { task, node, container, stream, at, data }
}
