//! Estimates how many tasks of a service the nodes can run.

use std::collections::BTreeMap;
use std::sync::Arc;

use swarm_domain::service::VersionNumber;
use swarm_domain::{NetworkId, Node, NodeId, Service, ServiceId, ServiceSpec};

use super::{NodeAllocation, ResourceRequests};
use crate::State;
use crate::scheduling::affinity::ServiceAffinity;
use crate::scheduling::filter::{CandidateNode, NodeRejectionReason, NodeRequirements};
use crate::scheduling::topology::TopologySpread;

/// The number of a service's tasks that are running, and the number that the cluster has capacity for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ServiceCapacity {
    pub running: u64,
    /// The number of tasks that could run on the current nodes, including the running ones.
    pub total: u64,
}

impl ServiceCapacity {
    /// The capacity for tasks of a service's current spec, regardless of its replica count.
    pub fn of(state: &State, service: &Service) -> Self {
        let spec = state.current_spec(service);
        spec.map_or_else(Self::default, |spec| Self::for_spec(state, service.id, spec, u64::MAX))
    }

    /// A warning if a spec asks for more replicas than the nodes have capacity for.
    pub fn capacity_warning(
        state: &State,
        service: ServiceId,
        spec: &ServiceSpec,
    ) -> Option<String> {
        let spec = Arc::new(spec.clone());
        let count = spec.replicas()?;
        let room = Self::for_spec(state, service, &spec, count).total;
        (count > room.max(1)).then(|| {
            format!(
                "the nodes have room for {room} tasks, but {count} are requested: the rest stay \
                 pending"
            )
        })
    }

    /// Adds up the nodes' capacities, until they have room for `enough` further tasks.
    fn for_spec(state: &State, service: ServiceId, spec: &Arc<ServiceSpec>, enough: u64) -> Self {
        let mut fit = CapacityEstimator::for_spec(state, service, spec);
        let (mut room, mut more) = (Self::default(), 0_u64);
        for (_, found) in fit.own.iter().filter(|(id, _)| state.node(**id).is_some()) {
            room.running += found.running;
            room.total += found.own;
        }
        for node in state.nodes.values() {
            if more >= enough {
                break;
            }
            more = more.saturating_add(fit.on(node).more);
        }
        let addresses =
            fit.requirements.networks.iter().map(|network| state.free_addresses(*network));
        room.total = room.total.saturating_add(addresses.fold(more, u64::min));
        room
    }
}

/// The number of a service's tasks on one node, and the node's capacity for more.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeCapacity {
    /// The number of the service's live tasks on the node.
    pub own: u64,
    /// The number of the service's live tasks on the node that are running and ready.
    pub running: u64,
    /// The number of additional tasks that the node can run.
    pub more: u64,
}

/// Estimates how many more tasks of a service each node can run.
#[derive(Debug)]
pub struct CapacityEstimator<'a> {
    state: &'a State,
    requirements: NodeRequirements,
    service: ServiceId,
    /// The number of the service's tasks on each node.
    own: BTreeMap<NodeId, NodeCapacity>,
    /// The affinities between all services, and the spread of this service's tasks; computed when the first node is
    /// evaluated.
    others: Option<(ServiceAffinity, TopologySpread)>,
    /// A cache of the resource requests of each spec version.
    known: BTreeMap<(ServiceId, VersionNumber), ResourceRequests>,
}

impl<'a> CapacityEstimator<'a> {
    /// Creates a capacity estimator for a service; `None` if the service has no spec.
    pub fn new(state: &'a State, service: &'a Service) -> Option<Self> {
        state.current_spec(service).map(|spec| Self::for_spec(state, service.id, spec))
    }

    fn for_spec(state: &'a State, service: ServiceId, spec: &Arc<ServiceSpec>) -> Self {
        let mut own: BTreeMap<NodeId, NodeCapacity> = BTreeMap::new();
        for task in state.tasks_of(service).filter(|task| task.is_live()) {
            let Some(node) = task.node else { continue };
            let found = own.entry(node).or_default();
            found.own += 1;
            found.running += u64::from(task.status.serves());
        }
        let mut requirements = NodeRequirements::new(state, spec, spec);
        if spec.mode.is_per_node() {
            requirements.max_replicas = 1;
        }
        Self { state, requirements, service, own, others: None, known: BTreeMap::new() }
    }

    /// The number of the service's live tasks on a node, without computing its capacity.
    pub fn own(&self, node: NodeId) -> u64 {
        self.own.get(&node).map_or(0, |found| found.own)
    }

    /// The service's tasks on a node, and the node's capacity for more.
    pub fn on(&mut self, node: &Node) -> NodeCapacity {
        self.evaluate(node, &mut |_| {})
    }

