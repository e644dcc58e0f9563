//! Preemption: evicts tasks in favour of waiting tasks with a higher priority (`swarm.priority`).
//!
//! The least disruptive node is chosen: the one with the lowest highest priority among its victims, then with the fewest
//! victims. Capacity that stopping tasks will free anyway is awaited, so that nothing is evicted twice for one task, and
//! it is withheld from tasks of lower priority.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use swarm_domain::service::placement::labels::priority_of;
use swarm_domain::service::policy::RestartCondition;
use swarm_domain::task::eviction::EvictionReason;
use swarm_domain::{NodeId, Service, ServiceSpec, Task, Timestamp};
use swarm_state::scheduling::filter::NodeRejectionCategory;
use swarm_state::scheduling::fit::ResourceRequests;

use super::filter::rejection;
use super::{
    PendingTaskGroup, ReservedResources, SchedulingContext, ServiceTaskCounts, count_task, kind,
    node_range,
};
use crate::facts::SpecVersionSchedulingInfo;
use crate::nodes::node_loss;
use crate::pass::PlanningPass;
use crate::pass::task_usage::ResourceNeedsCache;
use crate::service_plan::ServicePlan;

/// A running task that could be evicted.
struct EvictionCandidate {
    priority: i32,
    since: Timestamp,
    /// The position of the task that could be evicted: the index of its service in the planner's list, and its index
    /// among that service's tasks.
    at: (usize, usize),
    facts: Rc<SpecVersionSchedulingInfo>,
    task: Arc<Task>,
}

impl EvictionCandidate {
    /// Returns the resources and devices that evicting the task frees.
    fn resources(&self) -> Cow<'_, ResourceRequests> {
        self.facts.demand.needs.holding(&self.task.devices)
    }
}

/// The cost of preempting on a node: the highest priority among the victims, and their number.
type EvictionCost = (i32, usize);

/// Reserves capacity for a group of equivalent pending tasks, on nodes where other tasks are about to stop.
pub(super) fn reserve(
    pass: &PlanningPass<'_>,
    plan: &mut ServicePlan,
    group: &PendingTaskGroup,
    context: &mut SchedulingContext<'_>,
) {
    if plan.priority() <= context.usage.affinity_rules.lowest_priority {
        return;
    }
    // The tasks are equivalent: if one does not fit on a node, neither does the next.
    let mut node_indexes = node_range(pass, group).peekable();
    for member in &group.members {
        let task = plan.members[*member].task.id;
        while let Some(index) = node_indexes.peek().copied()
            && context.usage.awaited(task).is_none()
        {
            let relieved = context.usage.at(index).after_stops();
            if relieved
                .is_some_and(|found| rejection(pass, plan, group, context, index, &found).is_none())
            {
                let placement = count_task(pass, plan, context, index);
                context.usage.reserve(
                    task,
                    index,
                    &context.facts.demand.needs.holding(&placement.devices),
                );
            } else {
                node_indexes.next();
            }
        }
    }
}

/// Evicts tasks in favour of pending tasks with a higher priority. Returns the indexes of the services whose tasks were
/// evicted.
pub(super) fn decide(
    pass: &mut PlanningPass<'_>,
    plans: &mut [ServicePlan],
    stuck: &[PendingTaskGroup],
    usage: &mut ReservedResources,
    counts: &mut ServiceTaskCounts,
) -> BTreeSet<usize> {
    let (mut stopped, mut hosts, mut lesser) = (BTreeSet::new(), None, BTreeMap::new());
    for group in stuck {
        let plan = &mut plans[group.plan];
        if plan.priority() <= usage.affinity_rules.lowest_priority {
            continue;
        }
        counts.count(pass, plan);
        let facts = counts.prepare(pass, plan, group);
        let context = &mut SchedulingContext { facts: &facts, usage, counts };
        let mut waiting = waiting(pass, plan, group, context);
        waiting.retain(|it| !node_loss::is_tentative(pass, plan, &plan.members[*it].task));
        let mut full = Vec::new();
        for index in node_range(pass, group).filter(|_| !waiting.is_empty()) {
            let found = context.usage.at(index);
            let now = rejection(pass, plan, group, context, index, found);
            if now.is_some_and(is_resolvable_by_eviction) {
                let empty = found.emptied();
                let then = rejection(pass, plan, group, context, index, &empty);
                full.extend(then.is_none().then_some(index));
            }
        }
        if full.is_empty() {
            continue;
        }
        if !pass.has_all_services {
            let priority = plan.priority();
            let lesser = lesser
                .entry(priority)
                .or_insert_with(|| evictable_usage_below(pass, plans, priority));
            let plan = &mut plans[group.plan];
            let can_be_cleared = |index: usize| {
                let found = context.usage.at(index).after_evictions(&lesser[index]);
                lesser[index].0 > 0
                    && rejection(pass, plan, group, context, index, &found).is_none()
            };
            if full.into_iter().any(can_be_cleared) {
                pass.needs_all_services = true;
                return stopped;
            }
            continue;
        }
        let hosts = hosts.get_or_insert_with(|| eviction_candidates(pass, plans));
        let plan = &mut plans[group.plan];
        let victims = select_victims(pass, plan, group, context, &waiting, &full, hosts);
        if !victims.is_empty() {
            let text = format!(
                "{} tasks of lower priority are evicted to make room for {}",
                victims.len(),
                plan.service.name
            );
            pass.note(plan.key(), text);
        }
        let reason = EvictionReason::Preempted(plan.service.id);
        for (plan, member) in victims {
            plans[plan].evict(pass, member, reason);
            stopped.insert(plan);
        }
    }
    stopped
}

