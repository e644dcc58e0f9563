//! `swarm service logs`: prints the daemon's log stream, prefixing each line with the name of its task.
//!
//! The stream of a service with a TTY is raw instead of multiplexed.

use std::collections::BTreeMap;

use anyhow::{Context, bail};
use clap::Args;
use futures::future::select_all;

use crate::cli::events::unix_time;
use crate::cli::os;
use crate::cli::shell::Shell;
use crate::cli::tasks::ServiceAndNodeNameCache;
use crate::cli::text::units;
use crate::client::engine_api::logs::{LogQuery, LogSourceKind};
use crate::client::log_frames::{FrameDecoder, LogFrame, TaskLogLine, Timestamps};
use crate::client::{ResponseStream, combine_failures, is_not_found};
use crate::domain::container::auxiliary::LABEL_CONTAINER;
use crate::values::UsageError;

/// The arguments of `swarm service logs`, which prints the logs of a service or task.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm service logs web
  swarm service logs --follow --tail 20 web
  swarm service logs --since 10m --timestamps web")]
pub(crate) struct ServiceLogsArgs {
    /// Service name or ID, or task ID
    #[arg(value_name = "SERVICE|TASK")]
    target: String,
    #[command(flatten)]
    flags: LogFlags,
}

/// The flags that select and format log lines.
#[derive(Args, Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "one per flag")]
pub(in crate::cli) struct LogFlags {
    /// Follow log output
    #[arg(short, long)]
    follow: bool,
    /// Show logs since timestamp (e.g. 2026-01-02T13:23:37Z, UTC without a zone) or relative (e.g. 42m for 42 minutes)
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Number of lines to show from the end of each task's logs
    #[arg(short = 'n', long, value_name = "COUNT", default_value = "all", value_parser = tail)]
    tail: String,
    /// Show timestamps
    #[arg(short, long)]
    timestamps: bool,
    /// Show extra details provided to logs
    #[arg(long)]
    details: bool,
    /// Do not map IDs to names
    #[arg(long)]
    no_resolve: bool,
    /// Do not neatly format logs
    #[arg(long)]
    raw: bool,
    /// Do not include task IDs
    #[arg(long)]
    no_task_ids: bool,
    /// Do not truncate output
    #[arg(long)]
    no_trunc: bool,
}

/// Validates the value of `--tail`.
fn tail(text: &str) -> Result<String, &'static str> {
    let is_known = text == "all" || text.parse::<u64>().is_ok();
    if is_known { Ok(text.to_owned()) } else { Err("expected a number or 'all'") }
}

/// The service or task whose logs are read.
struct LogSource {
    kind: LogSourceKind,
    id: String,
    terminal: bool,
    replicas: u64,
}

impl ServiceLogsArgs {
    /// Prints log lines until the stream ends or the user presses Ctrl-C.
    pub(crate) async fn run(self, shell: &mut Shell) -> anyhow::Result<()> {
        self.flags.print(shell, &[self.target]).await
    }
}

/// A service or task whose log stream is open, with the decoder for the stream's frames.
struct OpenLogSource {
    source: LogSource,
    stream: ResponseStream,
    frames: FrameDecoder,
}

impl LogFlags {
    /// Prints log lines of services or tasks until all streams end or the user presses Ctrl-C.
    pub(in crate::cli) async fn print(
        &self,
        shell: &mut Shell,
        targets: &[String],
    ) -> anyhow::Result<()> {
        let mut open = Vec::new();
        for target in targets {
            let source = source(shell, target).await?;
            let stream =
                shell.client.stream_logs(source.kind, &source.id, &self.query(&source)?).await?;
            open.push(OpenLogSource { source, stream, frames: FrameDecoder::default() });
        }
        let most = open.iter().map(|it| it.source.replicas).max().unwrap_or(1);
        let mut prefixes = LogPrefixCache {
            names: if self.no_resolve {
                ServiceAndNodeNameCache::non_resolving(shell.client.clone())
            } else {
                ServiceAndNodeNameCache::resolving(shell.client.clone())
            },
            digits: most.max(1).to_string().len(),
            known: BTreeMap::new(),
        };
        // One signal listener serves the whole loop, since a Ctrl-C between two listeners would be lost.
        let mut interrupted = std::pin::pin!(os::interrupted());
        let mut failures = Vec::new();
        while !open.is_empty() {
            let next = select_all(open.iter_mut().map(|it| Box::pin(it.stream.next())));
            let (bytes, index) = tokio::select! {
                biased;
                () = &mut interrupted => return Ok(()),
                (bytes, index, _) = next => (bytes?, index),
            };
            let one = &mut open[index];
            let Some(bytes) = bytes else {
                one.frames.end()?;
                open.remove(index);
                continue;
            };
            if one.source.terminal {
                shell.out.bytes(&bytes)?;
                continue;
            }
            one.frames.add(&bytes);
            // The other services of a stack are still read when the logs of one are incomplete.
            if let Some(failure) = self.print_frames(shell, &mut prefixes, &mut one.frames).await? {
                failures.push(failure);
                open.remove(index);
            }
        }
        failures.dedup();
        combine_failures(&failures)
    }

    /// Prints all complete frames that have been received from a log stream. Returns the daemon's error if it reported
    /// that the stream is incomplete.
    async fn print_frames(
        &self,
        shell: &mut Shell,
        prefixes: &mut LogPrefixCache,
        frames: &mut FrameDecoder,
    ) -> anyhow::Result<Option<String>> {
        loop {
            match frames.next() {
                Ok(Some(frame)) => self.print_frame(shell, prefixes, &frame).await?,
                Ok(None) => return Ok(None),
                Err(error) => return Ok(Some(format!("{error:#}"))),
            }
        }
    }

