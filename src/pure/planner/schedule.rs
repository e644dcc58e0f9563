//! Chooses nodes for waiting tasks: first a filter, then an even spread.
//!
//! Equivalent tasks (same service and version) are placed as a group: every node is filtered once, and a heap gives the
//! best node for each task in turn. Placed tasks are never moved. The node of a global service's task is fixed and is
//! only checked.

mod assignment;
mod candidates;
mod cluster_volumes;
mod counts;
mod evict;
mod filter;
mod score;
mod spread;
mod stop_first;
mod usage;
mod volume_affinity;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::service::VersionNumber;
use swarm_domain::service::placement::labels::PlacementStrategy;
use swarm_domain::task::Slot;
use swarm_domain::{NodeId, TaskState};
use swarm_state::scheduling::filter::{CandidateNode, NodeRejectionCategory, NodeRequirements};

use assignment::{assign, count_task};
use counts::ServiceTaskCounts;
use filter::filter_input;
use score::{NodeScoringInput, SCORES_BEFORE_ROOM, scores};
use spread::{NodeRank, SpreadTree};
pub(super) use usage::ReservedResources;

use super::facts::SpecVersionSchedulingInfo;
use super::pass::PlanningPass;
use super::service_plan::{ServicePlan, TaskNodeBinding, TaskSummary};
use super::update::update_slots::starts_first;
use volume_affinity::TaskVolumeAffinity;

/// The number of recent failures of a service's tasks on a node at which the node is avoided (Docker: `maxFailures`).
const MAX_RECENT_FAILURES: u32 = 5;

/// How long a task failure on a node counts towards the scheduler avoiding that node (Docker: `monitorFailures`).
pub(super) const FAILURES_WINDOW: Duration = Duration::from_secs(300);

/// A group of equivalent pending tasks, with the same service and version, that are scheduled together.
struct PendingTaskGroup {
    plan: usize,
    version: VersionNumber,
    /// The only node on which this group of pending tasks may run, if the tasks are pinned to one.
    pinned: Option<NodeId>,
    /// The nodes that the tasks' volumes allow.
    affinity: TaskVolumeAffinity,
    bound: PerNodeReplicaCountScope,
    members: Vec<usize>,
}

/// What the scheduler reads and updates while it places a group of equivalent tasks.
struct SchedulingContext<'a> {
    /// The requirements of the tasks' spec version.
    facts: &'a SpecVersionSchedulingInfo,
    /// The resources that all tasks have reserved on each node.
    usage: &'a mut ReservedResources,
    /// The number of the service's tasks on each node.
    counts: &'a mut ServiceTaskCounts,
}

/// Which of a service's tasks on a node count toward the limit of replicas per node and toward an even spread.
#[derive(Clone, Copy, PartialEq)]
enum PerNodeReplicaCountScope {
    All,
    /// Counts only the service's up-to-date tasks if the task being placed is up to date, and only its outdated tasks
    /// otherwise. This applies when the task being placed replaces one that is about to stop.
    SameKind,
}

/// Assigns nodes to pending tasks. Returns the indexes of the services whose tasks were evicted.
pub(super) fn decide(pass: &mut PlanningPass<'_>, plans: &mut [ServicePlan]) -> BTreeSet<usize> {
    let Some(mut usage) = pass.usage.take() else { return BTreeSet::new() };
    let mut counts = ServiceTaskCounts::default();
    let mut round = place_all(pass, plans, &mut usage, &mut counts);
    while round.should_repeat() {
        round = place_all(pass, plans, &mut usage, &mut counts);
    }
    let unplaced = round.unplaced;
    // The free resources are final only after all groups were placed.
    let mut counted = None;
    for group in &unplaced {
        let plan = &mut plans[group.plan];
        counts.count(pass, plan);
        stop_first::make_room(pass, plan, group, &usage, &counts);
    }
    let victims = evict::decide(pass, plans, &unplaced, &mut usage, &mut counts);
    if pass.needs_all_services || !victims.is_empty() {
        return victims;
    }
    for group in unplaced {
        let plan = &mut plans[group.plan];
        if counted != Some(group.plan) {
            counts.count(pass, plan);
            counted = Some(group.plan);
        }
        let facts = &counts.prepare(pass, plan, &group);
        let context = SchedulingContext { facts, usage: &mut usage, counts: &mut counts };
        filter::explain(pass, plan, &group, &context);
    }
    pass.usage = Some(usage);
    victims
}

/// The result of one attempt to place all tasks.
struct PlacementRoundResult {
    unplaced: Vec<PendingTaskGroup>,
    has_placed: bool,
    /// Whether a task that is still unscheduled depends on where other tasks are placed, or on where their volumes are
    /// created.
    has_dependent_tasks: bool,
}

