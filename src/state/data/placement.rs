//! Where the data of a task lets it run. Neither constraints nor the version of the spec override the answer.
//!
//! For each volume of a slot, the first line that applies:
//!
//! | the slot | runs |
//! |---|---|
//! | has replaceable data | anywhere, best where it ran last |
//! | only reads | on a current copy |
//! | has a claim | on that copy |
//! | is a node (a global service) | with its node's own volume |
//! | shares the volume with other services | on their copy |
//! | finds a copy that its service does not use | there |
//! | is new | with an empty volume, on no node with another copy |

use std::cell::{OnceCell, RefCell};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use super::copies::{CurrentCopy, DataView, OtherCopy};
use crate::domain::claim::ClaimRole;
use crate::domain::task::Slot;
use crate::domain::volume::Away;
use crate::domain::volume_mount::{Tie, TiedVolume};
use crate::domain::{Claim, Node, NodeId, ServiceSpec};
use crate::state::State;

/// The search from which on an index of the volumes of all nodes costs less than another walk over them.
const SEARCHES_WITHOUT_INDEX: usize = 8;

/// A slot of a service that is to get a task.
#[derive(Clone, Copy, Debug)]
pub struct SlotRequest<'a> {
    /// The service's current spec.
    pub spec: &'a ServiceSpec,
    /// The slot.
    pub slot: Slot,
    /// The volumes of the task, which may run an earlier spec.
    pub volumes: &'a [TiedVolume],
}

/// Where the data of a slot lets its task run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DataPlacement {
    /// The only nodes that have the data; `None` if there is none yet.
    pub only: Option<BTreeSet<NodeId>>,
    /// The copies on which `only` rests.
    pub copies: Vec<CurrentCopy>,
    /// Nodes with a volume on which the task must not start.
    pub barred: BTreeSet<NodeId>,
    /// Nodes that are better than the others if they have room.
    pub preferred: BTreeSet<NodeId>,
    /// Why the task can run on no node now.
    pub obstacle: Option<DataObstacle>,
    /// Whether the task begins a volume that decides where the tasks after it run.
    pub begins_shared_volume: bool,
    /// Whether the task begins any volume whose data counts.
    pub begins_volume: bool,
}

/// Why the data of a task lets it run on no node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DataObstacle {
    /// The volume is being moved or restored.
    Maintenance(CurrentCopy),
    /// The node lacks the volume.
    Missing(CurrentCopy),
    /// Two volumes of the task are on different nodes.
    Split(CurrentCopy, CurrentCopy),
    /// The task needs a new volume of this name, and the only node where it may run has another copy of it.
    OtherCopy(String, OtherCopy),
    /// A task of this removed service may still write to the volume.
    Stopping(String),
}

/// What one volume asks of the node of a task.
enum Requirement {
    /// One of these copies.
    Copies(Vec<CurrentCopy>),
    /// One of these nodes, which have data that no service has claimed.
    Unclaimed(BTreeSet<NodeId>),
    /// A node without another copy.
    New,
    /// Nothing, but no copy with a marker.
    Replaceable,
}

/// The current specs of the services that need the current copy of a volume, by its name.
type VolumeUsers = BTreeMap<String, Vec<Arc<ServiceSpec>>>;

/// Answers where tasks may run, and remembers the walks over nodes and services that this needs. It serves one state.
#[derive(Debug, Default)]
pub struct DataPlacer {
    users: OnceCell<VolumeUsers>,
    /// The nodes that report a volume, by its name: of the names searched so far, or of all.
    holders: RefCell<BTreeMap<String, Rc<Vec<NodeId>>>>,
    has_all_holders: OnceCell<()>,
}

