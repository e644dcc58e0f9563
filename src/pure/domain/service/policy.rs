//! Restart and update policies, with Docker's defaults.

use serde::{Deserialize, Serialize};

use crate::{Extra, Nanos, TaskState, Timestamp};

/// When and how often a task that ended is replaced.
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RestartPolicy {
    /// The exit conditions under which a task is replaced; `any` if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub condition: Option<RestartCondition>,
    /// Time between the end of a task and the start of its replacement; 5 s if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay: Option<Nanos>,
    /// The maximum number of restarts of one replica within the restart policy's window; 0 or absent means no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_attempts: Option<u64>,
    /// The time in which restarts count towards `max_attempts`; 0 or absent means for ever.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub window: Option<Nanos>,
    /// Unknown JSON fields, preserved for forward compatibility.
    #[serde(flatten)]
    pub extra: Extra,
}

#[doc(hidden)]
impl RestartPolicy {
    /// Docker's default delay between the exit of a task and the start of its replacement.
    pub const DEFAULT_DELAY: Nanos = Nanos::from_secs(5);

    /// Whether the restart policy replaces a task that exited by itself. `earlier` holds the exit times of the same
    /// replica's earlier tasks that also exited by themselves.
    pub fn replaces(
        &self,
        state: TaskState,
        ended_at: Timestamp,
        earlier: impl IntoIterator<Item = Timestamp>,
    ) -> bool {
        let wanted = match self.condition.unwrap_or_default() {
            RestartCondition::None => false,
            RestartCondition::OnFailure => state != TaskState::Complete,
            RestartCondition::Any => true,
        };
        let Some(most) = self.max_attempts.filter(|most| *most > 0) else { return wanted };
        let window = self.window.filter(|window| window.0 > 0);
        let counts =
            |at: &Timestamp| window.is_none_or(|window| ended_at.since(*at) < window.duration());
        let attempts = earlier.into_iter().filter(counts).count();
        wanted && u64::try_from(attempts).unwrap_or(u64::MAX) < most
    }
}

/// The exit conditions under which a task is replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RestartCondition {
    /// Tasks are never replaced.
    None,
    /// Tasks are replaced only if they fail.
    OnFailure,
    /// Tasks are replaced whenever they exit.
    #[default]
    Any,
}

/// How the tasks of a service are replaced by a new spec (`UpdateConfig`, `RollbackConfig`).
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct UpdatePolicy {
    /// Number of slots replaced at a time; 0 means all. Docker's default, set by clients, is 1.
    pub parallelism: u64,
    /// The time to wait between two batches of a rolling update.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay: Option<Nanos>,
    /// What happens when too many new tasks fail; `pause` if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure_action: Option<FailureAction>,
    /// Time for which a new task is watched for failures; 5 s if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub monitor: Option<Nanos>,
    /// The share of failed tasks that is tolerated, 0.0 to 1.0.
    pub max_failure_ratio: f64,
    /// Whether the old or the new task of a slot goes first; `stop-first` if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order: Option<UpdateOrder>,
    /// Unknown JSON fields, preserved for forward compatibility.
    #[serde(flatten)]
    pub extra: Extra,
}

#[doc(hidden)]
impl UpdatePolicy {
    /// Docker's default time for which a new task is watched.
    pub const DEFAULT_MONITOR: Nanos = Nanos::from_secs(5);

    /// Fills in the defaults that Docker always shows. A rollback uses the update's order unless the user sets another.
    pub fn write_out(update: &mut Option<Self>, rollback: &mut Option<Self>) {
        let order = update.as_ref().and_then(|policy| policy.order).unwrap_or_default();
        for policy in [update, rollback].into_iter().flatten() {
            policy.failure_action.get_or_insert_default();
            policy.order.get_or_insert(order);
        }
    }
}

/// What happens to an update when too many tasks fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FailureAction {
    /// The update stops and waits for the user.
    #[default]
    Pause,
    /// The update continues.
    Continue,
    /// The service returns to the previous spec.
    Rollback,
}

/// Whether the old task of a slot stops before the new one starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum UpdateOrder {
    /// The old task stops before the new one starts.
    #[default]
    StopFirst,
    /// The new task runs before the old one stops.
    StartFirst,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policies_are_shown_with_dockers_defaults() {
        let (mut update, mut rollback) = (None, Some(UpdatePolicy::default()));
        UpdatePolicy::write_out(&mut update, &mut rollback);
        let shown = rollback.clone().unwrap();
        assert_eq!(shown.order, Some(UpdateOrder::StopFirst));
        assert_eq!((shown.failure_action, update), (Some(FailureAction::Pause), None));
        let order = Some(UpdateOrder::StartFirst);
        let mut update = Some(UpdatePolicy { order, ..UpdatePolicy::default() });
        let mut rollback = Some(UpdatePolicy::default());
        UpdatePolicy::write_out(&mut update, &mut rollback);
        assert_eq!(rollback.unwrap().order, order, "as the update");
    }
}
