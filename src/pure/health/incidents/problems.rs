//! Turns the problems of the health report into incidents.

use std::time::Duration;

use swarm_domain::cluster::alert::Alert;
use swarm_domain::cluster::notification::{Incident, IncidentCause};
use swarm_state::State;

use super::observation::{Observation, cause, service_cause};
use crate::problems::{Cause, Finding, NodeFault, Problem, group, title, title_of_alarm};
use crate::report::summarize;
use crate::responses::outage::{self, OUTAGE_TIME, is_for_lack_of_tasks};
use crate::services::reasons::ReasonKind;
use crate::services::task_failures::current_failures;
use crate::{Alarm, AlarmName, HealthInputs, RaisedAlarm, ServiceHealth, Severity};

/// `conditions` includes the alarms whose delay has not passed, so that a new leader takes no incident for ended.
pub(super) fn observe(
    facts: &HealthInputs<'_>,
    alert: &Alert,
    conditions: &[Alarm],
    seen: &mut Observation,
) {
    let Some(state) = facts.state else { return };
    let covered = conditions.iter().filter(|it| is_covered(state, alert, it));
    let (holds, others): (Vec<_>, Vec<_>) =
        covered.cloned().partition(|it| it.name == AlarmName::ReplacementsHeld);
    let raised =
        Vec::from_iter(others.into_iter().map(|alarm| RaisedAlarm { alarm, since: facts.now }));
    let is_included =
        |service| alert.stack.is_empty() || state.stack_of_service(service) == alert.stack;
    let mut summary = summarize(state, facts.now, &facts.local.time_zones, &is_included);
    let is_reported = |it: &ServiceHealth| {
        let mut kinds = it.reasons.iter().map(|it| it.kind);
        seen.still_serving.contains(&it.service)
            && kinds.all(|it| {
                matches!(it, ReasonKind::Update | ReasonKind::FailedCheck | ReasonKind::CrashLoop)
            })
    };
    summary.behind.retain(|it| !is_reported(it));
    for mut problem in group(facts, &raised, Some(&summary)) {
        match &problem.cause {
            Cause::Service(name) => {
                let health = summary.behind.iter().find(|it| it.service == *name);
                for alarm in take_independent_alarms(state, &mut problem.findings) {
                    seen.add(of_alarm(state, name, &alarm), delay(alert, Some(&alarm)));
                }
                if !health.is_some_and(|it| it.is_failing)
                    && problem.findings.iter().all(|it| it.alarm.is_none())
                {
                    continue;
                }
                problem.title = title(Some(state), &problem, health);
            }
            Cause::Node(NodeFault::Down, name) => {
                seen.lost_nodes.insert(name.clone());
                problem.findings.extend(holds.iter().map(|it| Finding {
                    text: it.text.clone(),
                    service: None,
                    alarm: None,
                }));
            }
            Cause::Node(..) | Cause::Alarm(..) | Cause::NoLeader => {}
        }
        let alarms = problem.findings.iter().filter_map(|it| it.alarm.as_ref());
        seen.continuing.extend(alarms.map(alarm_cause));
        if problem.severity.is_some() {
            let soonest = problem.findings.iter().map(|it| delay(alert, it.alarm.as_ref())).min();
            seen.add(
                of_problem(facts, state, &problem),
                soonest.unwrap_or_else(|| delay(alert, None)),
            );
        }
    }
    seen.continuing.extend(summary.behind.iter().map(|it| service_cause(&it.service)));
}

fn is_covered(state: &State, alert: &Alert, alarm: &Alarm) -> bool {
    let is_reported_elsewhere = match alarm.name {
        AlarmName::GitDeployFailed => true,
        AlarmName::AlertUndelivered => alarm.subject == alert.name,
        AlarmName::Alert => {
            let name = alarm.subject.split('/').next().unwrap_or_default();
            state
                .cluster
                .as_ref()
                .and_then(|it| it.spec.alert_named(name))
                .is_some_and(|it| !it.webhook.is_empty())
        }
        _ => false,
    };
    let stack = || match alarm.name {
        AlarmName::GitUnreachable | AlarmName::GitSuspended => Some(alarm.subject.as_str()),
        AlarmName::RouteConflict => {
            state.service_named(&alarm.subject).map(|it| state.stack_of_service(it.id))
        }
        _ => alarm.service(state).map(|it| state.stack_of_service(it)),
    };
    !is_reported_elsewhere && (alert.stack.is_empty() || stack() == Some(alert.stack.as_str()))
}

