//! The part of a verdict that depends on what the clients of a service's routes get.

use std::time::Duration;

use swarm_domain::service::UpdateState;
use swarm_domain::service::policy::FailureAction;
use swarm_domain::service::responses::{ResponseCheckState, ResponseSummary};
use swarm_domain::service::verdict::{Symptom, TaskFailure, Verdict, VerdictCause, VerdictState};
use swarm_domain::{Format, Timestamp};

use super::rollout::Rollout;
use crate::responses::check::awaits_repetition;
use crate::routes::backends::FailingBackends;

/// How long running tasks may listen on no port or fail the route's health check, since they may still be starting.
const ROUTE_START_TIMEOUT: Duration = Duration::from_secs(120);

/// Whether the check of the version's responses has failed, and no deployment is under way that may have removed the cause.
pub(super) fn has_failed_for_good(rollout: &Rollout<'_>) -> bool {
    rollout.service.response_check_state() == Some(ResponseCheckState::Failed)
        && !awaits_repetition(rollout)
}

pub(super) fn failed_check(rollout: &Rollout<'_>) -> Option<Verdict> {
    let check = rollout.service.response_check().filter(|_| has_failed_for_good(rollout))?;
    let action = rollout.spec.update_config.as_ref().and_then(|it| it.failure_action);
    let is_updating =
        rollout.service.update.as_ref().is_some_and(|it| it.state == UpdateState::Updating);
    // The planner is about to pause the update or to roll it back, and the verdict says which.
    if is_updating && action != Some(FailureAction::Continue) {
        return None;
    }
    Some(of_responses(rollout, VerdictCause::ServerErrors, &check.responses, String::new()))
}

/// Returns the verdict on replicas that all run the version, and whose monitor period ends at `end`.
pub(super) fn while_running(rollout: &Rollout<'_>, end: Timestamp) -> Verdict {
    use VerdictState::{Failed, Monitoring, Succeeded};
    let is_monitored = rollout.now >= end;
    if let Some(failing) = FailingBackends::of(rollout.state, rollout.service) {
        // During the monitor period, a report may still be about the previous port.
        let is_final = is_monitored && failing.is_misconfigured()
            || rollout.now >= end.max(rollout.last_progress().after(ROUTE_START_TIMEOUT));
        let state = if is_final { Failed } else { Monitoring };
        return Verdict::new(state, VerdictCause::RouteUnreachable, failing.message());
    }
    let plain =
        Verdict { state: if is_monitored { Succeeded } else { Monitoring }, ..Verdict::default() };
    let Some(check) = rollout.service.response_check() else { return plain };
    let (subject, responses) = (rollout.subject(), &check.responses);
    match check.state {
        ResponseCheckState::Monitoring => Verdict { state: Monitoring, ..plain },
        ResponseCheckState::Suspect | ResponseCheckState::Failed => {
            let message = format!("requests for {} get server errors", responses.route);
            Verdict::new(Monitoring, VerdictCause::ServerErrors, message)
        }
        ResponseCheckState::Passed | ResponseCheckState::AlreadyFailing if !is_monitored => plain,
        ResponseCheckState::Passed
            if responses.count.errors > 0 && responses.count.errors == responses.count.requests =>
        {
            let message = format!("{subject} {}, too few to judge it", describe(responses));
            Verdict::new(Succeeded, VerdictCause::ServerErrors, message)
        }
        ResponseCheckState::Passed if responses.count.requests > 0 || rollout.counts.total == 0 => {
            plain
        }
        ResponseCheckState::Passed => {
            let mut nodes = rollout.state.nodes.values().filter(|it| it.description.is_some());
            let message = match nodes.find(|it| !it.agent_supports(Format::VERDICTS)) {
                None => {
                    format!("no request has reached {subject}, so its responses are not tested")
                }
                Some(node) => format!(
                    "the responses of {subject} are not tested: {} runs an older release, which reports none",
                    node.title()
                ),
            };
            Verdict::new(Succeeded, VerdictCause::NoRequests, message)
        }
        ResponseCheckState::AlreadyFailing => {
            let message = format!("{subject} {}, as before this change", describe(responses));
            Verdict::new(Succeeded, VerdictCause::ServerErrors, message)
        }
    }
}

/// Returns the failure that server errors have caused.
pub(super) fn of_responses(
    rollout: &Rollout<'_>,
    cause: VerdictCause,
    responses: &ResponseSummary,
    consequence: String,
) -> Verdict {
    let (subject, error) = (rollout.subject(), describe(responses));
    let Some(task) = responses.task.and_then(|id| rollout.state.task(id)) else {
        return Verdict::new(
            VerdictState::Failed,
            cause,
            format!("{subject} {error}{consequence}"),
        );
    };
    let failure = TaskFailure {
        id: task.id,
        name: format!("{}.{}", rollout.service.name, task.slot),
        symptom: Symptom::ServerErrors,
        error,
        check_output: String::new(),
        consequence,
    };
    Verdict::of_failed_task(cause, &subject, failure)
}

fn describe(ResponseSummary { count, route, .. }: &ResponseSummary) -> String {
    format!("answered {} of {} requests for {route} with status 5xx", count.errors, count.requests)
}
