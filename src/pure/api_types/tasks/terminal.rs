//! The messages of the WebSocket `GET /x/v1/tasks/{id}/terminal`, which runs a shell in a task's container.
//!
//! Binary messages carry the terminal's input and output. Text messages carry JSON: a [`TerminalRequest`] from the client,
//! a [`TerminalEvent`] from the daemon. Browsers cannot stop reading a WebSocket, so each side acknowledges the bytes that
//! it has processed, and sends more only within the flow control window.

use serde::{Deserialize, Serialize};

use crate::services::one_off::TerminalSize;

/// The maximum number of unacknowledged bytes in each direction of a terminal session.
pub const FLOW_CONTROL_WINDOW_BYTES: usize = 256 << 10;

/// A control message from the client of a terminal session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(tag = "Request", rename_all = "lowercase", rename_all_fields = "PascalCase")]
pub enum TerminalRequest {
    Resize(TerminalSize),
    /// Confirms that the client has displayed more bytes of the output.
    Acknowledge {
        bytes: usize,
    },
}

/// A control message from the daemon about a terminal session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "Event", rename_all = "lowercase", rename_all_fields = "PascalCase")]
pub enum TerminalEvent {
    /// The named shell runs and accepts input. `window` is the flow control window, in bytes.
    Started { shell: &'static str, window: usize },
    /// The daemon has passed more bytes of the input to the shell.
    Acknowledge { bytes: usize },
    /// The session is still open; scripts in a browser cannot see pings. The client answers by acknowledging 0 bytes.
    Heartbeat,
    /// The session has ended or could not start. This is the last message.
    Ended { reason: TerminalEndReason, message: String },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum TerminalEndReason {
    Exited,
    /// The container's image has neither `bash` nor `sh`.
    NoShell,
    /// The task has stopped or was removed.
    TaskStopped,
    NodeLost,
    /// The engine has refused the session, or the client has violated the protocol.
    Failed,
}
