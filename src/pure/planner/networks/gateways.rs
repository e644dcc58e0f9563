//! Manages the nodes' gateways in networks other than the default one. A node needs a gateway if it has tasks in the
//! network. The ingress nodes need one in every ingress network, that is, a network through which published ports or the
//! reverse proxy's routes reach tasks.
//!
//! A gateway is kept for the address quarantine period after the last task of its network on the node has ended, so that
//! a returning task finds its bridge unchanged.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::cluster::ingress::IngressNodes;
use swarm_domain::route::TraefikLabelOwner;
use swarm_domain::{Meta, NetworkId, NetworkNode, NodeId, TaskId, TaskState};
use swarm_state::network::ingress::has_protected_ports;
use swarm_state::{ObjectKey, View};

use super::addresses::{free_count, next};
use super::allocate;
use crate::pass::PlanningPass;
use crate::pass::service_index::service_ingress_networks;
use crate::service_plan::ServicePlan;

/// Identifies a node's gateway IP address in an overlay network, by network ID and node ID.
type GatewayKey = (NetworkId, NodeId);

/// The nodes that join an ingress network without having a task in it.
#[derive(Default)]
struct IngressMembers<'a> {
    nodes: IngressNodes,
    plans: &'a [ServicePlan],
    /// The networks of services with protected ports.
    protected: OnceCell<BTreeSet<NetworkId>>,
}

impl<'a> IngressMembers<'a> {
    fn new(view: &View, plans: &'a [ServicePlan]) -> Self {
        Self { nodes: view.ingress_nodes(), plans, protected: OnceCell::new() }
    }

    fn has_all_nodes(&self, view: &View, network: NetworkId) -> bool {
        let protected = || {
            let planned: BTreeSet<_> = self.plans.iter().map(|plan| plan.service.id).collect();
            let published = view.services.values().filter(|it| !it.ports.is_empty());
            let others = published.filter(|it| !planned.contains(&it.id));
            let others = others.filter_map(|it| Some((&**it, &**view.current_spec(it)?)));
            let all = others.chain(self.plans.iter().map(|plan| (&*plan.service, &*plan.spec)));
            let protected = all.filter(|(service, spec)| has_protected_ports(service, spec));
            protected.filter_map(|(service, _)| view.ingress_network(service)).collect()
        };
        !self.nodes.is_restricted() || self.protected.get_or_init(protected).contains(&network)
    }
}

/// Allocates per-node gateway IP addresses in overlay networks. Nodes that have just received tasks come first, using the
/// addresses that were reserved for them. Then the ingress nodes get gateways in the ingress networks.
pub(crate) fn allocate_gateways(pass: &mut PlanningPass<'_>, plans: &mut [ServicePlan]) {
    if pass.has_one_network() {
        return;
    }
    let mut exhausted = BTreeSet::new();
    let missing: BTreeSet<_> = occupied(pass, plans).filter(|it| !has_gateway(pass, *it)).collect();
    for gateway_key in missing {
        ensure_gateway(pass, gateway_key);
        if !has_gateway(pass, gateway_key) {
            exhausted.insert(gateway_key);
        }
    }
    if !exhausted.is_empty() {
        undo_placements(pass, plans, &exhausted);
    }
    let ingress = ingress_networks(pass, plans);
    allocate_ingress_gateways(pass, plans, &ingress);
}

pub(crate) fn decide(pass: &mut PlanningPass<'_>, plans: &[ServicePlan]) {
    if pass.has_one_network() {
        return;
    }
    let ingress = ingress_networks(pass, plans);
    let candidates = removal_candidates(pass, plans, &ingress);
    if candidates.is_empty() {
        return;
    }
    let mut found = NetworkGatewayUsage {
        ingress,
        members: IngressMembers::new(pass.view, plans),
        occupied: occupied(pass, plans).filter(|it| candidates.contains(it)).collect(),
        ..NetworkGatewayUsage::default()
    };
    for member in plans.iter().flat_map(|plan| &plan.members).filter(|it| it.deleted) {
        found.gone.insert(member.task.id);
    }
    for gateway_key in candidates {
        let part = pass.view.network_nodes.get(&gateway_key).map(|part| part.meta.revision);
        if let Some(revision) = part.filter(|_| !found.needs(pass, gateway_key)) {
            pass.deleted_gateways.insert(gateway_key, revision);
        }
    }
}

