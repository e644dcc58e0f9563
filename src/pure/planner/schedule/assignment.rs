//! Carries out the scheduler's choice of a node: takes the node's resources and devices, and writes them into the task.

use swarm_domain::TaskState;
use swarm_domain::node::device::AssignedDevice;
use swarm_domain::task::Slot;

use super::{SchedulingContext, kind};
use crate::pass::PlanningPass;
use crate::service_plan::ServicePlan;
use crate::volumes::{claims, cluster_volumes};

/// The node and the devices that the scheduler has chosen for a task.
pub(super) struct TaskPlacement {
    pub(super) index: usize,
    pub(super) devices: Vec<AssignedDevice>,
}

/// Adds one task to the counts and the used resources of a node, and chooses the task's devices there.
pub(super) fn count_task(
    pass: &PlanningPass<'_>,
    plan: &mut ServicePlan,
    context: &mut SchedulingContext<'_>,
    index: usize,
) -> TaskPlacement {
    let needs = &context.facts.demand.needs;
    let devices = context.usage.at(index).choose_devices(pass.nodes.at(index), needs);
    context.usage.take(index, plan.service.id, &needs.holding(&devices));
    context.counts.add(index, kind(pass, plan, context.facts, index));
    TaskPlacement { index, devices }
}

pub(super) fn assign(
    pass: &mut PlanningPass<'_>,
    plan: &mut ServicePlan,
    member: usize,
    placement: TaskPlacement,
) {
    let TaskPlacement { index, devices } = placement;
    let (now, node) = (pass.now, pass.nodes.id(index));
    plan.edit(pass, member, |task| {
        task.node = Some(node);
        task.devices = devices;
        task.status.state = TaskState::Assigned;
        task.status.at = now;
        let message = match task.slot {
            Slot::Number(_) => "scheduler assigned task to node",
            Slot::Node(_) => "scheduler confirmed task can run on preassigned node",
        };
        message.clone_into(&mut task.status.message);
        task.status.error.clear();
    });
    if plan.has_volumes {
        claims::reserve(pass, plan, member);
    }
    cluster_volumes::reserve(pass, plan, member);
}
