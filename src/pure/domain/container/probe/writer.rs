//! Writes the labels of a probe.

use std::fmt;

use super::{HEADER, ProbeHandler, ProbeKind};
use crate::Labels;

/// A probe's handler in the form in which it is written to the label.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeHandlerSpec {
    /// An HTTP request. The path's leading slash is optional.
    Http {
        tls: bool,
        port: u16,
        /// The path, with the query.
        path: String,
    },
    Tcp(u16),
    /// A gRPC health check. An absent gRPC service name and an empty one both check the whole server, but each is written
    /// differently in the probe's label.
    Grpc {
        port: u16,
        /// The gRPC service to check.
        service: Option<String>,
    },
    /// A program with its arguments.
    Command(Vec<String>),
    /// A probe handler exactly as the user wrote it.
    Verbatim(String),
}

impl fmt::Display for ProbeHandlerSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Http { tls, port, path } => {
                let path = format!("/{}", path.trim_start_matches('/'));
                ProbeHandler::Http { tls: *tls, port: *port, path }.fmt(f)
            }
            Self::Tcp(port) => ProbeHandler::Tcp(*port).fmt(f),
            Self::Grpc { port, service: None } => write!(f, "grpc://:{port}"),
            Self::Grpc { port, service: Some(service) } => write!(f, "grpc://:{port}/{service}"),
            Self::Command(words) => write!(f, "{}", serde_json::json!(words)),
            Self::Verbatim(text) => f.write_str(text),
        }
    }
}

/// A setting of a probe that is written to a label. [`Probe`](super::Probe) describes their meaning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeLabelSetting {
    /// The time before the first attempt.
    DelaySeconds(u64),
    /// The time between two attempts.
    IntervalSeconds(u64),
    TimeoutSeconds(u64),
    /// The time for which a task may be unready before its update counts it as failed.
    DeadlineSeconds(u64),
    /// The number of consecutive failures after which the probe has failed.
    Failures(u32),
    /// The number of consecutive successes after which the probe has succeeded.
    Successes(u32),
    Header {
        name: String,
        value: String,
    },
    /// A probe setting whose name and value are exactly as the user wrote them.
    Verbatim {
        name: String,
        /// The setting's value, which is not validated here.
        value: String,
    },
}

impl ProbeKind {
    pub fn write_handler(self, labels: &mut Labels, handler: &ProbeHandlerSpec) {
        labels.insert(self.label(), handler.to_string());
    }

    pub fn write_setting(self, labels: &mut Labels, setting: ProbeLabelSetting) {
        let (name, value) = match setting {
            ProbeLabelSetting::DelaySeconds(time) => ("delay".to_owned(), format!("{time}s")),
            ProbeLabelSetting::IntervalSeconds(time) => ("interval".to_owned(), format!("{time}s")),
            ProbeLabelSetting::TimeoutSeconds(time) => ("timeout".to_owned(), format!("{time}s")),
            ProbeLabelSetting::DeadlineSeconds(time) => ("deadline".to_owned(), format!("{time}s")),
            ProbeLabelSetting::Failures(count) => ("failures".to_owned(), count.to_string()),
            ProbeLabelSetting::Successes(count) => ("successes".to_owned(), count.to_string()),
            ProbeLabelSetting::Header { name, value } => (format!("{HEADER}{name}"), value),
            ProbeLabelSetting::Verbatim { name, value } => (name, value),
        };
        labels.insert(format!("{}.{name}", self.label()), value);
    }

    pub fn remove_labels(self, labels: &mut Labels) {
        let (label, below) = (self.label(), format!("{}.", self.label()));
        labels.retain(|name, _| *name != label && !name.starts_with(&below));
    }
}
