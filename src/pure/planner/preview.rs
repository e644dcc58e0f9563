//! Predicts what an update of a node does to tasks, by running the planner on a copy of the cluster state.
//!
//! Simulated agents stop and start the affected tasks at once and without failures. The clock stands still, so no timer of
//! another service fires. Measured load is not an input, so the real scheduler may choose other destinations.

use std::collections::BTreeMap;
use std::sync::Arc;

use swarm_domain::cluster_volume::ClusterVolume;
use swarm_domain::node::drain::TaskRelocationOutcome;
use swarm_domain::node::{Availability, Reachability};
use swarm_domain::service::time_zone::TimeZoneDatabase;
use swarm_domain::{Format, Node, Position, Task, TaskId, TaskState, TaskStatus, Timestamp};
use swarm_state::scheduling::drain::TaskRelocation;
use swarm_state::{Change, Command, Event, Object, Precondition, State, View, apply};

use super::{LeaderObservations, NodeLivenessLease, ObjectsToReplan, Planner};

/// The number of planning passes that the replacement of one task may need: to stop it, to place and to start its successor.
const MAX_PASSES_PER_TASK: usize = 4;

/// The reason for a task that leaves its node later than other tasks of its service.
const DELAYED_BY_BUDGET: &str =
    "the disruption budget lets the task stop only after earlier replacements are ready";

/// Returns the tasks that would stop, move, wait or start if `node` replaced the stored node with the same ID.
pub fn preview_node_update(
    view: &View,
    node: &Node,
    now: Timestamp,
    time_zones: TimeZoneDatabase,
) -> Vec<TaskRelocation> {
    let mut simulation = NodeUpdateSimulation::new(view, now, time_zones);
    let object = Object::Node(Arc::new(node.clone()));
    let mut events = simulation.commit(vec![Change::Put { object, expect: Precondition::Any }]);
    for _ in 0..MAX_PASSES_PER_TASK * (view.tasks_on(node.id).count() + 1) {
        events = simulation.step(&events);
        if events.is_empty() {
            break;
        }
    }
    simulation.relocations(node)
}

/// Returns the change with which the CSI plugin of a volume would confirm that its released attachments are gone.
fn detached(volume: &ClusterVolume) -> Option<Change> {
    let mut next = volume.clone();
    next.status.attachments.retain(|_, it| !it.state.is_released());
    (next != *volume).then(|| Change::update_cluster_volume(next))
}

/// A copy of the cluster state with a planner and simulated agents.
struct NodeUpdateSimulation<'a> {
    before: &'a View,
    state: State,
    planner: Planner,
    observed: LeaderObservations,
    /// The number of planning passes so far.
    passes: u64,
    /// The tasks that the planner has evicted, each with the number of the pass that did so, counted from 1.
    evicted: BTreeMap<TaskId, u64>,
}

impl<'a> NodeUpdateSimulation<'a> {
    fn new(before: &'a View, now: Timestamp, time_zones: TimeZoneDatabase) -> Self {
        let now = now.max(before.clock);
        let lease = NodeLivenessLease {
            renewed_at: now,
            format: Format::NEWEST,
            ..NodeLivenessLease::default()
        };
        let nodes = before.nodes.values();
        let reachable = nodes.filter(|node| node.status.reachability == Reachability::Reachable);
        let observed = LeaderObservations {
            now,
            leader_since: now,
            leases: reachable.map(|node| (node.id, lease)).collect(),
            time_zones,
            ..LeaderObservations::default()
        };
        let (state, planner) = (before.scratch(), Planner::default());
        Self { before, state, planner, observed, passes: 0, evicted: BTreeMap::new() }
    }

    /// Applies changes as the Raft state machine would. Rejected changes have no events.
    fn commit(&mut self, changes: Vec<Change>) -> Vec<Event> {
        let command = Command { proposed_at: self.observed.now, request: None, changes };
        let position = Position { index: self.state.position.index + 1, ..self.state.position };
        apply(&mut self.state, &command, position).1
    }

    /// Runs one planning pass for the objects that have changed, and then the agents. Returns the events of both.
    fn step(&mut self, changed: &[Event]) -> Vec<Event> {
        self.passes += 1;
        self.observed.seed[..8].copy_from_slice(&self.passes.to_le_bytes());
        let view = View::new(self.state.clone());
        let dirty = ObjectsToReplan::from_events(&view, changed);
        let plan = self.planner.plan(&view, &self.observed, &dirty);
        let mut events: Vec<_> = plan.changes.into_iter().flat_map(|it| self.commit(it)).collect();
        let mut reports = Vec::new();
        for event in &events {
            let Object::Task(task) = &event.object else { continue };
            let was_live = self.before.task(task.id).is_some_and(|it| it.is_live());
            if was_live && task.eviction.is_some() {
                self.evicted.entry(task.id).or_insert(self.passes);
            }
            reports.extend(self.agent_report(task));
        }
        reports.extend(self.state.cluster_volumes.values().filter_map(|it| detached(it)));
        events.extend(self.commit(reports));
        events
    }

    /// Returns the report with which a task's agent would confirm the task's desired state.
    fn agent_report(&self, task: &Task) -> Option<Change> {
        let node =
            task.node.filter(|id| task.may_run() && self.observed.leases.contains_key(id))?;
        let state = match task.desired {
            TaskState::Running if task.status.state < TaskState::Running => TaskState::Running,
            desired if desired > TaskState::Running => TaskState::Shutdown,
            _ => return None,
        };
        let status = Box::new(TaskStatus { state, at: self.observed.now, ..TaskStatus::default() });
        Some(Change::ReportTask { task: task.id, node, status })
    }

    fn relocations(&self, node: &Node) -> Vec<TaskRelocation> {
        let evicted = self.evicted.iter().filter_map(|(id, pass)| {
            let mut relocation = self.state.task_relocation(self.before.task(*id)?);
            let service = self.state.service(relocation.task.service);
            let has_budget = service.and_then(|it| self.state.disruption_status(it)).is_some();
            if has_budget && *pass > 1 && relocation.outcome == TaskRelocationOutcome::Moves {
                relocation.outcome = TaskRelocationOutcome::WaitsForBudget;
                relocation.reason = DELAYED_BY_BUDGET.to_owned();
            }
            Some(relocation)
        });
        let is_drained = node.spec.availability == Availability::Drain;
        let remaining = self.state.tasks_on(node.id).filter(|task| task.is_live());
        let remaining = remaining.filter_map(|task| {
            if self.before.task(task.id).is_some_and(|it| it.node.is_some()) {
                return is_drained.then(|| self.state.task_relocation(task));
            }
            Some(TaskRelocation {
                task: Arc::clone(task),
                outcome: TaskRelocationOutcome::Starts,
                destination: None,
                reason: String::new(),
            })
        });
        evicted.chain(remaining).collect()
    }
}
