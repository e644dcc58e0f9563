//! Reconciles the slots of a replicated service with the desired number of replicas: creates tasks for missing slots and
//! removes surplus ones.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use swarm_domain::service::placement::label_value;
use swarm_domain::service::stateful::{ReplicaOrderingPolicy, unready_predecessor};
use swarm_domain::task::Slot;
use swarm_domain::{Node, NodeId, Task, TaskState};

use crate::nodes::node_loss::{is_lost, is_protected, works};
use crate::pass::PlanningPass;
use crate::service_plan::ServicePlan;
use crate::slots::restart::{
    SlotRestartDecision, has_stopping_task, is_postponed, refill, slot_need,
};
use crate::slots::vacancies::{self, UnfilledReplicaSlots};
use crate::volumes::data::has_data_in_slots;

/// A numbered task slot that counts towards a service's replicas, and whether it needs a new task.
struct ReplicaSlot {
    number: u32,
    members: Range<usize>,
    need: SlotRestartDecision,
}

/// A label value or node over which tasks are spread evenly.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum TopologyDomain<'n> {
    Label(&'n str),
    Node(NodeId),
}

/// How much a live task contributes to its service, the least first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum TaskUsefulness {
    NotReady,
    /// The task does not reach a silent host on which it may depend.
    CutOff,
    /// The task serves on a silent host that other nodes reach.
    OnSilentNode,
    Serving,
    /// The task serves, and a silent host would go on calling its address.
    Protected,
}

/// Returns `None` for a task on a host that nobody reaches.
fn usefulness(pass: &PlanningPass<'_>, task: &Task) -> Option<TaskUsefulness> {
    let silent = pass.reached_silent_nodes();
    if is_lost(pass, task) {
        return (silent.runs(task) && task.status.serves()).then_some(TaskUsefulness::OnSilentNode);
    }
    Some(if !task.status.serves() {
        TaskUsefulness::NotReady
    } else if silent.is_cut_off(pass.view, task) {
        TaskUsefulness::CutOff
    } else if is_protected(pass, task) {
        TaskUsefulness::Protected
    } else {
        TaskUsefulness::Serving
    })
}

pub(crate) fn decide(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) {
    let replicas = plan.service.replicas(&plan.spec);
    let Some(replicas) = replicas.filter(|_| !plan.service.removing) else { return };
    let mut slots = replica_slots(pass, plan);
    let wanted = usize::try_from(replicas).unwrap_or(usize::MAX);
    let is_ordered = plan.spec.replica_management() == Some(ReplicaOrderingPolicy::Ordered);
    if slots.len() > wanted {
        let mut victims = scale_down_victims(pass, plan, &slots, slots.len() - wanted);
        spare_last_working(pass, plan, &slots, &mut victims);
        for slot in victims {
            let removed = plan.members.iter().filter(|it| it.task.desired == TaskState::Remove);
            if is_ordered && has_stopping_task(pass, removed) {
                break;
            }
            for index in slots[slot].members.clone() {
                plan.raise_desired_state(pass, index, TaskState::Remove);
            }
            slots[slot].need = SlotRestartDecision::Leaving;
        }
        slots.retain(|slot| slot.need != SlotRestartDecision::Leaving);
    }
    for slot in &slots {
        if let SlotRestartDecision::Vacant(not_before) = slot.need
            && !is_postponed(pass, plan, slot.members.clone(), not_before)
        {
            refill(pass, plan, Slot::Number(slot.number), slot.members.clone(), not_before);
        }
    }
    let mut taken: BTreeSet<u32> = slots.iter().map(|slot| slot.number).collect();
    // A stopped slot counts toward the desired replicas, even if no record of a task is left.
    taken.extend(plan.service.stopped_slots().filter_map(|slot| match slot {
        Slot::Number(number) => Some(number),
        Slot::Node(_) => None,
    }));
    let free = (1..=u32::MAX).filter(|number| !taken.contains(number));
    let mut missing = replicas.saturating_sub(u64::try_from(taken.len()).unwrap_or(u64::MAX));
    if let Some(next) = free.clone().next().filter(|_| is_ordered) {
        let tasks = plan.members.iter().filter(|it| it.is_live()).map(|it| &*it.task);
        let may_add = unready_predecessor(&plan.service, tasks, next).is_none();
        missing = missing.min(may_add.into());
    }
    vacancies::create_tasks(pass, plan, UnfilledReplicaSlots::new(pass, free, missing));
}

