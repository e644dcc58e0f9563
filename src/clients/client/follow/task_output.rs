//! Reads the last output of the task that has made a wait for a service fail.
//!
//! The output is read with the caller's own permissions.

use std::time::Duration;

use swarm_domain::service::verdict::{Symptom, Verdict};
use swarm_domain::text::printable::printable_line;

use crate::engine_api::logs::{LogQuery, LogSourceKind};
use crate::follow::ObservedServiceState;
use crate::log_frames::FrameDecoder;
use crate::{Client, os};

/// The number of lines that are shown.
const MAX_LINES: usize = 20;
/// The number of characters that are shown of each line.
const MAX_LINE_CHARS: usize = 500;
/// The number of bytes after which no more output is read.
const MAX_BYTES: usize = 1 << 20;
/// How long the client waits for the output, whose node may be unresponsive.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// The last lines of a task, without what could control a terminal.
#[derive(Clone, Debug, Default)]
pub struct TaskOutput {
    /// The task's replica, such as `web.2`.
    name: String,
    pub lines: Vec<String>,
}

impl TaskOutput {
    /// Reads the output of the task that a verdict names, or else of the one that has ended last. There are no lines if there is
    /// no such task, or if its logs are unavailable to the caller.
    pub async fn read(client: &Client, snapshot: &ObservedServiceState, verdict: &Verdict) -> Self {
        let spec = &snapshot.service.spec;
        let task = match (&verdict.task, &snapshot.last_ended_task) {
            (Some(task), _) if task.symptom != Symptom::NotStarted => {
                Some((task.id.to_string(), task.name.clone()))
            }
            (None, Some(task)) if task.status.state != "rejected" => {
                Some((task.id.clone(), task.short_name(&spec.name)))
            }
            _ => None,
        };
        let Some((id, name)) = task else { return Self::default() };
        let query = LogQuery { tail: MAX_LINES.to_string(), ..LogQuery::default() };
        let mut bytes = Vec::new();
        let read = async {
            let mut stream = client.stream_logs(LogSourceKind::Task, &id, &query).await.ok()?;
            while bytes.len() < MAX_BYTES {
                bytes.extend_from_slice(&stream.next().await.ok()??);
            }
            Some(())
        };
        os::timeout(READ_TIMEOUT, read).await;
        if !spec.task_template.container_spec.tty {
            bytes = without_frames(&bytes);
        }
        let lines: Vec<&[u8]> = bytes.split_inclusive(|byte| *byte == b'\n').collect();
        let last = lines[lines.len().saturating_sub(MAX_LINES)..].iter();
        Self { name, lines: last.map(|line| printable_line(line, MAX_LINE_CHARS)).collect() }
    }

    /// Returns the lines under a heading; `None` if there are none.
    pub fn note(&self) -> Option<String> {
        // The prefix keeps a task from imitating the messages of the command.
        let lines = self.lines.join("\n  | ");
        (!self.lines.is_empty()).then(|| format!("Last output of {}:\n  | {lines}", self.name))
    }
}

/// Returns the lines of a multiplexed log stream, up to its end or its first error.
fn without_frames(stream: &[u8]) -> Vec<u8> {
    let (mut decoder, mut lines) = (FrameDecoder::default(), Vec::new());
    decoder.add(stream);
    while let Ok(Some(frame)) = decoder.next_frame() {
        lines.extend_from_slice(frame.payload.strip_suffix(b"\n").unwrap_or(&frame.payload));
        lines.push(b'\n');
    }
    lines
}
