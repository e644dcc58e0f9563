//! The logic that `swarm volume move`, `use` and `restore` share: reassigning volume claims to another node. The
//! reassignment is validated before any task stops.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swarm_domain::service::UpdateState;
use swarm_domain::task::Slot;
use swarm_domain::volume::claim::VolumeClaimRole;
use swarm_domain::volume::copy::InactiveVolumeCopyKind;
use swarm_domain::volume::data_set::VolumeDataSetId;
use swarm_domain::volume::mount::{NodeBoundVolume, VolumeAffinity};
use swarm_domain::{Node, NodeId, Task, VolumeClaim};
use swarm_state::State;
use swarm_state::volumes::copies::{CurrentVolumeCopy, VolumeOwnershipLookup};
use swarm_state::volumes::group::{VolumeGroup, VolumeGroupMember, refusal_to_run};
use swarm_state::volumes::placement::{VolumePlacement, VolumePlacementError};
use swarm_state::volumes::placer::VolumePlacementResolver;

use crate::Error;

/// A predicate that selects volume claims (the records of which node holds a service's data).
type VolumeClaimFilter<'a> = &'a dyn Fn(&Arc<VolumeClaim>) -> bool;

/// Whether a service may be left with volumes on several nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum VolumeGroupSplitPolicy {
    /// The operation is refused if it would leave a service's volumes on several nodes, because the service could not run
    /// afterwards.
    Refuse,
    /// The operation may leave a service's volumes on several nodes, provided that the service already cannot run. This
    /// lets users relocate the volumes one at a time.
    AcceptIfStopped,
}

/// Checks that a volume can be taken from a node. Fails if nothing stops a task that writes to it there, so that its successor
/// would wait for ever.
pub(super) fn check_fenced(state: &State, node: NodeId, volume: &str) -> Result<(), Error> {
    state.unfenced_writer_advice(node, volume).map_or(Ok(()), |advice| {
        Err(Error::conflict(format!(
            "a task that must never run twice may still write to {volume}: {advice}, then try again"
        )))
    })
}

/// Checks that the services that use the relocated volumes could run on `node` after the relocation.
pub(super) fn check(
    state: &State,
    node: &Node,
    claims: &[VolumeClaim],
    splits: VolumeGroupSplitPolicy,
) -> Result<(), Error> {
    let former = claims.iter().filter_map(|it| state.claims.get(&it.id));
    for claim in former.filter(|it| it.node != node.id && !it.detached) {
        check_fenced(state, claim.node, &claim.volume)?;
    }
    let mut table = state.claim_table.clone();
    claims.iter().for_each(|claim| table.insert(Arc::new(claim.clone())));
    let after = VolumeOwnershipLookup { state, claims: &table };
    let volumes: BTreeSet<&str> = claims.iter().map(|it| it.volume.as_str()).collect();
    let copies: Vec<_> = volumes.iter().filter_map(|it| after.claimed_copy(node.id, it)).collect();
    let mut members = VolumeGroup::of(after, copies).members;
    members.retain(|member| member.volumes.iter().any(|it| volumes.contains(it.name.as_str())));
    let is_elsewhere = |claim: &&VolumeClaim| matches!(claim.slot, Slot::Node(own) if own != node.id && state.node(own).is_some());
    if let Some(claim) = claims.iter().filter(is_elsewhere).find(|it| stays_on_its_node(after, it))
    {
        let (service, volume) = (&claim.service, &claim.volume);
        return Err(Error::conflict(format!(
            "{service} is a global service and keeps its own data in {volume} on each node, so \
             that data cannot be moved to another node"
        )));
    }
    let is_paused = |member: &&VolumeGroupMember| {
        let update =
            member.service.update.as_ref().filter(|it| it.target == member.service.current);
        let is_old = |task: &Arc<Task>| {
            task.is_live() && task.status.serves() && state.is_outdated(&member.service, task)
        };
        update
            .is_some_and(|it| matches!(it.state, UpdateState::Paused | UpdateState::RollbackPaused))
            && state
                .tasks_of(member.service.id)
                .any(|it| it.slot == member.slot && is_old(it) && !state.is_on_unreachable_node(it))
    };
    if let Some(VolumeGroupMember { service, .. }) = members.iter().find(is_paused) {
        let name = &service.name;
        return Err(Error::conflict(format!(
            "{name} would start again with the version whose update has failed: correct it first, or `swarm service rollback {name}`"
        )));
    }
    let placer = VolumePlacementResolver::default();
    for member in members.iter().filter(|it| it.is_wanted()) {
        let is_stopped = || {
            let before = placer.place(state.data(), member.request());
            before.obstacle.is_some() || before.away(state.data()).is_some()
        };
        let placement = placer.place(after, member.request());
        if let Some(text) = explain(after, node, &volumes, member, &placement)
            && (splits == VolumeGroupSplitPolicy::Refuse || !is_stopped())
        {
            return Err(Error::conflict(text));
        }
    }
    refusal_to_run(state, node, &members).map_or(Ok(()), |text| Err(Error::conflict(text)))
}