impl PlacementRoundResult {
    /// Whether unplaced tasks may fit now that others have been placed.
    const fn should_repeat(&self) -> bool {
        self.has_placed && self.has_dependent_tasks
    }
}

fn place_all(
    pass: &mut PlanningPass<'_>,
    plans: &mut [ServicePlan],
    usage: &mut ReservedResources,
    counts: &mut ServiceTaskCounts,
) -> PlacementRoundResult {
    let mut round = PlacementRoundResult {
        unplaced: Vec::new(),
        has_placed: false,
        has_dependent_tasks: false,
    };
    let default =
        pass.cluster().map(|it| PlacementStrategy::of_cluster(&it.spec)).unwrap_or_default();
    let mut by_priority: Vec<usize> = (0..plans.len()).collect();
    by_priority.sort_by_key(|index| Reverse(plans[*index].priority()));
    for index in by_priority {
        let plan = &mut plans[index];
        let groups = groups(pass, plan, index);
        if groups.is_empty() {
            continue;
        }
        counts.count(pass, plan);
        for mut group in groups {
            let has_volumes = plan.has_volumes || group.affinity.has_cluster_volumes();
            if !group.affinity.is_independent() && has_volumes {
                // The tasks that were placed before it may have claimed its volumes.
                (group.pinned, group.affinity) =
                    placement_restrictions(pass, plan, group.members[0]);
            }
            let facts = counts.prepare(pass, plan, &group);
            counts.filling = facts.demand.labels.strategy.unwrap_or(default);
            let waiting = group.members.len();
            let context = &mut SchedulingContext { facts: &facts, usage, counts };
            place_group(pass, plan, &mut group, context);
            evict::reserve(pass, plan, &group, context);
            round.has_placed |= group.members.len() < waiting;
            if !group.members.is_empty() {
                round.has_dependent_tasks |= facts.demand.depends_on_other_tasks() || has_volumes;
                round.unplaced.push(group);
            }
        }
    }
    round
}

/// The tasks of a service that wait for a node, grouped by similarity.
fn groups(
    pass: &mut PlanningPass<'_>,
    plan: &mut ServicePlan,
    plan_index: usize,
) -> Vec<PendingTaskGroup> {
    if plan.service.removing {
        return Vec::new();
    }
    let mut groups: Vec<PendingTaskGroup> = Vec::new();
    let starts_first = starts_first(plan);
    let is_tied = plan.spec.is_attachment()
        || !plan.service.slot_commands.is_empty()
        || !plan.fences.is_empty();
    // Caches the volume affinity of the last slot without volume claims, since the next such slot of that spec version
    // has the same.
    let mut of_new_slots: Option<(VersionNumber, TaskVolumeAffinity)> = None;
    for index in 0..plan.members.len() {
        let TaskSummary { version, state, node_binding, is_added, .. } =
            plan.members[index].summary;
        if !plan.members[index].is_unplaced() || state != TaskState::Pending {
            continue;
        }
        let is_tied = is_tied
            || node_binding == TaskNodeBinding::Pinned
            || plan.facts(pass, version).mounts_cluster_volumes
            || !plan.facts(pass, version).ties.is_empty();
        let is_new_slot = plan.has_volumes
            && node_binding == TaskNodeBinding::Unassigned
            && is_new_slot(pass, plan, index);
        let (pinned, affinity) = match &of_new_slots {
            Some((known, affinity)) if is_new_slot && *known == version => (None, affinity.clone()),
            _ if is_tied => placement_restrictions(pass, plan, index),
            _ => (None, TaskVolumeAffinity::default()),
        };
        let is_free = pinned.is_none() && affinity.is_independent();
        if is_free && is_new_slot {
            of_new_slots = Some((version, affinity.clone()));
        }
        let bound = if starts_first && !is_added {
            PerNodeReplicaCountScope::SameKind
        } else {
            PerNodeReplicaCountScope::All
        };
        let alike = |it: &&mut PendingTaskGroup| {
            let is_alike = it.version == version && it.bound == bound;
            is_alike && it.pinned.is_none() && it.affinity == affinity
        };
        match is_free.then(|| groups.iter_mut().find(alike)).flatten() {
            Some(group) => group.members.push(index),
            None => {
                let members = vec![index];
                groups.push(PendingTaskGroup {
                    plan: plan_index,
                    version,
                    pinned,
                    affinity,
                    bound,
                    members,
                });
            }
        }
    }
    // Resources that an update frees are for the task that replaces the stopped one, so outdated
    // and added tasks come last.
    groups.sort_by_key(|group| {
        (
            group.version != plan.service.current,
            starts_first && group.bound == PerNodeReplicaCountScope::All,
        )
    });
    for group in &mut groups {
        group.members.sort_by_key(|index| plan.members[*index].summary.is_added);
    }
    groups
}

