//! The status of a task in the daemon's responses.

use serde::Deserialize;

use super::PortStatus;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ApiTaskStatus {
    pub timestamp: String,
    pub state: String,
    pub message: String,
    pub err: String,
    /// The time until the next attempt, with which `err` begins.
    pub countdown: Option<String>,
    /// The output of a failed health check, probe or hook, with which `err` ends.
    pub check_output: String,
    /// The name of the reason for which the task was evicted; empty if the task was not evicted.
    pub eviction: String,
    pub port_status: Option<PortStatus>,
}

impl ApiTaskStatus {
    /// Returns the task's error message without its retry countdown, which changes from one response to the next.
    pub fn reason(&self) -> &str {
        let countdown =
            self.countdown.as_deref().or_else(|| crate::legacy_texts::countdown(&self.err));
        let rest = countdown.and_then(|it| self.err.strip_prefix(it));
        rest.map_or(&self.err, |it| it.trim_start_matches([':', ' ']))
    }
}
