//! Finds the volumes and services that must move to another node together, and checks whether that node can run them.
//!
//! A volume that a global service only reads moves with the service that writes it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swarm_domain::task::Slot;
use swarm_domain::volume::mount::NodeBoundVolume;
use swarm_domain::{Node, NodeId, Service, ServiceSpec};

use super::copies::{CurrentVolumeCopy, VolumeOwnershipLookup};
use super::placement::SlotPlacementRequest;
use super::placer::VolumePlacementResolver;
use crate::State;
use crate::scheduling::affinity::ServiceAffinity;
use crate::scheduling::filter::{CandidateNode, NodeRequirements};
use crate::scheduling::fit::{NodeAllocation, ResourceRequests};
use crate::scheduling::remedy::RejectedNode;

/// The maximum number of a service's replicas (slots) without a task or recorded volume data that are examined to find
/// out which volumes they would need.
const MAX_SLOTS: u32 = 1_000;

/// Volume copies on one node that must move together, because a service mounts several of them or services share one.
#[derive(Clone, Debug)]
pub struct VolumeGroup {
    /// The volume copies that must move to another node together. The copy whose move was requested comes first.
    pub copies: Vec<CurrentVolumeCopy>,
    /// The service replicas (slots) that must run on the node that holds this group of volumes.
    pub members: Vec<VolumeGroupMember>,
}

/// A service replica (slot) that needs one of the volumes in a group of volumes that must stay on the same node
/// ([`VolumeGroup`]).
#[derive(Clone, Debug)]
pub struct VolumeGroupMember {
    /// The service whose replica needs one of the volumes that move together.
    pub service: Arc<Service>,
    pub spec: Arc<ServiceSpec>,
    /// The service replica (slot) that needs one of the volumes that move together.
    pub slot: Slot,
    /// All volumes that bind this service replica (slot) to a node.
    pub volumes: Vec<NodeBoundVolume>,
    /// The names of this replica's volumes that are on the node that holds the group of volumes to move.
    on_node: BTreeSet<String>,
}

impl VolumeGroupMember {
    /// Creates the entry for a single service replica (slot) that belongs to no group of volumes.
    pub fn new(service: &Arc<Service>, spec: &Arc<ServiceSpec>, slot: Slot) -> Self {
        let (service, spec) = (Arc::clone(service), Arc::clone(spec));
        Self { volumes: spec.tied_volumes(slot), service, spec, slot, on_node: BTreeSet::new() }
    }

    /// Returns the input for computing on which nodes this service replica (slot) may run, given its volumes.
    pub fn request(&self) -> SlotPlacementRequest<'_> {
        SlotPlacementRequest { spec: &self.spec, slot: self.slot, volumes: &self.volumes }
    }

    /// Whether this service replica (slot) is meant to have a task, either at all times or during each run of a job.
    pub fn is_wanted(&self) -> bool {
        let count = self.service.replicas(&self.spec).or_else(|| self.spec.mode.slots());
        // The first slot counts even if the service is scaled to zero.
        match (self.slot, count) {
            (Slot::Number(number), Some(count)) => u64::from(number) <= count.max(1),
            (Slot::Node(_), _) | (_, None) => true,
        }
    }
}

impl VolumeGroup {
    /// Builds the group of volumes that must move together with the given volume copies, which are on one node.
    pub fn of(data: VolumeOwnershipLookup<'_>, copies: Vec<CurrentVolumeCopy>) -> Self {
        let mut group = Self { copies, members: Vec::new() };
        let Some(node) = group.copies.first().map(CurrentVolumeCopy::node) else { return group };
        let mut others = slots_on(data, node);
        let mut visited = 0;
        while let Some(volume) = group.copies.get(visited).map(|it| it.volume().to_owned()) {
            visited += 1;
            for member in others.extract_if(.., |it| it.on_node.contains(&volume)) {
                for name in &member.on_node {
                    if !group.has(name) {
                        group.copies.extend(data.claimed_copy(node, name));
                    }
                }
                group.members.push(member);
            }
        }
        group
    }

    /// Whether this group of volumes that move together includes a copy of the named volume.
    fn has(&self, volume: &str) -> bool {
        self.copies.iter().any(|it| it.volume() == volume)
    }

    /// Returns the names of the services that mount the given volume, among those that use this group of volumes that
    /// move together.
    pub fn users_of(mut self, volume: &str) -> Vec<String> {
        self.members.retain(|member| member.volumes.iter().any(|it| it.name == volume));
        self.services()
    }

    /// Returns the names of the services that use any volume in this group of volumes that move together.
    pub fn services(&self) -> Vec<String> {
        let names: BTreeSet<_> = self.members.iter().map(|it| it.service.name.clone()).collect();
        names.into_iter().collect()
    }
}

