//! Groups the alarms and the services that are not in their desired state by cause.
//!
//! Every raised alarm is a finding of exactly one problem. `causes` decides of which, from the state and the alarm's name and
//! subject, never from a message. An alarm without a known cause belongs to the service that it is about, or else is a problem of
//! its own.

mod causes;
mod reinstalled;
mod wording;

use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::collections::{CollectMap as _, DynSort as _};
use swarm_domain::{NodeId, Timestamp};

use self::causes::Causes;
pub use self::causes::{Cause, NodeFault};
pub(crate) use self::reinstalled::ready_nodes_named;
pub(crate) use self::wording::{activate, title, title_of_alarm};
use super::alarm::{Alarm, Severity};
use super::facts::HealthInputs;
use super::report::{ClusterSummary, MAX_LISTED_SERVICES};
use super::responses::outage;
use super::services::ServiceHealth;
use super::services::reasons::{ReasonKind, join};
use super::services::task_failures::check_output;
use super::tracker::RaisedAlarm;
use super::volumes::data::unavailable::UnavailableVolume;

/// One cause, with everything that follows from it and the ways to resolve it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// What the findings have in common.
    pub cause: Cause,
    /// The cause as a sentence, such as `host-2 is down`.
    pub title: String,
    /// How urgent the problem is; `None` if tasks are only starting.
    pub severity: Option<Severity>,
    /// The node that is the cause, if the cluster has it.
    pub node: Option<NodeId>,
    /// When the problem began, if that is known.
    pub since: Option<Timestamp>,
    /// What is known about the cause, followed by its effects on services.
    pub findings: Vec<Finding>,
    /// The number of further affected services, which have no alarm and are not listed.
    pub omitted_services: usize,
    /// The remedies, the safest first. The message of an alarm among the findings may name more.
    pub remedies: Vec<Remedy>,
}

/// A symptom or an effect of a problem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The finding as a sentence.
    pub text: String,
    /// The name of the affected service.
    pub service: Option<String>,
    pub alarm: Option<Alarm>,
}

/// One way to resolve a problem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remedy {
    /// What the remedy destroys.
    pub risk: Risk,
    /// The instruction, with its command in backticks.
    pub text: String,
}

impl Remedy {
    pub(super) const fn safe(text: String) -> Self {
        Self { risk: Risk::Safe, text }
    }

    pub(super) const fn losing_writes(text: String) -> Self {
        Self { risk: Risk::LosesRecentWrites, text }
    }
}

/// What a remedy destroys, from least to most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Risk {
    /// Nothing is lost.
    Safe,
    /// The cluster continues with an earlier state of some data.
    LosesRecentWrites,
    RemovesNode,
    /// A service continues without its data.
    AbandonsData,
}

/// Returns the problems, the most urgent first. `raised` and `cluster` have what the caller may see, and `cluster` lists all
/// services that are not in their desired state.
pub(super) fn group(
    facts: &HealthInputs<'_>,
    raised: &[RaisedAlarm],
    cluster: Option<&ClusterSummary>,
) -> Vec<Problem> {
    let behind = cluster.map_or(&[][..], |summary| &summary.behind);
    let causes = Causes::new(facts, raised, behind);
    let mut grouping = Grouping {
        facts,
        causes: &causes,
        cluster,
        waiting_for_volumes: BTreeSet::new(),
        alarm_texts: BTreeSet::new(),
        problems: BTreeMap::new(),
    };
    if causes.has_no_leader() {
        grouping.add_missing_leader();
    }
    raised.iter().for_each(|alarm| grouping.add_alarm(alarm));
    behind.iter().for_each(|health| grouping.add_service(health));
    if let Some(state) = facts.state {
        grouping.problems.values_mut().for_each(|it| reinstalled::advise_removal(state, it));
    }
    let mut problems: Vec<_> = grouping.problems.into_values().map(arrange).collect();
    let behind = behind.iter().map(|it| (it.service.as_str(), it)).collect_map();
    for problem in &mut problems {
        problem.title = title(facts.state, problem, behind.get(problem.cause.subject()).copied());
    }
    problems.dyn_sort_by_key(|problem| (problem.severity.is_none(), problem.severity));
    problems
}