/// Undoes this planning pass's placement of tasks on nodes that got no gateway address. The tasks become pending again.
fn undo_placements(
    pass: &mut PlanningPass<'_>,
    plans: &mut [ServicePlan],
    exhausted: &BTreeSet<GatewayKey>,
) {
    for plan in plans {
        for index in 0..plan.members.len() {
            let task = &plan.members[index].task;
            let stored = pass.view.task(task.id);
            let Some(node) = task.node.filter(|_| stored.is_none_or(|it| it.node.is_none())) else {
                continue;
            };
            let Some(at) = task.addresses.iter().find(|it| exhausted.contains(&(it.network, node)))
            else {
                continue;
            };
            let text = allocate::no_address(pass, at.network);
            let before = stored.filter(|it| it.status.state == TaskState::Pending).cloned();
            pass.allocator.try_again = true;
            plan.edit(pass, index, |task| {
                task.node = None;
                task.status.state = TaskState::Pending;
                "pending task scheduling".clone_into(&mut task.status.message);
                if let Some(before) = before {
                    task.status.clone_from(&before.status);
                }
                task.status.error = text;
            });
        }
    }
}

/// Whether a node has a gateway IP address in an overlay network, or gets one in this run of the planner.
fn has_gateway(pass: &PlanningPass<'_>, gateway_key: GatewayKey) -> bool {
    pass.view.network_nodes.get(&gateway_key).is_some()
        || pass.new_gateways.contains_key(&gateway_key)
}

/// Returns those of `networks` that have no address left for another node's gateway.
pub(crate) fn exhausted_networks(
    pass: &mut PlanningPass<'_>,
    networks: &[NetworkId],
) -> Vec<NetworkId> {
    let default = pass.default_network();
    let own = networks.iter().copied().filter(|network| Some(*network) != default);
    own.filter(|network| free_count(pass, *network) == 0).collect()
}

/// Whether a node already has a gateway address in each of these networks, which have no free addresses left.
pub(crate) fn has_gateways_in(
    pass: &PlanningPass<'_>,
    exhausted: &[NetworkId],
    node: NodeId,
) -> bool {
    exhausted.iter().all(|network| has_gateway(pass, (*network, node)))
}

/// Returns each pair of network and node in which an unfinished task of the given services has an IP address. The default
/// network is left out.
fn occupied(pass: &PlanningPass<'_>, plans: &[ServicePlan]) -> impl Iterator<Item = GatewayKey> {
    let default = pass.default_network();
    let members = plans.iter().flat_map(|plan| &plan.members);
    let tasks = members.filter(|it| !it.deleted && !it.task.status.state.is_terminal());
    let gateway_keys = tasks.filter_map(|it| Some((it.task.node?, &it.task.addresses)));
    let gateway_keys =
        gateway_keys.flat_map(|(node, all)| all.iter().map(move |it| (it.network, node)));
    gateway_keys.filter(move |(network, _)| Some(*network) != default)
}

fn ensure_gateway(pass: &mut PlanningPass<'_>, (network, node): GatewayKey) {
    let gateway_key = (network, node);
    if has_gateway(pass, gateway_key) || pass.nodes.index_of(node).is_none() {
        return;
    }
    match next(pass, network) {
        Some(gateway) => {
            let part = NetworkNode { network, node, meta: Meta::default(), gateway };
            pass.new_gateways.insert(gateway_key, part);
        }
        None => pass.note(
            ObjectKey::NetworkNode(network, node),
            format!("no address is left in network {network} for node {node}"),
        ),
    }
}

/// The networks, except the default one, through which published ports and routes reach tasks.
fn ingress_networks(pass: &PlanningPass<'_>, plans: &[ServicePlan]) -> BTreeSet<NetworkId> {
    let mut networks =
        pass.cache.services.ingress_networks_except(plans.iter().map(|plan| plan.service.id));
    networks.extend(ingress_networks_of_plans(pass, plans));
    if let Some(default) = pass.default_network() {
        networks.remove(&default);
    }
    networks
}

/// Returns the networks through which published ports and routes reach the tasks of these services.
fn ingress_networks_of_plans<'p>(
    pass: &'p PlanningPass<'_>,
    plans: &'p [ServicePlan],
) -> impl Iterator<Item = NetworkId> + 'p {
    let traefik = pass.cache.services.traefik();
    plans
        .iter()
        .flat_map(move |it| service_ingress_networks(pass.view, traefik, &it.service, &it.spec))
}

/// Whether a service that runs Traefik may have been added or removed. Such a change switches the built-in reverse
/// proxy's handling of Traefik labels off or on for all services.
fn has_traefik_change(plans: &[ServicePlan]) -> bool {
    plans.iter().any(|it| TraefikLabelOwner::is_traefik(&it.spec.task_template.container_spec))
}

