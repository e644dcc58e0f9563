//! An immutable snapshot of the state and its queries. O(1) to take and to clone.

use std::ops::Deref;
use std::sync::Arc;

use swarm_domain::node::{ManagerStatus, Membership};
use swarm_domain::route::TraefikLabelOwner;
use swarm_domain::service::VersionNumber;
use swarm_domain::service::versions::TaskSpecDifference;
use swarm_domain::{
    Config, Format, Network, NetworkId, NetworkNode, Node, NodeId, Secret, Service, ServiceId,
    ServiceSpec, SpecVersion, Task, TaskId,
};

use super::State;
use super::rows::index_name;
use super::spec_index::SpecFeature;
use crate::scheduling::fit::ResourceRequests;

/// A read-only snapshot of the cluster state. It dereferences to [`State`], which holds the tables.
#[derive(Clone, Debug, Default)]
pub struct View {
    state: Arc<State>,
}

impl View {
    /// Wraps a cluster state in a read-only snapshot.
    pub fn new(state: State) -> Self {
        Self { state: Arc::new(state) }
    }

    /// A mutable copy of the state, for dry runs. O(1).
    pub fn scratch(&self) -> State {
        (*self.state).clone()
    }
}

impl Deref for View {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

impl State {
    /// Returns the version of the replicated state's data format that all managers currently write. `format().has(…)`
    /// tells whether a feature that needs a certain version may be used.
    pub fn format(&self) -> Format {
        self.cluster.as_ref().map_or(Format::FIRST, |cluster| cluster.format)
    }

    /// Whether work on the whole state may take so long that it needs a blocking thread, or it would delay heartbeats.
    pub fn is_large(&self) -> bool {
        self.tasks.len() >= 1_000
    }

    pub fn node(&self, id: NodeId) -> Option<&Arc<Node>> {
        self.nodes.get(&id)
    }

    pub fn service(&self, id: ServiceId) -> Option<&Arc<Service>> {
        self.services.get(&id)
    }

    /// The service with a name. All lookups by name ignore case.
    pub fn service_named(&self, name: &str) -> Option<&Arc<Service>> {
        self.service_names.get(&index_name(name)).and_then(|id| self.services.get(&**id))
    }

    pub fn secrets_named(&self, name: &str) -> Option<&Arc<Secret>> {
        self.secret_names.get(&index_name(name)).and_then(|id| self.secrets.get(&**id))
    }

    pub fn configs_named(&self, name: &str) -> Option<&Arc<Config>> {
        self.config_names.get(&index_name(name)).and_then(|id| self.configs.get(&**id))
    }

    pub fn networks_named(&self, name: &str) -> Option<&Arc<Network>> {
        self.network_names.get(&index_name(name)).and_then(|id| self.networks.get(&**id))
    }

    /// The nodes that are in the Raft group or about to join it, with their manager status.
    pub fn managers(&self) -> impl Iterator<Item = (&Arc<Node>, ManagerStatus)> {
        self.manager_nodes.values().filter_map(|node| {
            let manager = node.manager.filter(|it| it.membership != Membership::Removed)?;
            Some((node, manager))
        })
    }

    /// The managers that have a vote, of which a quorum needs more than half.
    pub fn voters(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.manager_nodes.values().filter(|node| node.is_voter())
    }

    /// The cluster networks that a spec's tasks join: those that the spec names, as far as they
    /// exist, or the default network if it names none. The engine's own `host` and `none` are left
    /// out.
    pub fn networks_of(&self, spec: &ServiceSpec) -> Vec<NetworkId> {
        let template = &spec.task_template.networks;
        let named = if template.is_empty() { &spec.networks } else { template };
        if named.is_empty() {
            return self.cluster.iter().map(|cluster| cluster.default_network).collect();
        }
        let mut networks: Vec<_> =
            named.iter().filter_map(|it| self.network_by_target(&it.target)).collect();
        networks.sort_unstable();
        networks.dedup();
        networks
    }

    /// The names of all networks by their IDs, with which specs refer to them.
    pub fn network_names(&self) -> Vec<(String, &str)> {
        self.networks.values().map(|it| (it.id.to_string(), it.name.as_str())).collect()
    }

    /// The network that a user means by a name or an id.
    pub fn network_by_target(&self, target: &str) -> Option<NetworkId> {
        if let Some(network) = self.networks_named(target) {
            return Some(network.id);
        }
        target.parse().ok().filter(|id| self.networks.get(id).is_some())
    }

    /// Whether a network with this name or id exists and is not being removed, so that services may
    /// join.
    pub fn has_network(&self, target: &str) -> bool {
        let network = self.network_by_target(target).and_then(|id| self.networks.get(&id));
        network.is_some_and(|network| !network.removing)
    }

    /// The network over which a node forwards a service's published ports, unless it is in the tasks' primary network: the
    /// non-internal network with the lowest ID in which the service has a virtual IP.
    pub fn ingress_network(&self, service: &Service) -> Option<NetworkId> {
        service
            .virtual_ips
            .iter()
            .map(|it| it.network)
            .filter(|it| self.is_externally_routed(*it))
            .min()
    }