/// Whether a volume must stay on its node because a global service needs it there. That is the case if the global service
/// writes to the volume, or if no service writes to it.
fn stays_on_its_node(data: VolumeOwnershipLookup<'_>, claim: &VolumeClaim) -> bool {
    let service = data.state.service_named(&claim.service).filter(|it| !it.removing);
    let spec = service.and_then(|it| data.state.current_spec(it));
    let volumes = spec.map(|it| it.tied_volumes(claim.slot)).unwrap_or_default();
    let volume = volumes.iter().find(|it| it.name == claim.volume);
    volume.is_some_and(|it| it.tie.is_writer() || !data.is_written(&it.name))
}

/// Returns the reason why a service's slot could not run on `node` after the given volumes are relocated there. Returns
/// `None` if the slot could run there, either at once or after another operation has ended.
fn explain(
    data: VolumeOwnershipLookup<'_>,
    node: &Node,
    volumes: &BTreeSet<&str>,
    member: &VolumeGroupMember,
    placement: &VolumePlacement,
) -> Option<String> {
    let (service, host) = (&member.service.name, data.state.node_reference(node));
    let other = match &placement.obstacle {
        None
        | Some(
            VolumePlacementError::Maintenance(_)
            | VolumePlacementError::Stopping(_)
            | VolumePlacementError::UnrecordedStandby(_),
        ) => {
            let follows = |it: &NodeBoundVolume| {
                volumes.contains(it.name.as_str()) && it.tie != VolumeAffinity::Prefers
            };
            let is_split = member.volumes.iter().any(follows) && !placement.has_data_on(node.id);
            placement.copies.iter().find(|it| is_split && it.node() != node.id)?
        }
        Some(VolumePlacementError::Missing(copy))
            if copy.node() == node.id && volumes.contains(copy.volume()) =>
        {
            return None;
        }
        Some(VolumePlacementError::Fault(copy, fault)) if copy.node() == node.id => {
            return Some(format!("{service} needs {}, which {fault}", data.title(copy)));
        }
        Some(VolumePlacementError::OtherCopy(volume, copy)) => {
            let (name, kind) = (data.state.volume_reference(node.id, volume), copy.kind.as_str());
            return Some(format!(
                "{service} also needs a volume {volume}, whose copy on {host} is {kind}: use \
                 that copy as well, or first remove it with `swarm volume rm {name}`"
            ));
        }
        Some(VolumePlacementError::Uncertain(uncertainty)) => {
            return Some(swarm_health::volumes::lineage::advice(data, uncertainty));
        }
        // The volume without a claim can follow the others afterwards.
        Some(VolumePlacementError::ApartFromLostClaim { .. }) => return None,
        Some(VolumePlacementError::Missing(copy) | VolumePlacementError::Fault(copy, _)) => copy,
        Some(VolumePlacementError::Split(one, other)) => {
            if one.node() == node.id {
                other
            } else {
                one
            }
        }
    };
    let (name, there) = (data.title(other), data.state.volume_reference(node.id, other.volume()));
    let has_copy = data
        .other_copy(node.id, other.volume())
        .is_some_and(|it| it.kind != InactiveVolumeCopyKind::Incomplete);
    Some(if has_copy {
        let all: Vec<_> = volumes
            .iter()
            .map(|it| data.state.volume_reference(node.id, it))
            .chain([there])
            .collect();
        format!(
            "{service} also needs {name}; to use its copy on {host} as well, run `swarm volume \
             use {}`",
            all.join(" ")
        )
    } else if data.unavailability(other).is_none() && !data.is_missing(other) {
        format!(
            "{service} also needs {name}, and its volumes must be on one node: `swarm volume \
             move {name} {host}` moves them there"
        )
    } else {
        format!(
            "{service} also needs {name}, of which {host} has no complete copy: first `swarm \
             volume restore {there} --from BACKUP`, or abandon its data with `swarm volume \
             detach {name}`"
        )
    })
}

