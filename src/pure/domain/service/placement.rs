//! Placement constraints and preferences, which select the nodes that tasks run on (Docker: `Placement`).

pub mod labels;
pub mod spread;

use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::container::null_default;
use crate::node::{Description, Node, Platform};
use crate::{Extra, Labels, NodeId};

/// The placement constraints and preferences of a service's tasks.
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Placement {
    /// Conditions that a node must meet: `node.labels.zone==a`, `node.role!=manager`, …
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub constraints: Vec<String>,
    /// Preferences among the nodes that qualify, such as spreading tasks over the values of a
    /// label.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub preferences: Vec<Preference>,
    /// Highest number of the service's tasks on one node; 0 means no limit.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_replicas: u64,
    /// Platforms for which the image exists; empty means any platform.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub platforms: Vec<Platform>,
    /// Unknown JSON fields, preserved for forward compatibility.
    #[serde(flatten)]
    pub extra: Extra,
}

#[doc(hidden)]
impl Placement {
    /// Whether a node meets all constraints. No node meets a constraint that cannot be parsed.
    pub fn allows(&self, node: &Node) -> bool {
        self.constraints
            .iter()
            .all(|text| Constraint::parse(text).is_ok_and(|constraint| constraint.matches(node)))
    }

    /// Whether a node can run the image.
    pub fn runs_on(&self, node: &Node) -> bool {
        self.platforms.is_empty()
            || node.description.as_ref().is_some_and(|it| {
                self.platforms.iter().any(|platform| platform_matches(platform, &it.platform))
            })
    }
}

/// Whether a node can run an image of a platform; an empty field matches any value.
pub(crate) fn platform_matches(image: &Platform, node: &Platform) -> bool {
    let same = |a: &str, b: &str| a.is_empty() || a.eq_ignore_ascii_case(b);
    same(&image.os, &node.os)
        && same(normal_arch(&image.architecture), normal_arch(&node.architecture))
}

/// A placement preference, which ranks the eligible nodes but excludes none.
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Preference {
    /// The label over whose values tasks are spread evenly.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spread: Option<SpreadOver>,
}

/// The label over whose values tasks are spread.
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SpreadOver {
    /// The name of the label, such as `node.labels.zone`.
    pub spread_descriptor: String,
}

/// A label that a spread preference can name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpreadLabelKey<'a> {
    Node(&'a str),
    Engine(&'a str),
}

/// Parses the label that a spread preference names. Returns `None` if the text names no label; the preference is then
/// ignored, as in Docker.
pub fn spread_key(descriptor: &str) -> Option<SpreadLabelKey<'_>> {
    let after = |prefix: &str| {
        let (start, name) = descriptor.split_at_checked(prefix.len())?;
        (start.eq_ignore_ascii_case(prefix) && !name.is_empty()).then_some(name)
    };
    let engine = || after("engine.labels.").map(SpreadLabelKey::Engine);
    after("node.labels.").map(SpreadLabelKey::Node).or_else(engine)
}

/// A node's value for the key of a spread preference or spread constraint. Nodes without the label have the empty value
/// and form their own group. Returns `None` if the descriptor names neither a label nor the host name.
pub fn label_value<'n>(node: &'n Node, descriptor: &str) -> Option<&'n str> {
    if descriptor == spread::HOSTNAME_KEY {
        return ConstraintKey::Hostname.of(node);
    }
    let of = |labels: &'n Labels, key: &str| labels.get(key).map_or("", String::as_str);
    Some(match spread_key(descriptor)? {
        SpreadLabelKey::Node(key) => of(&node.spec.labels, key),
        SpreadLabelKey::Engine(key) => {
            node.description.as_ref().map_or("", |it| of(&it.engine.labels, key))
        }
    })
}

/// The form of a constraint and its possible keys, for error messages.
const SYNTAX_HELP: &str = "KEY==VALUE or KEY!=VALUE is expected, with KEY one of node.id, node.hostname, \
                    node.ip, node.role, node.platform.os, node.platform.arch, node.labels.NAME, \
                    engine.labels.NAME, service";

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?}: {reason}; {SYNTAX_HELP}")]
pub struct InvalidConstraint {
    /// The string that could not be parsed as a placement constraint.
    pub text: String,
    pub reason: String,
}

/// A condition on nodes (moby/swarmkit `manager/constraint`): `key==value` or `key!=value`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Constraint {
    key: String,
    relation: ConstraintOperator,
    value: String,
    /// The node attribute that the placement constraint tests, with its parsed value. It is parsed once and cached,
    /// because the constraint may be checked against every node.
    subject: ConstraintKey,
}

