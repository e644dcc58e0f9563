//! Decides on which nodes a task may run, given its volumes. Neither constraints nor the spec version override the result.
//!
//! For each volume of a slot, the first matching row applies:
//!
//! | the slot | runs |
//! |---|---|
//! | has replaceable data | anywhere, best where it ran last |
//! | is a one-off task | on a current copy, and never with a new volume for data |
//! | only reads | on the copy that it wrote before, else on a current copy |
//! | has a volume claim | on that copy |
//! | is a node (a global service) | with its node's own volume |
//! | has lost its claim in a restore | on the copy with its newest lineage |
//! | shares the volume with other services | on their copy |
//! | finds a copy that its service does not use | there |
//! | is new | with an empty volume, on no node with another copy |

mod new_volumes;

use std::cell::{OnceCell, RefCell};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use swarm_domain::task::Slot;
use swarm_domain::volume::claim::VolumeClaimRole;
use swarm_domain::volume::mount::{NodeBoundVolume, VolumeAffinity};
use swarm_domain::{Node, NodeId, ServiceSpec, Timestamp, VolumeClaim};

use super::copies::{CurrentVolumeCopy, InactiveVolumeCopy, VolumeOwnershipLookup};
use super::placement::{SlotPlacementRequest, VolumePlacement, VolumePlacementError, allows};
use super::slots::{is_open_to, node_kept_for_first_slot};
use crate::State;

/// The number of searches after which an index of all nodes' volumes is cheaper than another scan of the nodes.
const SEARCHES_WITHOUT_INDEX: usize = 8;

enum VolumeNodeRequirement {
    /// The node must have one of these copies of the volume.
    Copies(Vec<CurrentVolumeCopy>),
    /// The task must run on one of the listed nodes, which have data in the volume that is not recorded as belonging to
    /// any service replica.
    Unclaimed(BTreeSet<NodeId>),
    /// The task must run on this node, where its slot has written to the volume after the backup of a restored cluster.
    LostClaim(NodeId),
    /// The volume is new, so the node must not have a standby, incomplete or outdated copy of it.
    New,
    /// The volume holds replaceable data, such as a cache, so the task may run on any node, except one whose status file
    /// for the volume marks its copy as not up to date.
    Replaceable,
}

/// The current specs of the services that need the current copy of a volume, by volume name.
type VolumeUsers = BTreeMap<String, Vec<Arc<ServiceSpec>>>;

/// Computes on which nodes tasks may run, given their volumes. It caches its scans of nodes and services, so it is valid for
/// one state only.
#[derive(Debug, Default)]
pub struct VolumePlacementResolver {
    users: OnceCell<VolumeUsers>,
    /// The nodes that report a volume, by volume name: for the names searched so far, or for all names.
    holders: RefCell<BTreeMap<String, Rc<Vec<NodeId>>>>,
    has_all_holders: OnceCell<()>,
    pub(super) awaited_hosts: OnceCell<Vec<String>>,
}

impl VolumePlacementResolver {
    /// Computes the nodes on which a slot's task may run.
    pub fn place(
        &self,
        data: VolumeOwnershipLookup<'_>,
        request: SlotPlacementRequest<'_>,
    ) -> VolumePlacement {
        let mut found = VolumePlacement::default();
        let (mut other_copies, mut kept, mut uncertainty) = (Vec::new(), Vec::new(), None);
        let (mut lost_claims, mut unclaimed) = (Vec::new(), None);
        for volume in request.volumes {
            let in_maintenance =
                data.claims.on_volume(&volume.name).filter(|it| it.is_in_maintenance());
            found.barred.extend(in_maintenance.map(|it| it.node));
            let requirement = self.requirement(data, request, volume);
            let copies = match &requirement {
                VolumeNodeRequirement::Copies(copies) => copies.as_slice(),
                _ => &[],
            };
            uncertainty =
                uncertainty.or_else(|| self.uncertainty_of_slot(data, request, volume, copies));
            match requirement {
                VolumeNodeRequirement::Copies(copies) => {
                    found.require(data, request, volume, copies)
                }
                VolumeNodeRequirement::Unclaimed(nodes) => {
                    found.preferred.extend(&nodes);
                    found.begins_shared_volume |= volume.tie.is_writer();
                    unclaimed.get_or_insert(nodes);
                    other_copies.extend(self.other_copies(data, volume));
                }
                VolumeNodeRequirement::LostClaim(node) => {
                    found.begins_shared_volume = true;
                    lost_claims.push((&volume.name, node));
                    other_copies.extend(self.other_copies(data, volume));
                }
                VolumeNodeRequirement::New => {
                    other_copies.extend(self.other_copies(data, volume));
                    found.barred.extend(unusable_nodes(data, request, volume));
                    kept.extend(node_kept_for_first_slot(data, request, volume));
                    found.begins_volume |= volume.tie.is_writer();
                    found.begins_shared_volume |= volume.tie.is_writer()
                        && (request.spec.is_once()
                            || self.is_shared(data.state, request.spec, &volume.name));
                }
                VolumeNodeRequirement::Replaceable => {
                    other_copies.extend(self.marked_copies(data, volume));
                    found.prefer_last_node(data, request, volume);
                }
            }
        }
        lost_claims.into_iter().for_each(|(volume, node)| found.require_lost_claim(volume, node));
        // Data with a volume claim takes precedence over data without one.
        found.only = found.only.or(unclaimed);
        found.barred.extend(other_copies.iter().map(|(_, copy)| copy.node));
        if found.only.is_none() {
            found.barred.extend(kept);
            self.prefer_nodes_for_new_volume(data, request, &mut found);
        }
        if let Some(uncertainty) = uncertainty {
            found.obstacle = Some(VolumePlacementError::Uncertain(uncertainty));
        }
        if found.obstacle.is_none() {
            let blocking = found.blocking_copy(data.state, request, other_copies);
            found.obstacle = blocking.map(|it| data.unless_uncertain(it));
        }
        found
    }