fn replica_slots(pass: &PlanningPass<'_>, plan: &mut ServicePlan) -> Vec<ReplicaSlot> {
    let mut slots = Vec::new();
    for range in plan.slots() {
        let Slot::Number(number) = plan.members[range.start].task.slot else { continue };
        let need = slot_need(pass, plan, range.clone());
        if need != SlotRestartDecision::Leaving {
            slots.push(ReplicaSlot { number, members: range, need });
        }
    }
    slots
}

/// Postpones the removal of one working replica while those that stay are down with their hosts. Replicas with an identity or
/// with data are removed by their numbers, so the lost ones cannot go in its place.
fn spare_last_working(
    pass: &PlanningPass<'_>,
    plan: &ServicePlan,
    slots: &[ReplicaSlot],
    victims: &mut Vec<usize>,
) {
    if !pass.has_lost_node() {
        return;
    }
    let members = |slot: usize| plan.members[slots[slot].members.clone()].iter();
    let is_working = |slot: usize| members(slot).any(|it| it.is_live() && works(pass, &it.task));
    let is_down = |slot: usize| members(slot).any(|it| is_lost(pass, &it.task));
    let leaving: BTreeSet<usize> = victims.iter().copied().collect();
    let staying = || (0..slots.len()).filter(|it| !leaving.contains(it));
    if staying().any(is_down)
        && !staying().any(is_working)
        && let Some(last) = victims.iter().rposition(|it| is_working(*it))
    {
        victims.remove(last);
    }
}

/// Chooses the replicas (slots) to remove when a service is scaled down, as Docker does. Replicas without a running task
/// go first. The others are taken one at a time from wherever the service has the most tasks: by the value of each spread
/// preference label in turn, and then by node. If the service is stateful or its replicas have their own volume data, the
/// highest-numbered replicas are removed instead, so that the oldest keep their identity and data.
fn scale_down_victims(
    pass: &PlanningPass<'_>,
    plan: &mut ServicePlan,
    slots: &[ReplicaSlot],
    count: usize,
) -> Vec<usize> {
    if plan.spec.replica_management().is_some() || has_data_in_slots(pass, plan) {
        return (0..slots.len()).rev().take(count).collect();
    }
    let facts = plan.facts(pass, plan.service.current);
    let live = |slot: &ReplicaSlot| {
        plan.members[slot.members.clone()]
            .iter()
            .filter(|it| it.is_live() && !is_lost(pass, &it.task))
    };
    // Slots without a ready task serve no traffic and are removed first, whatever the balance.
    let rank = |slot: &ReplicaSlot| {
        let tasks = plan.members[slot.members.clone()].iter().filter(|it| it.is_live());
        Reverse(tasks.filter_map(|it| usefulness(pass, &it.task)).max())
    };
    let path = |slot: &ReplicaSlot| {
        let node: &Node = pass.nodes.get(live(slot).next()?.task.node?)?;
        let values = facts.demand.spread().filter_map(|label| label_value(node, label));
        Some(
            values
                .map(TopologyDomain::Label)
                .chain([TopologyDomain::Node(node.id)])
                .collect::<Vec<_>>(),
        )
    };
    let ranks: Vec<_> = slots.iter().map(rank).collect();
    let paths: Vec<_> = slots.iter().map(path).collect();
    // The slots to keep longest come first: running tasks come first in each group, and so get the
    // low numbers below.
    let mut order: Vec<usize> = (0..slots.len()).collect();
    order.sort_by_key(|slot| (ranks[*slot], slots[*slot].number));
    // Interleave the slots of the groups in round-robin order, one spread level at a time, starting with the nodes.
    // Within a group, slots keep the order from the level below.
    let levels = paths.iter().flatten().map(Vec::len).max().unwrap_or_default();
    for level in (1..=levels).rev() {
        let mut counts: BTreeMap<&[TopologyDomain<'_>], usize> = BTreeMap::new();
        let mut turns = vec![usize::MAX; slots.len()];
        for slot in &order {
            if let Some(path) = &paths[*slot] {
                let count = counts.entry(&path[..level]).or_default();
                *count += 1;
                turns[*slot] = *count;
            }
        }
        order.sort_by_key(|slot| (ranks[*slot], turns[*slot]));
    }
    order.into_iter().rev().take(count).collect()
}
