//! Startup, readiness and liveness probes.
//!
//! Service labels define the probe's handler (`swarm.probe.readiness=http://:8080/healthz`) and its settings
//! (`swarm.probe.readiness.interval=5s`). The three kinds and their settings follow Kubernetes. The node's agent runs the
//! probes; this module only parses and writes the labels.

mod writer;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

pub use self::writer::{ProbeHandlerSpec, ProbeLabelSetting};
use crate::text::duration::DurationSyntax;
use crate::text::spelling::is_misspelling;
use crate::validate::ENGINE_NETWORKS;
use crate::{Labels, ServiceSpec};

pub const PREFIX: &str = crate::labels::PROBE_PREFIX;
/// The names of the timing and threshold settings that a probe's labels can have, in addition to the probe's handler and
/// HTTP headers.
pub const SETTINGS: [&str; 6] =
    ["interval", "timeout", "failures", "successes", "delay", "deadline"];
/// The prefix of the setting for an HTTP header; the header's name follows it.
pub const HEADER: &str = "header.";
pub const MAX_SETTING_DURATION: Duration = Duration::from_secs(3600);
/// The default time for which a task may be unready before an update counts it as failed.
const DEFAULT_READINESS_DEADLINE: Duration = Duration::from_secs(600);
const MAX_COUNT: u32 = 10_000;

/// The kind of a probe: startup, readiness or liveness.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProbeKind {
    /// Checks that the program has started. The other probes begin once it succeeds.
    Startup,
    /// Checks that the task can currently serve requests.
    Readiness,
    /// Checks that the program still works. The task is stopped if it fails.
    Liveness,
}

impl ProbeKind {
    pub const ALL: [Self; 3] = [Self::Startup, Self::Readiness, Self::Liveness];

    /// The name of the kind, as used in labels.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Startup => "startup",
            Self::Readiness => "readiness",
            Self::Liveness => "liveness",
        }
    }

    pub fn label(self) -> String {
        format!("{PREFIX}{}", self.as_str())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Probes {
    pub startup: Option<Probe>,
    pub readiness: Option<Probe>,
    pub liveness: Option<Probe>,
}

/// A probe's handler and its timing and threshold settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Probe {
    /// The check that the probe performs.
    pub handler: ProbeHandler,
    /// The time between two attempts.
    pub interval: Duration,
    pub timeout: Duration,
    /// The failure threshold: consecutive failures after which the probe has failed.
    pub failures: u32,
    /// The success threshold: consecutive successes after which the probe has succeeded.
    pub successes: u32,
    /// The time before the first attempt.
    pub delay: Duration,
    /// A task that is not ready for this long counts as a failure of the update that started it.
    pub deadline: Duration,
    pub headers: BTreeMap<String, String>,
}

/// The check that a probe performs: an HTTP request, a TCP connection, a gRPC health check or a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeHandler {
    /// An HTTP request; status 200 to 399 is a success.
    Http {
        /// Whether to use TLS. The certificate is not verified.
        tls: bool,
        port: u16,
        /// The path, with the query.
        path: String,
    },
    Tcp(u16),
    /// A request of the gRPC health checking protocol.
    Grpc {
        port: u16,
        /// The gRPC service to check; empty for the whole server.
        service: String,
    },
    /// A command in the container; exit code 0 is a success.
    Command(Vec<String>),
}

impl Probes {
    /// Parses the probe labels of a service.
    pub fn of(spec: &ServiceSpec) -> Result<Self, String> {
        for label in labels(&spec.labels).map(|(label, _)| label) {
            check_name(label)?;
        }
        let read = |kind| Probe::of(&spec.labels, kind);
        let all = Self {
            startup: read(ProbeKind::Startup)?,
            readiness: read(ProbeKind::Readiness)?,
            liveness: read(ProbeKind::Liveness)?,
        };
        let networks = &spec.task_template.networks;
        let is_apart = networks.iter().any(|it| it.target == ENGINE_NETWORKS[1]);
        let mut asked =
            all.iter().filter(|(_, it)| !matches!(it.handler, ProbeHandler::Command(_)));
        if let Some((kind, _)) = asked.next().filter(|_| is_apart) {
            let label = kind.label();
            return Err(format!(
                "{label}: a task without a network can only be probed with a command"
            ));
        }
        drop(asked);
        Ok(all)
    }

