//! Resolves the services and tasks whose logs are read, and opens their log streams.

use std::collections::BTreeMap;

use anyhow::{Context as _, anyhow, bail};
use swarm_client::engine_api::logs::{LogQuery, LogSourceKind};
use swarm_client::log_frames::FrameDecoder;
use swarm_client::{Client, ResponseStream, is_not_found};
use swarm_domain::Timestamp;
use swarm_domain::container::auxiliary::AuxiliarySpec;
use swarm_domain::task::log_filter::{FILTER_APPLIED_HEADER, LogFilter, container_named};
use swarm_values::UsageError;

use super::LogFlags;
use super::search::{LogAttributes, LogSearch};
use crate::monitoring::events::unix_time;
use crate::os;

/// The service or task whose logs are read.
pub(super) struct LogSource {
    kind: LogSourceKind,
    /// The identifier of the service or task whose logs are read: the service's ID, or the task's name or ID as the user
    /// gave it. The manager resolves a replica's name such as `web.1`.
    id: String,
    pub(super) terminal: bool,
    pub(super) replicas: u64,
    auxiliaries: Vec<AuxiliarySpec>,
}

/// A service or task whose log stream is open, with the decoder for the stream's frames.
pub(super) struct OpenLogSource {
    pub(super) source: LogSource,
    pub(super) stream: ResponseStream,
    pub(super) frames: FrameDecoder,
    /// Whether each line begins with its task's attributes.
    pub(super) has_details: bool,
    /// The client-side filter for the lines of this log stream; `None` if the user gave no filter, such as `--grep`.
    pub(super) search: Option<LogSearch>,
    /// The second log request, which streams new lines for `--follow`. It is sent once the current stream has returned
    /// the last matching lines for `--tail`.
    next: Option<LogRequest>,
}

/// A request for logs: the query parameters for the daemon, and the same conditions as a line filter that the client can
/// apply itself.
#[derive(Clone, Debug)]
pub(super) struct LogRequest {
    query: LogQuery,
    filter: LogFilter,
}

impl LogRequest {
    /// Validates the flags of a `logs` command and converts them to a log request.
    pub(super) fn new(flags: &LogFlags) -> anyhow::Result<Self> {
        if flags.raw && flags.details {
            bail!(UsageError("--raw and --details cannot be used together".to_owned()));
        }
        let now = os::now();
        let time =
            |text: &Option<String>| text.as_deref().map(|text| unix_time(text, now)).transpose();
        let (since, until) = (time(&flags.since)?, time(&flags.until)?);
        let end = until.as_deref().map(parse_unix_time).transpose()?;
        if let Some(end) = end
            && since.as_deref().map(parse_unix_time).transpose()?.is_some_and(|start| start > end)
        {
            bail!(UsageError(
                "--until is earlier than --since: a relative time such as 10m means 10 minutes ago"
                    .to_owned()
            ));
        }
        let mut query = LogQuery {
            tail: flags.tail.clone(),
            details: !flags.raw,
            follow: flags.follow && end.is_none_or(|end| end > now),
            timestamps: flags.timestamps,
            since,
            until,
            grep: flags.grep.as_ref().map(|it| it.as_str().to_owned()),
            container: flags.container.clone(),
            last: None,
            previous: flags.previous,
        };
        // The engine counts `tail` before any filter.
        if flags.grep.is_some() || end.is_some() {
            query.last = flags.tail.parse().ok().filter(|count| *count > 0);
            if query.last.is_some() {
                "all".clone_into(&mut query.tail);
            }
        }
        let filter = LogFilter {
            pattern: flags.grep.clone(),
            until: end,
            container: None,
            last: query.last,
        };
        Ok(Self { query, filter })
    }

    /// Opens a log stream for each named service or task. Those that lack the container selected by `--container`, or a
    /// previous task for `--previous`, are skipped, unless that leaves none.
    pub(super) async fn open_all(
        &self,
        client: &Client,
        targets: &[String],
    ) -> anyhow::Result<Vec<OpenLogSource>> {
        let (mut open, mut skipped) = (Vec::new(), Vec::new());
        for target in targets {
            let source = resolve(client, target).await?;
            let mut request = self.clone();
            // With details, the manager ends every line, so that another service's output cannot continue it.
            request.query.details |= targets.len() > 1;
            match self
                .query
                .container
                .as_ref()
                .map(|name| container_named(name, &source.auxiliaries))
                .transpose()
            {
                Ok(container) => request.filter.container = container,
                Err(reason) => {
                    skipped.push((source.auxiliaries.len(), anyhow!(reason)));
                    continue;
                }
            }
            match request.open(client, source, BTreeMap::new()).await {
                Ok(one) => open.push(one),
                Err(error) if self.query.previous && is_not_found(&error) => {
                    skipped.push((usize::MAX, error))
                }
                Err(error) => return Err(error),
            }
        }
        match skipped.into_iter().max_by_key(|(relevance, _)| *relevance) {
            Some((_, error)) if open.is_empty() => Err(error),
            _ => Ok(open),
        }
    }

