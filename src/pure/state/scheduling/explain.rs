//! Why the tasks of a service run where they run, and why not elsewhere: `swarm service explain`.

use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::labels::STATEFUL;
use swarm_domain::service::Protocol;
use swarm_domain::service::stateful::{ReplicaOrderingPolicy, unready_predecessor};
use swarm_domain::task::Slot;
use swarm_domain::task::eviction::EvictionReason;
use swarm_domain::{Labels, Node, Service, ServiceSpec, Task, TaskState, Timestamp};

use super::filter::NodeRejectionReason;
use super::fit::{CapacityEstimator, ResourceRequests};
use super::remedy::RejectedNode;
use crate::State;

/// The scheduler's assessment of every node for the tasks of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlacementExplanation {
    /// The tasks without a node and what they wait for.
    pub waiting: Vec<(String, String)>,
    /// The latest eviction of each replica whose evicted task is still in the task history.
    pub evictions: Vec<TaskEviction>,
    /// The assessment of each node, sorted by name.
    pub nodes: Vec<NodeAssessment>,
    /// Suggestions for users that would make more nodes eligible for the service's tasks; at most one of each kind.
    pub remedies: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskEviction {
    /// The name of the task's replica, such as `web.1`.
    pub task: String,
    /// The name of the node that the task was evicted from; its ID if the node was removed.
    pub node: String,
    /// When the task last changed, which is when it stopped if its node has reported that.
    pub at: Timestamp,
    /// Why the task was evicted.
    pub reason: EvictionReason,
}

/// The scheduler's assessment of one node for the tasks of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeAssessment {
    /// The node's name.
    pub node: String,
    /// The service's replicas (slots) whose tasks are on the node.
    pub tasks: Vec<String>,
    /// The number of additional tasks that the node can run.
    pub more: u64,
    /// The reasons why the node can run no more tasks.
    pub reasons: Vec<String>,
    /// The service's replicas (slots) whose volume data is on the node.
    pub data: Vec<String>,
}

impl PlacementExplanation {
    /// Explains where tasks of a service's current spec can run.
    pub fn of(state: &State, service: &Service) -> Self {
        let Some(mut fit) = CapacityEstimator::new(state, service) else { return Self::default() };
        let title = |slot: Slot| match slot {
            Slot::Number(number) => format!("{}.{number}", service.name),
            Slot::Node(_) => service.name.clone(),
        };
        let Some(spec) = state.current_spec(service) else { return Self::default() };
        let live = || state.tasks_of(service.id).filter(|task| task.is_live());
        let waiting = live().filter(|task| task.node.is_none());
        let waiting = waiting.map(|task| (title(task.slot), task.status.error.clone()));
        let waiting = waiting.chain(next_ordered_replica(state, service));
        let mut explanation = Self { waiting: waiting.collect(), ..Self::default() };
        explanation.evictions = latest_evictions(state, service, title);
        let mut remedies: BTreeMap<String, String> = BTreeMap::new();
        for node in state.nodes.values() {
            let mut reasons = Vec::new();
            let room = fit.evaluate(node, &mut |reason| {
                let mut text = reason.to_string();
                if let NodeRejectionReason::Port(protocol, port) = reason
                    && let Some(holder) = port_holder(state, node, (protocol, port))
                {
                    text = format!("{text} by {}", holder.name);
                }
                if let NodeRejectionReason::AntiAffinityOfOther(other) = reason
                    && let Some(other) = state.service(other)
                {
                    text = format!(
                        "{} runs there and has an anti-affinity to this service",
                        other.name
                    );
                }
                let subject = match reason {
                    NodeRejectionReason::Insufficient(lack) => format!("{:?}", lack.kind),
                    _ => text.clone(),
                };
                let is_global =
                    spec.mode.is_per_node() && matches!(reason, NodeRejectionReason::Replicas(_));
                if !is_global && !remedies.contains_key(&subject) {
                    let rejected = RejectedNode { state, service, spec, node };
                    remedies
                        .extend(rejected.remedy(&reason).map(|it| (subject, rejected.line(&it))));
                }
                reasons.push(text);
            });
            let tasks = live().filter(|task| task.node == Some(node.id));
            let mut data: Vec<Slot> = state
                .claim_table
                .of_service(&service.name)
                .filter(|claim| claim.node == node.id && !claim.detached)
                .map(|claim| claim.slot)
                .collect();
            data.dedup();
            explanation.nodes.push(NodeAssessment {
                node: node.title(),
                tasks: tasks.map(|task| title(task.slot)).collect(),
                more: room.more,
                reasons,
                data: data.into_iter().map(title).collect(),
            });
        }
        explanation.nodes.sort_by(|a, b| a.node.cmp(&b.node));
        explanation.remedies = remedies.into_values().collect();
        explanation.remedies.dedup();
        explanation
    }
}

/// Returns the replica that an ordered stateful service adds next, and the reason why that replica has no task yet.
fn next_ordered_replica(state: &State, service: &Service) -> Option<(String, String)> {
    let spec = state.current_spec(service)?;
    spec.replica_management().filter(|it| *it == ReplicaOrderingPolicy::Ordered)?;
    let tasks = || state.tasks_of(service.id).map(|task| &**task);
    let taken = tasks().filter(|task| task.desired < TaskState::Remove).map(|task| task.slot);
    let taken: BTreeSet<Slot> = taken.chain(service.stopped_slots()).collect();
    let replicas = u32::try_from(service.replicas(spec)?).unwrap_or(u32::MAX);
    let next = (1..=replicas).find(|number| !taken.contains(&Slot::Number(*number)))?;
    let (name, unready) = (&service.name, unready_predecessor(service, tasks(), next)?);
    let reason = format!("waiting for {name}.{unready} to become ready ({STATEFUL}=ordered)");
    Some((format!("{name}.{next}"), reason))
}

fn latest_evictions(
    state: &State,
    service: &Service,
    title: impl Fn(Slot) -> String,
) -> Vec<TaskEviction> {
    let mut tasks: Vec<&Task> = state.tasks_of(service.id).map(AsRef::as_ref).collect();
    tasks.sort_by_key(|task| task.meta.created_at);
    let evictions = tasks.into_iter().filter_map(|task| {
        let (reason, id) = (task.eviction?, task.node?);
        let node = state.node(id).map_or_else(|| id.to_string(), |node| node.title());
        Some((
            task.slot,
            TaskEviction { task: title(task.slot), node, at: task.meta.updated_at, reason },
        ))
    });
    evictions.collect::<BTreeMap<_, _>>().into_values().collect()
}

impl State {
    /// Describes why a task was evicted. If another service preempted the task, that service is named only if the caller
    /// may see it, which `is_visible` decides from the service's labels.
    pub fn describe_eviction(
        &self,
        reason: EvictionReason,
        is_visible: impl Fn(&Labels) -> bool,
    ) -> String {
        reason.describe(|id| {
            let service = self.service(id)?;
            is_visible(&self.current_spec(service)?.labels).then(|| service.name.clone())
        })
    }
}

/// The service with a task on a node that uses a host port.
fn port_holder<'a>(state: &'a State, node: &Node, port: (Protocol, u16)) -> Option<&'a Service> {
    let holds = |spec: &ServiceSpec| ResourceRequests::of(spec).ports.contains(&port);
    let mut tasks = state.tasks_on(node.id).filter(|task| !task.status.state.is_terminal());
    let task = tasks.find(|it| state.spec(it.service, it.spec).is_some_and(|it| holds(&it.spec)));
    task.and_then(|task| state.service(task.service)).map(AsRef::as_ref)
}