    /// The network over which the reverse proxy reaches the tasks of a service with this spec, unless its node is in their
    /// primary network; `None` if the service has no routes.
    pub fn proxy_network(
        &self,
        spec: &ServiceSpec,
        traefik: TraefikLabelOwner,
    ) -> Option<NetworkId> {
        if traefik.routing_labels(&spec.labels).is_empty() {
            return None;
        }
        self.networks_of(spec).into_iter().find(|network| self.is_externally_routed(*network))
    }

    /// Whether a network exists and is not internal.
    pub(crate) fn is_externally_routed(&self, network: NetworkId) -> bool {
        self.networks.get(&network).is_some_and(|it| !it.internal)
    }

    /// Whether Traefik labels are served by the built-in reverse proxy or by a Traefik service.
    pub fn traefik_labels(&self) -> TraefikLabelOwner {
        let runs = self.services_with(SpecFeature::Traefik).any(|(it, _)| self.runs_traefik(it));
        if runs { TraefikLabelOwner::TraefikService } else { TraefikLabelOwner::BuiltInProxy }
    }

    /// Whether a service runs a Traefik that an admin deployed. If so, that Traefik serves all Traefik labels instead of
    /// the built-in reverse proxy.
    pub fn runs_traefik(&self, service: &Service) -> bool {
        let version = self.spec(service.id, service.current).filter(|_| !service.removing);
        version.is_some_and(|it| {
            it.route_claims.author.is_admin()
                && !it.spec.is_one_off()
                && TraefikLabelOwner::runs_traefik(&it.spec, service.replicas(&it.spec))
        })
    }

    pub fn spec(&self, service: ServiceId, number: VersionNumber) -> Option<&Arc<SpecVersion>> {
        self.specs.get(&(service, number))
    }

    /// The services that users created, except those that are being removed and those that only represent a standalone
    /// container or a one-off task.
    pub fn user_services(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.services.values().filter(|service| {
            let is_internal = |spec: &Arc<ServiceSpec>| spec.is_internal();
            !service.removing && !self.current_spec(service).is_some_and(is_internal)
        })
    }

    /// The services that declare a dependency on the service with this name.
    pub fn dependents_of<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Arc<Service>> {
        self.user_services().filter(move |service| {
            self.current_spec(service).is_some_and(|spec| spec.dependencies().any(|it| it == name))
        })
    }

    pub fn current_spec(&self, service: &Service) -> Option<&Arc<ServiceSpec>> {
        self.spec(service.id, service.current).map(|version| &version.spec)
    }

    /// Whether a task's spec differs from its service's current spec in a way that requires replacing the task.
    pub fn is_outdated(&self, service: &Service, task: &Task) -> bool {
        if task.spec == service.current {
            return false;
        }
        let versions = (self.spec(service.id, task.spec), self.current_spec(service));
        let (Some(has), Some(wants)) = versions else { return true };
        let placement = wants.task_template.placement.as_ref();
        let node = task.node.and_then(|id| self.node(id));
        let qualifies =
            || node.is_some_and(|node| placement.is_none_or(|placement| placement.allows(node)));
        task.is_outdated(service.current, TaskSpecDifference::between(&has.spec, wants), qualifies)
    }

    pub fn task(&self, id: TaskId) -> Option<&Arc<Task>> {
        self.tasks.get(&id)
    }

    /// The tasks of a service, in the order of their ids. Retained failures are omitted, so that no decision depends on them.
    pub fn tasks_of(&self, service: ServiceId) -> impl Iterator<Item = &Arc<Task>> {
        self.all_tasks_of(service).filter(|task| !task.is_retained)
    }

    /// The tasks of a service with its retained failures, for lists and logs.
    pub fn all_tasks_of(&self, service: ServiceId) -> impl Iterator<Item = &Arc<Task>> {
        let first = (service, TaskId::MIN);
        let last = (service, TaskId::MAX);
        self.tasks_by_service.range(first..=last).map(|(_, task)| task)
    }

    /// The tasks on a node, in the order of their ids.
    pub fn tasks_on(&self, node: NodeId) -> impl Iterator<Item = &Arc<Task>> {
        let first = (node, TaskId::MIN);
        let last = (node, TaskId::MAX);
        self.tasks_by_node.range(first..=last).map(|(_, task)| task)
    }

    /// The sum of the resources that the unfinished tasks on a node reserve.
    pub fn reserved_on(&self, node: NodeId) -> ResourceRequests {
        let mut sum = ResourceRequests::default();
        let tasks = self.tasks_on(node).filter(|task| task.may_run());
        for version in tasks.filter_map(|task| self.spec(task.service, task.spec)) {
            sum.add(&ResourceRequests::of(&version.spec));
        }
        sum
    }

    pub fn nodes_in(&self, network: NetworkId) -> impl Iterator<Item = &Arc<NetworkNode>> {
        let first = (network, NodeId::MIN);
        let last = (network, NodeId::MAX);
        self.network_nodes.range(first..=last).map(|(_, part)| part)
    }
}
