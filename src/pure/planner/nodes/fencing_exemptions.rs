//! Exempts a running task from self-fencing while no successor could start on another node. Stopping it would only cause an
//! outage.
//!
//! The managers take a task for unfenced from the grant of its exemption until its node has confirmed the end
//! (`Node::may_exempt`). An exemption changes only after the node has confirmed the previous change, so that an old report is
//! never taken for a new one. At-most-once tasks whose only volumes are local have leases instead (`domain/volume/lease`).
//!
//! Constraints, the platform, taints, volumes and drains can each leave no other node. A node follows a change of these only
//! while it reaches a leader. So a change after the loss of the host starts no successor until the node is back or removed.
//!
//! A node that is down, paused or full still counts as one on which a successor could start.

use std::sync::Arc;

use swarm_domain::node::Availability;
use swarm_domain::service::policy::RestartCondition;
use swarm_domain::{Node, NodeId, ServiceSpec, Task, TaskState};
use swarm_state::cluster_volumes::successors::SuccessorVolumes;

use crate::pass::PlanningPass;
use crate::service_plan::ServicePlan;
use crate::volumes::cluster_volumes;

/// Whether the exemptions of a service's tasks can depend on nodes that run none of them.
pub(crate) fn concerns(spec: &ServiceSpec) -> bool {
    spec.is_once() || spec.task_template.cluster_volume_mounts().next().is_some()
}

/// Whether a node has changed in a way that may decide whether it could run a successor.
pub(crate) fn changes_eligibility(before: &Node, now: &Node) -> bool {
    let [before, now] = [before, now].map(|node| {
        let described = node.description.as_ref();
        let host =
            described.map(|it| (&it.hostname, &it.platform, &it.engine.labels, &it.csi_plugins));
        (&node.spec, node.status.addr, host)
    });
    before != now
}

pub(crate) fn decide(pass: &mut PlanningPass<'_>, plans: &mut [ServicePlan]) {
    let mut volumes = SuccessorVolumes::new(pass.view);
    for plan in plans.iter_mut().filter(|it| concerns(&it.spec) && !it.spec.is_one_off()) {
        for index in 0..plan.members.len() {
            let task = Arc::clone(&plan.members[index].task);
            let Some(node) = task.node.and_then(|id| pass.nodes.get(id)).cloned() else { continue };
            if !plan.members[index].is_live() {
                continue;
            }
            if can_change(pass, &task, &node) && follows_leader(pass, plan, &task) {
                let is_exempt = !has_possible_successor(pass, plan, &task, node.id, &mut volumes);
                if is_exempt != task.is_fencing_exempt {
                    plan.edit(pass, index, |it| it.is_fencing_exempt = is_exempt);
                }
            }
            cluster_volumes::record_fencing(pass, &plan.members[index].task, &node);
        }
    }
}

fn can_change(pass: &PlanningPass<'_>, task: &Task, node: &Node) -> bool {
    task.status.state == TaskState::Running
        && pass.nodes.is_reachable(node.id)
        && node.confirms_exemption(task.id) == task.is_fencing_exempt
}

fn follows_leader(pass: &PlanningPass<'_>, plan: &mut ServicePlan, task: &Task) -> bool {
    let facts = plan.facts(pass, task.spec);
    let spec = &facts.demand.spec;
    task.has_self_fencing_volume()
        || spec.is_once() && spec.written_volumes(task.slot).next().is_none()
}

/// A node that is down, paused or full counts, because that may end while the task's own node is lost.
fn has_possible_successor(
    pass: &PlanningPass<'_>,
    plan: &ServicePlan,
    task: &Task,
    own: NodeId,
    volumes: &mut SuccessorVolumes<'_>,
) -> bool {
    let (spec, demand) = (&plan.spec, &plan.facts_of_current().demand);
    let has_no_failover = |volume: String| {
        let claim = pass.claims.table.find(&plan.service.name, task.slot, &volume);
        claim.is_some_and(|it| it.failover.is_none())
    };
    let is_never_replaced = spec.replicas().is_some()
        && spec.restart_policy().condition == Some(RestartCondition::None);
    if is_never_replaced || spec.written_volumes(task.slot).any(has_no_failover) {
        return false;
    }
    volumes.without(own, &spec.cluster_volume_requests(task.slot)).is_some_and(|has_volumes| {
        pass.nodes.iter().any(|node| {
            node.id != own
                && node.spec.availability != Availability::Drain
                && demand.allows(node)
                && demand.runs_on(node)
                && node.spec.is_tolerated_by(spec)
                && has_volumes(node)
        })
    })
}
