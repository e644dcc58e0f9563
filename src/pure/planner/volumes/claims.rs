//! Maintains volume claims: when a task is assigned to a node, its slot is bound to the volumes on that node.
//!
//! A volume claim is created when the task is assigned, so that the next task that shares the volume finds it. It is
//! released if no task ever ran. Tasks of earlier releases get their claims on the node where they run, without a
//! restart. Claims outlive their service, which finds its data when it is created again. The effects of claims are in
//! `state/volumes` and [`data`](super::data).
//!
//! The assignment also records each volume's data set in the task. Before the node creates a container, it checks that the
//! volume exists and has no marker (`volumes/marker`).

use std::collections::BTreeMap;
use std::sync::Arc;

use swarm_domain::service::versions::ServiceVersionHealth;
use swarm_domain::task::Slot;
use swarm_domain::volume::claim::{VolumeClaimRole, VolumeExistenceCertainty, is_same_host};
use swarm_domain::volume::data_set::{TaskVolume, VolumeDataOrigin, VolumeDataSetId};
use swarm_domain::volume::lineage::VolumeLineage;
use swarm_domain::volume::mount::{NodeBoundVolume, VolumeAffinity};
use swarm_domain::volume::usage::VolumeUsage;
use swarm_domain::{ClaimId, Format, Node, NodeId, ServiceSpec, Task, TaskState, VolumeClaim};
use swarm_state::volumes::VolumeClaimTable;
use swarm_state::volumes::copies::CurrentVolumeCopy;
use swarm_state::{Precondition, View};

use super::data::{must_leave, tied_volumes};
use crate::pass::PlanningPass;
use crate::service_plan::{PlannedTask, ServicePlan};

/// All volume claims (records of which node holds a service replica's volume), including the changes of the current run
/// of the planner.
#[derive(Debug)]
pub(crate) struct PlannedVolumeClaims {
    pub(crate) table: VolumeClaimTable,
    /// The volume claims (records of which node holds a replica's volume) that this run of the planner has changed;
    /// `None` for those that it deletes.
    touched: BTreeMap<ClaimId, Option<Arc<VolumeClaim>>>,
}

impl PlannedVolumeClaims {
    pub(crate) fn new(view: &View) -> Self {
        Self { table: view.claim_table.clone(), touched: BTreeMap::new() }
    }

    fn put(&mut self, claim: VolumeClaim) {
        let claim = Arc::new(claim);
        self.table.insert(Arc::clone(&claim));
        self.touched.insert(claim.id, Some(claim));
    }

    fn delete(&mut self, claim: &VolumeClaim) {
        self.table.remove(claim);
        self.touched.insert(claim.id, None);
    }

    /// Returns the stored volume claims (records of which node holds a replica's volume) that this run of the planner
    /// deletes.
    pub(crate) fn deleted<'a>(
        &'a self,
        view: &'a View,
    ) -> impl Iterator<Item = &'a Arc<VolumeClaim>> {
        let ids = self.touched.iter().filter(|(_, claim)| claim.is_none());
        ids.filter_map(|(id, _)| view.claims.get(id))
    }

    /// Returns the volume claims (records of which node holds a replica's volume) that this run of the planner writes,
    /// each with the precondition of the write.
    pub(crate) fn written<'a>(
        &'a self,
        view: &'a View,
    ) -> impl Iterator<Item = (&'a Arc<VolumeClaim>, Precondition)> {
        self.touched.values().flatten().filter_map(|claim| match view.claims.get(&claim.id) {
            Some(stored) => {
                (stored != claim).then_some((claim, Precondition::At(stored.meta.revision)))
            }
            None => Some((claim, Precondition::Absent)),
        })
    }
}

fn own_claims(pass: &PlanningPass<'_>, plan: &ServicePlan) -> Vec<Arc<VolumeClaim>> {
    pass.claims.table.of_service(&plan.service.name).cloned().collect()
}