    /// Iterates over the configured probes.
    pub fn iter(&self) -> impl Iterator<Item = (ProbeKind, &Probe)> {
        let all = [&self.startup, &self.readiness, &self.liveness];
        ProbeKind::ALL.into_iter().zip(all).filter_map(|(kind, it)| Some((kind, it.as_ref()?)))
    }

    /// Whether two services have identical probe labels.
    pub fn are_same(one: &ServiceSpec, other: &ServiceSpec) -> bool {
        labels(&one.labels).eq(labels(&other.labels))
    }
}

fn labels(all: &Labels) -> impl Iterator<Item = (&String, &String)> {
    all.range(PREFIX.to_owned()..).take_while(|(label, _)| label.starts_with(PREFIX))
}

/// Rejects an unknown probe label, and suggests a similar one.
fn check_name(label: &str) -> Result<(), String> {
    let rest = label.strip_prefix(PREFIX).unwrap_or(label);
    let (kind, setting) = rest.split_once('.').unwrap_or((rest, ""));
    if ProbeKind::ALL.iter().all(|it| it.as_str() != kind) {
        let near = ProbeKind::ALL.iter().find(|it| is_misspelling(it.as_str(), kind));
        let hint = near.map_or_else(
            || "the probes are startup, readiness and liveness".to_owned(),
            |near| format!("did you mean {}?", near.label()),
        );
        return Err(format!("there is no label {label}: {hint}"));
    }
    if setting.is_empty() || SETTINGS.contains(&setting) || setting.starts_with(HEADER) {
        return Ok(());
    }
    let near = SETTINGS.iter().find(|it| is_misspelling(it, setting));
    let hint = near.map_or_else(
        || format!("a probe has {} and {HEADER}NAME", SETTINGS.join(", ")),
        |near| format!("did you mean {PREFIX}{kind}.{near}?"),
    );
    Err(format!("there is no label {label}: {hint}"))
}

impl Probe {
    /// Creates a probe that runs a single time, which is used for example to send a lifecycle hook's HTTP request.
    pub const fn once(handler: ProbeHandler, headers: BTreeMap<String, String>) -> Self {
        Self {
            handler,
            interval: Duration::ZERO,
            timeout: Duration::ZERO,
            failures: 1,
            successes: 1,
            delay: Duration::ZERO,
            deadline: DEFAULT_READINESS_DEADLINE,
            headers,
        }
    }