/// Removes the alarms of a service that can last for weeks while its tasks run. In one incident, they would hide a later crash.
/// Likewise, an incident about one missing replica would hide that the site has begun to fail.
fn take_independent_alarms(state: &State, findings: &mut Vec<Finding>) -> Vec<Alarm> {
    let is_about_tasks = |finding: &Finding| {
        finding.alarm.as_ref().is_none_or(|it| {
            it.name.severity() == Severity::Critical && it.name != AlarmName::RouteFailing
                || is_for_lack_of_tasks(state, it)
                || matches!(
                    it.name,
                    AlarmName::JobFailed | AlarmName::ClusterVolumeStuck | AlarmName::DataDrained
                )
        })
    };
    let lacks_tasks = findings.iter().any(is_about_tasks);
    let is_symptom = |finding: &Finding| {
        lacks_tasks && finding.alarm.as_ref().is_some_and(|it| it.name == AlarmName::Alert)
    };
    findings
        .extract_if(.., |it| !is_about_tasks(it) && !is_symptom(it))
        .filter_map(|it| it.alarm)
        .collect()
}

fn delay(alert: &Alert, alarm: Option<&Alarm>) -> Duration {
    let of_alarm = alarm.map_or(0, |it| it.name.raise_delay_seconds());
    // A route has failed for this long before it has an alarm.
    let is_outage = alarm.is_some_and(|it| it.name == AlarmName::RouteFailing);
    let lasted = if is_outage { OUTAGE_TIME } else { Duration::ZERO };
    alert.lasting.duration().saturating_sub(lasted).max(Duration::from_secs(of_alarm))
}

fn alarm_cause(alarm: &Alarm) -> IncidentCause {
    cause(alarm.name.as_str(), &alarm.subject)
}

/// Replaces the values of stored variables in a finding about a service, which may quote what a task has printed.
fn masked(state: &State, service: Option<&str>, text: &str) -> String {
    let Some(service) = service.and_then(|it| state.service_named(it)) else {
        return text.to_owned();
    };
    let mut mask = state.variable_mask(state.stack_of_service(service.id));
    // The advised commands need the service's name.
    mask.0.retain(|(_, value)| !service.name.contains(value.as_str()));
    mask.apply(text)
}

fn of_alarm(state: &State, service: &str, alarm: &Alarm) -> Incident {
    let title = title_of_alarm(alarm.name, &alarm.subject);
    let outage = outage::of_alarm(state, alarm);
    let failing = outage.and_then(|_| state.service_named(service));
    // Requests that hang have no response, and so no task.
    let serving = || {
        state.tasks_of(failing?.id).find(|it| it.is_live() && it.status.serves()).map(|it| it.id)
    };
    Incident {
        cause: alarm_cause(alarm),
        title,
        is_critical: alarm.name.severity() == Severity::Critical,
        task: outage.and_then(|it| it.responses.task).or_else(serving).map(|it| it.to_string()),
        since: outage.map(|it| it.since).unwrap_or_default(),
        findings: vec![masked(state, Some(service), &alarm.text)],
        ..Incident::default()
    }
}

fn of_problem(facts: &HealthInputs<'_>, state: &State, problem: &Problem) -> Incident {
    let mut task = None;
    let cause = match &problem.cause {
        Cause::Alarm(name, subject) => cause(name.as_str(), subject),
        // A lost node passes through these conditions.
        Cause::Node(NodeFault::Unresponsive | NodeFault::Down | NodeFault::Removed, name) => {
            cause(AlarmName::NodeDown.as_str(), name)
        }
        Cause::Service(name) => {
            let failures =
                state.service_named(name).map(|it| current_failures(state, it, facts.now));
            task = failures.unwrap_or_default().first().map(|it| it.id.to_string());
            service_cause(name)
        }
        other => cause(other.kind(), other.subject()),
    };
    let findings = problem.findings.iter().map(|it| masked(state, it.service.as_deref(), &it.text));
    let omitted = problem.omitted_services;
    let more = (omitted > 0).then(|| format!("{omitted} more services are affected"));
    Incident {
        cause,
        title: problem.title.clone(),
        is_critical: problem.severity == Some(Severity::Critical),
        findings: findings.chain(more).collect(),
        remedies: problem.remedies.iter().map(|it| it.text.clone()).collect(),
        task,
        ..Incident::default()
    }
}