/// The node attribute that a constraint compares with its value.
#[derive(Clone, Debug, PartialEq, Eq)]
enum ConstraintKey {
    /// The constraint compares the node's ID with this ID, which is `None` if the constraint's value is not a valid ID.
    Id(Option<NodeId>),
    Hostname,
    /// The constraint compares the node's IP address with this address or subnet, which is `None` if the constraint's
    /// value is neither.
    Address(Option<IpNet>),
    Role,
    Os,
    Arch,
    /// Affinity or anti-affinity to another service.
    Service,
    /// A label that users give to the node; label names are case-sensitive.
    NodeLabel(String),
    EngineLabel(String),
    /// The constraint names a node attribute that does not exist.
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ConstraintOperator {
    Equal,
    Different,
}

impl Constraint {
    /// Reads a constraint. Fails unless there is exactly one operator and the key and value contain only characters that Docker
    /// allows.
    pub fn parse(text: &str) -> Result<Self, InvalidConstraint> {
        let refuse = |reason: String| InvalidConstraint { text: text.to_owned(), reason };
        let equal = text.split_once("==").map(|parts| (parts, ConstraintOperator::Equal));
        let different = text.split_once("!=").map(|parts| (parts, ConstraintOperator::Different));
        // If both operators occur, the first one counts, and the rest is an invalid value.
        let found = match (equal, different) {
            (Some(a), Some(b)) => Some(if a.0.0.len() < b.0.0.len() { a } else { b }),
            (one, other) => one.or(other),
        };
        let Some(((key, value), relation)) = found else {
            return Err(refuse("constraint expected one operator from ==, !=".to_owned()));
        };
        let (key, value) = (key.trim(), value.trim());
        if !is_key(key) {
            return Err(refuse(format!("key '{key}' is invalid")));
        }
        if !is_value(value) {
            return Err(refuse(format!("value '{value}' is invalid")));
        }
        let subject = ConstraintKey::read(key, value);
        Ok(Self { key: key.to_owned(), relation, value: value.to_owned(), subject })
    }

    /// The service named by an affinity (`service==db`, true) or anti-affinity (`service!=db`, false) constraint. These
    /// constraints are only evaluated when a task is scheduled, in `state::filter`.
    pub fn service_affinity(&self) -> Option<(&str, bool)> {
        let is_service = self.subject == ConstraintKey::Service;
        is_service.then_some((self.value.as_str(), self.relation == ConstraintOperator::Equal))
    }

    /// Whether a node meets the constraint. No node meets a constraint with an unknown key, and every node meets a
    /// service affinity constraint.
    pub fn matches(&self, node: &Node) -> bool {
        let is_equal = match &self.subject {
            ConstraintKey::Id(id) => *id == Some(node.id),
            // An invalid address matches no node; a node without a known address is in no subnet.
            ConstraintKey::Address(None) | ConstraintKey::Unknown => return false,
            ConstraintKey::Address(Some(range)) => {
                node.status.addr.is_some_and(|addr| range.contains(&addr))
            }
            ConstraintKey::Service => return true,
            ConstraintKey::Arch => {
                let has = ConstraintKey::Arch.of(node).unwrap_or_default();
                normal_arch(&self.value).eq_ignore_ascii_case(normal_arch(has))
            }
            subject => subject.of(node).is_some_and(|value| self.same(value)),
        };
        is_equal == (self.relation == ConstraintOperator::Equal)
    }

    /// For a constraint on a host name or label: its key, its value in lower case, and whether the operator is `==`. Used
    /// to index nodes by [`Constraint::value_of`].
    pub fn exact(&self) -> Option<(&str, String, bool)> {
        let is_text = matches!(
            self.subject,
            ConstraintKey::Hostname | ConstraintKey::NodeLabel(_) | ConstraintKey::EngineLabel(_)
        );
        let is_wanted = self.relation == ConstraintOperator::Equal;
        is_text.then(|| (self.key.as_str(), self.value.to_lowercase(), is_wanted))
    }

    /// The node's value for the constraint's key, in lower case.
    pub fn value_of(&self, node: &Node) -> String {
        self.subject.of(node).unwrap_or_default().to_lowercase()
    }

    /// Parses a constraint and checks that some node could meet it. Docker also accepts unknown keys and invalid
    /// `node.ip` values, with which tasks would stay pending forever.
    pub fn parse_satisfiable(text: &str) -> Result<Self, InvalidConstraint> {
        let constraint = Self::parse(text)?;
        match constraint.unsatisfiable_reason() {
            Some(reason) => Err(InvalidConstraint { text: text.to_owned(), reason }),
            None => Ok(constraint),
        }
    }

