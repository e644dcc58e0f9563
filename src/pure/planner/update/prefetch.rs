//! Holds a stop-first update back until the nodes of the old tasks have fetched the new version's cluster images.

use std::sync::Arc;

use swarm_domain::TaskState;

use super::Failure;
use super::update_slots::{SlotUpdateState, starts_first};
use crate::pass::PlanningPass;
use crate::service_plan::ServicePlan;

/// Whether the images that an update needs for a slot have arrived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SlotPrefetchState {
    /// The slot's old tasks may stop.
    Done,
    /// The node of an old task is still fetching the images.
    Running,
    /// The node of an old task cannot fetch the images. The text gives the cause for the update's status message.
    Failed(Failure),
}

/// Returns the state of the prefetch for a slot. Only a running task is protected, and only on a node that could run its
/// replacement.
pub(crate) fn prefetch_state(
    pass: &PlanningPass<'_>,
    plan: &mut ServicePlan,
    slot: &SlotUpdateState,
) -> SlotPrefetchState {
    // With start-first, the old task serves while the new one pulls.
    if !slot.is_due || starts_first(plan) {
        return SlotPrefetchState::Done;
    }
    for index in &slot.old {
        let task = Arc::clone(&plan.members[*index].task);
        let running = pass.view.spec(task.service, task.spec);
        let needs_images = task.status.state == TaskState::Running
            && running.is_some_and(|it| !plan.spec.images_to_prefetch(&it.spec).is_empty());
        let node = task.node.filter(|_| needs_images).and_then(|id| pass.nodes.get(id));
        let Some(node) = node else { continue };
        let prefetches = node.description.as_ref().is_some_and(|it| it.image_prefetches.is_some());
        let current = plan.service.current;
        let demand = &plan.facts(pass, current).demand;
        if !(prefetches
            && node.takes_tasks_without_shortage()
            && demand.allows(node)
            && demand.runs_on(node))
        {
            continue;
        }
        match node.image_prefetch(task.service, current).map(|it| &it.error) {
            None => return SlotPrefetchState::Running,
            Some(Some(error)) => {
                return SlotPrefetchState::Failed(Failure::of_image_pull(
                    node.title(),
                    error.clone(),
                ));
            }
            Some(None) => {}
        }
    }
    SlotPrefetchState::Done
}
