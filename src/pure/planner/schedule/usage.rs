//! The resources in use on each node: those of the stored tasks, plus the changes of the current planning pass.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use swarm_domain::node::device::AssignedDevice;
use swarm_domain::node::usage::Usage;
use swarm_domain::{NetworkId, Node, NodeId, ServiceId, Task, TaskId, Timestamp};
use swarm_state::scheduling::affinity::ServiceAffinity;
use swarm_state::scheduling::fit::{NodeAllocation, ResourceRequests};

use super::score::room;
use crate::pass::sorted_cursor::SortedCursor;
use crate::pass::task_usage::{
    NodeUsage, ResourceNeedsCache, SparseResources, add_usage, is_unmeasured, remove_usage,
};
use crate::pass::{NodeSummary, PlannerNodeTable, PlanningPass};
use crate::service_plan::{PlannedTask, PlannedTaskOrigin, ServicePlan};

/// The share of its node, in percent, that a task is assumed to use until the node's measurements include it.
const UNMEASURED_TASK_PERCENT: u32 = 5;

/// The resources in use on each node, and the addresses that may not be reused yet.
#[derive(Debug, Default)]
pub(crate) struct ReservedResources {
    nodes: Vec<NodeReservations>,
    order: NodesByFreeCapacity,
    pub(super) affinity_rules: ServiceAffinity,
    /// The pending tasks that wait for other tasks on a node to stop and free capacity, each with the index of that node.
    awaited: BTreeMap<TaskId, usize>,
    quarantined: BTreeSet<(NetworkId, IpAddr)>,
    /// The earliest time at which one of the IP addresses that are held back after their tasks ended may be reused.
    pub(crate) quarantined_until: Option<Timestamp>,
}

/// The nodes that accept new tasks, those with the most room first. Updated lazily.
#[derive(Debug, Default)]
struct NodesByFreeCapacity {
    nodes: BTreeSet<((u32, u32), usize)>,
    /// For each node, the key under which it was last inserted into the set of nodes sorted by free capacity.
    known: Vec<(u32, u32)>,
    /// The nodes whose free capacity may have changed since the nodes were last sorted by it; `None` if all nodes must be
    /// sorted again.
    changed: Option<Vec<usize>>,
}

/// The resources in use on one node.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeReservations {
    /// The resources that the tasks on the node use.
    pub(super) taken: NodeAllocation,
    /// The resources that will be freed when the stopping tasks have ended.
    pub(super) leaving: SparseResources,
    /// The number of waiting tasks for which capacity is reserved, and their resources.
    reserved_for_waiting: (u32, SparseResources),
    /// The node's CPUs and memory; unlimited if they are not known.
    capacity: (i64, i64),
    /// Whether the node accepts tasks, is connected and has no taints.
    pub(super) is_plain: bool,
    /// Whether the node is leaving the cluster or its agent's session is closed. The agent may reconnect with its tasks
    /// still running, or may never return.
    pub(super) is_away: bool,
    /// The services with live tasks on the node that appear in affinity rules.
    pub(super) services: Vec<ServiceId>,
    /// The host's last measured utilization, in percent; `None` if it is unknown.
    used: Option<u32>,
    /// The number of tasks that are too new to be included in the node's last CPU and memory measurement.
    unmeasured_tasks: u32,
    /// The share of the host that is reserved or in use, in percent.
    pub(super) load: u32,
}

impl ReservedResources {
    /// Sums the resource reservations of all tasks per node, including the changes of this run of the planner. The
    /// services' working copies (`ServicePlan`) must be sorted by service ID.
    pub(crate) fn new(pass: &mut PlanningPass<'_>, plans: &[ServicePlan]) -> Self {
        pass.update_task_cache();
        let affinity_rules = ServiceAffinity::of(pass.view);
        let mut usage = Self { nodes: stored(pass), affinity_rules, ..Self::default() };
        usage.apply_changes(pass, plans);
        usage.locate_affinity_services(pass, plans);
        usage.nodes.iter_mut().for_each(NodeReservations::update_load);
        usage
    }

