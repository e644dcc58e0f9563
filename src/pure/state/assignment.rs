//! Derives a node's assignments in two parts: its own tasks with their secrets and configs, and the items that it shares
//! with all nodes of its networks. The shared part is the larger one and is never copied per node. Two versions of it are
//! compared by the rows that changed between their state snapshots, so a change costs little per session, however many
//! nodes there are.
//!
//! Changes that do not matter to the node are left out, so that its own reports do not come back to
//! it: a task is sent without revisions, and with the status `Assigned` until it has ended.

mod index;
mod shared;
mod volume_leases;

use std::sync::Arc;

pub use self::index::AssignmentIndex;
use self::index::Generation;
pub use self::shared::shared_items::SharedItems;
pub use self::shared::{NetworkWideAssignments, SectionDiffCache};
use swarm_domain::backup::labels::with_backup_labels_of;
use swarm_domain::backup::plan::BackupPlan;
use swarm_domain::node::assignment::{
    AssignmentDiff, AssignmentItem, AssignmentItemKey, NetworkWideAssignmentDiff,
};
use swarm_domain::{
    AssignmentSet, Meta, NodeId, Position, SpecVersion, Task, TaskState, TaskStatus,
};

use super::{State, View};

/// Everything that the managers send to one node's agent, such as its tasks, secrets and network endpoints, derived from
/// one snapshot of the cluster state.
#[derive(Clone, Debug)]
pub struct Assignments {
    node: NodeId,
    /// The Raft log position of the cluster state from which the node's assignments were computed, or of an earlier state
    /// that gave the same assignments.
    position: Position,
    /// The generation of the assignment index in which `own` last changed; `None` for a node without tasks.
    generation: Option<Generation>,
    /// The node's tasks with their spec versions, secrets and configs.
    own: Arc<AssignmentSet>,
    shared: NetworkWideAssignments,
}

pub fn for_node(node: NodeId, index: &AssignmentIndex) -> Assignments {
    Assignments::new(node, Arc::new(own(index, node)), index)
}

/// A node's tasks with their spec versions, configs and secrets, including the credentials for their volumes' backups,
/// and its volume leases.
fn own(index: &AssignmentIndex, node: NodeId) -> AssignmentSet {
    let leases = index.volume_leases.get(&node).into_iter().flat_map(|it| it.iter().cloned());
    let view = index.view();
    let mut items = leases.map(AssignmentItem::VolumeLease).collect::<Vec<_>>();
    for task in view.tasks_on(node) {
        let Some(assigned) = as_assigned(task) else { continue };
        items.push(AssignmentItem::Task(Arc::new(assigned)));
        let Some(version) = view.assigned_version(task) else { continue };
        items.push(AssignmentItem::SpecVersion(Arc::clone(&version)));
        if task.desired <= TaskState::Running {
            push_secrets_and_configs(view, &version, &mut items);
            let next = view
                .version_to_prefetch(task)
                .map(|it| view.without_shorter_retentions(Arc::clone(it)));
            items.extend(next.map(AssignmentItem::SpecVersion));
        }
    }
    AssignmentSet::of(view.position, items)
}

impl State {
    /// Returns a task's spec version as its node gets it: with the backup labels of the service's current version, and with no
    /// retention that is shorter than an admin's.
    pub fn assigned_version(&self, task: &Task) -> Option<Arc<SpecVersion>> {
        let version = self.spec(task.service, task.spec)?;
        let service = self.service(task.service).filter(|it| it.current != task.spec);
        let current = service.and_then(|it| self.current_spec(it));
        let relabelled = match current.and_then(|it| with_backup_labels_of(&version.spec, it)) {
            Some(spec) => Arc::new(SpecVersion { spec: Arc::new(spec), ..(**version).clone() }),
            None => Arc::clone(version),
        };
        Some(self.without_shorter_retentions(relabelled))
    }
}

impl View {
    /// Returns the current version of a live task's service, if cluster images are involved in the changes since the task's
    /// version. The task's node gets that version, and may fetch its images before it has a task of it.
    pub fn version_to_prefetch(&self, task: &Task) -> Option<&Arc<SpecVersion>> {
        let service =
            self.service(task.service).filter(|it| it.current > task.spec && task.is_live())?;
        // An agent prefetches the newest version that it knows, so it must also learn that such a version was abandoned.
        let mut newer =
            self.specs.range((service.id, task.spec + 1)..=(service.id, service.current));
        let has_images = newer.any(|(_, it)| !it.spec.task_template.cluster_images().is_empty());
        self.spec(service.id, service.current).filter(|_| has_images)
    }
}