impl DataPlacer {
    /// Where a slot's task may run.
    #[must_use]
    pub fn place(&self, data: DataView<'_>, request: SlotRequest<'_>) -> DataPlacement {
        let mut found = DataPlacement::default();
        let mut other_copies = Vec::new();
        for volume in request.volumes {
            match self.requirement(data, request, volume) {
                Requirement::Copies(copies) => found.require(data, (request, volume), copies),
                Requirement::Unclaimed(nodes) => {
                    // Claimed data outranks it.
                    found.preferred.extend(&nodes);
                    found.begins_shared_volume |= volume.tie.is_writer();
                    found.only.get_or_insert(nodes);
                    other_copies.extend(self.other_copies(data, volume));
                }
                Requirement::New => {
                    other_copies.extend(self.other_copies(data, volume));
                    found.barred.extend(unusable_nodes(data, request, volume));
                    found.begins_volume |= volume.tie.is_writer();
                    found.begins_shared_volume |= volume.tie.is_writer()
                        && (request.spec.is_once()
                            || self.is_shared(data.state, request.spec, &volume.name));
                }
                Requirement::Replaceable => {
                    let is_marked = |(_, it): &(String, OtherCopy)| {
                        data.reported(it.node, &volume.name).is_some_and(|it| it.marker.is_some())
                    };
                    other_copies
                        .extend(self.other_copies(data, volume).into_iter().filter(is_marked));
                    let last = data.claims.find((&request.spec.name, request.slot), &volume.name);
                    found.preferred.extend(last.filter(|it| !it.detached).map(|it| it.node));
                    if let Some(copy) = last
                        .and_then(|it| data.claimed_copy(it.node, &it.volume))
                        .filter(CurrentCopy::is_in_maintenance)
                    {
                        found.obstacle = Some(DataObstacle::Maintenance(copy));
                    }
                    found.barred.extend(
                        data.claims
                            .on_volume(&volume.name)
                            .filter(|it| it.is_in_maintenance())
                            .map(|it| it.node),
                    );
                }
            }
        }
        found.barred.extend(other_copies.iter().map(|(_, copy)| copy.node));
        if found.only.is_none() && found.begins_volume {
            let nodes = self.nodes_for_group(data, request.spec);
            if !nodes.is_empty() {
                found.preferred = nodes;
            }
        }
        if found.obstacle.is_none() {
            found.obstacle = found.blocking_copy(data.state, request, other_copies);
        }
        found
    }

    fn requirement(
        &self,
        data: DataView<'_>,
        request: SlotRequest<'_>,
        volume: &TiedVolume,
    ) -> Requirement {
        let SlotRequest { spec, slot, .. } = request;
        let own = data.claims.find((&spec.name, slot), &volume.name);
        let is_per_node = matches!(slot, Slot::Node(_));
        match volume.tie {
            Tie::Free | Tie::Prefers => Requirement::Replaceable,
            Tie::Guessed | Tie::Reads
                if let Slot::Node(node) = slot
                    && data.is_written_on(node, &volume.name) =>
            {
                Requirement::Copies(data.claimed_copy(node, &volume.name).into_iter().collect())
            }
            Tie::Guessed | Tie::Reads => match data.copies_in_role(&volume.name, ClaimRole::Writer)
            {
                copies if copies.is_empty() => self.without_writer(data, request, volume),
                copies => Requirement::Copies(foremost(data.state, copies)),
            },
            Tie::Shared | Tie::Binds => {
                let counts = |it: &&Arc<Claim>| {
                    !it.detached
                        && (data.role(it) == ClaimRole::Writer || !data.is_written(&volume.name))
                };
                match own.filter(counts).and_then(|it| data.claimed_copy(it.node, &it.volume)) {
                    Some(copy) => Requirement::Copies(vec![copy]),
                    None if is_per_node => Requirement::New,
                    None => {
                        self.for_new_writer(data, request, (volume, own.filter(|it| it.detached)))
                    }
                }
            }
        }
    }