fn allocate_ingress_gateways(
    pass: &mut PlanningPass<'_>,
    plans: &[ServicePlan],
    ingress: &BTreeSet<NetworkId>,
) {
    let came =
        pass.new_gateways.keys().any(|(network, _)| Some(*network) == pass.default_network());
    let touched: BTreeSet<_> = ingress_networks_of_plans(pass, plans).collect();
    let is_full_scan = pass.is_full_pass || came || has_traefik_change(plans);
    let waiting = allocate::waiting(pass, plans);
    let (members, ingress_nodes) = (IngressMembers::new(pass.view, plans), OnceCell::new());
    for network in ingress {
        if !is_full_scan && !touched.contains(network) {
            continue;
        }
        let kept = waiting.get(network).copied().unwrap_or_default();
        let nodes: Vec<_> = if members.has_all_nodes(pass.view, *network) {
            pass.nodes.ids().collect()
        } else {
            let matching = pass.nodes.iter().filter(|node| members.nodes.contains(node));
            Vec::clone(ingress_nodes.get_or_init(|| matching.map(|node| node.id).collect()))
        };
        for node in nodes {
            let index = (*network, node);
            if has_gateway(pass, index) {
                continue;
            }
            if free_count(pass, *network) <= kept {
                let text = format!(
                    "no address is left in network {network} for node {node}: published ports \
                     are unavailable on that node"
                );
                pass.note(ObjectKey::NetworkNode(*network, node), text);
                break;
            }
            ensure_gateway(pass, index);
        }
    }
}

/// Returns the per-node gateway addresses that may no longer be needed.
fn removal_candidates(
    pass: &PlanningPass<'_>,
    plans: &[ServicePlan],
    ingress: &BTreeSet<NetworkId>,
) -> BTreeSet<GatewayKey> {
    let default = pass.default_network();
    let parts = pass.view.network_nodes.iter().map(|(gateway_key, _)| *gateway_key);
    let parts = parts.filter(|(network, _)| Some(*network) != default);
    if pass.is_full_pass || has_traefik_change(plans) {
        return parts.collect();
    }
    // Gateways on nodes where a task has ended or was deleted, …
    let members = plans.iter().flat_map(|plan| &plan.members);
    let ended = members.filter(|it| it.deleted || it.task.status.state.is_terminal());
    let ended = ended.filter_map(|it| Some((it.task.node?, &it.task.addresses)));
    let gateway_keys = ended.flat_map(|(node, all)| all.iter().map(move |it| (it.network, node)));
    let mut gateway_keys: BTreeSet<GatewayKey> =
        gateway_keys.filter(|(network, _)| Some(*network) != default).collect();
    // … in networks that no longer carry ingress traffic, and those of removed nodes.
    let before = plans.iter().filter_map(|plan| pass.view.service(plan.service.id));
    let before = before.filter_map(|service| Some((service, pass.view.current_spec(service)?)));
    let led = before.flat_map(|(service, spec)| {
        service_ingress_networks(pass.view, TraefikLabelOwner::BuiltInProxy, service, spec)
    });
    let led: BTreeSet<_> = led.filter(|network| !ingress.contains(network)).collect();
    let went: BTreeSet<_> = pass.deleted_gateways.keys().map(|(_, node)| *node).collect();
    if !led.is_empty() || !went.is_empty() {
        gateway_keys
            .extend(parts.filter(|(network, node)| led.contains(network) || went.contains(node)));
    }
    gateway_keys
}

/// The inputs for deciding whether a node still needs a gateway in a network.
#[derive(Default)]
struct NetworkGatewayUsage<'a> {
    ingress: BTreeSet<NetworkId>,
    members: IngressMembers<'a>,
    occupied: BTreeSet<GatewayKey>,
    gone: BTreeSet<TaskId>,
    /// The networks of each node's tasks, including tasks that ended within the address quarantine period.
    of_node: BTreeMap<NodeId, BTreeSet<NetworkId>>,
}

impl NetworkGatewayUsage<'_> {
    fn needs(&mut self, pass: &mut PlanningPass<'_>, (network, node): GatewayKey) -> bool {
        let Some(found) = pass.nodes.get(node) else { return false };
        let joins_for_ingress = self.ingress.contains(&network)
            && (self.members.nodes.contains(found)
                || self.members.has_all_nodes(pass.view, network));
        if joins_for_ingress || self.occupied.contains(&(network, node)) {
            return true;
        }
        let gone = &self.gone;
        let networks = self.of_node.entry(node).or_insert_with(|| networks_on(pass, node, gone));
        networks.contains(&network)
    }
}

fn networks_on(
    pass: &mut PlanningPass<'_>,
    node: NodeId,
    gone: &BTreeSet<TaskId>,
) -> BTreeSet<NetworkId> {
    let view = pass.view;
    let mut networks = BTreeSet::new();
    for task in view.tasks_on(node).filter(|task| !gone.contains(&task.id)) {
        let quarantine = pass.observed.timing.address_quarantine;
        let key = ObjectKey::Service(task.service);
        if !task.status.state.is_terminal() || !pass.elapsed(task.meta.updated_at, quarantine, key)
        {
            networks.extend(task.addresses.iter().map(|it| it.network));
        }
    }
    networks
}
