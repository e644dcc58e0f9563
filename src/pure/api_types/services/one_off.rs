//! The request and the messages of `POST /x/v1/services/{id}/run`, which runs a one-off task.
//!
//! After the connection is upgraded, both sides send Docker's multiplexed frames. Stream 0 carries standard input, and an
//! empty frame ends it; streams 1 and 2 carry the output. [`CONTROL_STREAM`] carries JSON: a [`TerminalSize`] from the
//! client, a [`OneOffEvent`] from the daemon. Closing the connection stops and removes the task.

use serde::{Deserialize, Serialize};

/// The stream ID of the frames that carry standard input on the client connection of a one-off task.
pub const STDIN_STREAM: u8 = 0;
/// The stream ID of the frames that carry JSON control messages on the client connection of a one-off task.
pub const CONTROL_STREAM: u8 = 4;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct RunOneOffRequest {
    /// The service replica on which the one-off task is based: the replica's number, or for a global service the
    /// replica's node.
    pub slot: Option<String>,
    /// The command and its arguments.
    pub cmd: Vec<String>,
    /// The program that replaces the image's entrypoint; empty for none.
    pub entrypoint: Option<String>,
    /// Additional environment variables, as `NAME=VALUE`.
    pub env: Vec<String>,
    /// The user that the one-off task runs as; `None` to use the service's user.
    pub user: Option<String>,
    /// The working directory of the one-off task; `None` to use the service's working directory.
    pub working_dir: Option<String>,
    /// Whether the command gets a terminal.
    pub tty: bool,
    /// Whether the one-off task runs without the service's init containers and sidecars.
    pub no_deps: bool,
}

/// The size of a terminal, in characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct TerminalSize {
    pub height: u16,
    pub width: u16,
}

/// A message from the daemon about a one-off task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "Event", rename_all = "lowercase", rename_all_fields = "PascalCase")]
pub enum OneOffEvent {
    /// The task cannot start yet, for the given reason.
    Waiting { reason: String },
    /// The client is attached to the named task, which starts on the named node. The client may now send input.
    Started { task: String, node: String },
    /// The command has exited with this status, and all of its output has been sent.
    Exited { status: i64 },
    /// The task did not start, or was stopped before the command ended.
    Failed { message: String },
    /// A heartbeat that shows that the connection is alive. Clients also decode unknown event types from later releases
    /// as a heartbeat.
    #[serde(other)]
    Heartbeat,
}