    fn of(labels: &Labels, kind: ProbeKind) -> Result<Option<Self>, String> {
        let label = kind.label();
        let below = format!("{label}.");
        let Some(text) = labels.get(&label) else {
            let orphan =
                labels.range(below.clone()..).next().filter(|(it, _)| it.starts_with(&below));
            return match orphan {
                Some((setting, _)) => Err(format!(
                    "{setting} has no effect without {label}, which defines the check, such as \
                     http://:8080/healthz"
                )),
                None => Ok(None),
            };
        };
        let handler = text.parse().map_err(|error| format!("{label}: {error}"))?;
        let setting = |name: &str| labels.get(&format!("{below}{name}")).map(|it| it.trim());
        let time = |name: &str, default: Duration, least: Duration| {
            let Some(text) = setting(name) else { return Ok(default) };
            let time = DurationSyntax::Extended.parse_millis(text).map(Duration::from_millis);
            time.filter(|time| (least..=MAX_SETTING_DURATION).contains(time)).ok_or_else(|| {
                format!(
                    "{below}{name} must be a duration from {least:?} to 1h, such as 10s, not \
                     {text:?}"
                )
            })
        };
        let count = |name: &str, default: u32| {
            let Some(text) = setting(name) else { return Ok(default) };
            let count = text.parse().ok().filter(|count| (1..=MAX_COUNT).contains(count));
            count.ok_or_else(|| format!("{below}{name} must be a positive number, not {text:?}"))
        };
        let probe = Self {
            interval: time("interval", Duration::from_secs(10), Duration::from_secs(1))?,
            timeout: time("timeout", Duration::from_secs(1), Duration::from_millis(10))?,
            failures: count("failures", 3)?,
            successes: count("successes", 1)?,
            delay: time("delay", Duration::ZERO, Duration::ZERO)?,
            deadline: time("deadline", DEFAULT_READINESS_DEADLINE, Duration::from_secs(1))?,
            headers: headers(labels, &format!("{below}{HEADER}"))?,
            handler,
        };
        let only_readiness = [
            ("successes", probe.successes != 1),
            ("deadline", probe.deadline != DEFAULT_READINESS_DEADLINE),
        ];
        if let Some((name, _)) = only_readiness.iter().find(|(_, is_said)| *is_said)
            && kind != ProbeKind::Readiness
        {
            return Err(format!("{below}{name} is for readiness probes only: remove the label"));
        }
        if !probe.headers.is_empty() && !matches!(probe.handler, ProbeHandler::Http { .. }) {
            return Err(format!("{below}{HEADER}NAME is for http:// and https:// only"));
        }
        Ok(Some(probe))
    }
}

fn headers(labels: &Labels, prefix: &str) -> Result<BTreeMap<String, String>, String> {
    let is_token = |it: u8| it.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&it);
    let given =
        labels.range(prefix.to_owned()..).take_while(|(label, _)| label.starts_with(prefix));
    let mut headers = BTreeMap::new();
    for (label, value) in given {
        let name = label.strip_prefix(prefix).unwrap_or_default();
        if name.is_empty() || !name.bytes().all(is_token) {
            return Err(format!("{label}: {name:?} is not a valid HTTP header name"));
        }
        if !value.bytes().all(|it| it == b' ' || it.is_ascii_graphic()) {
            return Err(format!(
                "{label}: a header value must contain only printable ASCII characters"
            ));
        }
        headers.insert(name.to_owned(), value.clone());
    }
    Ok(headers)
}

impl std::str::FromStr for ProbeHandler {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        if text.is_empty() {
            return Err(
                "the value is empty: expected a command or a URL such as http://:8080/healthz"
                    .to_owned(),
            );
        }
        if text.starts_with('[')
            && let Ok(words) = serde_json::from_str::<Vec<String>>(text)
        {
            let is_whole = words.first().is_some_and(|word| !word.is_empty());
            return is_whole
                .then_some(Self::Command(words))
                .ok_or_else(|| "the command is empty".to_owned());
        }
        if text.strip_prefix(':').unwrap_or(text).parse::<u16>().is_ok() {
            let port = text.trim_start_matches(':');
            return Err(format!(
                "{text} is a port, not a command: write tcp://:{port} or http://:{port}/"
            ));
        }
        let is_word = |it: &str| it.bytes().all(|it| it.is_ascii_alphanumeric());
        match text.split_once("://") {
            Some((scheme, rest)) if is_word(scheme) => Self::from_url_parts(scheme, rest),
            _ => Ok(Self::Command(["sh", "-c", text].map(str::to_owned).to_vec())),
        }
    }
}