    /// For a task that only reads a volume, or keeps a cache there, while no service writes data to it.
    fn without_writer(
        &self,
        data: DataView<'_>,
        request: SlotRequest<'_>,
        volume: &TiedVolume,
    ) -> Requirement {
        if volume.tie == Tie::Guessed && data.is_unmoved(&volume.name) {
            return Requirement::Replaceable;
        }
        if matches!(request.slot, Slot::Node(_)) {
            return Requirement::New;
        }
        let copies = data.copies_in_role(&volume.name, ClaimRole::Reader);
        // Somebody may have filled the volume on several nodes, so that any of them can serve.
        let mut nodes: BTreeSet<NodeId> =
            self.unclaimed(data, request.spec, &volume.name).into_iter().collect();
        match (nodes.is_empty(), copies.is_empty()) {
            (true, true) => Requirement::New,
            (true, false) => Requirement::Copies(copies),
            (false, _) => {
                let usable =
                    copies.iter().filter(|it| !data.is_missing(it) && !it.is_in_maintenance());
                nodes.extend(usable.map(CurrentCopy::node));
                Requirement::Unclaimed(nodes)
            }
        }
    }

    /// For a slot that writes and has no data yet, or whose claim was `detached`.
    fn for_new_writer(
        &self,
        data: DataView<'_>,
        request: SlotRequest<'_>,
        (volume, detached): (&TiedVolume, Option<&Arc<Claim>>),
    ) -> Requirement {
        let spec = request.spec;
        let mut copies = data.current_copies(&volume.name);
        // Who gave data up begins empty, together with the others who did.
        copies.retain(|copy| {
            detached.is_none_or(|own| copy.claims().iter().any(|it| it.since > own.since))
        });
        if spec.separates_slots() || !self.is_shared(data.state, spec, &volume.name) {
            copies.retain(|copy| {
                copy.claims().iter().all(|it| it.service != spec.name || it.slot == request.slot)
            });
        }
        if !copies.is_empty() {
            return Requirement::Copies(foremost(data.state, copies));
        }
        match self.unclaimed(data, spec, &volume.name).first() {
            Some(node) => Requirement::Unclaimed([*node].into()),
            None => Requirement::New,
        }
    }