    fn requirement(
        &self,
        data: VolumeOwnershipLookup<'_>,
        request: SlotPlacementRequest<'_>,
        volume: &NodeBoundVolume,
    ) -> VolumeNodeRequirement {
        let SlotPlacementRequest { spec, slot, .. } = request;
        let own = data.claims.find(&spec.name, slot, &volume.name);
        let is_per_node = matches!(slot, Slot::Node(_));
        match volume.tie {
            VolumeAffinity::Free | VolumeAffinity::Prefers => VolumeNodeRequirement::Replaceable,
            tie if spec.is_one_off() && (tie.is_writer() || data.is_written(&volume.name)) => {
                VolumeNodeRequirement::Copies(data.current_copies(&volume.name))
            }
            VolumeAffinity::Guessed | VolumeAffinity::Reads
                if let Slot::Node(node) = slot
                    && data.is_written_on(node, &volume.name) =>
            {
                VolumeNodeRequirement::Copies(
                    data.claimed_copy(node, &volume.name).into_iter().collect(),
                )
            }
            VolumeAffinity::Guessed | VolumeAffinity::Reads
                if !is_per_node
                    && let Some(own) = own
                        .filter(|it| !it.detached && data.role(it) == VolumeClaimRole::Writer) =>
            {
                VolumeNodeRequirement::Copies(
                    data.claimed_copy(own.node, &volume.name).into_iter().collect(),
                )
            }
            VolumeAffinity::Guessed | VolumeAffinity::Reads => {
                match data.copies_in_role(&volume.name, VolumeClaimRole::Writer) {
                    copies if copies.is_empty() => self.without_writer(data, request, volume),
                    copies => VolumeNodeRequirement::Copies(highest_ranked(data.state, copies)),
                }
            }
            VolumeAffinity::Shared | VolumeAffinity::Binds => {
                let counts = |it: &&Arc<VolumeClaim>| {
                    !it.detached
                        && (data.role(it) == VolumeClaimRole::Writer
                            || !data.is_written(&volume.name))
                };
                match own.filter(counts).and_then(|it| data.claimed_copy(it.node, &it.volume)) {
                    Some(copy) => VolumeNodeRequirement::Copies(vec![copy]),
                    None if is_per_node => VolumeNodeRequirement::New,
                    None => {
                        self.for_new_writer(data, request, volume, own.filter(|it| it.detached))
                    }
                }
            }
        }
    }

