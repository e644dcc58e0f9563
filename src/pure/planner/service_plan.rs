//! The working copy of a service and all its tasks during a planning pass.

use std::cell::OnceCell;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use swarm_domain::service::VersionNumber;
use swarm_domain::service::policy::UpdateOrder;
use swarm_domain::service::versions::TaskSpecDifference;
use swarm_domain::task::eviction::EvictionReason;
use swarm_domain::task::{CrashLoopState, Slot, TaskOrigin};
use swarm_domain::{
    Meta, NodeId, Service, ServiceSpec, SpecVersion, Task, TaskState, TaskStatus, Timestamp,
};
use swarm_state::ObjectKey;

use super::facts::SpecVersionSchedulingInfo;
use super::nodes::fence::TasksPossiblyRunningOnLostNodes;
use super::pass::PlanningPass;
use super::slots::vacancies::UnfilledReplicaSlots;
use super::volumes::data::{has_volumes, is_exclusive};

/// The length of the longest status message that a new task gets.
const STATUS_MESSAGE_CAPACITY: usize = 32;

/// The working copy of a service and its tasks during a planning pass. The tasks (`members`) are ordered by slot and age.
#[derive(Debug)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "independent facts, each computed once for a pass"
)]
pub(super) struct ServicePlan {
    pub(super) service: Arc<Service>,
    pub(super) service_touched: bool,
    pub(super) spec: Arc<ServiceSpec>,
    pub(super) members: Vec<PlannedTask>,
    /// The reason why the service's new tasks cannot start on any node.
    pub(super) blocked_reason: Option<String>,
    /// The service's replicas (slots) for which a task must still be created.
    pub(super) vacancies: UnfilledReplicaSlots,
    /// Whether the tasks are sorted, which is the case if none was added or changed since the last sort.
    is_sorted: bool,
    /// The number of tasks at the last sort. These are still in the order of their slots.
    ordered_by_slot: usize,
    /// Whether any stored version of the service's spec has the update order `start-first`. If so, a rollback also uses
    /// `start-first`, unless the spec sets a rollback order.
    pub(super) has_started_first: bool,
    /// Whether the service has volume claims, or a spec version with volumes that bind tasks to nodes.
    pub(super) has_volumes: bool,
    /// Whether two tasks of one replica (slot) must never run at the same time, because both would write to its volume or
    /// the service is configured to forbid it (at-most-once).
    pub(super) is_exclusive: bool,
    /// The tasks that may still run on unreachable nodes, if the service's replicas must never run twice at the same
    /// time.
    pub(super) fences: TasksPossiblyRunningOnLostNodes,
    /// Whether a task of the service is known to be reachable; computed lazily by `holds`.
    pub(super) has_reachable_replica: OnceCell<bool>,
    /// The number of the cron job run to which newly created tasks belong; 0 for services that are not cron jobs.
    pub(super) run: u64,
    /// The scheduling data (node requirements, node-bound volumes) of each spec version in use, starting with the current
    /// version.
    facts: Vec<Rc<SpecVersionSchedulingInfo>>,
}

/// The working copy of a task during a planning pass.
#[derive(Debug)]
pub(super) struct PlannedTask {
    /// The task. Change it only through [`ServicePlan::edit`], which keeps `summary` up to date.
    pub(super) task: Arc<Task>,
    pub(super) origin: PlannedTaskOrigin,
    /// The sequence number that determines the order in which the task's change is written, if the task changed.
    pub(super) touched: Option<u32>,
    /// Whether the planner has changed nothing in the task but its desired state.
    pub(super) only_desired: bool,
    /// Whether the task leaves its slot: it is deleted, unless it becomes a retained failure.
    pub(super) deleted: bool,
    pub(super) summary: TaskSummary,
    /// Whether this is the oldest task of its replica (slot). Only valid while the service's tasks are sorted by slot and
    /// age.
    begins_slot: bool,
}

