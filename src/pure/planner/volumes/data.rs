//! The effects of a service's volumes on its assigned tasks: which tasks stay on an unreachable node, which must stop, and
//! which must not run concurrently.
//!
//! A task whose data is on an unreachable node is neither replaced nor stopped: no other task could replace it, and a brief
//! network outage must not restart a database.

use swarm_domain::node::{Availability, Reachability};
use swarm_domain::service::policy::UpdateOrder;
use swarm_domain::task::Slot;
use swarm_domain::volume::claim::{VolumeClaimRole, VolumeExistenceCertainty};
use swarm_domain::volume::data_set::VolumeDataOrigin;
use swarm_domain::volume::mount::{NodeBoundVolume, VolumeAffinity};
use swarm_domain::{NodeId, Service, ServiceSpec, Task, TaskState};
use swarm_state::volumes::copies::VolumeOwnershipLookup;

use crate::facts::SpecVersionSchedulingInfo;
use crate::pass::PlanningPass;
use crate::service_plan::{PlannedTask, ServicePlan};

/// Whether a service uses node-local volumes: either a node is recorded as holding its data (a volume claim), or one of
/// its stored spec versions mounts volumes that bind tasks to nodes.
pub(crate) fn has_volumes(
    pass: &PlanningPass<'_>,
    service: &Service,
    current: &ServiceSpec,
) -> bool {
    let view = pass.view;
    let mut versions = view.specs.range((service.id, 0)..=(service.id, u64::MAX));
    versions.any(|(_, version)| !version.spec.tied_sources(&current.labels).is_empty())
        || !view.claims.is_empty() && view.claim_table.of_service(&service.name).next().is_some()
}

/// The volumes that bind a task to a node.
pub(crate) fn tied_volumes(
    pass: &PlanningPass<'_>,
    plan: &mut ServicePlan,
    task: &Task,
) -> Vec<NodeBoundVolume> {
    if !plan.has_volumes {
        return Vec::new();
    }
    let facts = plan.facts(pass, task.spec);
    facts.ties.iter().filter_map(|it| it.of_slot(&plan.service.name, task.slot)).collect()
}

/// Whether a global service must skip a node, because the service reads a volume whose up-to-date copy is on another
/// node.
pub(crate) fn excludes(
    pass: &PlanningPass<'_>,
    facts: &SpecVersionSchedulingInfo,
    node: NodeId,
) -> bool {
    !facts.ties.is_empty() && pass.view.data().excludes(&facts.demand.spec.name, &facts.ties, node)
}

/// Whether two tasks of one replica (slot) must never run concurrently. That is the case if the service is configured to
/// forbid it (at-most-once), or if both tasks could write to the same files. Earlier versions of the service spec are
/// also checked while their containers still run.
pub(crate) fn is_exclusive(pass: &PlanningPass<'_>, plan: &ServicePlan) -> bool {
    let writes = |spec: &ServiceSpec| {
        spec.tied_sources(&plan.spec.labels).iter().any(|it| it.tie == VolumeAffinity::Binds)
    };
    let of_before = |it: &PlannedTask| {
        let is_earlier = it.task.spec != plan.service.current && !it.deleted && it.task.may_run();
        let version = || pass.view.spec(plan.service.id, it.task.spec);
        is_earlier && version().is_some_and(|version| writes(&version.spec))
    };
    plan.spec.is_once()
        || pass.view.needs_exclusive_cluster_volume(&plan.spec)
        || plan.has_volumes && (writes(&plan.spec) || plan.members.iter().any(of_before))
}

/// Whether a task stays on its unreachable node, because only that node has its data. A one-off task does not, since its
/// client has lost it.
pub(crate) fn stays_with_data(
    pass: &PlanningPass<'_>,
    plan: &mut ServicePlan,
    task: &Task,
) -> bool {
    let volumes = tied_volumes(pass, plan, task);
    let Some(node) = task.node.filter(|_| !volumes.is_empty()).and_then(|id| pass.nodes.get(id))
    else {
        return false;
    };
    let is_only_there = |volume: &NodeBoundVolume| match volume.tie {
        VolumeAffinity::Free | VolumeAffinity::Prefers => false,
        VolumeAffinity::Guessed | VolumeAffinity::Reads => {
            let copies = pass.view.data().copies_in_role(&volume.name, VolumeClaimRole::Writer);
            matches!(&copies[..], [only] if only.node() == node.id && only.presence() > VolumeExistenceCertainty::Reserved)
        }
        VolumeAffinity::Shared | VolumeAffinity::Binds => {
            let claim = pass.claims.table.find(&plan.service.name, task.slot, &volume.name);
            // A node that has not acknowledged the task cannot have confirmed any write to a client.
            let is_acknowledged = task.status.state > TaskState::Assigned;
            claim.is_some_and(|it| {
                it.node == node.id
                    && !it.detached
                    && (is_acknowledged || it.presence > VolumeExistenceCertainty::Reserved)
            })
        }
    };
    node.status.reachability == Reachability::Unreachable
        && node.spec.availability != Availability::Drain
        && !plan.spec.is_one_off()
        && volumes.iter().any(is_only_there)
}