    /// Returns the node requirement of a task that only reads a volume, or keeps a cache in it, while no service writes
    /// data to that volume.
    fn without_writer(
        &self,
        data: VolumeOwnershipLookup<'_>,
        request: SlotPlacementRequest<'_>,
        volume: &NodeBoundVolume,
    ) -> VolumeNodeRequirement {
        let nodes = self.nodes_of_lost_claims(data, &volume.name);
        if !nodes.is_empty() {
            return VolumeNodeRequirement::Unclaimed(nodes);
        }
        if volume.tie == VolumeAffinity::Guessed && data.is_unmoved(&volume.name) {
            return VolumeNodeRequirement::Replaceable;
        }
        if matches!(request.slot, Slot::Node(_)) {
            return VolumeNodeRequirement::New;
        }
        let copies = data.copies_in_role(&volume.name, VolumeClaimRole::Reader);
        // A user may have populated the volume on several nodes, so that any of them can run the task.
        let mut nodes: BTreeSet<NodeId> =
            self.unclaimed(data, request.spec, &volume.name).into_iter().collect();
        match (nodes.is_empty(), copies.is_empty()) {
            (true, true) => VolumeNodeRequirement::New,
            (true, false) => VolumeNodeRequirement::Copies(copies),
            (false, _) => {
                let usable =
                    copies.iter().filter(|it| !data.is_missing(it) && !it.is_in_maintenance());
                nodes.extend(usable.map(CurrentVolumeCopy::node));
                VolumeNodeRequirement::Unclaimed(nodes)
            }
        }
    }

    /// Returns the node requirement of a replica that writes to a volume but has no data in it: either the replica is
    /// new, or a user has detached its previous volume (`detached`).
    fn for_new_writer(
        &self,
        data: VolumeOwnershipLookup<'_>,
        request: SlotPlacementRequest<'_>,
        volume: &NodeBoundVolume,
        detached: Option<&Arc<VolumeClaim>>,
    ) -> VolumeNodeRequirement {
        if detached.is_none()
            && let Some(node) = self.node_of_lost_claim(data, request, &volume.name)
        {
            return match data.current_copy(node, &volume.name) {
                Some(copy) => VolumeNodeRequirement::Copies(vec![copy]),
                None => VolumeNodeRequirement::LostClaim(node),
            };
        }
        let spec = request.spec;
        let mut copies = data.current_copies(&volume.name);
        // A replica whose volume claim was detached starts with an empty volume. It only joins copies that were claimed
        // after the detachment.
        copies.retain(|copy| {
            detached.is_none_or(|own| copy.claims().iter().any(|it| it.since > own.since))
        });
        if spec.separates_slots() || !self.is_shared(data.state, spec, &volume.name) {
            copies.retain(|copy| is_open_to(data, request, copy));
            let kept = node_kept_for_first_slot(data, request, volume);
            copies.retain(|copy| Some(copy.node()) != kept);
        }
        // The per-node volumes of a global service do not bind a task to a node that its constraints exclude.
        copies.retain(|copy| {
            copy.claims().iter().any(|it| {
                matches!(it.slot, Slot::Number(_)) && data.role(it) > VolumeClaimRole::Replaceable
            }) || data.state.node(copy.node()).is_some_and(|node| allows(spec, node))
        });
        if !copies.is_empty() {
            return VolumeNodeRequirement::Copies(highest_ranked(data.state, copies));
        }
        match self.unclaimed(data, spec, &volume.name).first() {
            Some(node) => VolumeNodeRequirement::Unclaimed([*node].into()),
            None => VolumeNodeRequirement::New,
        }
    }

    /// Returns the nodes that satisfy a spec's constraints and have data in a volume that is not recorded as belonging to
    /// any replica, such as hosts that were in another swarm. The node whose volume was used most recently comes first.
    fn unclaimed(
        &self,
        data: VolumeOwnershipLookup<'_>,
        spec: &ServiceSpec,
        volume: &str,
    ) -> Vec<NodeId> {
        let holders = self.holders(data.state, volume);
        if holders.is_empty() || !data.is_unmoved(volume) {
            return Vec::new();
        }
        let mut found: Vec<_> = holders
            .iter()
            .filter_map(|id| {
                let held = data
                    .reported(*id, volume)
                    .filter(|it| !it.empty && !it.share && it.marker.is_none())?;
                let is_claimed = data
                    .claims
                    .on_copy(*id, volume)
                    .any(|it| data.role(it) > VolumeClaimRole::Replaceable);
                let since = data.state.last_restore().and_then(|_| held.lineage.latest());
                let node = data.state.node(*id)?;
                // Without a present time, a volume that is in use comes before all whose use has ended.
                let last_use = held.last_use_on(node, Timestamp(u64::MAX));
                (!is_claimed && allows(spec, node)).then_some((Reverse((since, last_use)), *id))
            })
            .collect();
        found.sort_unstable();
        found.into_iter().map(|(_, node)| node).collect()
    }

    fn other_copies(
        &self,
        data: VolumeOwnershipLookup<'_>,
        volume: &NodeBoundVolume,
    ) -> Vec<(String, InactiveVolumeCopy)> {
        let holders = self.holders(data.state, &volume.name);
        // Skip copies with a volume claim. If one has a marker file, the file is about to be removed; otherwise its node
        // keeps the task from starting.
        let holders =
            holders.iter().filter(|node| data.claimed_copy(**node, &volume.name).is_none());
        let copies = holders.filter_map(|node| data.other_copy(*node, &volume.name));
        copies.map(|copy| (volume.name.clone(), copy)).collect()
    }

