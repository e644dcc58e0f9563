//! The verdict on a rolling update that the planner has paused or rolled back.

use swarm_domain::service::update_cause::{RollbackOrigin, UpdateFailure};
use swarm_domain::service::verdict::{Convergence, Verdict, VerdictCause, VerdictState};
use swarm_domain::service::{UpdateState, UpdateStatus};

use super::rollout::Rollout;
use super::{failures, requests};

pub(super) fn paused(rollout: &Rollout<'_>) -> Option<Verdict> {
    let update = rollout.service.update.as_ref()?;
    let has_server_errors = matches!(update.cause.failure, Some(UpdateFailure::ServerErrors(_)));
    match update.state {
        // Such an update completes when its check passes after all.
        UpdateState::Paused
            if has_server_errors
                && rollout.convergence > Convergence::Partial
                && !requests::has_failed_for_good(rollout) =>
        {
            None
        }
        UpdateState::Paused => {
            let obstacle = update.cause.rollback_obstacle.as_ref();
            let obstacle = obstacle.map(|it| format!(", and cannot be rolled back: {it}"));
            let consequence = format!(", so its update is paused{}", obstacle.unwrap_or_default());
            let cause = if has_server_errors {
                VerdictCause::ServerErrors
            } else {
                VerdictCause::UpdatePaused
            };
            Some(of_failure(rollout, update, cause, consequence))
        }
        UpdateState::RollbackPaused => {
            // After an automatic rollback, the stored failure is that of the update.
            let failed = rollout.tasks.iter().filter(|it| super::rollout::has_failed(it));
            let (cause, consequence) =
                (VerdictCause::RollbackPaused, ", so its rollback is paused".to_owned());
            Some(match failed.max_by_key(|it| it.meta.updated_at) {
                Some(task) => failures::of_task(rollout, cause, task, consequence),
                None => of_message(rollout, update, cause),
            })
        }
        UpdateState::Updating
        | UpdateState::Completed
        | UpdateState::RollbackStarted
        | UpdateState::RollbackCompleted => None,
    }
}

/// Returns the verdict on an update that its policy has undone. It is pending until `restored`, the verdict on the previous
/// version, is known, so that a command returns only when the service works again.
pub(super) fn reverted(rollout: &Rollout<'_>, restored: &Verdict) -> Option<Verdict> {
    let update = rollout.service.update.as_ref()?;
    if update.rollback_origin() != Some(RollbackOrigin::UpdatePolicy) {
        return None;
    }
    let is_restored = !update.is_active() || restored.state == VerdictState::Succeeded;
    let (state, consequence) = if restored.is_failure() {
        (VerdictState::Failed, format!("; its rollback has failed too: {}", restored.message))
    } else if is_restored {
        (VerdictState::Failed, ", so its update was rolled back".to_owned())
    } else {
        (VerdictState::Pending, ", so its update is being rolled back".to_owned())
    };
    Some(Verdict { state, ..of_failure(rollout, update, VerdictCause::RolledBack, consequence) })
}

fn of_failure(
    rollout: &Rollout<'_>,
    update: &UpdateStatus,
    cause: VerdictCause,
    consequence: String,
) -> Verdict {
    match &update.cause.failure {
        Some(UpdateFailure::ServerErrors(responses)) => {
            requests::of_responses(rollout, cause, responses, consequence)
        }
        Some(UpdateFailure::ImagePull { node, error }) => {
            let subject = rollout.subject();
            let message =
                format!("{node} cannot pull the image of {subject} ({error}){consequence}");
            Verdict::new(VerdictState::Failed, cause, message)
        }
        Some(UpdateFailure::Task(id)) => match rollout.state.task(*id) {
            Some(task) => failures::of_task(rollout, cause, task, consequence),
            None => of_message(rollout, update, cause),
        },
        None => of_message(rollout, update, cause),
    }
}

/// Docker's message has to do if the task's record is gone, or the update was stored before format 9.
fn of_message(rollout: &Rollout<'_>, update: &UpdateStatus, cause: VerdictCause) -> Verdict {
    Verdict::new(VerdictState::Failed, cause, format!("{}: {}", rollout.subject(), update.message))
}
