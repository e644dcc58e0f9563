//! The messages of the stream `GET /x/v1/logs`, which has the merged logs of a stack, service or task.

use serde::{Deserialize, Serialize};

/// A message in the stream of `GET /x/v1/logs`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "Event", rename_all = "kebab-case", rename_all_fields = "PascalCase")]
pub enum LogEvent {
    Line(LogLineMessage),
    /// All lines that existed before the request have been sent. Without `follow`, this is the last message.
    BacklogEnd {
        /// Whether older lines were left out because of `tail`. A request with `until` returns them.
        has_older: bool,
        /// How many lines at the end of each container's log a request with `search` or `until` examines.
        scan_limit: u64,
    },
    /// The logs of the tasks on the named node are missing, because the node does not respond.
    NodeUnreachable {
        node: String,
        message: String,
    },
    /// The named node responds again, and the logs of its tasks continue.
    NodeReachable {
        node: String,
    },
    /// The log of the task with this ID, on the named node, could not be read to its end.
    OutputMissing {
        task: String,
        node: String,
        message: String,
    },
    /// The logs of some tasks are missing, because the request selects too many tasks.
    TooManyTasks {
        message: String,
    },
    /// A followed log has no more lines, for the given reason. A client must not reconnect.
    End {
        message: String,
    },
    /// A heartbeat that shows that the connection is alive. Unknown events of later releases are decoded as a heartbeat.
    #[serde(other)]
    Heartbeat,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct LogLineMessage {
    /// When the line was written, in RFC 3339 with nine fractional digits in UTC, so that times sort as text.
    pub time: String,
    /// The name of the task's service.
    pub service: String,
    /// The ID of the task.
    pub task: String,
    /// The replica number of the task; `None` in a global service.
    pub slot: Option<u32>,
    /// The name of the task's node.
    pub node: String,
    /// The sidecar or init container that wrote the line; empty for the main container.
    pub container: String,
    pub stream: OutputStreamName,
    /// The text without its line ending. Bytes that are not UTF-8 are replaced with U+FFFD.
    pub text: String,
    /// Whether the text is only the beginning of a long line.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub truncated: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OutputStreamName {
    Stdout,
    Stderr,
}
