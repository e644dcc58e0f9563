//! `swarm service logs`: prints the daemon's log stream, prefixing each line with the name of its task.
//!
//! The stream of a service with a TTY is raw instead of multiplexed.
//!
//! `--raw` prints the bytes that the tasks wrote, and adds a newline only where another task's output would continue a line.
//! With a filter, or for several services, the last line gets one too. A line appears once it is complete, or its task has
//! ended.

mod request;
mod search;

use std::collections::BTreeMap;

use anyhow::{Context, bail};
use clap::Args;
use futures::future::select_all;
#[cfg(any(test, feature = "test-util"))]
use swarm_client::log_frames::FrameDecoder;
use swarm_client::log_frames::{LogFrame, TaskLogLine, Timestamps};
use swarm_client::{combine_failures, is_not_found};
use swarm_domain::container::auxiliary::LABEL_CONTAINER;
use swarm_domain::task::log_lines::ContainerLogLine;
use swarm_domain::text::pattern::SearchPattern;
use swarm_values::UsageError;

use self::request::{LogRequest, OpenLogSource};
use self::search::LogAttributes;
use crate::command_context::CommandContext;
use crate::os;
use crate::task::tasks::ServiceAndNodeNameCache;
use crate::text::units;

/// The arguments of `swarm service logs`, which prints the logs of a service or task.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm service logs web
  swarm service logs --follow --tail 20 web
  swarm service logs --since 10m --timestamps web
  swarm service logs --since 2h --until 1h --grep '(?i)error|timeout' web
  swarm service logs web.1/shipper          one sidecar or init container
  swarm service logs --previous web.1       the task before the current one")]
pub(crate) struct ServiceLogsArgs {
    /// Service or task, by name or ID, optionally followed by /CONTAINER
    #[arg(value_name = "SERVICE|TASK")]
    target: String,
    #[command(flatten)]
    flags: LogFlags,
}