/// Updates a service's volume claims, which record the node that holds each replica's volume, to match the service's
/// tasks and their nodes.
pub(crate) fn decide(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) {
    if !plan.has_volumes {
        return;
    }
    follow_rejoined_hosts(pass, plan);
    for claim in own_claims(pass, plan) {
        upgrade_claim(pass, &claim);
        if crate::nodes::rejoin::is_claim_on_marked_cache(pass, &claim) {
            pass.claims.delete(&claim);
        }
    }
    for slot in plan.slots() {
        let is_placed = |member: &usize| {
            plan.members[*member].is_live() && plan.members[*member].node().is_some()
        };
        if let Some(newest) = slot.clone().rev().find(is_placed).filter(|_| !plan.service.removing)
        {
            let task = Arc::clone(&plan.members[newest].task);
            claim_volumes(pass, plan, &task, VolumeDataOrigin::Existing);
        }
        confirm(pass, &plan.service.name, &plan.members[slot.clone()]);
        for member in slot {
            assign_task_volumes(pass, plan, member);
        }
    }
    drop_stray_claims(pass, plan);
}

/// Records that the volumes of a task that was just scheduled are on the task's node, by creating volume claims.
pub(crate) fn reserve(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan, member: usize) {
    let task = Arc::clone(&plan.members[member].task);
    claim_volumes(pass, plan, &task, VolumeDataOrigin::Empty);
    confirm(pass, &plan.service.name, &plan.members[member..=member]);
    assign_task_volumes(pass, plan, member);
    let claims = pass.claims.table.of_slot(&plan.service.name, task.slot).cloned().collect();
    record_usage_in(pass, plan, claims);
}

/// Records in a service's claims how its current spec uses their volumes. The version of a database is recorded only once it
/// has worked: one that cannot open the files leaves them as they are.
pub(crate) fn record_usage(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) {
    if plan.has_volumes {
        let claims = own_claims(pass, plan);
        record_usage_in(pass, plan, claims);
    }
}

fn record_usage_in(pass: &mut PlanningPass<'_>, plan: &ServicePlan, claims: Vec<Arc<VolumeClaim>>) {
    if plan.service.removing || !pass.format().has(Format::VOLUME_USAGE) {
        return;
    }
    for claim in claims {
        let Some(mut usage) = VolumeUsage::of(&plan.spec, &claim.source) else { continue };
        if plan.service.trial != ServiceVersionHealth::Passed {
            usage.database = claim.usage.database;
        }
        if usage != claim.usage {
            pass.claims.put(VolumeClaim { usage, ..VolumeClaim::clone(&claim) });
        }
    }
}

/// Records that a replica's volumes are on the node of its task, by creating volume claims. For a task that is being
/// scheduled now, `origin` is [`VolumeDataOrigin::Empty`], and a new claim may replace the claim on a volume that a user
/// has detached from the service.
fn claim_volumes(
    pass: &mut PlanningPass<'_>,
    plan: &mut ServicePlan,
    task: &Task,
    origin: VolumeDataOrigin,
) {
    // A one-off task uses the claims of the service that it copies.
    let node = task.node.filter(|_| !plan.spec.is_one_off());
    let Some(node) = node.and_then(|id| pass.nodes.get(id)).map(Arc::clone) else { return };
    let is_new = origin == VolumeDataOrigin::Empty;
    for volume in tied_volumes(pass, plan, task) {
        if !is_new && volume.tie.is_writer() && is_leftover_cache(pass, plan, task, &volume) {
            continue;
        }
        let data = pass.data();
        let own = data.claims.find(&plan.service.name, task.slot, &volume.name).cloned();
        let held = data.reported(node.id, &volume.name);
        if held.is_some_and(|it| it.share) {
            if let Some(claim) = &own {
                pass.claims.delete(claim);
            }
            continue;
        }
        let has_data =
            || held.is_some_and(|it| !it.empty) && data.other_copy(node.id, &volume.name).is_none();
        // Whether a reader gets a volume claim depends on the stored claims, so that the result does not depend on which
        // services this planning pass examines.
        let is_written =
            || pass.view.data().is_written(&volume.name) || is_new && data.is_written(&volume.name);
        let role = match volume.tie {
            VolumeAffinity::Shared | VolumeAffinity::Binds => VolumeClaimRole::Writer,
            VolumeAffinity::Guessed | VolumeAffinity::Reads if is_written() => continue,
            VolumeAffinity::Reads if has_data() => VolumeClaimRole::Reader,
            // Create no volume claim on a copy that was detached, because the claim would let tasks start on it.
            VolumeAffinity::Guessed | VolumeAffinity::Prefers
                if task.status.state == TaskState::Running
                    && data.other_copy(node.id, &volume.name).is_none() =>
            {
                VolumeClaimRole::Replaceable
            }
            VolumeAffinity::Free
            | VolumeAffinity::Prefers
            | VolumeAffinity::Guessed
            | VolumeAffinity::Reads => continue,
        };
        let stays = |claim: &Arc<VolumeClaim>| match claim.detached {
            true => {
                !is_new && (role == VolumeClaimRole::Writer || task.meta.created_at < claim.since)
            }
            false => {
                let is_there = claim.node == node.id || role == VolumeClaimRole::Writer;
                claim.is_in_maintenance() || data.role(claim) == role && is_there
            }
        };
        if !own.as_ref().is_some_and(stays) {
            let origin = if has_data() { VolumeDataOrigin::Existing } else { origin };
            let new_claim = NewVolumeClaim {
                service: &plan.service.name,
                slot: task.slot,
                volume: &volume,
                node: &node,
            };
            put_claim(pass, &new_claim, own.as_deref(), role, origin);
        }
    }
}