/// Returns those of a group of equivalent pending tasks for which no node capacity is reserved yet. A task that already
/// has a reservation is instead added to the resource usage of its reserved node.
fn waiting(
    pass: &PlanningPass<'_>,
    plan: &mut ServicePlan,
    group: &PendingTaskGroup,
    context: &mut SchedulingContext<'_>,
) -> Vec<usize> {
    let mut waiting = Vec::new();
    for member in &group.members {
        match context.usage.awaited(plan.members[*member].task.id) {
            Some(index) => context.counts.add(index, kind(pass, plan, context.facts, index)),
            None => waiting.push(*member),
        }
    }
    waiting
}

/// Chooses the lower-priority tasks to preempt for a group of equivalent pending tasks, and reserves the freed capacity
/// for the pending tasks.
fn select_victims(
    pass: &PlanningPass<'_>,
    plan: &mut ServicePlan,
    group: &PendingTaskGroup,
    context: &mut SchedulingContext<'_>,
    waiting: &[usize],
    full: &[usize],
    hosts: &mut [Vec<EvictionCandidate>],
) -> Vec<(usize, usize)> {
    let has_shortage = |index: usize| pass.nodes.summaries()[index].has_shortage();
    let mut offers = BTreeSet::new();
    for index in full.iter().copied() {
        let offer = victims_on_node(pass, plan, group, context, index, &hosts[index]);
        offers.extend(offer.map(|(cost, _)| (has_shortage(index), cost, index)));
    }
    let mut victims = Vec::new();
    for member in waiting {
        let Some((.., index)) = offers.pop_first() else { break };
        let there = &mut hosts[index];
        let chosen = victims_on_node(pass, plan, group, context, index, there);
        let Some((_, chosen)) = chosen else { continue };
        for candidate in chosen.into_iter().rev().map(|position| there.remove(position)) {
            context.usage.stop(index, &candidate.resources());
            victims.push(candidate.at);
        }
        let placement = count_task(pass, plan, context, index);
        let reserved = context.facts.demand.needs.holding(&placement.devices);
        context.usage.reserve(plan.members[*member].task.id, index, &reserved);
        let next = victims_on_node(pass, plan, group, context, index, there);
        offers.extend(next.map(|(cost, _)| (has_shortage(index), cost, index)));
    }
    victims
}

/// Whether evicting other tasks can remove this reason for rejecting a node.
const fn is_resolvable_by_eviction(cause: NodeRejectionCategory) -> bool {
    use NodeRejectionCategory::{DevicesInUse, Engine, Network, Ports, Resources};
    matches!(cause, Resources | Ports | DevicesInUse | Network | Engine)
}

/// Whether the tasks of a service may be evicted. Tasks that would not be restarted are never evicted.
fn is_evictable(service: &Service, spec: &ServiceSpec) -> bool {
    let runs_once = spec.restart_policy().condition == Some(RestartCondition::None);
    !runs_once && !spec.is_attachment() && !service.removing
}

/// Returns, for each node, the number of evictable tasks below a priority, and their resources. The planner uses this to
/// decide whether preemption could help before it loads all services.
fn evictable_usage_below(
    pass: &PlanningPass<'_>,
    plans: &mut [ServicePlan],
    priority: i32,
) -> Vec<(u32, ResourceRequests)> {
    let mut sums = vec![(0, ResourceRequests::default()); pass.nodes.len()];
    let mut add = |node: Option<NodeId>, needs: &ResourceRequests| {
        if let Some(index) = node.and_then(|id| pass.nodes.index_of(id)) {
            sums[index].0 += 1;
            sums[index].1.add(needs);
        }
    };
    let is_lesser = |service: &&Arc<Service>| {
        let is_planned = plans.binary_search_by_key(&service.id, |it| it.service.id).is_ok();
        let spec = pass.view.current_spec(service).filter(|_| !is_planned);
        spec.is_some_and(|it| priority_of(&it.labels) < priority && is_evictable(service, it))
    };
    let mut needs = ResourceNeedsCache::new(pass.view);
    let services = pass.view.services.values().filter(is_lesser);
    for task in services.flat_map(|it| pass.view.tasks_of(it.id)).filter(|it| it.is_live()) {
        add(task.node, needs.of(task));
    }
    for plan in plans {
        if plan.priority() >= priority || !is_evictable(&plan.service, &plan.spec) {
            continue;
        }
        let live = plan.members.iter().filter(|it| it.is_live());
        let live: Vec<_> = live.map(|it| Arc::clone(&it.task)).collect();
        for task in live {
            add(task.node, &plan.facts(pass, task.spec).demand.needs.holding(&task.devices));
        }
    }
    sums
}