/// The problems while they are collected.
struct Grouping<'a> {
    facts: &'a HealthInputs<'a>,
    causes: &'a Causes<'a>,
    cluster: Option<&'a ClusterSummary>,
    /// The services whose alarm has said which volumes they wait for.
    waiting_for_volumes: BTreeSet<String>,
    /// The service and the message of each alarm, which a reason of that service may repeat.
    alarm_texts: BTreeSet<(String, String)>,
    problems: BTreeMap<Cause, Problem>,
}

impl Grouping<'_> {
    /// Returns the problem with a cause, and raises its severity to at least the given one.
    fn problem(&mut self, cause: Cause, severity: Option<Severity>) -> &mut Problem {
        let (causes, state) = (self.causes, self.facts.state);
        let problem = self.problems.entry(cause).or_insert_with_key(|cause| {
            let node = causes.node_of(cause);
            let is_down = matches!(cause, Cause::Node(NodeFault::Down, _));
            Problem {
                cause: cause.clone(),
                title: String::new(),
                severity,
                node: node.map(|node| node.id),
                since: node.filter(|_| is_down).map(|node| node.status.since).filter(|it| it.0 > 0),
                findings: Vec::new(),
                omitted_services: 0,
                remedies: wording::first_remedy(
                    cause,
                    state.zip(node).map(|(state, it)| state.node_reference(it)).as_deref(),
                )
                .into_iter()
                .collect(),
            }
        });
        problem.severity = problem.severity.into_iter().chain(severity).min();
        problem
    }

    /// Adds the problem of a manager without a leader, whose alarm is raised only after some seconds.
    fn add_missing_leader(&mut self) {
        let outlook = self.cluster.map(|summary| summary.self_fencing.outlook());
        let texts = [Some(wording::NO_CHANGES.to_owned()), outlook].into_iter().flatten();
        let remedies = super::nodes::quorum::remedies(self.facts);
        let problem = self.problem(Cause::NoLeader, Some(Severity::Critical));
        problem.findings.extend(texts.map(|text| Finding { text, service: None, alarm: None }));
        problem.remedies = remedies;
    }

    fn add_alarm(&mut self, raised: &RaisedAlarm) {
        let (alarm, causes) = (&raised.alarm, self.causes);
        let (cause, service) = causes.of_alarm(alarm);
        let volumes = causes.volumes_of(alarm);
        if !volumes.is_empty() {
            self.waiting_for_volumes.extend(service.clone());
        }
        self.alarm_texts.extend(service.clone().map(|it| (it, alarm.text.clone())));
        let is_outage = service.is_some() && matches!(cause, Cause::Node(NodeFault::Down, _));
        let severity = if is_outage { Severity::Critical } else { alarm.name.severity() };
        let managers = self.cluster.filter(|_| !causes.has_no_leader());
        let (text, remedies) = match volumes.first() {
            Some(volume) => (wording::of_volume(&alarm.subject, volume), volume.remedies.clone()),
            None => wording::of_alarm(alarm, &cause, causes.node_of(&cause), managers),
        };
        let text = match (&cause, &service, volumes.first()) {
            (Cause::Node(..), Some(service), None) => format!("{service} is affected: {text}"),
            _ => text,
        };
        let outage = self.facts.state.and_then(|state| outage::of_alarm(state, alarm));
        let since = outage.map_or(raised.since, |it| it.since);
        let problem = self.problem(cause, Some(severity));
        problem.since = problem.since.into_iter().chain([since]).min();
        problem.findings.push(Finding { text, service, alarm: Some(alarm.clone()) });
        problem.remedies.extend(remedies);
        volumes.iter().skip(1).for_each(|volume| self.add_volume(alarm, volume));
    }

    /// Adds a further volume that a service waits for. The service has only one alarm for all of them.
    fn add_volume(&mut self, alarm: &Alarm, volume: &UnavailableVolume) {
        let (text, service) = (wording::of_volume(&alarm.subject, volume), &alarm.subject);
        let problem = self.problem(Cause::of_volume(service, volume), Some(alarm.name.severity()));
        problem.findings.push(Finding { text, service: Some(service.clone()), alarm: None });
        problem.remedies.extend(volume.remedies.iter().cloned());
    }

    fn add_service(&mut self, health: &ServiceHealth) {
        let (name, state) = (&health.service, self.facts.state);
        let (own, waits) = (Cause::Service(name.clone()), self.waiting_for_volumes.contains(name));
        // The alarm about its volumes says why the first of its tasks is missing.
        let is_first_known =
            waits && health.reasons.first().is_some_and(|it| it.kind == ReasonKind::MissingTasks);
        let texts =
            health.reasons.iter().skip(usize::from(is_first_known)).map(|it| it.text.clone());
        let (repeated, mut texts): (Vec<_>, Vec<_>) =
            texts.partition(|it| self.alarm_texts.contains(&(name.clone(), it.clone())));
        let is_described = waits || !repeated.is_empty();
        // A critical alarm about the service itself explains more than the node on which it last ran.
        let is_explained = is_described
            || self.problems.get(&own).is_some_and(|it| it.severity == Some(Severity::Critical));
        let cause = if is_explained && !is_described { own } else { self.causes.of_service(name) };
        if !matches!(cause, Cause::Service(_)) {
            let condition = wording::condition(state, health);
            texts = match join(texts.into_iter().map(Some)) {
                Some(reasons) => vec![format!("{condition}: {reasons}")],
                None => Vec::from_iter((!is_described).then_some(condition)),
            };
        }
        let needs_advice = health.is_failing && health.lacks_tasks() && !is_explained;
        let advice = (needs_advice && matches!(cause, Cause::Service(_)))
            .then(|| wording::how_to_investigate(state?, name));
        let output = state
            .filter(|_| matches!(cause, Cause::Service(_)))
            .and_then(|state| check_output(state, name, self.facts.now));
        let problem = self.problem(cause, health.is_failing.then_some(Severity::Critical));
        problem.remedies.extend(advice.flatten());
        for text in texts.into_iter().chain(output) {
            problem.findings.push(Finding { text, service: Some(name.clone()), alarm: None });
        }
    }
}