/// Whether a task must stop, because a volume on its node is no longer the current copy, or is being moved or restored.
pub(crate) fn must_leave(pass: &PlanningPass<'_>, plan: &mut ServicePlan, task: &Task) -> bool {
    let Some(node) = task.node else { return false };
    tied_volumes(pass, plan, task).iter().any(|volume| {
        let data = pass.data();
        if data.claims.on_copy(node, &volume.name).any(|it| it.maintenance.is_some()) {
            return true;
        }
        match volume.tie {
            _ if crate::nodes::rejoin::waits_on_marked_cache(pass, task, node, volume) => true,
            VolumeAffinity::Free | VolumeAffinity::Prefers => false,
            _ if crate::nodes::rejoin::may_have_old_data(pass, task, node, &volume.name) => true,
            // Check both the stored and the planned volume claims, because a task assigned in this planning pass was
            // placed by the planned ones.
            VolumeAffinity::Guessed | VolumeAffinity::Reads => {
                is_outdated_copy(pass.view.data(), task, node, volume)
                    && is_outdated_copy(data, task, node, volume)
            }
            VolumeAffinity::Shared | VolumeAffinity::Binds if plan.spec.is_one_off() => {
                let began_with = task.volumes.iter().find(|it| it.name == volume.name);
                data.current_copy(node, &volume.name).is_none_or(|copy| {
                    began_with.is_some_and(|it| Some(it.data_set) != copy.data_set())
                })
            }
            VolumeAffinity::Shared | VolumeAffinity::Binds => {
                let own = data.claims.find(&plan.service.name, task.slot, &volume.name);
                own.is_some_and(|it| {
                    it.detached || it.node != node && data.role(it) == VolumeClaimRole::Writer
                })
            }
        }
    })
}

/// Whether a task that only reads a volume uses a copy of it that is not the current one.
fn is_outdated_copy(
    data: VolumeOwnershipLookup<'_>,
    task: &Task,
    node: NodeId,
    volume: &NodeBoundVolume,
) -> bool {
    let has_started = task.status.state >= TaskState::Running;
    if data.is_written_on(node, &volume.name) {
        // A replica may have been assigned just before the writer whose copy it would have followed.
        let is_replica = matches!(task.slot, Slot::Number(_));
        return is_replica && !has_started && data.yields_to_replicas(node, &volume.name);
    }
    let mut claims = data.claims.on_copy(node, &volume.name);
    if claims.any(|it| it.detached && task.meta.created_at < it.since) {
        return true;
    }
    let copies = match volume.tie {
        VolumeAffinity::Reads if matches!(task.slot, Slot::Number(_)) => {
            data.current_copies(&volume.name)
        }
        _ => data.copies_in_role(&volume.name, VolumeClaimRole::Writer),
    };
    // Upgrading the cluster must not stop a read-only task whose copy of the volume a user may be synchronizing manually.
    let is_as_found = |claim: &std::sync::Arc<swarm_domain::VolumeClaim>| {
        claim.generation == 1
            && claim.data_set.is_none_or(|it| it.origin == VolumeDataOrigin::Existing)
    };
    // Nobody synchronizes a copy that is empty, or that the task is only about to create.
    let has_own_files = has_started && data.reported(node, &volume.name).is_none_or(|it| !it.empty);
    let may_stay = (has_own_files || !data.is_written(&volume.name))
        && copies.iter().flat_map(|it| it.claims()).all(is_as_found);
    copies.iter().all(|it| it.node() != node) && !may_stay
}

/// Whether an earlier task of a slot may still write to the volume of the next task. The next task then waits for it to end,
/// without a timeout.
pub(crate) fn has_active_writer<'m>(
    pass: &PlanningPass<'_>,
    plan: &ServicePlan,
    members: impl IntoIterator<Item = &'m PlannedTask>,
) -> bool {
    plan.is_exclusive
        && members.into_iter().filter(|it| !it.deleted).any(|it| {
            let task = &it.task;
            let stops = task.may_run() && task.desired > TaskState::Running;
            let has_data = |id| {
                let mut claims = pass.claims.table.of_slot(&plan.service.name, task.slot);
                claims.any(|it| {
                    it.node == id
                        && !it.detached
                        && pass.data().role(it) == VolumeClaimRole::Writer
                        && mounts(pass, task, &it.source)
                })
            };
            let may_return = |id| pass.nodes.index_of(id).is_some() && has_data(id);
            let is_there = |id| pass.nodes.is_reachable(id) || may_return(id);
            stops && (task.node.is_some_and(is_there) || plan.fences.contains(task.id))
        })
}

fn mounts(pass: &PlanningPass<'_>, task: &Task, source: &str) -> bool {
    pass.view.spec(task.service, task.spec).is_none_or(|version| {
        version
            .spec
            .task_template
            .containers()
            .flat_map(|it| &it.mounts)
            .any(|it| it.source == source)
    })
}

/// Whether each replica of a service may have its own volume data. If so, it matters which replicas are removed when the
/// service is scaled down.
pub(crate) fn has_data_in_slots(pass: &PlanningPass<'_>, plan: &ServicePlan) -> bool {
    let mut claims = pass.claims.table.of_service(&plan.service.name);
    plan.has_volumes && claims.any(|it| pass.data().role(it) == VolumeClaimRole::Writer)
}

/// The status message of an update that starts. It mentions if the order `start-first` cannot be honored.
pub(crate) fn update_started_message(plan: &ServicePlan) -> String {
    let order = plan.spec.update_config.as_ref().and_then(|it| it.order);
    let mut message = "update in progress".to_owned();
    if plan.is_exclusive && order == Some(UpdateOrder::StartFirst) {
        message.push_str(match plan.spec.is_once() {
            true => "; old tasks stop first, as the service runs at most once",
            false => "; old tasks stop first, as both would write to its volume",
        });
    }
    message
}