impl ProbeHandler {
    /// Parses the part of a URL after its scheme: `:8080/healthz`.
    fn from_url_parts(scheme: &str, rest: &str) -> Result<Self, String> {
        let (authority, path) = rest.find(['/', '?']).map_or((rest, ""), |at| rest.split_at(at));
        let Some(port) = authority.strip_prefix(':') else {
            let port = authority.rsplit_once(':').map_or("80", |(_, port)| port);
            return Err(format!(
                "a probe always targets its own task, so omit the host: write \
                 {scheme}://:{port}{path}"
            ));
        };
        let port = port.parse().ok().filter(|port| *port > 0);
        let port = port.ok_or_else(|| {
            format!("{authority:?} is not a port: it must be a number from 1 to 65535")
        })?;
        match scheme.to_ascii_lowercase().as_str() {
            scheme @ ("http" | "https") => {
                if !path.bytes().all(|it| it.is_ascii_graphic()) {
                    return Err(format!(
                        "{path:?} is not a valid path: percent-encode spaces and non-ASCII \
                         characters (%XX)"
                    ));
                }
                let slash = if path.starts_with('/') { "" } else { "/" };
                Ok(Self::Http { tls: scheme == "https", port, path: format!("{slash}{path}") })
            }
            "tcp" if path.is_empty() => Ok(Self::Tcp(port)),
            "tcp" => Err(format!("a TCP probe has no path: write tcp://:{port}")),
            "grpc" => Ok(Self::Grpc { port, service: path.trim_start_matches('/').to_owned() }),
            _ => Err(format!("{scheme}:// is not supported: use http, https, tcp or grpc")),
        }
    }
}

/// Formats the handler as it is written in the label.
impl fmt::Display for ProbeHandler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Http { tls, port, path } => {
                write!(f, "http{}://:{port}{path}", if *tls { "s" } else { "" })
            }
            Self::Tcp(port) => write!(f, "tcp://:{port}"),
            Self::Grpc { port, service } if service.is_empty() => write!(f, "grpc://:{port}"),
            Self::Grpc { port, service } => write!(f, "grpc://:{port}/{service}"),
            Self::Command(words) => match words.as_slice() {
                [shell, option, command] if shell == "sh" && option == "-c" => f.write_str(command),
                words => f.write_str(&words.join(" ")),
            },
        }
    }
}

/// Formats the probe as `http://:8080/healthz every 10s, timeout 1s, failure threshold 3`.
impl fmt::Display for Probe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { handler, interval, timeout, failures, successes, delay, deadline, .. } = self;
        write!(
            f,
            "{handler} every {interval:?}, timeout {timeout:?}, failure threshold {failures}"
        )?;
        if *successes > 1 {
            write!(f, ", success threshold {successes}")?;
        }
        if !delay.is_zero() {
            write!(f, ", initial delay {delay:?}")?;
        }
        if *deadline != DEFAULT_READINESS_DEADLINE {
            write!(f, ", deadline {deadline:?}")?;
        }
        Ok(())
    }
}

/// Counts the consecutive successes or failures of a probe.
#[derive(Clone, Copy, Debug, Default)]
pub struct ConsecutiveProbeResults {
    has_succeeded: bool,
    length: u32,
}