    /// Returns the number of the service's tasks on a node and the node's capacity for more, like
    /// [`CapacityEstimator::on`]. Also passes each reason why the node can run no more tasks to `report`.
    pub fn evaluate(
        &mut self,
        node: &Node,
        report: &mut dyn FnMut(NodeRejectionReason<'_>),
    ) -> NodeCapacity {
        let (taken, services) = self.taken(node);
        let found = self.own.get(&node.id).copied().unwrap_or_default();
        let (affinity, zones) = self.others.get_or_insert_with(|| {
            let own = |node: &NodeId| self.own.get(node).map_or(0, |found| found.own);
            let nodes = self.state.nodes.iter().map(|(id, node)| (node.as_ref(), own(id)));
            (
                ServiceAffinity::of(self.state),
                TopologySpread::new(&self.requirements, &nodes.collect::<Vec<_>>()),
            )
        });
        let spot = CandidateNode {
            node,
            taken: &taken,
            own: found.own,
            is_disconnected: false,
            is_ready_and_untainted: false,
            services: &services,
            anti_affine: affinity.anti_affine_to(self.service),
            exceeded_spread: zones.exceeded_on(node),
        };
        if self.requirements.refusal(&spot).is_some() {
            self.requirements.reasons(&spot, report);
            return found;
        }
        let most = match self.requirements.max_replicas {
            0 => u64::MAX,
            most => most,
        };
        let needs = &self.requirements.needs;
        let of_ports = if needs.ports.is_empty() { u64::MAX } else { 1 };
        let left = u64::from(taken.remaining_tasks(&self.requirements.networks)).min(of_ports);
        let more = taken.capacity_for(node, needs).min(most.saturating_sub(found.own)).min(left);
        NodeCapacity { more: more.min(needs.devices.capacity(node, taken.devices())), ..found }
    }

    /// The resources that a node's tasks have reserved, and the services of those tasks.
    fn taken(&mut self, node: &Node) -> (NodeAllocation, Vec<ServiceId>) {
        let (state, mut taken, mut services) = (self.state, NodeAllocation::default(), Vec::new());
        for task in state.tasks_on(node.id).filter(|it| !it.status.state.is_terminal()) {
            let needs = self.known.entry((task.service, task.spec)).or_insert_with(|| {
                let version = state.spec(task.service, task.spec);
                version.map_or_else(ResourceRequests::default, |it| ResourceRequests::of(&it.spec))
            });
            taken.add(&needs.holding(&task.devices));
            if task.is_live() {
                taken.tasks += 1;
                services.push(task.service);
            }
        }
        (taken, services)
    }
}

impl State {
    /// The approximate number of addresses that a network has left for tasks.
    fn free_addresses(&self, id: NetworkId) -> u64 {
        let Some(network) = self.networks.get(&id) else { return 0 };
        let taken = self.addresses_taken(id).count() + network.reserved.len();
        let size = network.range().size();
        size.saturating_sub(2).saturating_sub(u64::try_from(taken).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use swarm_domain::TaskState;
    use swarm_domain::container::resources::{Reservations, ResourceRequirements};
    use swarm_domain::service::placement::Placement;

    use super::*;
    use crate::Precondition;
    use crate::fixtures::{commit, create, node, placed, put, service, service_id, small, version};
    use crate::scheduling::fit::MAX_NETWORKED_TASKS;

    #[test]
    fn capacity_does_not_depend_on_the_replica_count() {
        let room = |change: &dyn Fn(&mut ServiceSpec)| {
            let mut state = small();
            let mut first = node(1);
            let description = first.description.get_or_insert_default();
            description.resources.nano_cpus = 4_000_000_000;
            let mut spec = ServiceSpec::default();
            change(&mut spec);
            let changes = vec![
                put(first, Precondition::Any),
                create(service(2, 1)),
                create(version(2, 1, spec)),
                create(placed(1, 2, 1, TaskState::Running)),
                create(placed(2, 2, 2, TaskState::Starting)),
            ];
            commit(&mut state, changes).0.unwrap();
            ServiceCapacity::of(&state, state.service_named("web2").unwrap())
        };
        assert_eq!(
            room(&|_| {}),
            ServiceCapacity { running: 1, total: 3 * u64::from(MAX_NETWORKED_TASKS) }
        );
        let two_a_node = |spec: &mut ServiceSpec| {
            let placement = Placement { max_replicas: 2, ..Placement::default() };
            spec.task_template.placement = Some(placement);
        };
        assert_eq!(room(&two_a_node).total, 6);
        let mut spec = ServiceSpec::default();
        let capacity_warning =
            |spec: &ServiceSpec| ServiceCapacity::capacity_warning(&small(), service_id(9), spec);
        assert_eq!(capacity_warning(&spec), None);
        spec.mode = spec.mode.scaled(99_999).unwrap();
        assert!(
            capacity_warning(&spec)
                .unwrap()
                .contains("room for 3000 tasks, but 99999 are requested")
        );
        // Two nodes report no CPUs: their running tasks still count.
        let reserved = |spec: &mut ServiceSpec| {
            let reserved = Reservations { nano_cpus: 1_200_000_000, ..Reservations::default() };
            let resources = spec.task_template.resources.get_or_insert_default();
            *resources = ResourceRequirements { reservations: Some(reserved), ..resources.clone() };
        };
        assert_eq!(room(&reserved).total, 4);
    }
}