/// Whether a volume is the cache of an old task, and the service's current spec does not write to it. A label of that
/// spec must not turn it into data, or the volume's readers would take it for a current copy.
fn is_leftover_cache(
    pass: &PlanningPass<'_>,
    plan: &ServicePlan,
    task: &Task,
    volume: &NodeBoundVolume,
) -> bool {
    let writes = |spec: &ServiceSpec| {
        spec.tied_volumes(task.slot).iter().any(|it| it.name == volume.name && it.tie.is_writer())
    };
    !writes(&plan.spec)
        && pass.view.spec(task.service, task.spec).is_some_and(|it| !writes(&it.spec))
}

/// The inputs for a new volume claim, which records that a service replica (slot) has its data in a volume on a certain
/// node.
struct NewVolumeClaim<'a> {
    service: &'a str,
    slot: Slot,
    volume: &'a NodeBoundVolume,
    node: &'a Node,
}

fn put_claim(
    pass: &mut PlanningPass<'_>,
    new: &NewVolumeClaim<'_>,
    own: Option<&VolumeClaim>,
    role: VolumeClaimRole,
    origin: VolumeDataOrigin,
) {
    let NewVolumeClaim { service, slot, volume, node } = *new;
    let id = own.map_or_else(|| pass.ids.claim(), |it| it.id);
    let first = VolumeClaim {
        source: volume.source.clone(),
        since: pass.now,
        ..VolumeClaim::new(id, (service, slot), &volume.name, node)
    };
    let mut claim = match own {
        None => first,
        Some(own) if own.detached => own.moved(node, pass.now),
        Some(own) if own.node == node.id => own.clone(),
        // The slot's copy on the other node was not the volume's current data, so it is not recorded as an outdated copy.
        Some(own) => VolumeClaim {
            meta: own.meta,
            source: own.source.clone(),
            generation: own.generation,
            superseded: own.superseded.clone(),
            ..first
        },
    };
    claim.role = Some(role);
    let copy = pass.data().claimed_copy(node.id, &volume.name);
    match copy.filter(|it| it.data_set().is_some() || it.standby().is_some()) {
        Some(copy) => join(&mut claim, &copy),
        None => {
            claim.data_set = None;
            if role > VolumeClaimRole::Replaceable {
                let is_empty = origin == VolumeDataOrigin::Empty;
                claim.presence = if is_empty {
                    VolumeExistenceCertainty::Reserved
                } else {
                    VolumeExistenceCertainty::Used
                };
            }
        }
    }
    // A volume that was a cache has no data set ID yet, even if it has a standby copy.
    if role > VolumeClaimRole::Replaceable && claim.data_set.is_none() {
        claim.data_set = Some(VolumeDataSetId::new(origin, pass.ids.bytes()));
    }
    pass.claims.put(claim);
}

/// Initializes a new volume claim (the record that a replica uses a volume on a node) from other replicas' claims on the
/// same volume and node. It copies the ID of the volume's write history (data set), whether the volume is known to exist,
/// and the record of its standby copy on another node.
fn join(claim: &mut VolumeClaim, copy: &CurrentVolumeCopy) {
    claim.data_set = copy.data_set();
    claim.presence = copy.presence();
    claim.standby = copy.standby().cloned();
    claim.failover = copy.claims().iter().find_map(|it| it.failover);
}

