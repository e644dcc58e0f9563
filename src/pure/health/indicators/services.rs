//! The health of services, and of the stacks that they form.

use std::collections::BTreeMap;

use swarm_domain::collections::CollectMap as _;
use swarm_domain::service::UpdateState;
use swarm_domain::service::job::LABEL_SCHEDULE;
use swarm_domain::{Service, ServiceId};
use swarm_state::State;

use super::HealthLevel::{Critical, Healthy, Inactive, Progressing, Warning};
use super::{HealthLevel, Indicator};
use crate::problems::Cause;
use crate::services::progress::progress;
use crate::{AlarmName, HealthReport, RaisedAlarm, ServiceHealth};

pub(super) fn of_services(
    state: &State,
    raised: &[RaisedAlarm],
    report: &HealthReport,
    is_included: &dyn Fn(ServiceId) -> bool,
) -> BTreeMap<ServiceId, Indicator> {
    let Some(summary) = &report.cluster else { return BTreeMap::new() };
    let behind = summary.behind.iter().chain(&summary.unlisted_behind);
    let behind = behind.map(|it| (it.service.as_str(), it)).collect_map();
    let has_no_leader = report.problems.iter().any(|it| it.cause == Cause::NoLeader);
    let mut alarms: BTreeMap<Option<ServiceId>, Vec<RaisedAlarm>> = BTreeMap::new();
    for it in raised.iter().filter(|it| !it.alarm.is_about_stack()) {
        let service = match it.alarm.name {
            AlarmName::RouteConflict => state.service_named(&it.alarm.subject).map(|it| it.id),
            _ => it.alarm.service(state),
        };
        alarms.entry(service).or_default().push(it.clone());
    }
    let indicators = state.user_services().filter(|it| is_included(it.id)).map(|service| {
        let own = match behind.get(service.name.as_str()) {
            Some(health) if health.is_failing => Indicator {
                reason: health.reason.clone(),
                ..Indicator::new(Critical, failure_label(service, health))
            },
            _ if has_no_leader && summary.self_fencing.services.contains(&service.name) => {
                Indicator::new(Warning, "stops without a leader")
            }
            health => without_problem(state, service, health.copied()),
        };
        (
            service.id,
            own.with_alarms(
                alarms.remove(&Some(service.id)).unwrap_or_default(),
                "needs attention",
            ),
        )
    });
    indicators.collect_map()
}

fn failure_label(service: &Service, health: &ServiceHealth) -> &'static str {
    match service.update.as_ref().map(|it| it.state) {
        Some(UpdateState::Paused) => "update paused",
        Some(UpdateState::RollbackPaused) => "rollback paused",
        _ if health.progress.is_job => "failing",
        _ if health.progress.running == 0 => "down",
        _ => "degraded",
    }
}

/// `behind` is the service's entry in the report, which it has while it lacks tasks.
fn without_problem(state: &State, service: &Service, behind: Option<&ServiceHealth>) -> Indicator {
    let counts = progress(state, service);
    let has_schedule = state.labels_of_service(service.id).contains_key(LABEL_SCHEDULE);
    let replicas = state.current_spec(service).and_then(|spec| service.replicas(spec));
    let (level, label) = match service.update.as_ref().map(|it| it.state) {
        Some(UpdateState::Updating) => (Progressing, "updating"),
        Some(UpdateState::RollbackStarted) => (Progressing, "rolling back"),
        _ if counts.is_job && counts.running > 0 => (Progressing, "running"),
        _ if behind.is_some() => (Progressing, "starting"),
        _ if counts.running < counts.wanted => (Healthy, "between runs"),
        _ if counts.is_job => (Healthy, if has_schedule { "scheduled" } else { "complete" }),
        _ if counts.wanted > 0 => (Healthy, "healthy"),
        _ if replicas == Some(0) || counts.stopped > 0 => (Inactive, "stopped"),
        _ if counts.completed > 0 => (Inactive, "completed"),
        _ => (Inactive, "no tasks"),
    };
    Indicator::new(level, label)
}

pub(super) fn of_stacks(
    state: &State,
    raised: &[RaisedAlarm],
    services: &BTreeMap<ServiceId, Indicator>,
) -> BTreeMap<String, Indicator> {
    let mut stacks: BTreeMap<&str, (Vec<HealthLevel>, Vec<RaisedAlarm>)> = BTreeMap::new();
    for (id, service) in services {
        stacks.entry(state.stack_of_service(*id)).or_default().0.push(service.level);
    }
    for it in raised.iter().filter(|it| it.alarm.is_about_stack()) {
        stacks.entry(&it.alarm.subject).or_default().1.push(it.clone());
    }
    stacks.remove("");
    stacks
        .into_iter()
        .map(|(name, (levels, alarms))| (name.to_owned(), of_stack(&levels, alarms)))
        .collect_map()
}

fn of_stack(levels: &[HealthLevel], alarms: Vec<RaisedAlarm>) -> Indicator {
    let level = levels.iter().copied().min().unwrap_or(Inactive);
    let share = format!("{} of {}", levels.iter().filter(|it| **it == level).count(), levels.len());
    let label = match level {
        Critical => &format!("{share} failing"),
        Warning => "needs attention",
        Progressing => &format!("{share} in progress"),
        Healthy => "healthy",
        Inactive => "stopped",
    };
    let has_failed = alarms.iter().any(|it| it.alarm.name == AlarmName::GitDeployFailed);
    Indicator::new(level, label)
        .with_alarms(alarms, if has_failed { "commit failed" } else { "not following git" })
}
