//! The preferred nodes for a new volume: those on which the other services that mount it can run, too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swarm_domain::task::Slot;
use swarm_domain::volume::mount::{NodeBoundVolume, VolumeAffinity};
use swarm_domain::{Node, NodeId, ServiceSpec, Task};

use super::{VolumePlacementResolver, highest_ranked};
use crate::volumes::copies::VolumeOwnershipLookup;
use crate::volumes::placement::{SlotPlacementRequest, VolumePlacement, allows};

impl VolumePlacementResolver {
    /// Makes a task that begins a volume prefer the nodes that suit the services with which it shares volumes.
    pub(super) fn prefer_nodes_for_new_volume(
        &self,
        data: VolumeOwnershipLookup<'_>,
        request: SlotPlacementRequest<'_>,
        found: &mut VolumePlacement,
    ) {
        if !found.begins_volume {
            return;
        }
        let mut nodes = self.nodes_of_bound_readers(data, request);
        if nodes.is_empty() {
            nodes = self.nodes_for_group(data, request.spec);
        }
        if !nodes.is_empty() {
            found.preferred = nodes;
        }
    }

    /// Returns the nodes of running tasks that meet two conditions: they read a volume that a service's first replica is
    /// about to create, and they have their own data on their node. Such tasks could not follow the new volume to another
    /// node.
    fn nodes_of_bound_readers(
        &self,
        data: VolumeOwnershipLookup<'_>,
        request: SlotPlacementRequest<'_>,
    ) -> BTreeSet<NodeId> {
        let state = data.state;
        let is_bound_reader = |task: &Task, volume: &str| {
            let Some(version) = state.spec(task.service, task.spec) else { return false };
            let volumes = version.spec.tied_volumes(task.slot);
            let reads = |it: &NodeBoundVolume| {
                it.name == volume
                    && matches!(it.tie, VolumeAffinity::Guessed | VolumeAffinity::Reads)
            };
            volumes.iter().any(reads) && volumes.iter().any(|it| it.tie.is_writer())
        };
        let is_new = |it: &&NodeBoundVolume| {
            request.slot == Slot::Number(1) && it.tie.is_writer() && !data.is_written(&it.name)
        };
        let mut nodes = BTreeSet::new();
        for volume in request.volumes.iter().filter(is_new) {
            nodes.extend(self.holders(state, &volume.name).iter().filter(|node| {
                let tasks = state.tasks_on(**node).filter(|it| it.is_live());
                let mut replicas = tasks.filter(|it| matches!(it.slot, Slot::Number(_)));
                replicas.any(|task| is_bound_reader(task, &volume.name))
            }));
        }
        nodes
    }

    /// Returns the nodes on which a new volume should preferably be created. These are the nodes that hold other volumes
    /// which must be on the same node, or else the nodes on which all services that share the volume may run. Empty if
    /// there is no preference.
    fn nodes_for_group(
        &self,
        data: VolumeOwnershipLookup<'_>,
        spec: &ServiceSpec,
    ) -> BTreeSet<NodeId> {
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
        let copies = volumes
            .iter()
            .flat_map(|volume| highest_ranked(data.state, data.current_copies(volume)));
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
}