/// Fills in the missing fields of a volume claim (the record of which node holds a replica's volume) that was stored in
/// an earlier data format version.
fn upgrade_claim(pass: &mut PlanningPass<'_>, claim: &VolumeClaim) {
    if claim.role.is_some() {
        return;
    }
    let data = pass.data();
    let role = data.role(claim);
    let known = data.claimed_copy(claim.node, &claim.volume).and_then(|it| it.data_set());
    let standby = claim.standby.clone().map(|it| match pass.nodes.get(it.node) {
        Some(node) => it.on_node(node),
        None => it,
    });
    let mut new = || VolumeDataSetId::new(VolumeDataOrigin::Existing, pass.ids.bytes());
    let data_set = known.or_else(|| (role > VolumeClaimRole::Replaceable).then(&mut new));
    pass.claims.put(VolumeClaim { role: Some(role), data_set, standby, ..claim.clone() });
}

/// Updates a replica's volume claims (records of which node holds its volumes) with how certain it is that the volumes
/// exist on that node.
fn confirm(pass: &mut PlanningPass<'_>, service: &str, members: &[PlannedTask]) {
    let Some(slot) = members.first().map(|it| it.task.slot) else { return };
    let claims = pass.claims.table.of_slot(service, slot);
    let claims: Vec<_> = claims
        .filter(|it| !it.detached && it.presence < VolumeExistenceCertainty::Reported)
        .cloned()
        .collect();
    for claim in claims {
        let mut tasks =
            members.iter().map(|it| &it.task).filter(|it| it.node == Some(claim.node)).peekable();
        // A node's report affects only the services with tasks on that node.
        if tasks.peek().is_none() {
            continue;
        }
        let has_run = |task: &Arc<Task>| {
            let has_exited =
                task.status.container.as_ref().is_some_and(|it| it.exit_code.is_some());
            let is_since = task.volumes.iter().any(|it| Some(it.data_set) == claim.data_set);
            is_since
                && (has_exited
                    || matches!(task.status.state, TaskState::Running | TaskState::Complete))
        };
        let held = pass.data().reported(claim.node, &claim.volume);
        let is_used = claim.presence > VolumeExistenceCertainty::Reserved || tasks.any(has_run);
        let presence = match held {
            Some(held) if is_used || !held.empty => VolumeExistenceCertainty::Reported,
            _ if is_used => VolumeExistenceCertainty::Used,
            _ => VolumeExistenceCertainty::Reserved,
        };
        if presence != claim.presence {
            pass.claims.put(VolumeClaim { presence, ..VolumeClaim::clone(&claim) });
        }
    }
}

/// Stores the data set ID of each of a live task's volumes in the task, so that the task's node receives these IDs. A
/// data set ID identifies one unbroken history of writes to a volume, and stays the same when the volume is moved.
fn assign_task_volumes(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan, member: usize) {
    let task = Arc::clone(&plan.members[member].task);
    let Some(node) = task.node.filter(|_| plan.members[member].is_live()) else { return };
    let task_volume = |volume: NodeBoundVolume| {
        let copy = pass.data().claimed_copy(node, &volume.name)?;
        let must_exist =
            volume.tie.needs_current_copy() && copy.presence() > VolumeExistenceCertainty::Reserved;
        Some(TaskVolume {
            name: volume.name,
            data_set: copy.data_set()?,
            must_exist,
            lineage: pass.data().lineage(&copy),
            serial: copy.serial(),
        })
    };
    let volumes: Vec<_> =
        tied_volumes(pass, plan, &task).into_iter().filter_map(task_volume).collect();
    let data = |all: &[TaskVolume]| all.iter().map(|it| it.data_set).collect::<Vec<_>>();
    // Other slots that join a copy change its lineage too, but are no reason to edit this task.
    let slot = VolumeLineage::key(&plan.service.name, task.slot);
    let is_later = |(new, old): (&TaskVolume, &TaskVolume)| {
        new.lineage.since(&slot) > old.lineage.since(&slot)
    };
    let has_changed =
        data(&volumes) != data(&task.volumes) || volumes.iter().zip(&task.volumes).any(is_later);
    if has_changed && !must_leave(pass, plan, &task) {
        plan.edit(pass, member, |task| task.volumes = volumes);
    }
}