/// The evictable tasks on each node, ordered so that the last to be evicted come first.
fn eviction_candidates(
    pass: &PlanningPass<'_>,
    plans: &mut [ServicePlan],
) -> Vec<Vec<EvictionCandidate>> {
    let mut eviction_candidates: Vec<Vec<EvictionCandidate>> =
        (0..pass.nodes.len()).map(|_| Vec::new()).collect();
    for (plan_index, plan) in plans.iter_mut().enumerate() {
        if !is_evictable(&plan.service, &plan.spec) {
            continue;
        }
        for member in 0..plan.members.len() {
            let task = Arc::clone(&plan.members[member].task);
            let index = task.node.and_then(|id| pass.nodes.index_of(id));
            if let Some(index) = index.filter(|_| plan.members[member].is_live()) {
                eviction_candidates[index].push(EvictionCandidate {
                    priority: plan.priority(),
                    since: task.meta.created_at,
                    at: (plan_index, member),
                    facts: plan.facts(pass, task.spec),
                    task,
                });
            }
        }
    }
    for there in &mut eviction_candidates {
        there.sort_by_key(|it| (Reverse(it.priority), it.since, it.at));
    }
    eviction_candidates
}

/// Returns the indexes of the tasks that must be preempted on a node so that one more pending task fits there, and the
/// cost of preempting them; `None` if the pending task would not fit even then.
fn victims_on_node(
    pass: &PlanningPass<'_>,
    plan: &mut ServicePlan,
    group: &PendingTaskGroup,
    context: &SchedulingContext<'_>,
    index: usize,
    there: &[EvictionCandidate],
) -> Option<(EvictionCost, Vec<usize>)> {
    let priority = plan.priority();
    let lower = there.partition_point(|it| it.priority >= priority);
    let now = context.usage.at(index);
    let mut found = now.after_stops().unwrap_or_else(|| now.clone());
    for candidate in &there[lower..] {
        found = found.without(&candidate.resources());
    }
    if rejection(pass, plan, group, context, index, &found).is_some() {
        return None;
    }
    let mut victims = Vec::new();
    for (position, candidate) in there.iter().enumerate().skip(lower) {
        let with = found.with(&candidate.resources());
        if rejection(pass, plan, group, context, index, &with).is_none() {
            found = with;
        } else {
            victims.push(position);
        }
    }
    let first = victims.first().map(|position| there[*position].priority)?;
    Some(((first, victims.len()), victims))
}

#[cfg(test)]
mod tests {
    use swarm_domain::TaskState;
    use swarm_domain::container::resources::{Reservations, ResourceRequirements};
    use swarm_domain::service::placement::labels::PRIORITY;
    use swarm_state::fixtures::{
        cluster, commit, create, network, node, part, placed, service, service_id, version,
    };
    use swarm_state::{ObjectKey, State, View};

    use super::*;
    use crate::{LeaderObservations, ObjectsToReplan, PlannerCache, run};

    /// Whether a pass requests all services when a task of priority 1 needs `cpus` on a node with four, of which a task
    /// of priority 0 has one and a task of priority 2 has two.
    fn requests_all_services(cpus: i64) -> bool {
        let mut host = node(1);
        host.description.as_mut().unwrap().resources.nano_cpus = 4;
        let mut changes =
            vec![create(cluster()), create(network(1)), create(host), create(part(1, 1))];
        for (number, priority, nano_cpus) in [(1, 0, 1), (2, 2, 2), (3, 1, cpus)] {
            let mut spec = ServiceSpec::default();
            spec.labels.insert(PRIORITY.to_owned(), priority.to_string());
            let reservations = Some(Reservations { nano_cpus, ..Reservations::default() });
            spec.task_template.resources =
                Some(ResourceRequirements { reservations, ..ResourceRequirements::default() });
            changes.extend([create(service(number, 1)), create(version(number, 1, spec))]);
        }
        changes.extend([1, 2].map(|number| create(placed(number, number, 1, TaskState::Running))));
        let mut state = State::default();
        commit(&mut state, changes).0.unwrap();
        let (view, observed, mut dirty) =
            (View::new(state), LeaderObservations::default(), ObjectsToReplan::none());
        dirty.mark(ObjectKey::Service(service_id(3)));
        run(PlanningPass::new(&view, &observed, &dirty, &mut PlannerCache::default()), &dirty)
            .is_none()
    }

    #[test]
    fn pass_loads_all_services_only_if_eviction_makes_room() {
        assert!(!requests_all_services(1), "there is room");
        assert!(requests_all_services(2));
        assert!(!requests_all_services(3), "too little can give way");
    }
}
