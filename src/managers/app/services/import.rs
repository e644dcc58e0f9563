//! The records with which an imported service continues where its replicas ran before.
//!
//! They are committed with the service, so that the planner never sees it without them: a volume claim keeps a replica with
//! its data, a move command places its first task, and an ended task keeps a finished job from running again.
//!
//! The service keeps its virtual IPs, and new addresses begin in the largest gap between them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

use swarm_domain::cluster_volume::AttachmentGeneration;
use swarm_domain::cluster_volume::mount::AssignedClusterVolume;
use swarm_domain::service::EndpointMode;
use swarm_domain::service::import::{ImportedReplica, ImportedReplicaState};
use swarm_domain::task::{Slot, TaskAddress};
use swarm_domain::volume::claim::VolumeClaimRole;
use swarm_domain::volume::data_set::{VolumeDataOrigin, VolumeDataSetId};
use swarm_domain::{
    ClaimId, NetworkId, Node, Service, ServiceSpec, Task, TaskId, TaskState, TaskStatus, Timestamp,
    VolumeClaim,
};
use swarm_state::{Change, Object, Precondition, State};

use crate::App;
use crate::error::Error;

/// What a new service takes over from another orchestrator.
#[derive(Debug, Default)]
pub struct ServiceImport {
    pub replicas: Vec<ImportedReplica>,
    /// The virtual IPs that the service keeps if they are free, by the name of their network.
    pub virtual_ips: BTreeMap<String, Ipv4Addr>,
}

/// Adds the virtual IPs and the replicas' move commands to a new service, and returns the changes that store their tasks and
/// volume claims.
pub(crate) fn import_service(
    app: &App,
    state: &State,
    service: &mut Service,
    spec: &ServiceSpec,
    ServiceImport { replicas, virtual_ips }: &ServiceImport,
) -> Result<Vec<Change>, Error> {
    check_slots(spec, replicas)?;
    let keep = |network: NetworkId| {
        let found = state.networks.get(&network)?;
        let addr = *virtual_ips.get(&found.name)?;
        let is_free = found.range().offset(addr).is_some()
            && found.is_allocatable(addr)
            && !state.free_range_from(network, addr).is_empty();
        is_free.then_some(TaskAddress { network, addr: addr.into() })
    };
    if spec.endpoint_mode() == EndpointMode::Vip {
        service.virtual_ips = state.networks_of(spec).into_iter().filter_map(keep).collect();
    }
    let (now, mut objects, mut data_sets) = (app.env.clock.now(), Vec::new(), BTreeMap::new());
    for replica in replicas {
        let node = state.node(replica.node);
        let node = node.ok_or_else(|| Error::not_found("node", &replica.node.to_string()))?;
        let is_running = replica.state == ImportedReplicaState::Running;
        let cluster_volumes = former_cluster_volumes(state, spec, replica)?;
        let needs_record = replica.not_before.is_some() || !cluster_volumes.is_empty();
        match replica.task_slot() {
            // The planner starts a task on each eligible node, with that node's volumes.
            Slot::Node(_) if is_running && !needs_record => continue,
            slot @ Slot::Number(_) if is_running => {
                *service = service.clone().with_move(slot, node.id)
            }
            Slot::Node(_) | Slot::Number(_) => {}
        }
        let id = TaskId::from_bytes(app.env.entropy.id());
        let task = Task { cluster_volumes, ..task(id, service, replica, now) };
        objects.push(Object::Task(Arc::new(task)));
        for claim in claims(app, state, spec, replica.task_slot(), node) {
            // Replicas on one node share its copy of a volume.
            let data_set =
                data_sets.entry((node.id, claim.volume.clone())).or_insert(claim.data_set);
            let claim = VolumeClaim { data_set: *data_set, since: now, ..claim };
            objects.push(Object::Claim(Arc::new(claim)));
        }
    }
    let put = |object| Change::Put { object, expect: Precondition::Absent };
    Ok(objects.into_iter().map(put).collect())
}

fn check_slots(spec: &ServiceSpec, replicas: &[ImportedReplica]) -> Result<(), Error> {
    let fits = |it: &ImportedReplica| match it.slot {
        Some(number) => number > 0 && !spec.mode.is_per_node(),
        None => spec.mode.is_per_node(),
    };
    let slots: BTreeSet<_> = replicas.iter().map(ImportedReplica::task_slot).collect();
    if !replicas.iter().all(fits) || slots.len() < replicas.len() {
        return Err(Error::invalid(
            "Replicas.Slot: give each replica its own number from 1, or none in a global service",
        ));
    }
    if spec.mode.slots().is_some_and(|count| count < slots.len() as u64) {
        return Err(Error::invalid("Replicas: give at most as many as the service's mode has"));
    }
    Ok(())
}

/// Returns the cluster volumes that the scheduler prefers for a replica's first task. None of them is attached yet.
fn former_cluster_volumes(
    state: &State,
    spec: &ServiceSpec,
    replica: &ImportedReplica,
) -> Result<Vec<AssignedClusterVolume>, Error> {
    let requests = spec.cluster_volume_requests(replica.task_slot()).into_iter();
    let named = requests.filter_map(|it| Some((replica.cluster_volumes.get(&it.source)?, it)));
    let volumes = named.map(|(name, request)| {
        let volume = state.cluster_volume_named(name);
        Ok(AssignedClusterVolume {
            source: request.source,
            volume: volume.ok_or_else(|| Error::not_found("cluster volume", name))?.id,
            generation: AttachmentGeneration(0),
            is_self_fencing: false,
        })
    });
    volumes.collect()
}

fn task(id: TaskId, service: &Service, replica: &ImportedReplica, now: Timestamp) -> Task {
    let state = replica.state.task_state();
    let desired = match (state.is_terminal(), service.job) {
        (_, Some(_)) => TaskState::Complete,
        (true, None) => TaskState::Shutdown,
        (false, None) if replica.not_before.is_some() => TaskState::Ready,
        (false, None) => TaskState::Running,
    };
    let message = "imported".to_owned();
    Task {
        node: state.is_terminal().then_some(replica.node),
        desired,
        not_before: replica.not_before.unwrap_or_default(),
        status: TaskStatus { state, at: now, message, ..TaskStatus::default() },
        ..Task::new(id, service, replica.task_slot(), now)
    }
}

/// Returns the claims of a slot on the volumes to which it writes on a node. A claim that the slot has already stays.
fn claims(
    app: &App,
    state: &State,
    spec: &ServiceSpec,
    slot: Slot,
    node: &Node,
) -> Vec<VolumeClaim> {
    let mut volumes = spec.tied_volumes(slot);
    volumes.retain(|it| {
        it.tie.is_writer() && state.claim_table.find(&spec.name, slot, &it.name).is_none()
    });
    let claims = volumes.into_iter().map(|volume| {
        let known = state.data().claimed_copy(node.id, &volume.name).and_then(|it| it.data_set());
        let new = || VolumeDataSetId::new(VolumeDataOrigin::Existing, app.env.entropy.id());
        let id = ClaimId::from_bytes(app.env.entropy.id());
        VolumeClaim {
            role: Some(VolumeClaimRole::Writer),
            data_set: Some(known.unwrap_or_else(new)),
            source: volume.source,
            ..VolumeClaim::new(id, (&spec.name, slot), &volume.name, node)
        }
    });
    claims.collect()
}