    /// Updates the per-node resource usage with the task changes of this run of the planner, and collects the IP
    /// addresses of ended tasks that may not be reused yet.
    fn apply_changes(&mut self, pass: &PlanningPass<'_>, plans: &[ServicePlan]) {
        let (view, now) = (pass.view, pass.now);
        let (mut changed, mut needs) = (BTreeSet::new(), ResourceNeedsCache::new(view));
        for member in plans.iter().flat_map(|plan| &plan.members).filter(|it| it.touched.is_some())
        {
            let task = &member.task;
            let stored = match member.origin {
                PlannedTaskOrigin::Stored => view.task(task.id),
                PlannedTaskOrigin::New => None,
            };
            if let Some(stored) = stored {
                if stored.status.state.is_terminal() {
                    changed.insert(stored.id);
                } else if let Some(index) = stored.node.and_then(|id| pass.nodes.index_of(id)) {
                    let needs = needs.of(stored);
                    let found = &mut self.nodes[index];
                    remove_usage(stored, needs, &mut found.taken, &mut found.leaving);
                    found.unmeasured_tasks -=
                        u32::from(stored.is_live() && is_unmeasured(stored, now))
                            .min(found.unmeasured_tasks);
                }
            }
            if member.deleted {
                continue;
            }
            if member.summary.state.is_terminal() {
                self.quarantine(pass, task);
            } else if let Some(index) = member.node().and_then(|id| pass.nodes.index_of(id)) {
                let needs = needs.of(task);
                let found = &mut self.nodes[index];
                add_usage(task, needs, &mut found.taken, &mut found.leaving);
                found.unmeasured_tasks += u32::from(task.is_live() && is_unmeasured(task, now));
            }
        }
        for task in pass.cache.tasks.ended().filter(|id| !changed.contains(id)) {
            if let Some(task) = view.task(task) {
                self.quarantine(pass, task);
            }
        }
    }

    /// Holds back the IP addresses of a task that has ended, so that they are not reused immediately.
    fn quarantine(&mut self, pass: &PlanningPass<'_>, task: &Task) {
        let until = task.meta.updated_at.after(pass.observed.timing.address_quarantine);
        if until > pass.now && !task.addresses.is_empty() {
            self.quarantined.extend(task.addresses.iter().map(|it| (it.network, it.addr)));
            self.quarantined_until = Some(self.quarantined_until.map_or(until, |it| it.min(until)));
        }
    }

    /// Records the nodes of the services that appear in affinity rules.
    fn locate_affinity_services(&mut self, pass: &PlanningPass<'_>, plans: &[ServicePlan]) {
        let services: Vec<ServiceId> = self.affinity_rules.referenced_services().collect();
        let mut note = |service, task: &Task| {
            let index = task.node.and_then(|id| pass.nodes.index_of(id)).filter(|_| task.is_live());
            if let Some(index) = index {
                self.nodes[index].services.push(service);
            }
        };
        for service in services {
            match plans.binary_search_by_key(&service, |plan| plan.service.id) {
                Ok(plan) => {
                    let members =
                        plans[plan].members.iter().filter(|it: &&PlannedTask| !it.deleted);
                    members.for_each(|it| note(service, &it.task));
                }
                Err(_) => pass.view.tasks_of(service).for_each(|task| note(service, task)),
            }
        }
    }

    /// Sorts the nodes by free capacity. This must be called before [`Self::by_room`].
    pub(super) fn sort_by_room(&mut self, roster: &PlannerNodeTable<'_>) {
        let Self { nodes, order, .. } = self;
        let Some(changed) = &mut order.changed else {
            order.known = nodes.iter().map(NodeReservations::room).collect();
            let ready =
                |index: &usize| roster.summaries()[*index].takes_tasks && !nodes[*index].is_away;
            let ready = (0..nodes.len()).filter(ready);
            order.nodes = ready.map(|index| (order.known[index], index)).collect();
            order.changed = Some(Vec::new());
            return;
        };
        for index in changed.drain(..) {
            let now = nodes[index].room();
            let before = std::mem::replace(&mut order.known[index], now);
            if before != now && order.nodes.remove(&(before, index)) {
                order.nodes.insert((now, index));
            }
        }
    }

