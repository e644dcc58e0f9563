//! `swarm events`: the events of the cluster, printed as they happen.

use anyhow::Context as _;
use clap::Args;
use serde_json::Value;
use swarm_client::filters::FilterArgs;
use swarm_client::reply;
use swarm_domain::Timestamp;
use swarm_domain::text::duration::DurationSyntax;
use swarm_template::{MissingFieldBehavior, Template};
use swarm_values::UsageError;

use crate::command_context::CommandContext;
use crate::os;
use crate::text::list::{FilterMatch, check_filters};
use crate::text::{rows, units};

const STREAM_ENDED_MESSAGE: &str = "the event stream ended: the daemon or the container engine stopped, or events were read \
     too slowly. Use --since to see the missed events";

/// The filter keys that `docker events` accepts. The CLI checks filters against this list, because the daemon ignores
/// unknown keys and a misspelled key would therefore match all events.
const FILTER_KEYS: [&str; 14] = [
    "config",
    "container",
    "daemon",
    "event",
    "image",
    "label",
    "network",
    "node",
    "plugin",
    "scope",
    "secret",
    "service",
    "type",
    "volume",
];

/// The arguments of `swarm events`, which streams the swarm's events.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm events                                     stream new events until Ctrl-C
  swarm events --since 10m --until 0s              show the events of the last ten minutes
  swarm events --filter type=service --format json")]
pub(crate) struct EventsArgs {
    /// Filter output based on conditions provided, such as type=service; may be repeated
    #[arg(short = 'f', long = "filter", value_name = "KEY=VALUE")]
    filters: Vec<String>,
    /// Output format: 'json', or a Go template such as '{{.Type}} {{.Action}} {{.Actor.ID}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Show all events created since timestamp (RFC 3339, Unix, or relative such as 10m; UTC unless it names a zone)
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Stream events until this timestamp (as for --since)
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
}

/// Converts a time argument to the Engine API's format, Unix seconds with a fraction. A relative time is in the past. A
/// time without a zone is UTC, since reading the local time zone is unsound in a multithreaded process.
pub(crate) fn unix_time(text: &str, now: Timestamp) -> anyhow::Result<String> {
    // A number without a unit is a Unix time.
    let nanos = if let Ok(back) = DurationSyntax::Extended.parse(text)
        && text.chars().any(|char| char.is_ascii_alphabetic())
    {
        now.0.saturating_sub(u64::try_from(back.as_nanos()).unwrap_or(u64::MAX))
    } else if let Some(time) = units::parse_time(text)
        .or_else(|| units::parse_time(&format!("{text}Z")))
        .or_else(|| units::parse_time(&format!("{text}T00:00:00Z")))
    {
        time.0
    } else if text.parse::<f64>().is_ok() {
        return Ok(text.to_owned());
    } else {
        anyhow::bail!(UsageError(format!(
            "invalid time {text:?}: expected 2026-01-31T12:00:00Z, Unix seconds, or a relative \
             time such as 10m or 30d"
        )));
    };
    Ok(format!("{}.{:09}", nanos / 1_000_000_000, nanos % 1_000_000_000))
}

impl EventsArgs {
    /// Prints events until the stream ends.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let now = os::now();
        let filters = FilterArgs::parse(&self.filters)?;
        check_filters(&filters, &FILTER_KEYS.map(|key| (key, FilterMatch::Daemon)))?;
        let since = self.since.as_deref().map(|since| unix_time(since, now)).transpose()?;
        let until = self.until.as_deref().map(|until| unix_time(until, now)).transpose()?;
        let template = match rows::explicit_format(self.format.as_deref()) {
            None => None,
            Some("json") => Some(Template::parse("{{json .}}")?),
            Some(format) => Some(Template::parse(format)?),
        };
        let mut stream =
            ctx.client.stream_events(&filters, since.as_deref(), until.as_deref()).await?;
        let mut pending = Vec::new();
        // One signal listener serves the whole loop, since a Ctrl-C between two listeners would be lost.
        let mut interrupted = std::pin::pin!(os::interrupted());
        loop {
            let bytes = tokio::select! {
                biased;
                () = &mut interrupted => return Ok(()),
                bytes = stream.next() => bytes.context(STREAM_ENDED_MESSAGE)?,
            };
            let Some(bytes) = bytes else {
                anyhow::ensure!(self.until.is_some(), "{STREAM_ENDED_MESSAGE}");
                return Ok(());
            };
            pending.extend_from_slice(&bytes);
            while let Some(end) = pending.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = pending.drain(..=end).collect();
                if line.iter().any(|byte| !byte.is_ascii_whitespace()) {
                    let text = render(&line, template.as_ref())?;
                    ctx.out.line(text)?;
                }
            }
        }
    }
}

fn render(line: &[u8], template: Option<&Template>) -> anyhow::Result<String> {
    if let Some(template) = template {
        let value: Value = serde_json::from_slice(line)?;
        return Ok(template.render(&value, MissingFieldBehavior::Shown)?);
    }
    let event: reply::ApiEvent = serde_json::from_slice(line)?;
    let attributes: Vec<String> =
        event.actor.attributes.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let what = format!("{} {} {}", event.kind, event.action, event.actor.id);
    let time = Timestamp(event.time_nano);
    Ok(if attributes.is_empty() {
        format!("{time} {what}")
    } else {
        format!("{time} {what} ({})", attributes.join(", "))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINE: &str = r#"{"Type":"service","Action":"update","Actor":{"ID":"b2","Attributes":{"name":"web","image.new":"b:2"}},"scope":"swarm","time":1795241536,"timeNano":1795241536899333853}"#;

    #[test]
    fn events_are_printed_in_docker_format() {
        assert_eq!(
            render(LINE.as_bytes(), None).unwrap(),
            "2026-11-21T06:12:16.899333853Z service update b2 (image.new=b:2, name=web)"
        );
        let template = Template::parse("{{.Type}} {{.Actor.Attributes.name}} {{.Time}}").unwrap();
        let text = render(LINE.as_bytes(), Some(&template)).unwrap();
        assert_eq!(text, "service web 1795241536");
    }

    #[test]
    fn times_are_relative_or_absolute() {
        let now = Timestamp(1_709_210_096_000_000_000);
        assert_eq!(unix_time("10s", now).unwrap(), "1709210086.000000000");
        assert_eq!(unix_time("0s", now).unwrap(), "1709210096.000000000");
        assert_eq!(unix_time("2024-02-29T12:34:56Z", now).unwrap(), "1709210096.000000000");
        assert_eq!(unix_time("2024-02-29", now).unwrap(), "1709164800.000000000");
        assert_eq!(unix_time("1709210096.5", now).unwrap(), "1709210096.5");
        assert!(unix_time("yesterday", now).is_err());
    }
}
