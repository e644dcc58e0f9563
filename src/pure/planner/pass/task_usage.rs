//! The resource usage of the stored tasks on each node, cached between planning passes. An update of the cache examines
//! only the tasks that have changed since the previous update.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_domain::service::VersionNumber;
use swarm_domain::{NodeId, ServiceId, Task, TaskId, Timestamp};
use swarm_state::scheduling::fit::{NodeAllocation, ResourceRequests};
use swarm_state::{State, View};

/// How long after its creation a task is assumed not to show in its node's measured CPU and memory usage.
const MEASUREMENT_DELAY: Duration = Duration::from_secs(20);

/// A cache of the resources that the stored tasks use on each node.
#[derive(Clone, Debug, Default)]
pub(crate) struct TaskUsageCache {
    /// The cluster state snapshot from which the cached resource usage of tasks was computed.
    view: Option<View>,
    now: Timestamp,
    address_quarantine: Duration,
    /// The resources that tasks use on each node, sorted by node ID.
    nodes: Vec<(NodeId, NodeUsage)>,
    /// Tasks without a node.
    unplaced: BTreeSet<(ServiceId, TaskId)>,
    /// Ended tasks whose addresses may not be used again yet, with the time of their last change.
    ended: BTreeMap<TaskId, Timestamp>,
}

/// The total resources that the stored tasks use on one node.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeUsage {
    /// The resources of all tasks that have not ended.
    pub(crate) taken: NodeAllocation,
    /// The resources that will be freed when the stopping tasks have ended.
    pub(crate) leaving: SparseResources,
    /// The creation times of the live tasks that measurements may not include yet.
    unmeasured_tasks: Vec<Timestamp>,
}

/// A total of resources that is zero on most nodes. It is boxed, because a pass that schedules copies it for every node.
pub(crate) type SparseResources = Option<Box<ResourceRequests>>;

/// A single-entry cache of the resource needs of spec versions. Tasks often come service by service, and looking up a
/// version in a larger cache would cost as much as reading its spec.
#[derive(Debug)]
pub(crate) struct ResourceNeedsCache<'a> {
    state: &'a State,
    last: Option<((ServiceId, VersionNumber), ResourceRequests)>,
}

impl TaskUsageCache {
    /// Whether the cache of the tasks' resource usage has been built.
    pub(crate) const fn is_initialized(&self) -> bool {
        self.view.is_some()
    }

    /// Updates the cached resource usage of tasks to match the cluster state snapshot `view`.
    pub(crate) fn update(&mut self, view: &View, now: Timestamp, address_quarantine: Duration) {
        let is_reusable = now >= self.now && address_quarantine == self.address_quarantine;
        let before = self.view.take().filter(|_| is_reusable);
        let Some(before) = before else {
            *self = Self { view: Some(view.clone()), now, address_quarantine, ..Self::default() };
            return self.rebuild(view);
        };
        (self.view, self.now) = (Some(view.clone()), now);
        let (mut then, mut needs) =
            (ResourceNeedsCache::new(&before), ResourceNeedsCache::new(view));
        for id in view.nodes.differences(&before.nodes) {
            match (self.nodes.binary_search_by_key(id, |it| it.0), view.nodes.get(id)) {
                (Ok(index), None) => drop(self.nodes.remove(index)),
                (Err(index), Some(_)) => {
                    self.nodes.insert(index, (*id, NodeUsage::default()));
                    before.tasks_on(*id).for_each(|task| self.add_task(&mut then, task));
                }
                (Ok(_), Some(_)) | (Err(_), None) => {}
            }
        }
        for change in view.tasks_by_service.changes_since(&before.tasks_by_service) {
            if let Some(task) = change.before {
                self.remove_task(&mut then, task);
            }
            if let Some(task) = change.now {
                self.add_task(&mut needs, task);
            }
        }
        self.ended.retain(|_, at| at.after(address_quarantine) > now);
    }

    fn rebuild(&mut self, view: &View) {
        self.nodes = view.nodes.values().map(|node| (node.id, NodeUsage::default())).collect();
        let mut needs = ResourceNeedsCache::new(view);
        view.tasks_by_service.iter().for_each(|(_, task)| self.add_task(&mut needs, task));
    }