    /// Nodes that take new tasks, those with the most room first.
    pub(super) fn by_room(&self) -> impl Iterator<Item = usize> + '_ {
        self.order.nodes.iter().map(|(_, index)| *index)
    }

    pub(crate) fn is_quarantined(&self, network: NetworkId, addr: IpAddr) -> bool {
        !self.quarantined.is_empty() && self.quarantined.contains(&(network, addr))
    }

    /// Whether the agent of a node is disconnected, for a moment or for good.
    pub(super) fn is_away(&self, index: usize) -> bool {
        self.nodes[index].is_away
    }

    /// Returns the number of IP addresses that were released recently and may not be reused yet.
    pub(crate) fn quarantined_count(&self) -> usize {
        self.quarantined.len()
    }

    pub(super) fn at(&self, index: usize) -> &NodeReservations {
        &self.nodes[index]
    }

    /// Returns the node on which a pending task waits for other tasks to stop and free capacity.
    pub(super) fn awaited(&self, task: TaskId) -> Option<usize> {
        self.awaited.get(&task).copied()
    }

    /// Reserves capacity for a pending task on a node where other tasks are stopping. The task must already have been
    /// added to the node's usage with `take`.
    pub(super) fn reserve(&mut self, task: TaskId, index: usize, needs: &ResourceRequests) {
        self.awaited.insert(task, index);
        let (count, kept) = &mut self.nodes[index].reserved_for_waiting;
        *count += 1;
        kept.get_or_insert_default().add(needs);
    }

    /// Marks one of a node's live tasks as stopping.
    pub(super) fn stop(&mut self, index: usize, needs: &ResourceRequests) {
        self.change(index, |found| {
            found.taken.tasks = found.taken.tasks.saturating_sub(1);
            found.leaving.get_or_insert_default().add(needs);
        });
    }

    /// Adds one live task of a service to the node's used resources.
    pub(super) fn take(&mut self, index: usize, service: ServiceId, needs: &ResourceRequests) {
        let is_named = self.affinity_rules.is_referenced(service);
        self.change(index, |found| {
            found.taken.tasks += 1;
            found.unmeasured_tasks += 1;
            found.taken.add(needs);
            if is_named {
                found.services.push(service);
            }
        });
    }

    fn change(&mut self, index: usize, edit: impl FnOnce(&mut NodeReservations)) {
        let found = &mut self.nodes[index];
        edit(found);
        found.update_load();
        if let Some(changed) = &mut self.order.changed {
            changed.push(index);
            // With more changes than nodes, rebuilding the order is cheaper than updating it.
            if changed.len() > self.nodes.len() {
                self.order.changed = None;
            }
        }
    }
}

fn stored(pass: &PlanningPass<'_>) -> Vec<NodeReservations> {
    let mut hosts = SortedCursor::new(pass.observed.hosts.iter());
    let mut leases = SortedCursor::new(pass.observed.leases.iter());
    let mut sums = SortedCursor::new(pass.cache.tasks.nodes());
    let none = NodeUsage::default();
    let row = |(id, node): (&NodeId, &NodeSummary)| {
        let sums = sums.get(id).unwrap_or(&none);
        let lease = leases.get(id);
        let is_away = lease.is_some_and(|it| it.left || it.closed_at.is_some());
        let used = hosts.get(id).map(|used| utilization_percent(node, used));
        NodeReservations {
            taken: sums.taken.clone(),
            leaving: sums.leaving.clone(),
            capacity: node.capacity.unwrap_or((i64::MAX, i64::MAX)),
            is_plain: !is_away && node.takes_tasks && !node.is_tainted,
            is_away,
            unmeasured_tasks: used.map_or(0, |_| sums.unmeasured_tasks(pass.now)),
            used,
            ..NodeReservations::default()
        }
    };
    pass.nodes.summaries_by_id().map(row).collect()
}