    fn query(&self, source: &LogSource) -> anyhow::Result<LogQuery> {
        if self.raw && self.details {
            bail!(UsageError("--raw and --details cannot be used together".to_owned()));
        }
        Ok(LogQuery {
            tail: self.tail.clone(),
            // TTY output is printed unchanged, since it has no separate lines to prefix.
            details: !self.raw && !source.terminal,
            follow: self.follow,
            timestamps: self.timestamps,
            since: self.since.as_deref().map(|since| unix_time(since, os::now())).transpose()?,
        })
    }

    const fn times(&self) -> Timestamps {
        if self.timestamps { Timestamps::Present } else { Timestamps::Absent }
    }

    async fn print_frame(
        &self,
        shell: &mut Shell,
        prefixes: &mut LogPrefixCache,
        frame: &LogFrame,
    ) -> anyhow::Result<()> {
        let text = if self.raw {
            frame.payload.clone()
        } else {
            let line = TaskLogLine::parse(&frame.payload, self.times())?;
            let prefix = prefixes.of(shell, &line.attributes, self).await?;
            let mut text = Vec::new();
            if let Some(time) = line.time {
                text.extend_from_slice(time.as_bytes());
                text.push(b' ');
            }
            text.extend_from_slice(prefix.as_bytes());
            text.extend_from_slice(b"    | ");
            if self.details {
                text.extend_from_slice(line.details().as_bytes());
                text.push(b' ');
            }
            text.extend_from_slice(line.message);
            text
        };
        match frame.stream {
            2 => shell.out.error_bytes(&text)?,
            _ => shell.out.bytes(&text)?,
        }
        Ok(())
    }
}

/// Resolves a name or ID to a service or task.
async fn source(shell: &Shell, target: &str) -> anyhow::Result<LogSource> {
    match shell.client.inspect_service(target).await {
        Ok(service) => Ok(LogSource {
            kind: LogSourceKind::Service,
            terminal: service.spec.task_template.container_spec.tty,
            replicas: service.spec.mode.slots().unwrap_or(1),
            id: service.id,
        }),
        Err(error) if is_not_found(&error) => {
            let task = shell.client.inspect_task(target).await.map_err(|error| {
                if is_not_found(&error) {
                    anyhow::anyhow!("no such task or service: {target}")
                } else {
                    error
                }
            })?;

            Ok(LogSource {
                kind: LogSourceKind::Task,
                id: task.id,
                terminal: task.spec.container_spec.tty,
                replicas: task.slot.unwrap_or(1),
            })
        }
        Err(error) => Err(error),
    }
}

/// Parses a log stream with timestamps and attributes in small chunks, and returns its messages. Used by the fuzz tests.
#[cfg(test)]
pub(in crate::cli) fn messages(stream: &[u8]) -> Vec<Vec<u8>> {
    let (mut frames, mut found) = (FrameDecoder::default(), Vec::new());
    for piece in stream.chunks(7) {
        frames.add(piece);
        while let Ok(Some(frame)) = frames.next() {
            if let Ok(line) = TaskLogLine::parse(&frame.payload, Timestamps::Present) {
                line.details();
                found.push(line.message.to_vec());
            }
        }
    }
    found
}

/// A cache of the task name prefixes of log lines, each looked up on the daemon once.
struct LogPrefixCache {
    names: ServiceAndNodeNameCache,
    /// The number of digits of the highest slot number. Task names are padded to this width so that log lines align.
    digits: usize,
    known: BTreeMap<String, String>,
}

impl LogPrefixCache {
    async fn of(
        &mut self,
        shell: &Shell,
        attributes: &BTreeMap<String, String>,
        flags: &LogFlags,
    ) -> anyhow::Result<String> {
        let attribute = |name: &str| {
            let key = format!("com.docker.swarm.{name}");
            attributes.get(&key).with_context(|| format!("missing {key} in a log message"))
        };
        let (task, service, node) =
            (attribute("task.id")?, attribute("service.id")?, attribute("node.id")?);
        let container_suffix = attributes.get(LABEL_CONTAINER).map(|name| format!("/{name}"));
        let key = format!("{task}{}", container_suffix.as_deref().unwrap_or_default());
        if let Some(prefix) = self.known.get(&key) {
            return Ok(prefix.clone());
        }
        let found = shell.client.inspect_task(task).await;
        let slot = match &found {
            Ok(found) => found.slot(),
            Err(error) if is_not_found(error) => 0,
            Err(_) => return found.map(|_| String::new()),
        };
        let mut prefix = self.names.service(service).await?;
        if slot == 0 {
            prefix.push_str(&format!(".{node}"));
        } else {
            prefix.push_str(&format!(".{slot}"));
        }
        prefix.extend(container_suffix);
        if !flags.no_task_ids {
            let id = if flags.no_trunc { task.as_str() } else { units::short_id(task) };
            prefix.push_str(&format!(".{id}"));
        }
        prefix.push_str(&format!("@{}", self.names.node(node).await?));
        if slot != 0 {
            let missing = self.digits.saturating_sub(slot.to_string().len());
            prefix.extend(std::iter::repeat_n(' ', missing));
        }
        self.known.insert(key, prefix.clone());
        Ok(prefix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tty_logs_are_requested_without_details() {
        #[derive(clap::Parser)]
        struct LogsCommand {
            #[command(flatten)]
            logs: ServiceLogsArgs,
        }
        let logs = <LogsCommand as clap::Parser>::parse_from(["logs", "web"]).logs;
        let asks_for_details = |terminal| {
            let source = LogSource {
                kind: LogSourceKind::Service,
                id: "web".to_owned(),
                terminal,
                replicas: 1,
            };
            logs.flags.query(&source).unwrap().details
        };
        assert!(asks_for_details(false) && !asks_for_details(true));
    }
}