/// An inline copy of the task fields that the planner reads most. It makes a scan over many tasks several times faster,
/// since only the relevant tasks are dereferenced.
#[derive(Clone, Copy, Debug)]
pub(super) struct TaskSummary {
    pub(super) version: VersionNumber,
    pub(super) state: TaskState,
    pub(super) desired: TaskState,
    pub(super) node_binding: TaskNodeBinding,
    /// Whether the task was added to its service rather than created to replace another task: see [`Task::ADDED`].
    pub(super) is_added: bool,
    is_live: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TaskNodeBinding {
    /// The task is not assigned to a node yet, and belongs to a numbered replica.
    Unassigned,
    /// The task is not assigned to a node yet, but its slot is tied to one node, as in a global service.
    Pinned,
    Assigned,
}

impl TaskSummary {
    fn of(task: &Task) -> Self {
        Self {
            version: task.spec,
            state: task.status.state,
            desired: task.desired,
            node_binding: match (task.node, task.slot) {
                (Some(_), _) => TaskNodeBinding::Assigned,
                (None, Slot::Node(_)) => TaskNodeBinding::Pinned,
                (None, Slot::Number(_)) => TaskNodeBinding::Unassigned,
            },
            is_added: task.origin() == TaskOrigin::Added,
            is_live: task.is_live(),
        }
    }
}

/// Whether a planned task is already stored or was created in this planning pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PlannedTaskOrigin {
    /// The task is already stored in the cluster state.
    Stored,
    /// The task was created in this planning pass.
    New,
}

impl PlannedTask {
    /// The key by which the tasks of a service plan are sorted.
    fn order(&self) -> impl Ord + use<> {
        let task = &self.task;
        (
            task.slot,
            task.run,
            task.meta.created_at,
            self.origin == PlannedTaskOrigin::New,
            task.is_live(),
            task.id,
        )
    }

    /// The slot and the run of a job that the task belongs to.
    pub(super) fn slot_key(&self) -> (Slot, u64) {
        (self.task.slot, self.task.run)
    }

    /// Whether the task is live, and so counts as the task of its replica (slot).
    pub(super) const fn is_live(&self) -> bool {
        !self.deleted && self.summary.is_live
    }

    pub(super) fn node(&self) -> Option<NodeId> {
        if self.summary.node_binding == TaskNodeBinding::Assigned { self.task.node } else { None }
    }

    /// Whether the task waits for a node.
    pub(super) fn is_unplaced(&self) -> bool {
        self.is_live() && self.summary.node_binding != TaskNodeBinding::Assigned
    }
}

/// Whether a task ended on its own, so that the restart policy applies. The states `Shutdown` and `Orphaned` do not
/// count, because a manager caused or declared them.
pub(super) fn ended_itself(task: &Task) -> bool {
    match task.status.state {
        TaskState::Complete | TaskState::Failed | TaskState::Rejected => true,
        TaskState::New
        | TaskState::Pending
        | TaskState::Assigned
        | TaskState::Accepted
        | TaskState::Preparing
        | TaskState::Ready
        | TaskState::Starting
        | TaskState::Running
        | TaskState::Shutdown
        | TaskState::Remove
        | TaskState::Orphaned => false,
    }
}

impl ServicePlan {
    /// Builds the planner's working copy of a service and its tasks. Returns `None` if the service's spec is missing,
    /// which the cluster state's invariants rule out.
    pub(super) fn load(pass: &PlanningPass<'_>, service: &Arc<Service>) -> Option<Self> {
        let version = pass.view.spec(service.id, service.current)?;
        let stored = |task: &Arc<Task>| PlannedTask {
            task: Arc::clone(task),
            origin: PlannedTaskOrigin::Stored,
            touched: None,
            only_desired: true,
            deleted: false,
            summary: TaskSummary::of(task),
            begins_slot: true,
        };
        let mut plan = Self {
            service: Arc::clone(service),
            service_touched: false,
            spec: Arc::clone(&version.spec),
            members: pass.view.tasks_of(service.id).map(stored).collect(),
            blocked_reason: None,
            vacancies: UnfilledReplicaSlots::default(),
            is_sorted: false,
            ordered_by_slot: 0,
            has_started_first: has_started_first(pass, service),
            has_volumes: has_volumes(pass, service, &version.spec),
            is_exclusive: false,
            has_reachable_replica: OnceCell::new(),
            fences: TasksPossiblyRunningOnLostNodes::default(),
            run: service.cron_history.runs.last().map_or(0, |run| run.number),
            facts: vec![Rc::new(SpecVersionSchedulingInfo::new(pass.view, version, &version.spec))],
        };
        plan.sort();
        plan.is_exclusive = is_exclusive(pass, &plan);
        Some(plan)
    }

    pub(super) fn key(&self) -> ObjectKey {
        ObjectKey::Service(self.service.id)
    }

    fn sort(&mut self) {
        self.ordered_by_slot = self.members.len();
        if std::mem::replace(&mut self.is_sorted, true) {
            return;
        }
        self.members.sort_by_key(PlannedTask::order);
        let mut last = None;
        for member in &mut self.members {
            member.begins_slot = last.replace(member.slot_key()) != Some(member.slot_key());
        }
    }

