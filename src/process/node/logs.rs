//! The API's source of task output: an adapter for the dispatcher's log broker.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use swarm_api::{LogError, LogItem, LogSource, LogStream, ServiceLogOptions};
use swarm_dispatcher::{Dispatcher, TaskLogSelection};
use swarm_domain::task::log_lines::JOINED_LINE_QUEUE_CAPACITY;
use swarm_domain::{NodeId, TaskId, Timestamp};
use swarm_env::AsyncTaskScope;
use swarm_wire::node as wire;
use tokio::sync::{mpsc, watch};

/// Streams task logs from this manager's dispatcher, while the node has one.
#[derive(Debug)]
pub struct DispatcherLogSource {
    dispatcher: watch::Receiver<Option<Dispatcher>>,
    scope: AsyncTaskScope,
}

impl DispatcherLogSource {
    /// Creates a source that reads logs through the node's current dispatcher, which only a manager has.
    pub fn new(
        dispatcher: watch::Receiver<Option<Dispatcher>>,
        scope: &AsyncTaskScope,
    ) -> Arc<Self> {
        Arc::new(Self { dispatcher, scope: scope.child("logs") })
    }
}

#[async_trait]
impl LogSource for DispatcherLogSource {
    async fn subscribe(
        &self,
        tasks: Vec<TaskId>,
        options: ServiceLogOptions,
    ) -> Result<mpsc::Receiver<LogItem>, LogError> {
        let dispatcher = self.dispatcher.borrow().clone();
        let dispatcher =
            dispatcher.ok_or_else(|| LogError("this node is not a running manager".to_owned()))?;
        let mut open: BTreeSet<TaskId> = tasks.iter().copied().collect();
        let selection = TaskLogSelection { tasks, options: to_wire(options) };
        let mut from = dispatcher.logs().subscribe(selection);
        let (items, receiver) = mpsc::channel(JOINED_LINE_QUEUE_CAPACITY);
        self.scope.spawn("log-client", async move {
            loop {
                tokio::select! {
                    biased;
                    () = items.closed() => return,
                    item = from.recv() => {
                        let Some(item) = item else { break };
                        if item.message.end {
                            open.remove(&item.task);
                        }
                        let Some(line) = to_line(item) else { continue };
                        if items.send(line).await.is_err() {
                            return;
                        }
                    }
                }
            }
            // The broker ends each task's output explicitly, unless the manager stops first.
            for task in open {
                if items.send(interrupted(task)).await.is_err() {
                    return;
                }
            }
        });
        Ok(receiver)
    }
}

/// The warning for a task whose output was being read when the manager stopped.
fn interrupted(task: TaskId) -> LogItem {
    let data = format!("this manager has stopped: output of task {task} is missing\n").into();
    let (node, container) = (NodeId::default(), String::new());
    LogItem { task, node, container, stream: LogStream::Warning, at: Timestamp(0), data }
}

fn to_wire(options: ServiceLogOptions) -> wire::LogOptions {
    wire::LogOptions {
        follow: options.follow,
        tail_set: options.tail.is_some(),
        tail: options.tail.unwrap_or_default(),
        since: options.since.map_or(0, |since| since.0),
        streams: match options.only {
            None | Some(LogStream::Warning) => 0,
            Some(LogStream::Stdout) => 1,
            Some(LogStream::Stderr) => 2,
        },
        filter: Some(options.filter.into()),
    }
}

/// Converts a log message from an agent to a log line for the client. Returns `None` for a message without data, such as
/// the one that marks the end of a task's output.
fn to_line(item: swarm_dispatcher::AgentLogStreamItem) -> Option<LogItem> {
    let message = item.message;
    let (stream, data) = if message.error.is_empty() {
        let stream = if message.stderr { LogStream::Stderr } else { LogStream::Stdout };
        (stream, message.data)
    } else {
        (LogStream::Warning, format!("{}\n", message.error).into())
    };
    let at = Timestamp(message.at);
    let (task, node, container) = (item.task, item.node, message.container);
    (!data.is_empty()).then_some(LogItem { task, node, container, stream, at, data })
}