/// Deletes stray volume claims (records of which node holds a replica's volume) of a service that mounts a volume
/// read-only. Such claims were made before any service wrote to the volume, on nodes other than the writer's.
fn drop_stray_claims(pass: &mut PlanningPass<'_>, plan: &ServicePlan) {
    for claim in own_claims(pass, plan) {
        let stored = pass.view.data();
        let is_stray =
            || stored.is_written(&claim.volume) && !stored.is_written_on(claim.node, &claim.volume);
        let follows = || {
            let volumes = plan.spec.tied_volumes(claim.slot);
            !volumes.iter().any(|it| it.name == claim.volume && it.tie == VolumeAffinity::Prefers)
        };
        if !claim.detached
            && pass.data().role(&claim) < VolumeClaimRole::Writer
            && is_stray()
            && follows()
        {
            pass.claims.delete(&claim);
        }
    }
}

/// Deletes the volume claims (records that tie a replica to the node with its volume) of replicas whose tasks cannot have
/// started on that node, so that the next task may be placed on any node.
pub(crate) fn release(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) {
    if !plan.has_volumes {
        return;
    }
    let is_reserved =
        |it: &Arc<VolumeClaim>| it.presence == VolumeExistenceCertainty::Reserved && !it.detached;
    for claim in own_claims(pass, plan).into_iter().filter(is_reserved) {
        let may_start = |it: &PlannedTask| {
            let is_acknowledged =
                it.task.status.state > TaskState::Assigned || pass.nodes.is_reachable(claim.node);
            (it.task.slot, it.task.node) == (claim.slot, Some(claim.node))
                && it.task.may_run()
                && (is_acknowledged || it.is_live())
        };
        if plan.members.iter().any(may_start) {
            continue;
        }
        if claim.generation == 1 {
            pass.claims.delete(&claim);
        } else {
            // The slot still must not return to the data that was detached earlier.
            let since = claim.superseded.iter().map(|it| it.until).max().unwrap_or_default();
            pass.claims.put(VolumeClaim {
                detached: true,
                since,
                standby: None,
                ..VolumeClaim::clone(&claim)
            });
        }
    }
}

/// Updates volume claims (records of which node holds a replica's volume) to the new node ID of a host that has rejoined
/// the cluster, after leaving it or after being a manager before a restore from backup.
fn follow_rejoined_hosts(pass: &mut PlanningPass<'_>, plan: &ServicePlan) {
    let is_gone = |node: NodeId| pass.nodes.index_of(node).is_none();
    let find = |host: &str, engine: &str| {
        let mut nodes = pass.nodes.iter().filter(|node| is_same_host(node, (host, engine)));
        nodes.next().filter(|_| nodes.next().is_none()).map(Arc::clone)
    };
    let followed = plan.facts_of_current().ties.iter().filter(|it| !it.tie.is_writer());
    let followed: Vec<_> = followed.filter_map(|it| it.common_name(&plan.service.name)).collect();
    let of_others = followed.iter().flat_map(|volume| pass.claims.table.on_volume(volume));
    let mut found = Vec::new();
    for claim in pass.claims.table.of_service(&plan.service.name).chain(of_others) {
        let has_volume = |node: &Arc<Node>| pass.data().reported(node.id, &claim.volume).is_some();
        if is_gone(claim.node)
            && let Some(node) = find(&claim.host, &claim.engine).filter(has_volume)
        {
            // The volume claims of other services on the same copy move too.
            let all = pass.claims.table.on_copy(claim.node, &claim.volume);
            found.extend(all.map(|it| VolumeClaim { node: node.id, ..VolumeClaim::clone(it) }));
        } else if let Some(standby) = claim.standby.as_ref().filter(|it| is_gone(it.node))
            && let Some(node) = find(&standby.host, &standby.engine)
        {
            found.push(VolumeClaim {
                standby: Some(standby.clone().on_node(&node)),
                ..VolumeClaim::clone(claim)
            });
        }
    }
    found.into_iter().for_each(|claim| pass.claims.put(claim));
}