impl Assignments {
    fn new(node: NodeId, own: Arc<AssignmentSet>, index: &AssignmentIndex) -> Self {
        let membership = index.membership_of(node);
        let shared = NetworkWideAssignments { membership, index: Arc::clone(index.shared()) };
        let (position, generation) = (index.view().position, index.generation_of(node));
        Self { node, position, generation, own, shared }
    }

    /// Recomputes the node's assignments for a later version of the index from which they were computed.
    #[must_use]
    pub fn updated(&self, index: &AssignmentIndex) -> Self {
        if self.generation == index.generation_of(self.node) {
            Self::new(self.node, Arc::clone(&self.own), index)
        } else {
            for_node(self.node, index)
        }
    }

    /// Returns the part of a node's assignments that is the same for other nodes in its networks, such as endpoints and
    /// peers.
    pub const fn shared(&self) -> &NetworkWideAssignments {
        &self.shared
    }

    /// Returns the changes to send to a node's agent that has the `earlier` assignments, or all assignment items if it
    /// has none. `others` holds the changes, over the same period, to the items that several nodes share, such as
    /// endpoints and peers.
    pub fn since(
        &self,
        earlier: Option<&Self>,
        others: &NetworkWideAssignmentDiff,
    ) -> AssignmentDiff {
        let mut diff = match earlier {
            Some(earlier) => earlier.own.diff(&self.own),
            None => self.own.complete(),
        };
        // The shared diff is the same for many nodes, so it may remove a secret or config that a task of this one still needs.
        // Agents apply removals first.
        let was_shared = |it: &AssignmentItem| {
            earlier.is_some_and(|earlier| earlier.shares(&it.key())) && !self.shares(&it.key())
        };
        if earlier
            .is_some_and(|it| !self.shared.index.has_same_secrets_and_configs(&it.shared.index))
        {
            let secrets = self.own.secrets().cloned().map(AssignmentItem::Secret);
            let configs = self.own.configs().cloned().map(AssignmentItem::Config);
            diff.put.extend(secrets.chain(configs).filter(was_shared));
        }
        diff.put.extend_from_slice(&others.put);
        diff.remove.extend_from_slice(&others.remove);
        diff.endpoints.extend_from_slice(&others.endpoints);
        // A secret can be in both the node's own and the shared assignments, if a task and the reverse proxy both need
        // it.
        diff.remove.retain(|key| !self.own.items.contains_key(key) && !self.shares(key));
        AssignmentDiff { from: earlier.map(|it| it.position), to: self.position, ..diff }
    }

    /// Returns a node's assignments, labelled with the Raft log position of its `earlier` assignments. This is used when
    /// nothing has changed for the node since its agent received the earlier assignments.
    #[must_use]
    pub fn with_position_of(self, earlier: &Self) -> Self {
        Self { position: earlier.position, ..self }
    }

    /// Whether a key names an assignment item that the nodes of a network share, such as an endpoint set or a peer.
    pub fn shares(&self, key: &AssignmentItemKey) -> bool {
        self.shared.item(key).is_some()
    }
}

/// Returns a task as it is sent to its node's agent, which it is from its placement until its record is deleted. Ended
/// tasks are still sent, so that their containers and logs remain available until then.
fn as_assigned(task: &Task) -> Option<Task> {
    if task.status.state < TaskState::Assigned {
        return None;
    }
    let status = if task.status.state.is_terminal() {
        task.status.clone()
    } else {
        TaskStatus { state: TaskState::Assigned, ..TaskStatus::default() }
    };
    let meta = Meta { created_at: task.meta.created_at, ..Meta::default() };
    Some(Task { meta, status, ..task.clone() })
}

fn push_secrets_and_configs(view: &View, version: &SpecVersion, items: &mut Vec<AssignmentItem>) {
    let containers = || version.spec.task_template.containers();
    for it in containers().flat_map(|it| &it.secrets) {
        if let Some(secret) = view.secrets.get(&it.secret_id) {
            items.push(AssignmentItem::Secret(Arc::clone(secret)));
        }
    }
    for (_, plan) in BackupPlan::all(&version.spec) {
        let secret = view.secrets_named(&plan.credentials);
        items.extend(secret.map(|secret| AssignmentItem::Secret(Arc::clone(secret))));
    }
    for it in containers().flat_map(|it| &it.configs) {
        if let Some(config) = view.configs.get(&it.config_id) {
            items.push(AssignmentItem::Config(Arc::clone(config)));
        }
    }
}

#[cfg(test)]
mod tests;