/// The utilization of a host's CPUs or memory, whichever is higher, in percent.
fn utilization_percent(node: &NodeSummary, used: &Usage) -> u32 {
    let part = |used: u64, capacity: i64| {
        let capacity = u64::try_from(capacity).unwrap_or_default().max(1);
        u32::try_from(used.saturating_mul(100) / capacity).unwrap_or(100).min(100)
    };
    node.capacity
        .map_or(0, |(cpus, memory)| part(used.nano_cpus, cpus).max(part(used.memory, memory)))
}

impl NodeReservations {
    /// Recomputes the percentage of the node's capacity that is reserved or in use.
    fn update_load(&mut self) {
        let used = self
            .used
            .map_or(0, |used| used.saturating_add(self.unmeasured_tasks * UNMEASURED_TASK_PERCENT));
        let (cpus, memory) = self.capacity;
        self.load = self.taken.reserved_percent(cpus, memory).max(used);
    }

    fn room(&self) -> (u32, u32) {
        room(self.load, self.taken.tasks)
    }

    fn taken_after_stops(&self) -> NodeAllocation {
        let none = ResourceRequests::default();
        self.taken.freed(self.leaving.as_deref().unwrap_or(&none))
    }

    /// Chooses the devices for one more task. If the task has to wait for the node's stopping tasks, their devices are
    /// among the candidates.
    pub(super) fn choose_devices(
        &self,
        node: &Node,
        needs: &ResourceRequests,
    ) -> Vec<AssignedDevice> {
        let now = needs.devices.choose(node, self.taken.devices());
        let later = |_| needs.devices.choose(node, self.taken_after_stops().devices());
        now.or_else(later).unwrap_or_default()
    }

    /// Returns the node's resource usage without the capacity that is reserved for pending tasks.
    pub(super) fn without_reservations(&self) -> Cow<'_, Self> {
        let (count, Some(kept)) = &self.reserved_for_waiting else { return Cow::Borrowed(self) };
        let mut found = Self { taken: self.taken.freed(kept), ..self.clone() };
        found.taken.tasks = found.taken.tasks.saturating_sub(*count);
        Cow::Owned(found)
    }

    /// The resources in use once the stopping tasks have ended; `None` if no task is stopping.
    pub(super) fn after_stops(&self) -> Option<Self> {
        let is_any = self.leaving.as_deref().is_some_and(|it| *it != ResourceRequests::default());
        is_any.then(|| Self { taken: self.taken_after_stops(), ..self.clone() })
    }

    /// Returns the node's resource usage as it would be after its stopping tasks have ended and `count` live tasks with
    /// the given resource requests are evicted.
    pub(super) fn after_evictions(&self, (count, needs): &(u32, ResourceRequests)) -> Self {
        let mut taken = self.taken_after_stops();
        taken.remove(needs);
        taken.tasks = taken.tasks.saturating_sub(*count);
        Self { taken, ..self.clone() }
    }

    /// Returns the node's resource usage as it would be without any tasks.
    pub(super) fn emptied(&self) -> Self {
        Self { taken: NodeAllocation::default(), ..self.clone() }
    }

    /// Returns the node's resource usage as it would be with one more task.
    pub(super) fn with(&self, needs: &ResourceRequests) -> Self {
        let mut found = self.clone();
        found.taken.tasks += 1;
        found.taken.add(needs);
        found
    }

    /// The resources in use after one of the node's tasks has ended.
    pub(super) fn without(&self, needs: &ResourceRequests) -> Self {
        Self { taken: self.taken.without(needs), ..self.clone() }
    }
}