    /// The nodes that a spec allows and that have data of which the cluster knows nothing, as hosts that were in another swarm
    /// do; the volume that was used last comes first.
    fn unclaimed(&self, data: DataView<'_>, spec: &ServiceSpec, volume: &str) -> Vec<NodeId> {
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
                    .any(|it| data.role(it) > ClaimRole::Replaceable);
                (!is_claimed && allows(spec, data.state.node(*id)?))
                    .then_some((Reverse(held.last_use), *id))
            })
            .collect();
        found.sort_unstable();
        found.into_iter().map(|(_, node)| node).collect()
    }

    fn other_copies(&self, data: DataView<'_>, volume: &TiedVolume) -> Vec<(String, OtherCopy)> {
        let holders = self.holders(data.state, &volume.name);
        // A claimed copy with a marker is about to be released, or its node holds the task back.
        let holders =
            holders.iter().filter(|node| data.claimed_copy(**node, &volume.name).is_none());
        let copies = holders.filter_map(|node| data.other_copy(*node, &volume.name));
        copies.map(|copy| (volume.name.clone(), copy)).collect()
    }

    /// The best nodes for the first task of a volume: those where the volumes that belong with it lie, else those on which all
    /// services that will follow may run. Empty if any node is as good.
    fn nodes_for_group(&self, data: DataView<'_>, spec: &ServiceSpec) -> BTreeSet<NodeId> {
        let users = self.users(data.state);
        let mut volumes = spec.common_volumes();
        volumes.extend(spec.volume_group().map(str::to_owned));
        let mut unvisited: Vec<String> = volumes.iter().cloned().collect();
        let mut others: BTreeMap<&str, &ServiceSpec> = BTreeMap::new();
        while let Some(volume) = unvisited.pop() {
            for user in users.get(&volume).into_iter().flatten().filter(|it| it.name != spec.name) {
                if others.insert(&user.name, user).is_none() {
                    unvisited.extend(
                        user.common_volumes().into_iter().filter(|it| volumes.insert(it.clone())),
                    );
                }
            }
        }
        if others.is_empty() && spec.volume_group().next().is_none() {
            return BTreeSet::new();
        }
        let copies =
            volumes.iter().flat_map(|volume| foremost(data.state, data.current_copies(volume)));
        let of_others =
            copies.filter(|copy| copy.claims().iter().all(|it| it.service != spec.name));
        let nodes: BTreeSet<NodeId> = of_others.map(|copy| copy.node()).collect();
        if !nodes.is_empty() {
            return nodes;
        }
        let suits = |node: &&Arc<Node>| {
            others.values().all(|it| allows(it, node) && node.spec.is_tolerated_by(it))
        };
        let nodes: BTreeSet<NodeId> =
            data.state.nodes.values().filter(suits).map(|it| it.id).collect();
        if nodes.len() == data.state.nodes.len() { BTreeSet::new() } else { nodes }
    }

    /// Whether another service needs a volume of a spec, too.
    #[must_use]
    pub fn is_shared(&self, state: &State, spec: &ServiceSpec, volume: &str) -> bool {
        let mut users = self.users(state).get(volume).into_iter().flatten();
        // A service that runs on every node finds a volume on each.
        spec.volume_group().any(|it| it == volume)
            || users.any(|it| it.name != spec.name && !it.mode.is_per_node())
    }

    fn users(&self, state: &State) -> &VolumeUsers {
        self.users.get_or_init(|| {
            let mut users = VolumeUsers::new();
            for spec in state.services_of_users().filter_map(|it| state.current_spec(it)) {
                for volume in spec.common_volumes() {
                    users.entry(volume).or_default().push(Arc::clone(spec));
                }
            }
            users
        })
    }

    fn holders(&self, state: &State, volume: &str) -> Rc<Vec<NodeId>> {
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

/// Whether the constraints of a spec allow a node.
#[must_use]
pub fn allows(spec: &ServiceSpec, node: &Node) -> bool {
    spec.task_template.placement.as_ref().is_none_or(|it| it.allows(node))
}

/// The copies that a newcomer joins: those of services that exist, and of these the lowest slot, which outlives every scaling.
fn foremost(state: &State, mut copies: Vec<CurrentCopy>) -> Vec<CurrentCopy> {
    let rank = |copy: &CurrentCopy| {
        let of_claim = |claim: &Arc<Claim>| {
            let is_gone = state.service_named(&claim.service).is_none_or(|it| it.removing);
            // The slots of a global service are equal.
            (is_gone, if let Slot::Number(number) = claim.slot { number } else { u32::MAX })
        };
        copy.claims().iter().map(of_claim).min()
    };
    let best = copies.iter().map(rank).min();
    copies.retain(|copy| Some(rank(copy)) == best);
    copies
}

/// The nodes whose current copy a slot cannot join, although it could have a new volume elsewhere.
fn unusable_nodes(
    data: DataView<'_>,
    request: SlotRequest<'_>,
    volume: &TiedVolume,
) -> Vec<NodeId> {
    let spec = request.spec;
    let is_unusable = |copy: &CurrentCopy| {
        let is_taken = spec.is_once() && copy.claims().iter().any(|it| it.service == spec.name);
        is_taken || copy.is_in_maintenance() || data.is_missing(copy)
    };
    let copies = match request.slot {
        Slot::Node(node) => data.claimed_copy(node, &volume.name).into_iter().collect(),
        Slot::Number(_) => data.current_copies(&volume.name),
    };
    copies.into_iter().filter(is_unusable).map(|copy| copy.node()).collect()
}

/// Why a task cannot start on a copy now, whatever its node does.
fn obstacle_of(
    data: DataView<'_>,
    (request, volume): (SlotRequest<'_>, &TiedVolume),
    copy: &CurrentCopy,
) -> Option<DataObstacle> {
    if copy.is_in_maintenance() {
        return Some(DataObstacle::Maintenance(copy.clone()));
    }
    if data.is_missing(copy) {
        return Some(DataObstacle::Missing(copy.clone()));
    }
    let others = copy
        .claims()
        .iter()
        .filter(|it| volume.tie == Tie::Binds && it.service != request.spec.name);
    let mut removed =
        others.filter_map(|it| data.state.service_named(&it.service)).filter(|it| it.removing);
    let stopping = removed.find(|service| {
        data.state.tasks_of(service.id).any(|it| it.may_run() && it.node == Some(copy.node()))
    });
    stopping.map(|service| DataObstacle::Stopping(service.name.clone()))
}

impl DataPlacement {
    /// Whether the task may run on a node.
    #[must_use]
    pub fn allows(&self, node: NodeId) -> bool {
        self.obstacle.is_none() && self.has_data_on(node) && !self.barred.contains(&node)
    }

    /// Whether a node has all data that the task needs.
    #[must_use]
    pub fn has_data_on(&self, node: NodeId) -> bool {
        self.only.as_ref().is_none_or(|only| only.contains(&node))
    }

    /// A copy that the task needs, and why its node takes no tasks; `None` if any node with the data does.
    #[must_use]
    pub fn away(&self, data: DataView<'_>) -> Option<(&CurrentCopy, Away)> {
        let takes_tasks = |id: &NodeId| Away::of(data.state.node(*id).map(Arc::as_ref)).is_none();
        if self.only.iter().flatten().any(takes_tasks) {
            return None;
        }
        let away = self.copies.iter().filter_map(|copy| Some((copy, data.away(copy)?)));
        // A node that is lost weighs more than one that a person has drained.
        away.min_by_key(|(_, away)| matches!(away, Away::Drained | Away::Paused))
    }

    /// Adds the need for one of some copies.
    fn require(
        &mut self,
        data: DataView<'_>,
        of: (SlotRequest<'_>, &TiedVolume),
        mut copies: Vec<CurrentCopy>,
    ) {
        let known = self.only.take().filter(|_| !self.copies.is_empty());
        let is_beside =
            |copy: &CurrentCopy| known.as_ref().is_none_or(|it| it.contains(&copy.node()));
        if copies.iter().any(is_beside) {
            copies.retain(is_beside);
        } else if let (Some(first), Some(second)) = (self.copies.last(), copies.first()) {
            self.obstacle.get_or_insert_with(|| DataObstacle::Split(first.clone(), second.clone()));
        }
        let obstacles: Vec<_> = copies.iter().map(|copy| obstacle_of(data, of, copy)).collect();
        if obstacles.iter().all(Option::is_some) {
            let own = obstacles.into_iter().flatten().next();
            // A split cannot be mended before each volume is there.
            self.obstacle = match self.obstacle.take() {
                None | Some(DataObstacle::Split(..)) => own,
                earlier => earlier,
            };
        } else {
            let blocked = copies.iter().zip(obstacles).filter(|(_, obstacle)| obstacle.is_some());
            self.barred.extend(blocked.map(|(copy, _)| copy.node()));
        }
        self.only = Some(copies.iter().filter(|it| is_beside(it)).map(CurrentCopy::node).collect());
        self.copies.extend(copies);
    }

    /// A copy that is in the way, if every node where the task could run has one.
    fn blocking_copy(
        &self,
        state: &State,
        request: SlotRequest<'_>,
        copies: Vec<(String, OtherCopy)>,
    ) -> Option<DataObstacle> {
        let is_candidate = |node: &Node| match (request.slot, &self.only) {
            (Slot::Node(own), _) => node.id == own,
            (Slot::Number(_), Some(only)) => only.contains(&node.id),
            (Slot::Number(_), None) => allows(request.spec, node) && Away::of(Some(node)).is_none(),
        };
        let has_candidate = |(_, copy): &(String, OtherCopy)| {
            state.node(copy.node).is_some_and(|it| is_candidate(it))
        };
        let (volume, copy) =
            copies.into_iter().filter(has_candidate).max_by_key(|(_, it)| it.as_of)?;
        let is_open =
            state.nodes.values().any(|it| is_candidate(it) && !self.barred.contains(&it.id));
        (!is_open).then_some(DataObstacle::OtherCopy(volume, copy))
    }
}
