//! Encodes log items for Docker's clients. A newline is added only where the output of another task would continue a line.

use axum::body::Bytes;
use swarm_domain::container::auxiliary::LABEL_CONTAINER;
use swarm_domain::{ServiceId, TaskId, Timestamp};

use super::frame;
use crate::logs::source::{LogItem, LogStream};

/// The format in which log output is sent to the client.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogEncoding {
    pub(super) terminal: bool,
    pub(super) timestamps: bool,
    pub(super) details: bool,
}

/// The encoder of one response.
#[derive(Debug)]
pub(super) struct LogEncoder {
    pub(super) format: LogEncoding,
    /// The task, container, stream and time of the line without a newline that the client got last on each of its two streams.
    unfinished: [Option<(TaskId, String, LogStream, Timestamp)>; 2],
}

impl LogEncoder {
    pub(super) const fn new(format: LogEncoding) -> Self {
        Self { format, unfinished: [None, None] }
    }

    /// Encodes an item in Docker's multiplexed stream format, or as raw bytes if the container has a TTY.
    pub(super) fn encode(&mut self, item: &LogItem, service: Option<ServiceId>) -> Bytes {
        let format = self.format;
        let is_stderr = item.stream != LogStream::Stdout && !format.terminal;
        let own = (item.task, item.container.clone(), item.stream, item.at);
        let before = self.unfinished[usize::from(is_stderr)].take();
        let is_continuation = before.as_ref() == Some(&own);
        let mut line = if is_continuation { Vec::new() } else { prefix(item, service, format) };
        line.extend_from_slice(&item.data);
        match line.last() {
            Some(b'\n') => {}
            // Clients put the task's name before each frame that has details.
            _ if format.details => line.push(b'\n'),
            _ => self.unfinished[usize::from(is_stderr)] = Some(own),
        }
        let framed = |text: Vec<u8>| {
            if format.terminal { text.into() } else { frame(1 + u8::from(is_stderr), &text) }
        };
        if before.is_some() && !is_continuation {
            return [framed(vec![b'\n']), framed(line)].concat().into();
        }
        framed(line)
    }
}

fn prefix(item: &LogItem, service: Option<ServiceId>, format: LogEncoding) -> Vec<u8> {
    let mut line = Vec::with_capacity(item.data.len() + 160);
    if format.timestamps {
        line.extend_from_slice(format!("{} ", item.at).as_bytes());
    }
    if format.details {
        let service = service.map(|service| service.to_string()).unwrap_or_default();
        let container = match item.container.as_str() {
            "" => String::new(),
            name => format!(",{LABEL_CONTAINER}={name}"),
        };
        let details = format!(
            "com.docker.swarm.node.id={},com.docker.swarm.service.id={service},com.docker.swarm.task.id={}{container} ",
            item.node, item.task
        );
        line.extend_from_slice(details.as_bytes());
    }
    if item.stream == LogStream::Warning {
        line.extend_from_slice(b"warning: ");
    }
    line
}
