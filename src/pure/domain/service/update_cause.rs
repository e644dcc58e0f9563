//! Why a rolling update has stopped, and who has started a rollback.

use serde::{Deserialize, Serialize};

use super::responses::ResponseSummary;
use super::{UpdateState, UpdateStatus};
use crate::{Format, TaskId};

pub const MANUAL_ROLLBACK_MESSAGE: &str = "manually requested rollback";
/// The message of a completed rollback. After an automatic one, its reason follows.
pub const ROLLBACK_COMPLETED_MESSAGE: &str = "rollback completed";

/// The facts behind the message of an update. Before format 9, only the message has them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct UpdateCause {
    /// Read it with [`UpdateStatus::rollback_origin`].
    pub origin: Option<RollbackOrigin>,
    /// The first failure. That of an update stays if its rollback fails too.
    pub failure: Option<UpdateFailure>,
    /// Why the update was paused, although its policy asks for a rollback.
    pub rollback_obstacle: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RollbackOrigin {
    User,
    UpdatePolicy,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpdateFailure {
    /// This new task has ended, or has not become ready.
    Task(TaskId),
    ImagePull {
        node: String,
        error: String,
    },
    ServerErrors(ResponseSummary),
}

impl UpdateStatus {
    /// Changes the cause, if the cluster's format can store one.
    pub fn edit_cause(&mut self, format: Format, edit: impl FnOnce(&mut UpdateCause)) {
        if format.has(Format::VERDICTS) {
            edit(&mut self.cause);
        }
    }

    /// Returns `None` if this is no rollback.
    pub fn rollback_origin(&self) -> Option<RollbackOrigin> {
        self.cause
            .origin
            .or_else(|| RollbackOrigin::of_format_8(self.state.as_str(), &self.message))
    }

    /// Returns the message that a completed rollback had while it ran.
    pub fn message_before_completion(&self) -> &str {
        let reason = self.message.strip_prefix(ROLLBACK_COMPLETED_MESSAGE);
        reason.and_then(|it| it.strip_prefix(": ")).unwrap_or(&self.message)
    }

    /// Whether tasks are being replaced or monitored.
    pub const fn is_active(&self) -> bool {
        matches!(self.state, UpdateState::Updating | UpdateState::RollbackStarted)
    }
}

impl RollbackOrigin {
    /// Reads the state and the message of an update that has no [`UpdateCause`]. Returns `None` if it is no rollback.
    pub fn of_format_8(state: &str, message: &str) -> Option<Self> {
        let rollbacks = [
            UpdateState::RollbackStarted,
            UpdateState::RollbackPaused,
            UpdateState::RollbackCompleted,
        ];
        // The scheduler appends notes to the message.
        let is_manual =
            message.starts_with(MANUAL_ROLLBACK_MESSAGE) || message == ROLLBACK_COMPLETED_MESSAGE;
        let origin = if is_manual { Self::User } else { Self::UpdatePolicy };
        rollbacks.iter().any(|it| it.as_str() == state).then_some(origin)
    }
}