    /// Whether every slot has exactly one task, which is live and of the current version.
    pub(super) fn is_steady(&mut self) -> bool {
        self.sort();
        let current = self.service.current;
        self.members
            .iter()
            .all(|it| it.begins_slot && it.is_live() && it.summary.version == current)
    }

    /// The index range of each slot's tasks, which are ordered oldest first. Each run of a job has its own slots.
    pub(super) fn slots(&mut self) -> Vec<Range<usize>> {
        self.sort();
        let mut slots = Vec::with_capacity(self.members.len());
        let mut start = 0;
        for end in 1..=self.members.len() {
            if self.members.get(end).is_none_or(|next| next.begins_slot) {
                slots.push(start..end);
                start = end;
            }
        }
        slots
    }

    /// The tasks of a slot, in all runs of a job.
    pub(super) fn members_of(&self, slot: Slot) -> impl Iterator<Item = &PlannedTask> {
        let (ordered, added) = self.members.split_at(self.ordered_by_slot);
        let ordered = &ordered[ordered.partition_point(|it| it.task.slot < slot)..];
        let ordered = ordered.iter().take_while(move |it| it.task.slot == slot);
        ordered.chain(added.iter().filter(move |it| it.task.slot == slot))
    }

    /// Returns the scheduling data (node requirements, node-bound volumes) of a spec version, or that of the current
    /// version if the requested one is missing.
    pub(super) fn facts(
        &mut self,
        pass: &PlanningPass<'_>,
        number: VersionNumber,
    ) -> Rc<SpecVersionSchedulingInfo> {
        if let Some(facts) = self.facts.iter().find(|it| it.number == number) {
            return Rc::clone(facts);
        }
        let Some(version) = pass.view.spec(self.service.id, number) else {
            return Rc::clone(&self.facts[0]);
        };
        let facts = Rc::new(SpecVersionSchedulingInfo::new(pass.view, version, &self.spec));
        self.facts.push(Rc::clone(&facts));
        facts
    }

    /// Returns the scheduling data (node requirements, node-bound volumes) of the service's current spec version.
    pub(super) fn facts_of_current(&self) -> &SpecVersionSchedulingInfo {
        &self.facts[0]
    }

    /// Returns the service's scheduling priority, which decides which services' tasks may preempt which.
    pub(super) fn priority(&self) -> i32 {
        self.facts[0].demand.labels.priority
    }

    /// Makes another spec version the service's current one.
    pub(super) fn adopt(&mut self, pass: &PlanningPass<'_>, version: &SpecVersion) {
        self.spec = Arc::clone(&version.spec);
        self.is_exclusive = is_exclusive(pass, self);
        self.facts =
            vec![Rc::new(SpecVersionSchedulingInfo::new(pass.view, version, &version.spec))];
    }

    /// Whether a task's spec differs from the service's current spec in a way that requires replacing the task.
    pub(super) fn is_outdated(&mut self, pass: &PlanningPass<'_>, task: &Task) -> bool {
        let (likeness, current) = (self.facts(pass, task.spec).likeness, &self.facts[0]);
        let node = task.node.and_then(|id| pass.nodes.get(id));
        let qualifies = || node.is_some_and(|node| current.demand.allows(node));
        task.is_outdated(self.service.current, likeness, qualifies)
    }

    /// Whether a new task with the given spec version would need replacing on the given node because it differs from the
    /// service's current spec. This is decided before the task has pulled its image.
    pub(super) fn is_outdated_on(
        &mut self,
        pass: &PlanningPass<'_>,
        version: VersionNumber,
        node: Option<NodeId>,
    ) -> bool {
        if version == self.service.current {
            return false;
        }
        match self.facts(pass, version).likeness {
            TaskSpecDifference::Same => false,
            TaskSpecDifference::Credentials | TaskSpecDifference::Different => true,
            TaskSpecDifference::Placement => {
                let node = node.and_then(|id| pass.nodes.get(id));
                !node.is_some_and(|node| self.facts[0].demand.allows(node))
            }
        }
    }

    pub(super) fn edit_service(&mut self, change: impl FnOnce(&mut Service)) {
        change(Arc::make_mut(&mut self.service));
        self.service_touched = true;
    }