/// Orders the findings and remedies of a problem, and limits the services that it lists without an alarm.
fn arrange(mut problem: Problem) -> Problem {
    // A finding about the cause itself comes before the effects on services.
    problem.findings.dyn_sort_by_key(|finding| finding.service.is_some());
    let mut services = BTreeSet::new();
    problem.findings.retain(|finding| {
        let Some(service) = finding.service.clone().filter(|_| finding.alarm.is_none()) else {
            return true;
        };
        services.insert(service);
        services.len() <= MAX_LISTED_SERVICES
    });
    problem.omitted_services = services.len().saturating_sub(MAX_LISTED_SERVICES);
    let mut seen = BTreeSet::new();
    problem.remedies.retain(|remedy| seen.insert(remedy.text.clone()));
    problem.remedies.dyn_sort_by_key(|remedy| remedy.risk);
    problem
}

/// Limits the problems that are only about one service and have no alarm. Returns how many were removed.
pub(super) fn limit(problems: &mut Vec<Problem>) -> usize {
    let (mut listed, total) = (0, problems.len());
    problems.retain(|problem| {
        let is_optional = matches!(problem.cause, Cause::Service(_))
            && problem.findings.iter().all(|finding| finding.alarm.is_none());
        listed += usize::from(is_optional);
        !is_optional || listed <= MAX_LISTED_SERVICES
    });
    total - problems.len()
}

#[cfg(test)]
mod tests;
