//! Keeps the attachments of cluster volumes in step with the tasks that mount them.
//!
//! The scheduler records a task as a user of its volumes when it assigns the task. The user is removed once the task's
//! containers have certainly stopped, and an attachment without users is released. Only this module adds users and releases
//! attachments, so a volume is never detached from under a task. A node that does not respond keeps its users and
//! attachments, unless the plugin can fence it (`state/cluster_volumes/fencing`).

use std::sync::Arc;
use std::time::Duration;

use swarm_domain::cluster_volume::mount::{AssignedClusterVolume, ClusterVolumeRequest};
use swarm_domain::cluster_volume::spec::{VolumeAvailability, VolumeUsage};
use swarm_domain::cluster_volume::{
    AttachmentGeneration, AttachmentState, ClusterVolume, VolumeAttachment, VolumeUser,
};
use swarm_domain::node::Reachability;
use swarm_domain::task::eviction::EvictionReason;
use swarm_domain::{ClusterVolumeId, Node, NodeId, Task, TaskId, TaskState};
use swarm_state::ObjectKey;
use swarm_state::cluster_volumes::placement::ClusterVolumeCandidates;

use crate::nodes::fence;
use crate::pass::PlanningPass;
use crate::service_plan::ServicePlan;

pub(crate) fn remove_stopped_users(pass: &mut PlanningPass<'_>) {
    let view = pass.view;
    for volume in view.cluster_volumes.values() {
        for (node, attachment) in &volume.status.attachments {
            for (task, user) in &attachment.users {
                if has_stopped(pass, volume, *node, attachment, *task, user) {
                    edit_attachment(pass, volume.id, *node, |it| {
                        it.users.remove(task);
                    });
                }
            }
        }
    }
}

fn has_stopped(
    pass: &mut PlanningPass<'_>,
    volume: &ClusterVolume,
    node: NodeId,
    attachment: &VolumeAttachment,
    task: TaskId,
    user: &VolumeUser,
) -> bool {
    // Whoever removes a node declares that it is off.
    let Some(status) = pass.nodes.get(node).map(|it| it.status.clone()) else { return true };
    // Only the node's own report shows that a task has ended.
    let record = pass.view.task(task).filter(|it| it.status.state != TaskState::Orphaned);
    // A task is not on the node if only the first part of the plan that assigned it was committed.
    if record.is_some_and(|it| it.node != Some(node) || it.status.state.is_terminal()) {
        return true;
    }
    let key = ObjectKey::ClusterVolume(volume.id);
    match status.reachability {
        Reachability::Reachable => {
            // A node that returns stops the tasks that the cluster has forgotten meanwhile, but does not report them.
            let delay = pass.observed.timing.fencing_delay(user.stop_time);
            record.is_none() && pass.elapsed(status.since, delay, key)
        }
        Reachability::Unknown => false,
        Reachability::Unreachable => {
            pass.view.can_fence(volume, attachment)
                && fence::has_fenced_itself(pass, node, user.stop_time, key)
        }
    }
}

/// Stops the tasks of a service whose cluster volume is drained, or is no longer attached for them.
pub(crate) fn evict_tasks(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) {
    if pass.cluster_volumes.is_empty() {
        return;
    }
    for index in 0..plan.members.len() {
        let task = &plan.members[index].task;
        let is_usable = |assigned: &AssignedClusterVolume| {
            pass.cluster_volumes.get(&assigned.volume).is_some_and(|volume| {
                let attachment = task.node.and_then(|it| volume.status.attachments.get(&it));
                volume.spec.options.availability != VolumeAvailability::Drain
                    && !volume.status.removing
                    && attachment.is_some_and(|it| it.users.contains_key(&task.id))
            })
        };
        // An imported task names its former volumes before it has a node.
        let is_placed = plan.members[index].is_live() && task.node.is_some();
        if is_placed && !task.cluster_volumes.iter().all(is_usable) {
            plan.evict(pass, index, EvictionReason::VolumeUnavailable);
        }
    }
}

#[derive(Debug)]
pub(crate) struct ClusterVolumeNeeds {
    requests: Vec<ClusterVolumeRequest>,
    /// The volumes of the latest task of the same slot that had any.
    pub(crate) previous: Vec<ClusterVolumeId>,
}

impl ClusterVolumeNeeds {
    /// Returns the needs of a task; `None` if it mounts no cluster volume.
    pub(crate) fn of(pass: &PlanningPass<'_>, plan: &mut ServicePlan, task: &Task) -> Option<Self> {
        let facts = plan.facts(pass, task.spec);
        if !facts.mounts_cluster_volumes {
            return None;
        }
        let earlier = plan.members.iter().map(|it| &it.task);
        let earlier = earlier.filter(|it| it.slot == task.slot && !it.cluster_volumes.is_empty());
        let latest = earlier.max_by_key(|it| (it.meta.created_at, it.id));
        Some(Self {
            requests: facts.demand.spec.cluster_volume_requests(task.slot),
            previous: latest
                .iter()
                .flat_map(|it| &it.cluster_volumes)
                .map(|it| it.volume)
                .collect(),
        })
    }