    pub(super) fn edit(
        &mut self,
        pass: &mut PlanningPass<'_>,
        member: usize,
        change: impl FnOnce(&mut Task),
    ) {
        let member = &mut self.members[member];
        change(Arc::make_mut(&mut member.task));
        let before = std::mem::replace(&mut member.summary, TaskSummary::of(&member.task));
        // This is the only part of the sort key that can change.
        self.is_sorted &= member.summary.is_live == before.is_live;
        member.only_desired = false;
        if member.touched.is_none() {
            member.touched = Some(pass.touch());
        }
    }

    /// Advances the desired state of a task; does nothing if it is already at or past that state.
    pub(super) fn raise_desired_state(
        &mut self,
        pass: &mut PlanningPass<'_>,
        member: usize,
        desired: TaskState,
    ) {
        if self.members[member].task.desired < desired {
            let only_desired = self.members[member].only_desired;
            self.edit(pass, member, |task| task.desired = desired);
            self.members[member].only_desired = only_desired;
        }
    }

    /// Shuts a task down because it may not stay on its node, and records the reason if the task was live there.
    pub(super) fn evict(
        &mut self,
        pass: &mut PlanningPass<'_>,
        member: usize,
        why: EvictionReason,
    ) {
        let was_placed = self.members[member].is_live() && self.members[member].node().is_some();
        self.raise_desired_state(pass, member, TaskState::Shutdown);
        if was_placed {
            // The reason is part of the change of the desired state, which does not conflict with status reports.
            Arc::make_mut(&mut self.members[member].task).eviction = Some(why);
        }
    }

    pub(super) fn delete(&mut self, pass: &mut PlanningPass<'_>, member: usize) {
        let member = &mut self.members[member];
        member.deleted = true;
        if member.touched.is_none() {
            member.touched = Some(pass.touch());
        }
    }

    /// Creates a task with the service's current spec version for a replica (slot), unless a user has stopped that
    /// replica.
    pub(super) fn create(
        &mut self,
        pass: &mut PlanningPass<'_>,
        slot: Slot,
        desired: TaskState,
        not_before: Timestamp,
    ) {
        if self.service.is_stopped(slot) {
            return;
        }
        let meta = Meta { created_at: pass.now, updated_at: pass.now, ..Meta::default() };
        // The capacity is preallocated, so that later status messages of this planning pass fit.
        let mut message = String::with_capacity(STATUS_MESSAGE_CAPACITY);
        message.push_str("created");
        let status = TaskStatus { at: pass.now, message, ..TaskStatus::default() };
        let task = Task {
            id: pass.ids.task(),
            meta,
            service: self.service.id,
            spec: self.service.current,
            slot,
            node: None,
            addresses: Vec::new(),
            desired,
            not_before,
            restarts: CrashLoopState::default(),
            status,
            paused: false,
            eviction: None,
            devices: Vec::new(),
            cluster_volumes: Vec::new(),
            is_fencing_exempt: false,
            is_retained: false,
            run: self.run,
            volumes: Vec::new(),
        };
        let created = PlannedTask {
            summary: TaskSummary::of(&task),
            begins_slot: self.members.last().is_none_or(|it| it.slot_key() != (slot, self.run)),
            task: Arc::new(task),
            origin: PlannedTaskOrigin::New,
            touched: Some(pass.touch()),
            only_desired: false,
            deleted: false,
        };
        self.is_sorted &= self.members.last().is_none_or(|it| it.order() <= created.order());
        self.members.push(created);
    }

    /// Creates a replacement for the service's task at index `member`, for the same replica (slot) and with the same spec
    /// version. If the old task is stopped in the same run of the planner, both changes are committed atomically.
    pub(super) fn recreate(
        &mut self,
        pass: &mut PlanningPass<'_>,
        member: usize,
        not_before: Timestamp,
    ) {
        let (slot, version) = (self.members[member].task.slot, self.members[member].task.spec);
        self.run = self.members[member].task.run;
        let desired = if not_before > pass.now { TaskState::Ready } else { TaskState::Running };
        let touched = self.members[member].touched;
        let restarts = pass.restarts_after(&self.members[member].task);
        let known = self.members.len();
        self.create(pass, slot, desired, not_before);
        if known < self.members.len() {
            self.edit(pass, known, |task| (task.spec, task.restarts) = (version, restarts));
            let created = &mut self.members[known];
            created.touched = touched.or(created.touched);
        }
    }
}

fn has_started_first(pass: &PlanningPass<'_>, service: &Service) -> bool {
    let mut versions = pass.view.specs.range((service.id, 0)..=(service.id, u64::MAX));
    versions.any(|(_, version)| {
        let policy = version.spec.update_config.as_ref();
        policy.is_some_and(|it| it.order == Some(UpdateOrder::StartFirst))
    })
}
