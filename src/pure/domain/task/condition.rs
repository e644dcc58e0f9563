//! The condition of a task in addition to its state, such as "not ready".
//!
//! The condition is stored as text in [`TaskStatus::error`], which Docker's clients show and other releases read. The
//! texts must therefore never change, and only this file defines them.

use std::fmt;

use crate::TaskStatus;

/// The error text of a task whose health check has failed, in Docker's wording.
const UNHEALTHY: &str = "dockerexec: unhealthy container";
const VANISHED: &str = "the container ended while its engine was away";
const NOT_READY_PREFIX: &str = "not ready: ";
/// The prefix that marks a task as having missed its readiness deadline. In the task's error text, it comes after the
/// "not ready: " prefix and before the reason.
const OVERDUE_PREFIX: &str = "too late: ";

/// The condition of a task, such as "not ready" or "unhealthy", as encoded in the error text of its status. `Display`
/// writes the stored text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskCondition<'a> {
    /// The task's status has no error.
    Normal,
    /// The task must get no traffic for now, for the given reason.
    NotReady(&'a str),
    /// The container's health check has failed.
    Unhealthy,
    /// The container ended unobserved, so its exit code is unknown.
    Vanished,
    /// Any other error. It does not take a running task out of load balancing.
    OtherError(&'a str),
}

impl TaskCondition<'_> {
    pub const fn is_not_ready(self) -> bool {
        matches!(self, Self::NotReady(_))
    }

    /// Whether the task has been unready for longer than the deadline of its readiness probe.
    pub fn is_overdue(self) -> bool {
        matches!(self, Self::NotReady(reason) if reason.starts_with(OVERDUE_PREFIX))
    }
}

/// Adds a prefix to the reason why a task is not ready, to mark that the task has missed its readiness deadline.
pub fn overdue_reason(reason: &str) -> String {
    format!("{OVERDUE_PREFIX}{reason}")
}

/// Whether an error text from the API's task list describes [`TaskCondition::NotReady`]. The list may put other notes
/// before the condition.
pub(crate) fn is_listed_as_not_ready(error: &str) -> bool {
    error.contains(NOT_READY_PREFIX)
}

/// Whether an error text from the API's task list describes [`TaskCondition::Vanished`].
pub(crate) fn is_listed_as_vanished(error: &str) -> bool {
    error.ends_with(VANISHED)
}

impl fmt::Display for TaskCondition<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Normal => Ok(()),
            Self::NotReady(reason) => write!(f, "{NOT_READY_PREFIX}{reason}"),
            Self::Unhealthy => f.write_str(UNHEALTHY),
            Self::Vanished => f.write_str(VANISHED),
            Self::OtherError(error) => f.write_str(error),
        }
    }
}

impl TaskStatus {
    /// Parses the task's condition, such as "not ready" or "unhealthy", from the error text of its status.
    pub fn condition(&self) -> TaskCondition<'_> {
        match self.error.as_str() {
            "" => TaskCondition::Normal,
            UNHEALTHY => TaskCondition::Unhealthy,
            VANISHED => TaskCondition::Vanished,
            error => error
                .strip_prefix(NOT_READY_PREFIX)
                .map_or(TaskCondition::OtherError(error), TaskCondition::NotReady),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TaskState;

    #[test]
    fn stored_texts_keep_their_meaning() {
        let overdue = overdue_reason("exit code 1");
        for (text, condition, serves) in [
            ("", TaskCondition::Normal, true),
            ("not ready: exit code 1", TaskCondition::NotReady("exit code 1"), false),
            ("not ready: too late: exit code 1", TaskCondition::NotReady(&overdue), false),
            ("dockerexec: unhealthy container", TaskCondition::Unhealthy, false),
            ("the container ended while its engine was away", TaskCondition::Vanished, false),
            ("no engine", TaskCondition::OtherError("no engine"), true),
        ] {
            let (state, error) = (TaskState::Running, text.to_owned());
            let status = TaskStatus { state, error, ..TaskStatus::default() };
            assert_eq!((status.condition(), status.serves()), (condition, serves));
            assert_eq!(condition.to_string(), text);
            assert_eq!(status.is_overdue(), text.contains("too late"));
        }
    }
}
