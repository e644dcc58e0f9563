//! Reads the last output of the task that has made a wait for a service fail.
//!
//! The output is read with the caller's own permissions. It is shown as a note and never becomes part of an error, because errors
//! are stored in the history of stacks and appear in alarms and events.

use std::time::Duration;

use swarm_domain::text::printable::printable_line;

use crate::engine_api::logs::{LogQuery, LogSourceKind};
use crate::filters::FilterArgs;
use crate::follow::ObservedServiceState;
use crate::log_frames::FrameDecoder;
use crate::reply::ApiTask;
use crate::{Client, os};

/// The number of lines that are shown.
const MAX_LINES: usize = 20;
/// The number of characters that are shown of each line.
const MAX_LINE_CHARS: usize = 500;
/// The number of bytes after which no more output is read.
const MAX_BYTES: usize = 1 << 20;
/// How long the client waits for the output, whose node may be unresponsive.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the last lines of a service's failed task under a heading. Returns `None` if there is no such task, if it has written
/// nothing, or if its logs are unavailable to the caller.
pub async fn of_failed_task(client: &Client, snapshot: &ObservedServiceState) -> Option<String> {
    let task = failed_task(client, snapshot).await?;
    let query = LogQuery { tail: MAX_LINES.to_string(), ..LogQuery::default() };
    let mut bytes = Vec::new();
    let read = async {
        let mut stream = client.stream_logs(LogSourceKind::Task, &task.id, &query).await.ok()?;
        while bytes.len() < MAX_BYTES {
            bytes.extend_from_slice(&stream.next().await.ok()??);
        }
        Some(())
    };
    os::timeout(READ_TIMEOUT, read).await;
    let spec = &snapshot.service.spec;
    if !spec.task_template.container_spec.tty {
        bytes = without_frames(&bytes);
    }
    let lines: Vec<&[u8]> = bytes.split_inclusive(|byte| *byte == b'\n').collect();
    // The prefix keeps a task from imitating the messages of the command.
    let quoted = |line: &&[u8]| format!("\n  | {}", printable_line(line, MAX_LINE_CHARS));
    let lines: String = lines[lines.len().saturating_sub(MAX_LINES)..].iter().map(quoted).collect();
    (!lines.is_empty()).then(|| format!("Last output of {}:{lines}", task.short_name(&spec.name)))
}

/// Returns the task that has stopped the service's update, or else the one that has ended last, unless that never started.
async fn failed_task(client: &Client, snapshot: &ObservedServiceState) -> Option<ApiTask> {
    let service = &snapshot.service;
    let mut named = None;
    if let Some(status) = &service.update_status {
        // After a rollback, this task is outdated and so not in the snapshot.
        let filters = FilterArgs::default().with("service", &service.id);
        let tasks = client.list_tasks(&filters).await.unwrap_or_default();
        named = tasks.into_iter().find(|task| status.message.contains(&task.id));
    }
    named.or_else(|| snapshot.last_ended_task.clone()).filter(|it| it.status.state != "rejected")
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
