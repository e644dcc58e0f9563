//! The health of each service, stack, node, volume and route, derived from a report.
//!
//! An object is troubled exactly if a problem of the report concerns it. Its own state only chooses the label, and among the
//! levels that are not troubled.

mod routes;
mod services;

use std::collections::BTreeMap;

use swarm_domain::collections::CollectMap as _;
use swarm_domain::node::{Availability, Reachability};
use swarm_domain::{Node, NodeId, ServiceId, TaskState};
use swarm_state::State;

use super::volumes::{VolumeRow, VolumeState, volumes};
use super::{
    AlarmName, HealthInputs, HealthReport, RaisedAlarm, Severity, name_of, raised_alarms_of_node,
};

/// How well an object is, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HealthLevel {
    Critical,
    Warning,
    Progressing,
    Healthy,
    /// The object does no work, and no problem follows from that.
    Inactive,
}

impl HealthLevel {
    /// Returns the level of a problem, which has no severity while tasks are only starting.
    pub const fn of(severity: Option<Severity>) -> Self {
        match severity {
            Some(Severity::Critical) => Self::Critical,
            Some(Severity::Warning) => Self::Warning,
            None => Self::Progressing,
        }
    }

    pub const fn is_troubled(self) -> bool {
        matches!(self, Self::Critical | Self::Warning)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Indicator {
    pub level: HealthLevel,
    /// The state in a few words.
    pub label: String,
    /// What is wrong besides the alarms; may be empty.
    pub reason: String,
    pub alarms: Vec<RaisedAlarm>,
}

impl Indicator {
    fn new(level: HealthLevel, label: &str) -> Self {
        Self { level, label: label.to_owned(), reason: String::new(), alarms: Vec::new() }
    }

    /// Adds the object's alarms. If one is worse than the present level, it sets the level, and `label` applies.
    fn with_alarms(self, alarms: Vec<RaisedAlarm>, label: &str) -> Self {
        let worst = alarms.iter().map(|it| HealthLevel::of(Some(it.alarm.name.severity()))).min();
        match worst.filter(|it| *it < self.level) {
            Some(level) => Self { level, label: label.to_owned(), alarms, ..self },
            None => Self { alarms, ..self },
        }
    }
}

/// The health of the objects that a report covers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Indicators {
    pub services: BTreeMap<ServiceId, Indicator>,
    pub stacks: BTreeMap<String, Indicator>,
    pub nodes: BTreeMap<NodeId, Indicator>,
    /// The copies of volumes, except the inactive ones.
    pub volumes: BTreeMap<(NodeId, String), Indicator>,
    /// The routes, by the service that defines them and their name.
    pub routes: BTreeMap<(String, String), Indicator>,
}

impl Indicators {
    /// Derives the indicators from a report and from what it was made of. Volumes and routes are not filtered.
    pub fn new(
        facts: &HealthInputs<'_>,
        raised: &[RaisedAlarm],
        report: &HealthReport,
        is_included: &dyn Fn(ServiceId) -> bool,
    ) -> Self {
        let Some(state) = facts.state else { return Self::default() };
        let services = services::of_services(state, raised, report, is_included);
        let nodes = state
            .nodes
            .values()
            .map(|it| (it.id, of_node(state, it, report, node_alarms(facts, raised, it))));
        let volumes = volumes(state)
            .into_iter()
            .map(|row| ((row.node, row.name.clone()), of_volume(state, raised, &row)));
        Self {
            stacks: services::of_stacks(state, raised, &services),
            routes: routes::of_routes(state, facts.now, raised, &services),
            nodes: nodes.collect_map(),
            volumes: volumes.filter(|(_, it)| it.level != HealthLevel::Inactive).collect_map(),
            services,
        }
    }
}

impl HealthReport {
    /// Returns the level of the most urgent problem.
    pub fn level(&self) -> HealthLevel {
        let otherwise =
            if self.is_healthy { HealthLevel::Healthy } else { HealthLevel::Progressing };
        self.problems.first().map_or(otherwise, |it| HealthLevel::of(it.severity))
    }
}

fn node_alarms(facts: &HealthInputs<'_>, raised: &[RaisedAlarm], node: &Node) -> Vec<RaisedAlarm> {
    let of_plugins = raised.iter().filter(|it| {
        it.alarm.name == AlarmName::CsiPluginDown
            && it.alarm.subject.starts_with(&format!("{}/", name_of(node)))
    });
    raised_alarms_of_node(facts, raised, node).into_iter().chain(of_plugins.cloned()).collect()
}

fn of_node(
    state: &State,
    node: &Node,
    report: &HealthReport,
    alarms: Vec<RaisedAlarm>,
) -> Indicator {
    let is_degraded = node.description.as_ref().is_some_and(|it| !it.degraded.is_empty());
    let has_tasks = || state.tasks_on(node.id).any(|it| it.status.state == TaskState::Running);
    let (level, label) = match (node.status.reachability, node.spec.availability) {
        (Reachability::Reachable, Availability::Drain) if has_tasks() => {
            (HealthLevel::Progressing, "draining")
        }
        (Reachability::Reachable, Availability::Drain) => (HealthLevel::Inactive, "drained"),
        (Reachability::Reachable, Availability::Pause) => (HealthLevel::Inactive, "paused"),
        (Reachability::Reachable, _) if is_degraded => (HealthLevel::Inactive, "degraded"),
        (Reachability::Reachable, _) => (HealthLevel::Healthy, "ready"),
        (other, _) => (HealthLevel::Inactive, other.as_str()),
    };
    let caused = report.problems.iter().filter(|it| it.node == Some(node.id));
    Indicator::new(caused.map(|it| HealthLevel::of(it.severity)).fold(level, Ord::min), label)
        .with_alarms(alarms, label)
}

fn of_volume(state: &State, raised: &[RaisedAlarm], row: &VolumeRow) -> Indicator {
    let level =
        if row.state == VolumeState::InUse { HealthLevel::Healthy } else { HealthLevel::Inactive };
    let alarms = raised.iter().filter(|it| row.is_subject_of(state, &it.alarm));
    Indicator::new(level, row.state.as_str())
        .with_alarms(alarms.cloned().collect(), row.state.as_str())
}