    async fn open(
        mut self,
        client: &Client,
        source: LogSource,
        printed: BTreeMap<LogAttributes, Timestamp>,
    ) -> anyhow::Result<OpenLogSource> {
        let is_filtered = self.filter != LogFilter::default();
        // TTY output is printed unchanged, since it has no separate lines to prefix.
        self.query.details = is_filtered || self.query.details && !source.terminal;
        self.query.timestamps |= is_filtered;
        let mut next = None;
        if self.query.follow && self.query.last.is_some() {
            let query = LogQuery { last: None, ..self.query.clone() };
            next = Some(Self { query, filter: LogFilter { last: None, ..self.filter.clone() } });
            self.query.follow = false;
        }
        let stream = client.stream_logs(source.kind, &source.id, &self.query).await?;
        if (is_filtered || self.query.previous)
            && !stream.headers.contains_key(FILTER_APPLIED_HEADER)
        {
            bail!(
                "the manager cannot select log lines: leave out the filters, or see `swarm upgrade`"
            );
        }
        let search = is_filtered.then(|| LogSearch::new(&self.filter, printed));
        Ok(OpenLogSource {
            source,
            stream,
            frames: FrameDecoder::default(),
            has_details: self.query.details,
            search,
            next,
        })
    }
}

impl OpenLogSource {
    /// Opens a second log stream for `--follow`, after this stream has returned the last matching lines for `--tail`.
    /// Returns `None` without `--follow`. The second stream starts at the beginning of the log, and lines that were
    /// already returned are skipped, so no clocks are compared and no line is lost between the two streams.
    pub(super) async fn into_followed(self, client: &Client) -> anyhow::Result<Option<Self>> {
        let (Some(next), Some(search)) = (self.next, self.search) else { return Ok(None) };
        Ok(Some(next.open(client, self.source, search.printed).await?))
    }
}

/// Parses Unix seconds with an optional fraction.
fn parse_unix_time(text: &str) -> anyhow::Result<Timestamp> {
    let time = Timestamp::from_unix_text(text);
    time.with_context(|| {
        UsageError(format!("invalid time {text:?}: expected Unix seconds such as 1767225600"))
    })
}

/// Resolves a name or ID to a service or task.
async fn resolve(client: &Client, target: &str) -> anyhow::Result<LogSource> {
    match client.inspect_service(target).await {
        Ok(service) => Ok(LogSource {
            kind: LogSourceKind::Service,
            terminal: service.spec.task_template.container_spec.tty,
            replicas: service.spec.mode.slots().unwrap_or(1),
            auxiliaries: service.spec.task_template.companions,
            id: service.id,
        }),
        Err(error) if is_not_found(&error) => {
            let task = client.inspect_task(target).await.map_err(|error| {
                if is_not_found(&error) {
                    anyhow!("no such task or service: {target}")
                } else {
                    error
                }
            })?;
            Ok(LogSource {
                kind: LogSourceKind::Task,
                id: target.to_owned(),
                terminal: task.spec.container_spec.tty,
                replicas: task.slot.unwrap_or(1),
                auxiliaries: task.spec.companions,
            })
        }
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(line: &str) -> anyhow::Result<LogRequest> {
        #[derive(clap::Parser)]
        struct LogsCommand {
            #[command(flatten)]
            flags: LogFlags,
        }
        LogRequest::new(&<LogsCommand as clap::Parser>::try_parse_from(line.split(' '))?.flags)
    }

    #[test]
    fn tail_counts_the_selected_lines() {
        let counts = |line| request(line).map(|it| (it.query.tail, it.query.last)).unwrap();
        assert_eq!(counts("logs -n 5 -c proxy"), ("5".to_owned(), None));
        assert_eq!(counts("logs -n 5 --grep a"), ("all".to_owned(), Some(5)));
        assert_eq!(counts("logs -n 5 --until 1h"), ("all".to_owned(), Some(5)));
        assert_eq!(counts("logs -n 0 --grep a -f"), ("0".to_owned(), None));
        assert!(!request("logs -f --until 1h").unwrap().query.follow);
        for line in
            ["logs --grep a(", "logs --since 1h --until 2h", "logs --until soon", "logs -p -f"]
        {
            assert!(request(line).is_err(), "{line}");
        }
    }
}