    /// Returns the copies of a volume with replaceable data on which no task may start. An outdated copy counts even without a
    /// marker file, because it is about to get one.
    fn marked_copies(
        &self,
        data: VolumeOwnershipLookup<'_>,
        volume: &NodeBoundVolume,
    ) -> Vec<(String, InactiveVolumeCopy)> {
        let mut copies = self.other_copies(data, volume);
        copies.retain(|(_, it)| {
            data.reported(it.node, &volume.name).is_some_and(|it| it.marker.is_some())
                || data.superseded(it.node, &volume.name).is_some()
        });
        copies
    }

    /// Whether another service needs a volume of a spec, too.
    pub fn is_shared(&self, state: &State, spec: &ServiceSpec, volume: &str) -> bool {
        let mut users = self.users(state).get(volume).into_iter().flatten();
        // A service that runs on every node finds a volume on each.
        spec.volume_group().any(|it| it == volume)
            || users.any(|it| it.name != spec.name && !it.mode.is_per_node())
    }

    fn users(&self, state: &State) -> &VolumeUsers {
        self.users.get_or_init(|| {
            let mut users = VolumeUsers::new();
            for spec in state.user_services().filter_map(|it| state.current_spec(it)) {
                for volume in spec.common_volumes() {
                    users.entry(volume).or_default().push(Arc::clone(spec));
                }
            }
            users
        })
    }

    pub(super) fn holders(&self, state: &State, volume: &str) -> Rc<Vec<NodeId>> {
        let mut known = self.holders.borrow_mut();
        if known.len() >= SEARCHES_WITHOUT_INDEX && self.has_all_holders.set(()).is_ok() {
            known.clear();
            for node in state.nodes.values() {
                for held in node.volumes() {
                    Rc::make_mut(known.entry(held.name.clone()).or_default()).push(node.id);
                }
            }
        }
        if self.has_all_holders.get().is_none() && !known.contains_key(volume) {
            let has = |node: &&Arc<Node>| node.volumes().iter().any(|it| it.name == volume);
            let nodes = state.nodes.values().filter(has).map(|node| node.id);
            known.insert(volume.to_owned(), Rc::new(nodes.collect()));
        }
        known.get(volume).cloned().unwrap_or_default()
    }
}

/// Selects which of several copies of a volume a new replica uses. Copies of replicated services rank before those of
/// global services, then copies of existing services before those of removed ones. Among the rest, the lowest slot number
/// wins, since scaling down removes it last.
pub(super) fn highest_ranked(
    state: &State,
    mut copies: Vec<CurrentVolumeCopy>,
) -> Vec<CurrentVolumeCopy> {
    if copies.len() < 2 {
        return copies;
    }
    let rank = |copy: &CurrentVolumeCopy| {
        let of_claim = |claim: &Arc<VolumeClaim>| {
            let is_gone = state.service_named(&claim.service).is_none_or(|it| it.removing);
            match claim.slot {
                Slot::Number(number) if claim.role != Some(VolumeClaimRole::Replaceable) => {
                    (false, is_gone, number)
                }
                // The slots of a global service are equal.
                Slot::Number(_) | Slot::Node(_) => (true, is_gone, 0),
            }
        };
        copy.claims().iter().map(of_claim).min()
    };
    let best = copies.iter().map(rank).min();
    copies.retain(|copy| Some(rank(copy)) == best);
    copies
}

/// Returns the nodes that hold an up-to-date copy of a volume which the given replica (slot) may not use. The replica can
/// still get a new volume on another node.
fn unusable_nodes(
    data: VolumeOwnershipLookup<'_>,
    request: SlotPlacementRequest<'_>,
    volume: &NodeBoundVolume,
) -> Vec<NodeId> {
    let spec = request.spec;
    let is_unusable = |copy: &CurrentVolumeCopy| {
        let is_taken = spec.is_once() && copy.claims().iter().any(|it| it.service == spec.name);
        is_taken || data.is_missing(copy)
    };
    let copies = match request.slot {
        Slot::Node(node) => data.claimed_copy(node, &volume.name).into_iter().collect(),
        Slot::Number(_) => data.current_copies(&volume.name),
    };
    copies.into_iter().filter(is_unusable).map(|copy| copy.node()).collect()
}
