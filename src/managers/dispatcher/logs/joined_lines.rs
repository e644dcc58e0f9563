//! Joins the parts of long lines in the agents' messages, before the lines of several tasks are merged.

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use swarm_domain::Timestamp;
use swarm_domain::task::log_lines::{ContainerLogLine, LogLineJoiner};
use swarm_wire::node::LogMessage;

/// Returns the same messages with whole lines. The beginning of a line is dropped if its stream is interrupted, since the next
/// subscription reads it again.
pub(super) fn joined_lines(
    messages: impl Stream<Item = LogMessage> + Unpin,
) -> impl Stream<Item = LogMessage> + Unpin {
    let mut joiner = LogLineJoiner::<(Bytes, Bytes)>::default();
    messages.flat_map(move |message| {
        let (lines, notice) = if message.end {
            (joiner.finish(|(task, _)| *task == message.task), Some(message))
        } else if message.at == 0 && message.data.is_empty() {
            (Vec::new(), Some(message))
        } else {
            let LogMessage { task, node, container, stderr, at, data, .. } = message;
            let part = ContainerLogLine {
                task: (task, node),
                container,
                is_stderr: stderr,
                at: Timestamp(at),
                data,
            };
            (joiner.push(part), None)
        };
        futures::stream::iter(lines.into_iter().map(to_message).chain(notice))
    })
}

fn to_message(line: ContainerLogLine<(Bytes, Bytes)>) -> LogMessage {
    let ContainerLogLine { task: (task, node), container, is_stderr, at, data } = line;
    LogMessage { task, node, container, stderr: is_stderr, at: at.0, data, ..LogMessage::default() }
}