/// Whether the replica (slot) of a pending task is interchangeable with other new replicas. For that, the replica must
/// have no recorded volume data on any node (volume claim), no volume of its own, and no earlier task that may still run.
/// Also, no user command for a single replica, such as stop or move, may be in effect.
fn is_new_slot(pass: &PlanningPass<'_>, plan: &mut ServicePlan, member: usize) -> bool {
    let (version, slot) = (plan.members[member].task.spec, plan.members[member].task.slot);
    let (facts, name) = (plan.facts(pass, version), &plan.service.name);
    plan.service.slot_commands.is_empty()
        && plan.fences.is_empty()
        && facts.ties.iter().all(|it| it.common_name(name).is_some())
        && pass.claims.table.of_slot(name, slot).next().is_none()
}

/// The node to which a waiting task is pinned, if any, and its volume affinity.
fn placement_restrictions(
    pass: &mut PlanningPass<'_>,
    plan: &mut ServicePlan,
    member: usize,
) -> (Option<NodeId>, TaskVolumeAffinity) {
    let task = Arc::clone(&plan.members[member].task);
    let pinned = match task.slot {
        Slot::Node(node) => Some(node),
        Slot::Number(_) => plan.spec.attached_on().or_else(|| plan.service.moves_to(task.slot)),
    };
    let affinity = TaskVolumeAffinity::of(pass, plan, &task);
    (pinned.or_else(|| affinity.only()), affinity)
}

/// Assigns nodes to as many of a group of equivalent pending tasks as fit; the others stay in the group.
fn place_group(
    pass: &mut PlanningPass<'_>,
    plan: &mut ServicePlan,
    group: &mut PendingTaskGroup,
    context: &mut SchedulingContext<'_>,
) {
    place_on_preferred_nodes(pass, plan, group, context);
    let searched = group.pinned.is_none()
        && is_search_cheaper(pass, group, context.counts)
        && context.facts.demand.spread().next().is_none()
        && context.counts.filling == PlacementStrategy::Spread;
    // The tree uses the zones of all nodes at once.
    let mut zones = std::mem::take(&mut context.counts.zones);
    let mut tree = match searched {
        true => SpreadTree::default(),
        false => tree(pass, plan, group, context),
    };
    let mut chosen_nodes = Vec::with_capacity(group.members.len());
    while chosen_nodes.len() < group.members.len() {
        let mut chosen = None;
        if searched {
            context.usage.sort_by_room(&pass.nodes);
            let best = search(pass, plan, context, group.bound);
            chosen = best.map(|index| count_task(pass, plan, context, index));
        } else {
            tree.take(&zones, &mut |rank: NodeRank| {
                chosen = Some(count_task(pass, plan, context, rank.index));
                let refusal = NodeRequirements::refusal_by_load;
                rank_node_with(pass, plan, context, rank.index, group.bound, refusal)
            });
        }
        let Some(placement) = chosen else { break };
        // One more task at a label value may exclude all its nodes, or admit those of another value.
        zones.add(pass.nodes.at(placement.index));
        chosen_nodes.push(placement);
    }
    context.counts.zones = zones;
    // Assign the tasks only after all nodes are chosen, because editing tasks would evict the node data from the CPU
    // cache.
    for (member, placement) in group.members.drain(..chosen_nodes.len()).zip(chosen_nodes) {
        assign(pass, plan, member, placement);
    }
}

/// Whether it is cheaper to search for the best node once per pending task than to build a heap of all eligible nodes.
fn is_search_cheaper(
    pass: &PlanningPass<'_>,
    group: &PendingTaskGroup,
    counts: &ServiceTaskCounts,
) -> bool {
    let all = pass.nodes.len();
    let listed = counts.candidates.as_ref().map_or(all, |listed| listed.indexes.len());
    // A search also passes over the nodes that are not candidates.
    group.members.len().saturating_mul(8 * all) < listed * listed
}

/// Returns the indexes of the nodes on which a group of pending tasks may be placed.
fn node_range(pass: &PlanningPass<'_>, group: &PendingTaskGroup) -> std::ops::Range<usize> {
    match group.pinned {
        Some(id) => pass.nodes.index_of(id).map_or(0..0, |index| index..index + 1),
        None => 0..pass.nodes.len(),
    }
}

/// Groups the eligible nodes for some pending tasks into a tree, by the values of the service's spread preference labels.
fn tree(
    pass: &PlanningPass<'_>,
    plan: &mut ServicePlan,
    group: &PendingTaskGroup,
    context: &SchedulingContext<'_>,
) -> SpreadTree {
    let mut tree = SpreadTree::default();
    let refusal = match &context.counts.candidates {
        Some(listed) if listed.is_fully_checked => NodeRequirements::refusal_ignoring_constraints,
        Some(_) | None => NodeRequirements::refusal,
    };
    let add = |index| {
        let rank = rank_node_with(pass, plan, context, index, group.bound, refusal);
        let kind = kind(pass, plan, context.facts, index);
        let tasks = context.counts.counted_tasks(index, kind, group.bound);
        tree.insert(context.facts.demand.spread(), pass.nodes.at(index), tasks, rank);
    };
    match &context.counts.candidates {
        Some(listed) => listed.indexes.iter().copied().for_each(add),
        None => node_range(pass, group).for_each(add),
    }
    tree
}

