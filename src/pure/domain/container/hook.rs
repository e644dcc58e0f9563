//! Container lifecycle hooks: actions that run right after a task's container starts, and before it receives the stop
//! signal.
//!
//! Hooks are configured by service labels (`swarm.hook.pre-stop=nginx -s quit`) and run by the node's agent. This module
//! only parses and writes the labels.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::probe::{Probe, ProbeHandler};
use crate::{Labels, ServiceSpec};

pub const PREFIX: &str = crate::labels::HOOK_PREFIX;
const MAX_SLEEP_SECONDS: u64 = 3600;

/// The point in a container's lifecycle at which a hook runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HookKind {
    /// The hook runs right after the container starts. The task counts as running once the hook has succeeded.
    PostStart,
    /// The hook runs before the container receives the stop signal, within the stop grace period.
    PreStop,
}

impl HookKind {
    /// All kinds of lifecycle hooks.
    pub const ALL: [Self; 2] = [Self::PostStart, Self::PreStop];

    /// The name of this kind of lifecycle hook, as used in label keys.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::PostStart => "post-start",
            Self::PreStop => "pre-stop",
        }
    }

    /// The key of the service label that defines this kind of lifecycle hook.
    pub fn label(self) -> String {
        format!("{PREFIX}{}", self.as_str())
    }

    /// Sets the service label that lists the actions of this kind of lifecycle hook.
    pub fn write(self, labels: &mut Labels, actions: &[HookActionSpec]) {
        labels.insert(self.label(), to_label_value(actions));
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HookAction {
    /// A command in the container; exit code 0 is a success.
    Command(HookCommand),
    /// An HTTP request to the task; status 200 to 399 is a success.
    Request(Box<Probe>),
    Sleep(Duration),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HookCommand {
    /// The program and its arguments.
    pub argv: Vec<String>,
    /// The user that runs the command; the container's user if empty.
    pub user: String,
    /// The working directory; the container's if empty.
    pub dir: String,
    /// Additional environment variables, as `NAME=value`.
    pub env: Vec<String>,
}

/// The JSON form of a hook action in a label. It has Compose's fields, plus `http` and `sleep`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HookActionSpec {
    /// The program and its arguments.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub command: Vec<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub working_dir: String,
    /// Additional environment variables, as `NAME=value`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub environment: Vec<String>,
    /// A URL to request instead of running a command, such as `http://:8080/drain`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub http: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// The number of seconds to sleep instead of running a command.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sleep: Option<u64>,
}

/// The lifecycle hooks of a service's tasks. Actions run in the listed order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hooks {
    pub post_start: Vec<HookAction>,
    /// The actions that run before the container is stopped.
    pub pre_stop: Vec<HookAction>,
}

impl Hooks {
    /// Parses the hook labels of a service.
    pub fn of(spec: &ServiceSpec) -> Result<Self, String> {
        let is_known = |label: &&String| HookKind::ALL.iter().any(|kind| kind.label() == **label);
        if let Some(label) = labels(&spec.labels).map(|(label, _)| label).find(|it| !is_known(it)) {
            return Err(format!(
                "there is no label {label}: the hooks are post-start and pre-stop"
            ));
        }
        let read = |kind: HookKind| {
            let label = kind.label();
            let text = spec.labels.get(&label).map(|text| parse(text));
            text.transpose().map_err(|error| format!("{label}: {error}"))
        };
        Ok(Self {
            post_start: read(HookKind::PostStart)?.unwrap_or_default(),
            pre_stop: read(HookKind::PreStop)?.unwrap_or_default(),
        })
    }

    /// Whether two services have identical hook labels.
    pub fn are_same(one: &ServiceSpec, other: &ServiceSpec) -> bool {
        labels(&one.labels).eq(labels(&other.labels))
    }
}

fn labels(all: &Labels) -> impl Iterator<Item = (&String, &String)> {
    all.range(PREFIX.to_owned()..).take_while(|(label, _)| label.starts_with(PREFIX))
}

/// Formats actions as a label value. A single plain command is written as a JSON array of its arguments.
fn to_label_value(actions: &[HookActionSpec]) -> String {
    if let [action] = actions
        && *action
            == (HookActionSpec { command: action.command.clone(), ..HookActionSpec::default() })
    {
        return serde_json::json!(action.command).to_string();
    }
    serde_json::json!(actions).to_string()
}

/// Parses a label value: a command, `http://:PORT/PATH`, or a JSON list of actions.
fn parse(text: &str) -> Result<Vec<HookAction>, String> {
    if text.trim_start().starts_with('[')
        && let Err(error) = serde_json::from_str::<Vec<String>>(text)
    {
        let actions = serde_json::from_str::<Vec<HookActionSpec>>(text);
        let actions =
            actions.map_err(|other| if text.contains('{') { other } else { error }.to_string())?;
        return actions.into_iter().map(HookAction::of).collect();
    }
    Ok(vec![HookAction::from_handler(text, BTreeMap::new())?])
}

