//! What a user can do after a deployment has failed and left its changes in place.

use anyhow::anyhow;
use swarm_api_types::stacks::stack_history::DeploySummary;
use swarm_domain::service::verdict::VerdictCause;
use swarm_domain::stack::{DeployOutcome, DeploySource};

use super::failure::ServicesFailed;
use super::plan::{ObjectKind, PlanAction, StackPlan};
use super::rollback::plan_rollback;
use crate::observer::ClientWithOutputObserver;

/// Adds to the error about a failing or blocked service in which state the deployment leaves the stack, and what to do next.
pub(super) async fn with_next_step(
    session: &mut ClientWithOutputObserver<'_>,
    error: anyhow::Error,
    stack: &str,
    plan: &StackPlan,
    source: &DeploySource,
) -> anyhow::Error {
    // A failed deployment from git is always undone.
    let failed = error
        .downcast_ref::<ServicesFailed>()
        .filter(|_| !matches!(source, DeploySource::Git { .. }));
    let Some(ServicesFailed { first_cause: Some(cause), advice, .. }) = failed else {
        return error;
    };
    let advice = advice.as_ref().map(|it| format!("\n{it}")).unwrap_or_default();
    let next = match cause {
        VerdictCause::CrashLoop => ", and the swarm keeps restarting the tasks: deploy a fix",
        VerdictCause::Obstacle => ": remove the cause and deploy again",
        VerdictCause::UpdatePaused | VerdictCause::ServerErrors => ": deploy a fix",
        _ => return anyhow!("{error:#}{advice}"),
    };
    let other = if matches!(source, DeploySource::Rollback { .. }) {
        Some(format!("choose another deployment from `swarm stack history {stack}`"))
    } else {
        way_back(session, stack, plan).await
    };
    let other = other.map(|it| format!(", or {it}")).unwrap_or_default();
    anyhow!("{error:#}{advice}\nthe changes so far stay in place{next}{other}")
}

/// Advises the removal of a stack that has never worked, or else a rollback that can be planned.
async fn way_back(
    session: &mut ClientWithOutputObserver<'_>,
    stack: &str,
    plan: &StackPlan,
) -> Option<String> {
    let history = session.client.stack_history(stack).await.unwrap_or_default();
    let mut services = plan.steps.iter().filter(|it| it.kind == ObjectKind::Service);
    let has_failed = |it: &DeploySummary| {
        matches!(it.outcome, DeployOutcome::Failed | DeployOutcome::RolledBack)
    };
    let has_always_failed =
        history.first().is_some_and(|it| it.number == 1) && history.iter().all(has_failed);
    if has_always_failed || services.all(|it| it.action == PlanAction::Create) {
        return Some(format!("remove the stack with `swarm stack rm {stack}`"));
    }
    // Without `--to`, a rollback keeps the replicas, and may restore a deployment that has failed too.
    let to = history.iter().rfind(|it| it.outcome == DeployOutcome::Succeeded).map(|it| it.number);
    plan_rollback(session, stack, to).await.ok()?.plan.changing_steps().next()?;
    Some(match to {
        Some(number) => format!("go back with `swarm stack rollback --to {number} {stack}`"),
        None => format!("go back with `swarm stack rollback {stack}`"),
    })
}