impl ConsecutiveProbeResults {
    /// Records one probe result; `reason` is `None` for a success. Returns `Some(true)` once the success threshold is
    /// reached, `Some(false)` once the failure threshold is reached, and `None` before that.
    pub fn add(&mut self, probe: &Probe, reason: Option<&str>) -> Option<bool> {
        let has_succeeded = reason.is_none();
        let before = if self.has_succeeded == has_succeeded { self.length } else { 0 };
        *self = Self { has_succeeded, length: before.saturating_add(1) };
        let needed = if has_succeeded { probe.successes } else { probe.failures };
        (self.length >= needed).then_some(has_succeeded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::NetworkAttachmentSpec;

    fn of(labels: &[(&str, &str)]) -> Result<Probes, String> {
        let labels =
            labels.iter().map(|(name, value)| (format!("{PREFIX}{name}"), (*value).to_owned()));
        Probes::of(&ServiceSpec { labels: labels.collect(), ..ServiceSpec::default() })
    }

    fn shown(text: &str) -> String {
        match of(&[("readiness", text)]) {
            Ok(probes) => probes.readiness.unwrap().handler.to_string(),
            Err(error) => error,
        }
    }

    #[test]
    fn handlers_are_urls_without_a_host_or_commands() {
        for known in [
            "http://:8080/healthz?full=1",
            "https://:443/",
            "tcp://:5432",
            "grpc://:9000",
            "grpc://:9000/shop.Cart",
            "pg_isready -U app",
            "wget -q -O - http://localhost/",
        ] {
            assert_eq!(shown(known), known);
        }
        assert_eq!(shown("http://:80"), "http://:80/");
        let words = ProbeHandler::Command(vec!["pg_isready".to_owned(), "-q".to_owned()]);
        assert_eq!(r#"["pg_isready", "-q"]"#.parse(), Ok(words));
        for (wrong, next) in [
            ("http://localhost:81/up", "write http://:81/up"),
            ("http://", "write http://:80"),
            ("htp://:80/", "http, https, tcp or grpc"),
            ("tcp://:0", "1 to 65535"),
            ("tcp://:80/x", "write tcp://:80"),
            (":8080", "tcp://:8080"),
            ("[]", "empty"),
            (" ", "such as"),
        ] {
            let told = shown(wrong);
            assert!(told.starts_with("swarm.probe.readiness: ") && told.contains(next), "{told}");
        }
    }

    #[test]
    fn settings_have_kubernetes_defaults_and_invalid_ones_are_rejected() {
        let probe = of(&[("liveness", "tcp://:1")]).unwrap().liveness.unwrap();
        assert_eq!(probe.to_string(), "tcp://:1 every 10s, timeout 1s, failure threshold 3");
        let all = [
            ("readiness", "http://:1/"),
            ("readiness.interval", "2s"),
            ("readiness.timeout", "500ms"),
            ("readiness.failures", "1"),
            ("readiness.successes", "2"),
            ("readiness.delay", "1m"),
            ("readiness.deadline", "5m"),
            ("readiness.header.Host", "shop.test"),
        ];
        let probe = of(&all).unwrap().readiness.unwrap();
        let text = "http://:1/ every 2s, timeout 500ms, failure threshold 1, success threshold 2, \
             initial delay 60s, deadline 300s";
        assert_eq!(probe.to_string(), text);
        assert_eq!(probe.headers["Host"], "shop.test");
        for (name, value, next) in [
            ("readyness", "tcp://:1", "did you mean swarm.probe.readiness?"),
            ("ready", "tcp://:1", "startup, readiness and liveness"),
            ("liveness.intervall", "1s", "did you mean swarm.probe.liveness.interval?"),
            ("liveness.period", "1s", "interval, timeout, failures, successes, delay, deadline"),
            ("liveness.interval", "10ms", "from 1s to 1h"),
            ("liveness.failures", "0", "a positive number"),
            ("liveness.successes", "2", "for readiness probes only"),
            ("liveness.deadline", "1m", "for readiness probes only"),
            ("liveness.header.Host", "a", "for http://"),
            ("startup.timeout", "2s", "without swarm.probe.startup"),
        ] {
            let told = of(&[("liveness", "tcp://:1"), (name, value)]).unwrap_err();
            assert!(told.contains(next), "{told}");
        }
    }

    #[test]
    fn task_without_network_accepts_only_command_probes() {
        let none = NetworkAttachmentSpec { target: "none".to_owned(), ..Default::default() };
        let mut spec = ServiceSpec::default();
        spec.task_template.networks = vec![none];
        spec.labels.insert("swarm.probe.liveness".to_owned(), "test -e /up".to_owned());
        assert!(Probes::of(&spec).is_ok());
        spec.labels.insert("swarm.probe.readiness".to_owned(), "tcp://:1".to_owned());
        assert!(Probes::of(&spec).unwrap_err().contains("with a command"));
    }

    #[test]
    fn result_changes_only_at_the_threshold() {
        let probe = of(&[("readiness", "tcp://:1"), ("readiness.successes", "2")]).unwrap();
        let (probe, mut row) = (probe.readiness.unwrap(), ConsecutiveProbeResults::default());
        let found = [false, false, true, false, false, false, false, true, true];
        let found = found.map(|it| row.add(&probe, (!it).then_some("refused")));
        let expected = [None, None, None, None, None, Some(false), Some(false), None, Some(true)];
        assert_eq!(found, expected);
    }
}