    /// Describes why a node does not meet the constraint.
    pub fn unmet(&self) -> String {
        let verb = if self.relation == ConstraintOperator::Equal { "is not" } else { "is" };
        format!("{} {verb} {}", self.key, self.value)
    }

    /// The label that would make a node meet the constraint, and its value.
    pub fn wanted_label(&self) -> Option<(&str, &str)> {
        let name = match spread_key(&self.key)? {
            SpreadLabelKey::Node(name) => name,
            SpreadLabelKey::Engine(_) => return None,
        };
        (self.relation == ConstraintOperator::Equal).then_some((name, self.value.as_str()))
    }

    fn unsatisfiable_reason(&self) -> Option<String> {
        match &self.subject {
            ConstraintKey::Address(None) => {
                Some(format!("{} is neither an IP address nor a subnet", self.value))
            }
            ConstraintKey::Unknown => Some(format!("there is no key {}", self.key)),
            ConstraintKey::NodeLabel(name) | ConstraintKey::EngineLabel(name)
                if name.is_empty() =>
            {
                Some(format!("there is no key {}", self.key))
            }
            _ => None,
        }
    }

    fn same(&self, value: &str) -> bool {
        match self.value.is_ascii() && value.is_ascii() {
            true => self.value.eq_ignore_ascii_case(value),
            false => self.value.to_lowercase() == value.to_lowercase(),
        }
    }
}

impl ConstraintKey {
    fn read(key: &str, value: &str) -> Self {
        let after = |prefix: &str| {
            let (start, rest) = key.split_at_checked(prefix.len())?;
            start.eq_ignore_ascii_case(prefix).then(|| rest.to_owned())
        };
        match key.to_ascii_lowercase().as_str() {
            "node.id" => Self::Id(value.to_lowercase().parse().ok()),
            "node.hostname" => Self::Hostname,
            "node.ip" => {
                let single = || value.parse::<IpAddr>().ok().map(IpNet::from);
                Self::Address(value.parse().ok().or_else(single))
            }
            "node.role" => Self::Role,
            "node.platform.os" => Self::Os,
            "node.platform.arch" => Self::Arch,
            "service" => Self::Service,
            _ => {
                let engine = || after("engine.labels.").map(Self::EngineLabel);
                after("node.labels.").map(Self::NodeLabel).or_else(engine).unwrap_or(Self::Unknown)
            }
        }
    }

    /// The node's value for the attribute that a placement constraint compares, empty if it has none; `None` for
    /// attributes that are not strings.
    fn of<'n>(&self, node: &'n Node) -> Option<&'n str> {
        let described = |it: fn(&Description) -> &str| node.description.as_ref().map_or("", it);
        let label = |of: &'n Labels, name: &str| of.get(name).map_or("", String::as_str);
        Some(match self {
            Self::Hostname => described(|it| &it.hostname),
            Self::Role => node.spec.role.as_str(),
            Self::Os => described(|it| &it.platform.os),
            Self::Arch => described(|it| &it.platform.architecture),
            Self::NodeLabel(name) => label(&node.spec.labels, name),
            Self::EngineLabel(name) => {
                node.description.as_ref().map_or("", |it| label(&it.engine.labels, name))
            }
            Self::Id(_) | Self::Address(_) | Self::Service | Self::Unknown => return None,
        })
    }
}

impl fmt::Display for Constraint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let operator = if self.relation == ConstraintOperator::Equal { "==" } else { "!=" };
        write!(f, "{}{operator}{}", self.key, self.value)
    }
}

fn is_key(key: &str) -> bool {
    let allowed = |it: char| it.is_ascii_alphanumeric() || "-_.".contains(it);
    key.len() > 1
        && key.starts_with(|it: char| it.is_ascii_alphabetic() || it == '_')
        && key.chars().all(allowed)
}

fn is_value(value: &str) -> bool {
    let allowed = |it: char| {
        it.is_ascii_alphanumeric() || it.is_whitespace() || ":-_.*()?+[]\\^$|/".contains(it)
    };
    !value.is_empty() && value.chars().all(allowed)
}

/// Converts the name of a CPU architecture to the name that images use, such as `amd64` for the engine's `x86_64`. Docker
/// compares architectures by the names that images use.
pub fn normal_arch(name: &str) -> &str {
    match name {
        "x86_64" | "x86-64" => "amd64",
        "aarch64" => "arm64",
        "i386" | "i686" => "386",
        "armv7l" | "armhf" => "arm",
        other => other,
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero(value: &u64) -> bool {
    *value == 0
}

#[cfg(test)]
mod tests;