/// Places tasks on the nodes that they prefer, as far as these have room. One with a shortage is used only if no
/// other node is better.
fn place_on_preferred_nodes(
    pass: &mut PlanningPass<'_>,
    plan: &mut ServicePlan,
    group: &mut PendingTaskGroup,
    context: &mut SchedulingContext<'_>,
) {
    let preferred =
        if group.pinned.is_none() { group.affinity.preferred(pass) } else { Vec::new() };
    while let Some(member) = group.members.last().copied() {
        let mut rank = |index: usize| rank_node(pass, plan, context, index, group.bound);
        let Some(best) = preferred.iter().copied().filter_map(&mut rank).min() else { return };
        let index = best.index;
        if pass.nodes.summaries()[index].has_shortage()
            && (0..pass.nodes.len()).filter_map(rank).any(|it| it.risk() < best.risk())
        {
            return;
        }
        group.members.pop();
        let placement = count_task(pass, plan, context, index);
        context.counts.zones.add(pass.nodes.at(index));
        assign(pass, plan, member, placement);
    }
}

/// The rank of a node, if the node can take one more task.
fn rank_node(
    pass: &PlanningPass<'_>,
    plan: &mut ServicePlan,
    context: &SchedulingContext<'_>,
    index: usize,
    bound: PerNodeReplicaCountScope,
) -> Option<NodeRank> {
    rank_node_with(pass, plan, context, index, bound, NodeRequirements::refusal)
}

/// Computes the scheduler's rank of a node for one more task, like [`rank_node`], but uses the given filter to decide
/// whether the node is eligible.
fn rank_node_with(
    pass: &PlanningPass<'_>,
    plan: &mut ServicePlan,
    context: &SchedulingContext<'_>,
    index: usize,
    bound: PerNodeReplicaCountScope,
    refusal: fn(&NodeRequirements, &CandidateNode<'_>) -> Option<NodeRejectionCategory>,
) -> Option<NodeRank> {
    let kind = kind(pass, plan, context.facts, index);
    let bounded = context.counts.counted_tasks(index, kind, bound);
    let (node, found) = (pass.nodes.at(index), context.usage.at(index));
    let apart = context.usage.affinity_rules.anti_affine_to(plan.service.id);
    let spot = filter_input(node, found, apart, bounded, context.counts.zones.exceeded_on(node));
    let fits =
        refusal(&context.facts.demand, &spot).is_none() && context.counts.is_open(pass, index);
    fits.then(|| {
        let candidate = NodeScoringInput {
            fails: context.counts.nodes[index].failures >= MAX_RECENT_FAILURES
                || context.counts.cut_off.contains(&node.id),
            has_shortage: pass.nodes.summaries()[index].has_shortage(),
            unmet: context.facts.demand.unmet_preferences(&spot),
            of_service: bounded,
            lacks_images: !context.counts.prefetched.is_empty()
                && !context.counts.prefetched.contains(&node.id),
            load: found.load,
            tasks: found.taken.tasks,
        };
        NodeRank { scores: scores(context.counts.filling, &candidate), index }
    })
}

/// Returns 0 if a new task of this spec version would be up to date on the node, and 1 if it would be outdated.
fn kind(
    pass: &PlanningPass<'_>,
    plan: &mut ServicePlan,
    facts: &SpecVersionSchedulingInfo,
    index: usize,
) -> usize {
    if facts.number == plan.service.current {
        return 0;
    }
    usize::from(plan.is_outdated_on(pass, facts.number, Some(pass.nodes.id(index))))
}

/// Finds the best node for one task without building a heap of all nodes, which is not worthwhile for a few tasks. The
/// least loaded node is the best one if it scores zero on the criteria that matter more than load: recent task failures,
/// a shortage, unmet soft constraints, and tasks of the same service.
fn search(
    pass: &PlanningPass<'_>,
    plan: &mut ServicePlan,
    context: &SchedulingContext<'_>,
    bound: PerNodeReplicaCountScope,
) -> Option<usize> {
    let mut best: Option<NodeRank> = None;
    for index in context.usage.by_room() {
        let Some(rank) = rank_node(pass, plan, context, index, bound) else {
            continue;
        };
        best = Some(best.map_or(rank, |it| it.min(rank)));
        if rank.scores.starts_with(&[0; SCORES_BEFORE_ROOM]) {
            break;
        }
    }
    best.map(|rank| rank.index)
}