    fn add_task(&mut self, needs: &mut ResourceNeedsCache<'_>, task: &Task) {
        if task.node.is_none() {
            self.unplaced.insert((task.service, task.id));
        }
        if task.status.state.is_terminal() {
            let since = task.meta.updated_at;
            let had_addresses = !task.addresses.is_empty() && !task.is_retained;
            if had_addresses && since.after(self.address_quarantine) > self.now {
                self.ended.insert(task.id, since);
            }
            return;
        }
        let Some(index) = self.node_index_of(task) else { return };
        let needs = needs.of(task);
        let sums = &mut self.nodes[index].1;
        add_usage(task, needs, &mut sums.taken, &mut sums.leaving);
        if task.is_live() && is_unmeasured(task, self.now) {
            let now = self.now;
            sums.unmeasured_tasks.retain(|born| now.since(*born) < MEASUREMENT_DELAY);
            sums.unmeasured_tasks.push(task.meta.created_at);
        }
    }

    fn remove_task(&mut self, needs: &mut ResourceNeedsCache<'_>, task: &Task) {
        if task.node.is_none() {
            self.unplaced.remove(&(task.service, task.id));
        }
        if task.status.state.is_terminal() {
            self.ended.remove(&task.id);
            return;
        }
        let Some(index) = self.node_index_of(task) else { return };
        let needs = needs.of(task);
        let sums = &mut self.nodes[index].1;
        remove_usage(task, needs, &mut sums.taken, &mut sums.leaving);
        let born = |it: &Timestamp| task.is_live() && *it == task.meta.created_at;
        if let Some(at) = sums.unmeasured_tasks.iter().position(born) {
            sums.unmeasured_tasks.swap_remove(at);
        }
    }

    fn node_index_of(&self, task: &Task) -> Option<usize> {
        self.nodes.binary_search_by_key(&task.node?, |it| it.0).ok()
    }

    /// Returns the resources that tasks use on each node, sorted by node ID.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = (&NodeId, &NodeUsage)> {
        self.nodes.iter().map(|(id, sums)| (id, sums))
    }

    /// The services with tasks that have no node.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = ServiceId> + '_ {
        self.unplaced.iter().map(|(service, _)| *service)
    }

    /// Ended tasks whose addresses may not be used again yet.
    pub(crate) fn ended(&self) -> impl Iterator<Item = TaskId> + '_ {
        self.ended.keys().copied()
    }
}

impl NodeUsage {
    /// The number of live tasks that the last measurement of the node may not include yet.
    pub(crate) fn unmeasured_tasks(&self, now: Timestamp) -> u32 {
        let unmeasured_tasks = self
            .unmeasured_tasks
            .iter()
            .filter(|born| now.since(**born) < MEASUREMENT_DELAY)
            .count();
        u32::try_from(unmeasured_tasks).unwrap_or(u32::MAX)
    }
}

impl<'a> ResourceNeedsCache<'a> {
    pub(crate) const fn new(state: &'a State) -> Self {
        Self { state, last: None }
    }

    /// Returns the resource requests and the devices of a task. The requests are empty if its spec version is not stored.
    pub(crate) fn of(&mut self, task: &Task) -> &ResourceRequests {
        let (state, key) = (self.state, (task.service, task.spec));
        self.last.take_if(|(known, _)| *known != key);
        let read =
            || state.specs.get(&key).map(|it| ResourceRequests::of(&it.spec)).unwrap_or_default();
        let needs = &mut self.last.get_or_insert_with(|| (key, read())).1;
        needs.held_devices = task.devices.iter().map(|it| it.device.clone()).collect();
        needs
    }
}

/// Whether a task is too new to be included in its node's last CPU and memory measurement.
pub(crate) fn is_unmeasured(task: &Task, now: Timestamp) -> bool {
    now.since(task.meta.created_at) < MEASUREMENT_DELAY
}

/// Adds a task that has not ended to its node's totals of used and soon-to-be-freed resources.
pub(crate) fn add_usage(
    task: &Task,
    needs: &ResourceRequests,
    taken: &mut NodeAllocation,
    leaving: &mut SparseResources,
) {
    match task.is_live() {
        true => taken.tasks += 1,
        false => leaving.get_or_insert_default().add(needs),
    }
    taken.add(needs);
}

/// Subtracts a task from its node's totals of used and soon-to-be-freed resources; the inverse of [`add_usage`].
pub(crate) fn remove_usage(
    task: &Task,
    needs: &ResourceRequests,
    taken: &mut NodeAllocation,
    leaving: &mut SparseResources,
) {
    match task.is_live() {
        true => taken.tasks = taken.tasks.saturating_sub(1),
        false => leaving.get_or_insert_default().remove(needs),
    }
    leaving.take_if(|it| **it == ResourceRequests::default());
    taken.remove(needs);
}
