//! Collects every reason for which a service is unwell.
//!
//! A new reason is a variant of [`ReasonKind`], and an entry in the list of `diagnose`.

use std::collections::BTreeSet;

use swarm_domain::service::UpdateState;
use swarm_domain::service::responses::ResponseCheckState;
use swarm_domain::service::time_zone::TimeZoneDatabase;
use swarm_domain::service::verdict::VerdictCause;
use swarm_domain::{Service, Timestamp};
use swarm_state::State;
use swarm_state::network::silent_nodes::ReachedSilentNodes;

use super::{
    ServiceHealth, crash_loop, service_health_at, stalled_job, stuck_update, waiting_drain,
};
use crate::verdict::service_verdict;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reason {
    pub kind: ReasonKind,
    /// What is wrong, and the command that helps.
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReasonKind {
    /// Tasks or external instances do not run.
    MissingTasks,
    /// An update is paused, hangs, or has left old tasks.
    Update,
    /// The current version has responded mostly with server errors since it was deployed.
    FailedCheck,
    Drain,
    CrashLoop,
    /// The run of a job has failed, hangs or has not started.
    Job,
    Route,
}

/// Returns the health of a service with all its reasons, also those that it may have while enough tasks run.
pub(crate) fn diagnose(
    state: &State,
    silent: &ReachedSilentNodes,
    service: &Service,
    route_problems: BTreeSet<String>,
    now: Timestamp,
    zones: &TimeZoneDatabase,
) -> ServiceHealth {
    let mut found = match service.job {
        Some(_) => vec![
            (ReasonKind::Job, super::jobs::problem(state, service, now, zones)),
            (ReasonKind::Job, stalled_job(state, service)),
        ],
        None => vec![
            (ReasonKind::Update, stuck_update(state, silent, service, now)),
            (ReasonKind::FailedCheck, failed_check(state, service, now)),
            (ReasonKind::Drain, waiting_drain(state, silent, service)),
            (ReasonKind::CrashLoop, crash_loop(state, service, now)),
        ],
    };
    found.extend(route_problems.into_iter().map(|text| (ReasonKind::Route, Some(text))));
    let found = Vec::from_iter(
        found.into_iter().filter_map(|(kind, text)| Some(Reason { kind, text: text? })),
    );
    let mut health = service_health_at(state, service, now);
    if !found.is_empty() {
        // Beside a problem, neither a task that is only starting nor an error that the problem quotes is news.
        let is_failing = std::mem::replace(&mut health.is_failing, true);
        health
            .reasons
            .retain(|own| is_failing && found.iter().all(|it| !it.text.contains(&own.text)));
        health.reasons.extend(found);
    }
    health.reason = join(health.reasons.iter().map(|it| Some(it.text.clone()))).unwrap_or_default();
    health
}

/// A paused update says the same, and so does the alarm of a failing route.
fn failed_check(state: &State, service: &Service, now: Timestamp) -> Option<String> {
    let is_paused = service.update.as_ref().is_some_and(|it| it.state == UpdateState::Paused);
    if service.response_check_state() != Some(ResponseCheckState::Failed)
        || is_paused
        || !service.responses.failing_routes.is_empty()
    {
        return None;
    }
    let verdict = service_verdict(state, service, now, now).current;
    (verdict.cause == Some(VerdictCause::ServerErrors))
        .then(|| format!("{}: see `swarm service logs {}`", verdict.message, service.name))
}

pub(crate) fn join(texts: impl IntoIterator<Item = Option<String>>) -> Option<String> {
    let texts = Vec::from_iter(texts.into_iter().flatten());
    (!texts.is_empty()).then(|| texts.join("; "))
}