impl HookAction {
    fn of(text: HookActionSpec) -> Result<Self, String> {
        let HookActionSpec {
            command,
            user,
            working_dir: dir,
            environment: env,
            http,
            headers,
            sleep,
        } = text;
        match (command.as_slice(), http.as_str(), sleep) {
            ([], "", Some(seconds)) if seconds <= MAX_SLEEP_SECONDS => {
                Ok(Self::Sleep(Duration::from_secs(seconds)))
            }
            ([], "", Some(_)) => Err("sleep must be a number of seconds up to 3600".to_owned()),
            ([], http, None) if !http.is_empty() => Self::from_handler(http, headers),
            ([first, ..], "", None) if !first.is_empty() => {
                if let Some(bad) = env.iter().find(|line| !line.contains('=')) {
                    return Err(format!("{bad:?} is not a variable assignment such as NAME=value"));
                }
                Ok(Self::Command(HookCommand { argv: command, user, dir, env }))
            }
            _ => Err("each action must have exactly one of command, http and sleep".to_owned()),
        }
    }

    fn from_handler(text: &str, headers: BTreeMap<String, String>) -> Result<Self, String> {
        match text.parse()? {
            ProbeHandler::Command(argv) => {
                Ok(Self::Command(HookCommand { argv, ..HookCommand::default() }))
            }
            handler @ ProbeHandler::Http { .. } => {
                Ok(Self::Request(Box::new(Probe::once(handler, headers))))
            }
            ProbeHandler::Tcp(_) | ProbeHandler::Grpc { .. } => {
                Err("a hook must be a command, or an http:// or https:// URL".to_owned())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(kind: &str, text: &str) -> Result<Hooks, String> {
        let labels = [(format!("{PREFIX}{kind}"), text.to_owned())].into();
        Hooks::of(&ServiceSpec { labels, ..ServiceSpec::default() })
    }

    #[test]
    fn hooks_are_commands_requests_and_pauses() {
        let command = |words: &[&str]| {
            let argv = words.iter().map(|word| (*word).to_owned()).collect();
            HookAction::Command(HookCommand { argv, ..HookCommand::default() })
        };
        let plain = of("pre-stop", "nginx -s quit").unwrap();
        assert_eq!(plain.pre_stop, [command(&["sh", "-c", "nginx -s quit"])]);
        let words = of("post-start", r#"["touch", "/up"]"#).unwrap();
        assert_eq!((words.post_start, words.pre_stop), (vec![command(&["touch", "/up"])], vec![]));
        let actions = [
            HookActionSpec { sleep: Some(5), ..HookActionSpec::default() },
            HookActionSpec { http: "http://:80/drain".to_owned(), ..HookActionSpec::default() },
            HookActionSpec {
                command: vec!["id".to_owned()],
                user: "root".to_owned(),
                ..HookActionSpec::default()
            },
        ];
        let all = of("pre-stop", &to_label_value(&actions)).unwrap().pre_stop;
        assert_eq!(all[0], HookAction::Sleep(Duration::from_secs(5)));
        assert!(
            matches!(&all[1], HookAction::Request(probe) if probe.handler.to_string() == "http://:80/drain")
        );
        assert!(matches!(&all[2], HookAction::Command(command) if command.user == "root"));
        assert_eq!(to_label_value(&actions[2..]).chars().next(), Some('['));
        assert_eq!(
            to_label_value(&[HookActionSpec {
                command: vec!["id".to_owned()],
                ..HookActionSpec::default()
            }]),
            r#"["id"]"#
        );
    }

    #[test]
    fn invalid_hooks_report_the_expected_syntax() {
        for (kind, text, next) in [
            ("prestop", "id", "post-start and pre-stop"),
            ("pre-stop", "tcp://:80", "a command, or an http://"),
            ("pre-stop", "http://db:80/", "omit the host"),
            ("pre-stop", "", "the value is empty"),
            ("pre-stop", r#"[{"comand": ["id"]}]"#, "unknown field `comand`"),
            ("pre-stop", r#"[{"command": ["id"], "sleep": 1}]"#, "one of command, http and sleep"),
            ("pre-stop", r#"[{"sleep": 99999}]"#, "up to 3600"),
            ("pre-stop", r#"["id""#, "EOF"),
        ] {
            let told = of(kind, text).unwrap_err();
            assert!(told.contains(next), "{text}: {told}");
        }
    }
}