    pub(crate) fn candidates<'a>(
        &'a self,
        pass: &'a PlanningPass<'_>,
    ) -> ClusterVolumeCandidates<'a> {
        ClusterVolumeCandidates::new(
            pass.view,
            &pass.cluster_volumes,
            |id| pass.nodes.get(id).map(Arc::as_ref),
            &self.requests,
            &self.previous,
        )
    }
}

/// Gives a task that has just been assigned to a node its cluster volumes, and records their attachments.
pub(crate) fn reserve(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan, member: usize) {
    if !plan.facts(pass, plan.members[member].summary.version).mounts_cluster_volumes {
        return;
    }
    let task = Arc::clone(&plan.members[member].task);
    let Some(needs) = ClusterVolumeNeeds::of(pass, plan, &task) else { return };
    let Some(node) = task.node.and_then(|id| pass.nodes.get(id)).cloned() else { return };
    // The scheduler has just checked this node. A task without its volumes would be rejected by the agent.
    let chosen = needs.candidates(pass).choose(&node).unwrap_or_default();
    let chosen: Vec<ClusterVolumeId> = chosen.iter().map(|it| it.id).collect();
    let stop_time = plan.facts(pass, task.spec).demand.spec.stop_time();
    let mut assigned = Vec::new();
    for (request, id) in needs.requests.iter().zip(chosen) {
        let Some(mut volume) = pass.cluster_volumes.get(&id).map(|it| ClusterVolume::clone(it))
        else {
            continue;
        };
        let is_self_fencing = volume.spec.options.access_mode.is_exclusive_for(request.usage)
            && !plan.spec.declines_self_fencing();
        let plugin = node.csi_plugin(&volume.spec.driver);
        let attachment =
            volume.status.attachments.entry(node.id).or_insert_with(|| VolumeAttachment {
                generation: AttachmentGeneration(pass.now.0),
                state: AttachmentState::PendingPublish,
                csi_node_id: plugin.map(|it| it.node_id.clone()).unwrap_or_default(),
                publish_context: [].into(),
                users: [].into(),
            });
        let user = VolumeUser { is_writer: false, is_self_fencing: false, stop_time };
        let user = attachment.users.entry(task.id).or_insert(user);
        user.is_writer |= request.usage == VolumeUsage::ReadWrite;
        user.is_self_fencing |= is_self_fencing;
        let source = request.source.clone();
        let generation = attachment.generation;
        assigned.push(AssignedClusterVolume { source, volume: id, generation, is_self_fencing });
        pass.cluster_volumes.insert(id, Arc::new(volume));
    }
    plan.edit(pass, member, |task| task.cluster_volumes = assigned);
}

/// Records with a task's volumes whether its node would stop it, since they outlive the task's own record. A plan commits
/// volumes before tasks, so no node learns of an exemption while a volume still relies on the fencing.
pub(crate) fn record_fencing(pass: &mut PlanningPass<'_>, task: &Task, node: &Node) {
    let is_self_fencing = !node.may_exempt(task);
    for assigned in task.cluster_volumes.iter().filter(|it| it.is_self_fencing) {
        let volume = pass.cluster_volumes.get(&assigned.volume);
        let user = volume.and_then(|it| it.status.attachments.get(&node.id)?.users.get(&task.id));
        if user.is_some_and(|it| it.is_self_fencing != is_self_fencing) {
            edit_attachment(pass, assigned.volume, node.id, |it| {
                it.users.entry(task.id).and_modify(|it| it.is_self_fencing = is_self_fencing);
            });
        }
    }
}

/// Releases the attachments that no task uses. This follows the scheduler, so that a successor on the same node keeps one.
pub(crate) fn release_unused(pass: &mut PlanningPass<'_>, _: &mut [ServicePlan]) {
    for volume in pass.cluster_volumes.clone().values() {
        for (node, attachment) in
            volume.status.attachments.iter().filter(|it| it.1.users.is_empty())
        {
            let key = ObjectKey::ClusterVolume(volume.id);
            let state = match attachment.state {
                AttachmentState::PendingPublish | AttachmentState::PendingControllerUnpublish => {
                    AttachmentState::PendingControllerUnpublish
                }
                AttachmentState::Published | AttachmentState::PendingNodeUnpublish => {
                    // A node that is cut off unmounts unused volumes by itself, and gets the time for that.
                    let cannot_unmount = pass.nodes.get(*node).is_none()
                        || pass.view.can_fence(volume, attachment)
                            && fence::is_silent_for_fencing_delay(pass, *node, Duration::ZERO, key);
                    match cannot_unmount {
                        true => AttachmentState::PendingControllerUnpublish,
                        false => AttachmentState::PendingNodeUnpublish,
                    }
                }
            };
            if state != attachment.state {
                edit_attachment(pass, volume.id, *node, |it| it.state = state);
            }
        }
    }
}

fn edit_attachment(
    pass: &mut PlanningPass<'_>,
    id: ClusterVolumeId,
    node: NodeId,
    change: impl FnOnce(&mut VolumeAttachment),
) {
    let Some(mut volume) = pass.cluster_volumes.get(&id).cloned() else { return };
    Arc::make_mut(&mut volume).status.attachments.entry(node).and_modify(change);
    pass.cluster_volumes.insert(id, volume);
}