/// The service replicas (slots) that need a copy of a volume on the given node.
fn slots_on(data: VolumeOwnershipLookup<'_>, node: NodeId) -> Vec<VolumeGroupMember> {
    let (state, placer, mut found) = (data.state, VolumePlacementResolver::default(), Vec::new());
    for service in state.user_services() {
        let Some(spec) = state.current_spec(service) else { continue };
        if spec.tied_sources(&spec.labels).is_empty() {
            continue;
        }
        for slot in slots_of(data, service, spec, node) {
            let member = VolumeGroupMember::new(service, spec, slot);
            let mut on_node = BTreeSet::new();
            for volume in &member.volumes {
                let volumes = std::slice::from_ref(volume);
                let copies =
                    placer.place(data, SlotPlacementRequest { spec, slot, volumes }).copies;
                let is_there = |it: &CurrentVolumeCopy| it.node() == node;
                let runs_there = || {
                    state
                        .tasks_of(service.id)
                        .any(|it| it.is_live() && (it.slot, it.node) == (slot, Some(node)))
                };
                let is_claimed = data
                    .claims
                    .on_copy(node, &volume.name)
                    .any(|it| (&it.service, it.slot) == (&spec.name, slot) && !it.detached);
                // A slot that has a choice of copies stays with the one that it uses.
                let needs = copies.iter().any(is_there) && (copies.len() == 1 || runs_there());
                // A slot that was removed by scaling down adds only its own volumes to the group.
                let needs = needs && (is_claimed || member.is_wanted() || runs_there());
                if needs || is_claimed && copies.is_empty() {
                    on_node.insert(volume.name.clone());
                }
            }
            if on_node.is_empty() {
                continue;
            }
            // A rollback returns to volumes that the current spec does not mount.
            let earlier = data.claims.of_slot(&spec.name, slot).filter(|it| it.node == node);
            let earlier =
                earlier.filter(|it| member.volumes.iter().all(|volume| volume.name != it.volume));
            let earlier = earlier
                .filter_map(|it| data.current_copy(node, &it.volume))
                .filter(|it| !data.is_missing(it));
            on_node.extend(earlier.map(|it| it.volume().to_owned()));
            found.push(VolumeGroupMember { on_node, ..member });
        }
    }
    found
}

fn slots_of(
    data: VolumeOwnershipLookup<'_>,
    service: &Service,
    spec: &ServiceSpec,
    node: NodeId,
) -> BTreeSet<Slot> {
    let Some(count) = service.replicas(spec).or_else(|| spec.mode.slots()) else {
        return [Slot::Node(node)].into();
    };
    let last = u32::try_from(count).unwrap_or(MAX_SLOTS).clamp(1, MAX_SLOTS);
    let claims = data.claims.of_service(&spec.name).filter(|it| it.node == node).map(|it| it.slot);
    let tasks = data.state.tasks_of(service.id).filter(|it| it.is_live()).map(|it| it.slot);
    let numbered = claims.chain(tasks).filter(|slot| matches!(slot, Slot::Number(_)));
    (1..=last).map(Slot::Number).chain(numbered).collect()
}

/// The reason why a node cannot run the given replicas together, with a command that would fix it if there is one; `None`
/// if the node can run them.
pub fn refusal_to_run(state: &State, node: &Node, members: &[VolumeGroupMember]) -> Option<String> {
    let comes =
        |service, slot| members.iter().any(|it| (it.service.id, it.slot) == (service, slot));
    let (mut taken, mut own) = (NodeAllocation::default(), BTreeMap::new());
    let stay = state.tasks_on(node.id).filter(|it| it.is_live() && !comes(it.service, it.slot));
    for task in stay {
        taken.add(
            &state
                .spec(task.service, task.spec)
                .map(|it| ResourceRequests::of(&it.spec))
                .unwrap_or_default()
                .holding(&task.devices),
        );
        taken.tasks += 1;
        *own.entry(task.service).or_insert(0_u64) += 1;
    }
    let services: Vec<_> =
        own.keys().copied().chain(members.iter().map(|it| it.service.id)).collect();
    let affinity = ServiceAffinity::of(state);
    for VolumeGroupMember { service, spec, .. } in members.iter().filter(|it| it.is_wanted()) {
        let demand = NodeRequirements::new(state, spec, spec);
        let count = own.entry(service.id).or_default();
        let spot = CandidateNode {
            node,
            taken: &taken,
            own: *count,
            is_disconnected: false,
            is_ready_and_untainted: false,
            services: &services,
            anti_affine: affinity.anti_affine_to(service.id),
            exceeded_spread: None,
        };
        let mut refusal = None;
        demand.reasons(&spot, &mut |reason| {
            refusal.get_or_insert_with(|| {
                let (name, host) = (&service.name, node.title());
                let rejected = RejectedNode { state, service, spec, node };
                let remedy =
                    rejected.remedy(&reason).map(|it| format!("; first {}", rejected.steps(&[it])));
                format!("{host} cannot run {name}: {reason}{}", remedy.unwrap_or_default())
            });
        });
        if refusal.is_some() {
            return refusal;
        }
        *count += 1;
        let devices = demand.needs.devices.choose(node, taken.devices()).unwrap_or_default();
        taken.add(&demand.needs.holding(&devices));
        taken.tasks += 1;
    }
    None
}
