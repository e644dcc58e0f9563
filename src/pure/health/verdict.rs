//! The only judge of whether a change of a service has worked.
//!
//! A verdict is a function of the state, the time, and the beginning of the caller's wait. The wait matters because a change may
//! have removed the cause of earlier failures: no timeout and no monitor period begins before it.
//!
//! | verdict | when |
//! |---|---|
//! | failed | the update is paused or rolled back (`update`), tasks keep failing (`failures`), or requests do (`requests`) |
//! | blocked | an obstacle that only an operator can remove has lasted (`waits`) |
//! | pending | some replicas do not run the version yet (`rollout`) |
//! | monitoring, succeeded | all do, during and after the monitor period |
//! | superseded | a later change has replaced that of a deployment (`deploy`) |

mod deploy;
mod failures;
mod requests;
pub(crate) mod rollout;
mod update;

use swarm_domain::service::verdict::{
    Convergence, ServiceVerdict, Verdict, VerdictCause, VerdictState,
};
use swarm_domain::{Nanos, Node, Service, Timestamp};
use swarm_state::State;

pub use self::deploy::deploy_verdict;
use self::rollout::Rollout;
use super::waits::{Obstacle, obstacle};

/// Returns the verdicts on a service's current version, and on an update that its policy has rolled back.
pub fn service_verdict(
    state: &State,
    service: &Service,
    since: Timestamp,
    now: Timestamp,
) -> ServiceVerdict {
    let Some(rollout) = Rollout::of(state, service, since, now) else {
        return ServiceVerdict { since, ..ServiceVerdict::default() };
    };
    let current = Verdict { convergence: rollout.convergence, ..judge(&rollout) };
    ServiceVerdict {
        reverted_update: update::reverted(&rollout, &current),
        rollback_origin: service.update.as_ref().and_then(|it| it.rollback_origin()),
        current,
        since,
    }
}

fn judge(rollout: &Rollout<'_>) -> Verdict {
    if rollout.has_nothing_to_run() {
        return Verdict { state: VerdictState::Succeeded, ..Verdict::default() };
    }
    let failure = update::paused(rollout)
        .or_else(|| requests::failed_check(rollout))
        .or_else(|| failures::of_replicas(rollout));
    if let Some(failure) = failure {
        return failure;
    }
    if rollout.convergence < Convergence::Running
        && let Some(found) = obstacle(rollout.state, rollout.service, rollout.now)
    {
        return of_obstacle(rollout, found);
    }
    let Some(end) = rollout.monitor_end() else {
        return failures::without_progress(rollout).unwrap_or_default();
    };
    let left = u64::try_from(end.since(rollout.now).as_nanos()).unwrap_or(u64::MAX);
    Verdict { monitor_left: Nanos(left), ..requests::while_running(rollout, end) }
}

fn of_obstacle(rollout: &Rollout<'_>, Obstacle { message, outlook }: Obstacle) -> Verdict {
    let age = rollout.now.since(latest_start_of_obstacle(rollout));
    if outlook.timeout().is_none_or(|timeout| age < timeout) {
        return Verdict::new(VerdictState::Pending, VerdictCause::Obstacle, message);
    }
    let message = format!("{} cannot converge: {message}", rollout.subject());
    Verdict::new(VerdictState::Blocked, VerdictCause::Obstacle, message)
}

/// An obstacle begins with a fault of a task's node, or with a change of a task: the scheduler rewrites a task's error
/// whenever the reason for its wait changes.
fn latest_start_of_obstacle(rollout: &Rollout<'_>) -> Timestamp {
    let state = rollout.state;
    let live = state.tasks_of(rollout.service.id).filter(|it| it.is_live());
    let changes = live.map(|task| {
        let node = task.node.and_then(|id| state.node(id));
        let is_degraded =
            |node: &Node| node.description.as_ref().is_some_and(|it| !it.degraded.is_empty());
        let fault = match node {
            Some(node) if state.is_on_unreachable_node(task) => node.status.since,
            Some(node) if is_degraded(node) => node.meta.updated_at,
            Some(_) | None => Timestamp::default(),
        };
        task.meta.updated_at.max(fault)
    });
    changes.fold(rollout.since, Ord::max)
}
