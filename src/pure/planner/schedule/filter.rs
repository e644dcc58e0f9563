//! Applies the shared node filters, and explains in Docker's wording why a task is pending.

use std::collections::BTreeMap;

use swarm_domain::{Node, ServiceId};
use swarm_state::scheduling::filter::{CandidateNode, NodeRejectionCategory};
use swarm_state::scheduling::topology::SpreadLimitSource;

use super::usage::NodeReservations;
use super::{PendingTaskGroup, SchedulingContext, kind, node_range};
use crate::networks::gateways;
use crate::pass::PlanningPass;
use crate::service_plan::ServicePlan;

/// Builds the description of a candidate node that the scheduler's filters check for one task. It includes the number of
/// the service's tasks on the node, and the topology spread limit, if any, that one more task there would exceed.
pub(super) fn filter_input<'a>(
    node: &'a Node,
    found: &'a NodeReservations,
    anti_affine: &'a [ServiceId],
    own: u32,
    exceeded_spread: Option<SpreadLimitSource>,
) -> CandidateNode<'a> {
    CandidateNode {
        node,
        taken: &found.taken,
        own: own.into(),
        is_disconnected: found.is_away,
        is_ready_and_untainted: found.is_plain,
        services: &found.services,
        anti_affine,
        exceeded_spread,
    }
}

/// The number of nodes that were rejected for a task, by reason.
#[derive(Debug, Default)]
pub(super) struct NodeRejectionCounts {
    counts: BTreeMap<NodeRejectionCategory, u32>,
}

impl NodeRejectionCounts {
    pub(super) fn add(&mut self, refusal: Option<NodeRejectionCategory>) {
        if let Some(refusal) = refusal {
            *self.counts.entry(refusal).or_default() += 1;
        }
    }

    /// Formats Docker's "no suitable node" message, the most frequent reason first.
    pub(super) fn explain(&self) -> String {
        let mut reasons: Vec<(u32, NodeRejectionCategory)> =
            self.counts.iter().map(|(cause, count)| (*count, *cause)).collect();
        reasons.sort_by_key(|(count, _)| std::cmp::Reverse(*count));
        let texts: Vec<String> = reasons.iter().map(|(count, it)| it.text(*count)).collect();
        if texts.is_empty() {
            "no suitable node".to_owned()
        } else {
            format!("no suitable node ({})", texts.join("; "))
        }
    }
}

/// Returns why a node with the given resource usage cannot take one more of a service's pending tasks.
pub(super) fn rejection(
    pass: &PlanningPass<'_>,
    plan: &mut ServicePlan,
    group: &PendingTaskGroup,
    context: &SchedulingContext<'_>,
    index: usize,
    found: &NodeReservations,
) -> Option<NodeRejectionCategory> {
    let own =
        context.counts.counted_tasks(index, kind(pass, plan, context.facts, index), group.bound);
    let node = pass.nodes.at(index);
    let apart = context.usage.affinity_rules.anti_affine_to(plan.service.id);
    let refusal = context.facts.demand.refusal(&filter_input(
        node,
        found,
        apart,
        own,
        context.counts.zones.exceeded_on(node),
    ));
    let lacks_gateway = || !gateways::has_gateways_in(pass, &context.counts.exhausted, node.id);
    let refusal = refusal.or_else(|| lacks_gateway().then_some(NodeRejectionCategory::Gateway));
    refusal
        .or_else(|| context.counts.barred.contains(&index).then_some(NodeRejectionCategory::Data))
}

/// Writes the reason why no node is suitable into the status of each of a group of pending tasks, if the reason has
/// changed.
pub(super) fn explain(
    pass: &mut PlanningPass<'_>,
    plan: &mut ServicePlan,
    group: &PendingTaskGroup,
    context: &SchedulingContext<'_>,
) {
    let (mut refusals, mut last) = (NodeRejectionCounts::default(), None);
    let mut obstacle = None;
    for index in node_range(pass, group) {
        let found = context.usage.at(index).without_reservations();
        last = rejection(pass, plan, group, context, index, &found);
        refusals.add(last);
        if last == Some(NodeRejectionCategory::Data) {
            obstacle = obstacle.max(group.affinity.cluster_volume_obstacle(pass.nodes.id(index)));
        }
    }
    let text = obstacle.map(ToString::to_string).or_else(|| group.affinity.explain(pass, last));
    let text = text.unwrap_or_else(|| refusals.explain());
    for index in &group.members {
        if plan.members[*index].task.status.error != text {
            let text = text.clone();
            plan.edit(pass, *index, |task| task.status.error = text);
        }
    }
}
