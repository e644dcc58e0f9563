//! The interface through which the API reads tasks' logs from the dispatcher.

use std::fmt::Debug;

use async_trait::async_trait;
use bytes::Bytes;
use swarm_domain::task::log_filter::LogFilter;
use swarm_domain::{NodeId, TaskId, Timestamp};
use tokio::sync::mpsc;

#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct ServiceLogOptions {
    /// Whether to keep the stream open and send new output.
    pub follow: bool,
    /// The number of lines to return from the end of each task's log; all lines if absent.
    pub tail: Option<u64>,
    /// Only log output written since this time is returned.
    pub since: Option<Timestamp>,
    /// The only output stream to send (stdout or stderr); both if absent.
    pub only: Option<LogStream>,
    /// The conditions that log lines must meet. A log source may ignore them.
    pub filter: LogFilter,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogStream {
    /// Standard output.
    Stdout,
    Stderr,
    /// A message, not written by the task, that says why output is missing. Shown as standard
    /// error.
    Warning,
}

/// An item of a task's log: one line, or a piece of one that is too long to be joined.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogItem {
    pub task: TaskId,
    pub node: NodeId,
    /// The sidecar or init container that wrote the output; empty for the task's main container.
    pub container: String,
    /// The stream that the output was written to.
    pub stream: LogStream,
    /// The time when the output was written; zero if unknown.
    pub at: Timestamp,
    /// The bytes of the output, with the newline if present.
    pub data: Bytes,
}

/// The reason why no logs can be read at all.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct LogError(pub String);

#[async_trait]
pub trait LogSource: Send + Sync + Debug {
    /// Reads the logs of tasks on any node. The channel closes when everything is sent and `follow`
    /// is not set, or when all tasks have ended; dropping the receiver ends the subscription. For
    /// each task on an unreachable node a `Warning` is sent; the logs of the others continue.
    async fn subscribe(
        &self,
        tasks: Vec<TaskId>,
        options: ServiceLogOptions,
    ) -> Result<mpsc::Receiver<LogItem>, LogError>;
}