/// The flags that select and format log lines.
#[derive(Args, Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "one per flag")]
pub(crate) struct LogFlags {
    /// Follow log output
    #[arg(short, long)]
    follow: bool,
    /// Show logs since timestamp (e.g. 2026-01-02T13:23:37Z, UTC without a zone) or relative (e.g. 42m for 42 minutes)
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Show logs until timestamp (as for --since)
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Only show lines that match a regular expression; start it with (?i) to ignore case
    #[arg(long, value_name = "REGEX", allow_hyphen_values = true)]
    grep: Option<SearchPattern>,
    /// Only show the logs of this sidecar or init container, or of the main container with 'main'
    #[arg(short, long, value_name = "NAME")]
    container: Option<String>,
    /// Show the logs of each replica's previous task, such as the one that crashed last
    #[arg(short, long, conflicts_with = "follow")]
    previous: bool,
    /// Number of lines to show from the end of each task's logs, counted after --grep and --until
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

impl ServiceLogsArgs {
    /// Prints log lines until the stream ends or the user presses Ctrl-C.
    pub(crate) async fn run(mut self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let mut target = self.target.as_str();
        if let Some((task, container)) = target.split_once('/') {
            if self.flags.container.replace(container.to_owned()).is_some() {
                bail!(UsageError(format!("{target} already names a container: omit --container")));
            }
            target = task;
        }
        self.flags.print(ctx, &[target.to_owned()]).await
    }
}

impl LogFlags {
    /// Prints log lines of services or tasks until all streams end or the user presses Ctrl-C.
    pub(crate) async fn print(
        &self,
        ctx: &mut CommandContext,
        targets: &[String],
    ) -> anyhow::Result<()> {
        let request = LogRequest::new(self)?;
        let mut open = request.open_all(&ctx.client, targets).await?;
        let most = open.iter().map(|it| it.source.replicas).max().unwrap_or(1);
        let mut prefixes = LogPrefixCache {
            names: if self.no_resolve {
                ServiceAndNodeNameCache::non_resolving(ctx.client.clone())
            } else {
                ServiceAndNodeNameCache::resolving(ctx.client.clone())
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
            // The other services of a stack are still read when the logs of one are incomplete.
            let failure = match bytes {
                Some(bytes) if one.source.terminal && one.search.is_none() => {
                    ctx.out.bytes(&bytes)?;
                    continue;
                }
                Some(bytes) => {
                    one.frames.add(&bytes);
                    let Some(failure) = self.print_frames(ctx, &mut prefixes, one).await? else {
                        continue;
                    };
                    Some(failure)
                }
                None if one.source.terminal && one.frames.end().is_err() => {
                    one.frames.add(b"\n");
                    self.print_frames(ctx, &mut prefixes, one).await?
                }
                None => one.frames.end().map(|()| None)?,
            };
            failures.extend(failure);
            let mut ended = open.remove(index);
            ended.search.iter_mut().for_each(search::LogSearch::finish);
            self.print_selected(ctx, &mut prefixes, &mut ended, None).await?;
            open.extend(ended.into_followed(&ctx.client).await?);
        }
        failures.dedup();
        combine_failures(&failures)
    }

    /// Prints all complete frames that have been received from a log stream. Returns the daemon's error if it reported
    /// that the stream is incomplete.
    async fn print_frames(
        &self,
        ctx: &mut CommandContext,
        prefixes: &mut LogPrefixCache,
        log: &mut OpenLogSource,
    ) -> anyhow::Result<Option<String>> {
        loop {
            let next = if log.source.terminal {
                Ok(log.frames.next_line())
            } else {
                log.frames.next_frame()
            };
            match (next, &mut log.search) {
                (Ok(Some(frame)), None) if log.has_details => {
                    self.print_frame(ctx, prefixes, &frame).await?
                }
                (Ok(Some(frame)), None) => write_to_stream(ctx, frame.stream, &frame.payload)?,
                (Ok(Some(frame)), Some(search)) => {
                    let warning = search.push(&frame)?;
                    self.print_selected(ctx, prefixes, log, warning).await?;
                }
                (Ok(None), _) => return Ok(None),
                (Err(error), _) => return Ok(Some(format!("{error:#}"))),
            }
        }
    }

    /// Prints the log lines that have passed the filters (such as `--grep`) so far, and then the given warning about
    /// missing output, if there is one.
    async fn print_selected(
        &self,
        ctx: &mut CommandContext,
        prefixes: &mut LogPrefixCache,
        log: &mut OpenLogSource,
        mut warning: Option<ContainerLogLine<LogAttributes>>,
    ) -> anyhow::Result<()> {
        let Some(search) = &mut log.search else { return Ok(()) };
        while let Some(found) = search.pop().or_else(|| warning.take()) {
            let time = self.timestamps.then(|| found.at.to_string());
            let line =
                TaskLogLine { time: time.as_deref(), attributes: found.task, message: &found.data };
            let prefixes = (!self.raw && !log.source.terminal).then_some(&mut *prefixes);
            let text = self.format_line(ctx, prefixes, &line).await?;
            if found.is_stderr { ctx.out.error_bytes(&text)? } else { ctx.out.bytes(&text)? }
        }
        Ok(())
    }

    async fn print_frame(
        &self,
        ctx: &mut CommandContext,
        prefixes: &mut LogPrefixCache,
        frame: &LogFrame,
    ) -> anyhow::Result<()> {
        let times = if self.timestamps { Timestamps::Present } else { Timestamps::Absent };
        let line = TaskLogLine::parse(&frame.payload, times)?;
        let text = self.format_line(ctx, (!self.raw).then_some(prefixes), &line).await?;
        write_to_stream(ctx, frame.stream, &text)
    }

    /// Formats a log line for output. The line is prefixed with its timestamp if it has one, and with its task's name
    /// unless `prefixes`, the cache of task names, is `None`.
    async fn format_line(
        &self,
        ctx: &CommandContext,
        prefixes: Option<&mut LogPrefixCache>,
        line: &TaskLogLine<'_>,
    ) -> anyhow::Result<Vec<u8>> {
        let mut text = line.time.map(|time| format!("{time} ")).unwrap_or_default();
        if let Some(prefixes) = prefixes {
            text.push_str(&prefixes.of(ctx, &line.attributes, self).await?);
            text.push_str("    | ");
            if self.details {
                text.push_str(&line.details());
                text.push(' ');
            }
        }
        Ok([text.as_bytes(), line.message].concat())
    }
}

fn write_to_stream(ctx: &mut CommandContext, stream: u8, text: &[u8]) -> anyhow::Result<()> {
    match stream {
        2 => ctx.out.error_bytes(text)?,
        _ => ctx.out.bytes(text)?,
    }
    Ok(())
}

/// Parses a log stream with timestamps and attributes in small chunks, and returns its messages. Used by the fuzz tests.
#[cfg(any(test, feature = "test-util"))]
pub(crate) fn messages(stream: &[u8]) -> Vec<Vec<u8>> {
    let (mut frames, mut found) = (FrameDecoder::default(), Vec::new());
    for piece in stream.chunks(7) {
        frames.add(piece);
        while let Ok(Some(frame)) = frames.next_frame() {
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
        ctx: &CommandContext,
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
        let found = ctx.client.inspect_task(task).await;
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