/// Returns the volume claims (the records of which node holds a service's data) that are reassigned to `node` if a user
/// chooses that node's copy of the volume. The list is empty if no service has its data in a volume with this name.
pub(super) fn claims_to_replace(
    state: &State,
    node: &Node,
    volume: &str,
) -> Result<Vec<Arc<VolumeClaim>>, Error> {
    let data = state.data();
    let counts = |claim: &&Arc<VolumeClaim>| data.role(claim) > VolumeClaimRole::Replaceable;
    let has_data = data.claims.on_volume(volume).any(|it| counts(&it));
    let mut by_node: BTreeMap<NodeId, Vec<Arc<VolumeClaim>>> = BTreeMap::new();
    for claim in data.claims.on_volume(volume).filter(|it| !has_data || counts(it)) {
        by_node.entry(claim.node).or_default().push(Arc::clone(claim));
    }
    let marked = data.other_copy(node.id, volume).and_then(|it| it.data_set);
    let has_its_data = |claim: &Arc<VolumeClaim>| marked.is_some() && claim.data_set == marked;
    let was_there = |claim: &Arc<VolumeClaim>| {
        claim.node == node.id
            || claim.standby.as_ref().is_some_and(|it| it.node == node.id)
            || claim.superseded.iter().any(|it| it.node == node.id)
    };
    let is_unusable = |claim: &Arc<VolumeClaim>| {
        CurrentVolumeCopy::of([claim].into_iter())
            .is_none_or(|it| data.unavailability(&it).is_some() || data.is_missing(&it))
    };
    let is_succeeded = |claim: &Arc<VolumeClaim>| data.is_succeeded_on(claim, node.id);
    let criteria: [VolumeClaimFilter<'_>; 5] = [
        &is_succeeded,
        &|it| has_its_data(it) || was_there(it),
        &has_its_data,
        &is_unusable,
        &|_| true,
    ];
    for is_meant in criteria {
        let meant: Vec<_> = by_node.values().filter(|claims| claims.iter().any(is_meant)).collect();
        if !meant.is_empty() && !has_service_twice(&meant) {
            // Claims on replaceable data move too: a copy with a claim would not count as superseded.
            let all = meant.into_iter().flat_map(|it| data.claims.on_copy(it[0].node, volume));
            return Ok(all.cloned().collect());
        }
    }
    if by_node.is_empty() {
        return Ok(Vec::new());
    }
    let hosts: Vec<_> = by_node.values().map(|claims| claims[0].host.as_str()).collect();
    Err(Error::conflict(format!(
        "the tasks of a service have their own volumes {volume}, on {}: select the copy to \
         replace by running `swarm volume detach NODE/{volume}` first",
        hosts.join(" and ")
    )))
}

/// Whether one service keeps data in the given volume copies on two different nodes, which means that each of its
/// replicas has its own data.
fn has_service_twice(copies: &[&Vec<Arc<VolumeClaim>>]) -> bool {
    let mut nodes: BTreeMap<&str, NodeId> = BTreeMap::new();
    copies
        .iter()
        .copied()
        .flatten()
        .any(|it| *nodes.entry(&it.service).or_insert(it.node) != it.node)
}

/// Returns the volume claims (the records of which node holds a service's data), updated so that the volume on `node` is
/// the current copy. They get a new data set ID, which marks the volume's content as a new history of writes, unrelated
/// to earlier copies.
pub(super) fn with_new_data(
    state: &State,
    claims: &[Arc<VolumeClaim>],
    node: &Node,
    data_set: VolumeDataSetId,
) -> Vec<VolumeClaim> {
    let standby =
        claims.iter().find_map(|it| it.standby.as_ref()).and_then(|it| it.for_data_on(node.id));
    let moved = |claim: &Arc<VolumeClaim>| VolumeClaim {
        data_set: Some(data_set),
        standby: standby.clone(),
        ..claim.moved(node, state.time_of_choice(&claim.volume))
    };
    claims.iter().map(moved).collect()
}
