//! Translates the engine's errors: whether a request may be retried, and what has happened. The engine has no error codes, so
//! its texts are matched, and only here.

use bollard::errors::Error as EngineError;

use super::Act;
use crate::{ENGINE_RULES_REMOVED, Error};

/// A refusal of the engine to which a caller reacts in its own way.
#[derive(Clone, Copy, Debug)]
pub(super) enum Refusal {
    NameInUse,
    RemovalInProgress,
    AlreadyConnected,
    AlreadyPaused,
    NotPaused,
    NotRunning,
}

impl Error {
    /// Whether the engine has refused a call for this reason.
    pub(super) fn is(&self, refusal: Refusal) -> bool {
        let words = match refusal {
            Refusal::NameInUse => "is already in use by container",
            Refusal::RemovalInProgress => "already in progress",
            Refusal::AlreadyConnected => "already exists in network",
            Refusal::AlreadyPaused => "already paused",
            Refusal::NotPaused => "is not paused",
            Refusal::NotRunning => "not running",
        };
        matches!(self, Self::Transient(text) | Self::Permanent(text) if text.contains(words))
    }

    /// Whether this error means that an engine network has disappeared, as after `docker network prune`, and must be
    /// created again before the call is retried.
    pub fn is_lost_network(&self) -> bool {
        matches!(self, Self::Transient(text) if text.contains("network") && text.contains("not found"))
    }
}

/// Whether an engine error means that a registry has responded with status 429.
pub(crate) fn is_rate_limit_error(error: &str) -> bool {
    let error = error.to_lowercase();
    ["toomanyrequests", "too many requests"].iter().any(|words| error.contains(words))
}

/// The innermost cause of an error; the outer layers only say that something failed.
pub(super) fn cause(error: &EngineError) -> String {
    let mut error: &dyn std::error::Error = error;
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

/// Classifies an error from the Docker Engine API as a runtime error, such as permanent, transient or unreachable.
pub(crate) fn classify(error: &EngineError, operation: Act) -> Error {
    match error {
        EngineError::DockerResponseServerError { status_code, message } => {
            classify_response(*status_code, message, operation)
        }
        EngineError::DockerStreamError { error } => Error::Permanent(error.clone()),
        EngineError::JsonDataError { .. } | EngineError::JsonSerdeError { .. } => {
            Error::Transient(format!("cannot parse the container engine's response: {error}"))
        }
        other => {
            let cause = cause(other);
            Error::Unreachable(format!("the container engine cannot be reached: {cause}"))
        }
    }
}

pub(crate) fn classify_response(status: u16, message: &str, operation: Act) -> Error {
    let text = message.trim().to_owned();
    let has = |words: &[&str]| words.iter().any(|word| message.contains(word));
    match status {
        404 if message.to_lowercase().contains("no such image") => Error::NoImage(text),
        404 if operation == Act::Network || has(&["No such container"]) => Error::Missing,
        404 if operation == Act::Query && has(&["no such volume"]) => Error::Missing,
        // A missing plugin of a volume or log driver must be installed, so a retry does not help.
        404 | 500 if has(&["plugin \""]) && has(&["\" not found"]) => Error::Permanent(text),
        // A network that disappeared is created again (`Error::is_lost_network`).
        404 => Error::Transient(text),
        _ if operation == Act::Network && has(&["Pool overlaps"]) => Error::Permanent(format!(
            "{text}: remove the engine's network with this subnet (`docker network ls`), or restart the engine if it is an overlay"
        )),
        409 if operation == Act::Network => Error::Transient(text),
        409 | 503 => Error::Transient(text),
        _ if has(&["No chain/target/match by that name"]) && has(&[" DOCKER"]) => {
            let text = format!("{ENGINE_RULES_REMOVED}; the engine says: {text}");
            // Nothing is wrong with the network itself, which can be created once the engine has restarted.
            if operation == Act::Network { Error::Transient(text) } else { Error::Permanent(text) }
        }
        _ if has(&["port is already allocated"]) => Error::PortInUse(text),
        _ if has(&["bind: address already in use"]) => Error::PortInUse(text),
        // Engine 28 and later use this text.
        _ if has(&["failed to bind host port"]) && has(&["address already in use"]) => {
            Error::PortInUse(text)
        }
        _ if has(&[
            "Address already in use",
            "has active endpoints",
            "network sandbox",
            "could not find a network",
            "context deadline exceeded",
            "connection refused",
            "transport is closing",
            "device or resource busy",
        ]) =>
        {
            Error::Transient(text)
        }
        _ if matches!(operation, Act::Query | Act::Stop) && status >= 500 => Error::Transient(text),
        _ => Error::Permanent(text),
    }
}
