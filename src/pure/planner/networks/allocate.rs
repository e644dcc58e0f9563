//! Allocates addresses: every node's gateway in the default network, the virtual IPs of services, and the addresses of
//! tasks.
//!
//! Tasks on the host's network (or none) get no address. In other networks than the default one a
//! node gets its gateway with its first task there (`gateways`), so one address is reserved for
//! each waiting task that may go to a node without a gateway.

use std::collections::BTreeMap;
use std::net::IpAddr;

use swarm_domain::service::EndpointMode;
use swarm_domain::task::TaskAddress;
use swarm_domain::{Meta, NetworkId, NetworkNode, NodeId, TaskState};

use super::addresses::{free_count, next};
use crate::pass::PlanningPass;
use crate::schedule::ReservedResources;
use crate::service_plan::{PlannedTask, ServicePlan};

/// The number of tasks per network that have an address and no node yet.
pub(crate) type WaitingTaskCounts = BTreeMap<NetworkId, u64>;

pub(crate) fn decide(pass: &mut PlanningPass<'_>, plans: &mut [ServicePlan]) {
    allocate_default_gateways(pass);
    if plans.iter().flat_map(|plan| &plan.members).any(PlannedTask::is_unplaced) {
        pass.usage = Some(ReservedResources::new(pass, plans));
    }
    let mut waiting = waiting(pass, plans);
    for plan in plans {
        let blocked_reason =
            virtual_ips(pass, plan, &waiting).err().or_else(|| plan.blocked_reason.clone());
        for index in 0..plan.members.len() {
            let member = &plan.members[index];
            if member.is_live() && member.summary.state == TaskState::New {
                match &blocked_reason {
                    Some(why) => record_allocation_error(pass, plan, index, why.clone()),
                    None => allocate_task_addresses(pass, plan, index, &mut waiting),
                }
            }
        }
    }
    count_free_addresses(pass, &waiting);
}

/// Counts the free IP addresses of the networks that have pending tasks. Recently released addresses may not be reused
/// yet, so this must be called while the planner still holds the set of those addresses.
fn count_free_addresses(pass: &mut PlanningPass<'_>, waiting: &WaitingTaskCounts) {
    let default = pass.default_network();
    for network in waiting.keys().filter(|network| Some(**network) != default) {
        free_count(pass, *network);
    }
}

/// The number of tasks per network that have an address and no node yet.
pub(crate) fn waiting(pass: &PlanningPass<'_>, plans: &[ServicePlan]) -> WaitingTaskCounts {
    let members = plans.iter().flat_map(|plan| &plan.members);
    let mut waiting = WaitingTaskCounts::new();
    // In the default network, every node has its gateway.
    if pass.has_one_network() {
        return waiting;
    }
    for member in members.filter(|it| it.is_unplaced()) {
        for it in &member.task.addresses {
            *waiting.entry(it.network).or_default() += 1;
        }
    }
    waiting
}

/// Allocates a gateway address for every node in the default network, and frees those of removed nodes.
fn allocate_default_gateways(pass: &mut PlanningPass<'_>) {
    let Some(network) = pass.default_network() else { return };
    // The keys name the nodes, so that the gateway objects need not be read.
    let [first, last] = [(network, NodeId::MIN), (network, NodeId::MAX)];
    let mut parts = pass.view.network_nodes.range(first..=last).peekable();
    let (mut lacking, mut gone) = (Vec::new(), Vec::new());
    for node in pass.nodes.ids() {
        while let Some(part) = parts.next_if(|((_, of), _)| *of < node) {
            gone.push(part);
        }
        if parts.next_if(|((_, of), _)| *of == node).is_none() {
            lacking.push(node);
        }
    }
    for (_, part) in gone.into_iter().chain(parts) {
        pass.deleted_gateways.insert((network, part.node), part.meta.revision);
    }
    for node in lacking {
        if !pass.new_gateways.contains_key(&(network, node))
            && let Some(gateway) = next(pass, network)
        {
            let part = NetworkNode { network, node, meta: Meta::default(), gateway };
            pass.new_gateways.insert((network, node), part);
        }
    }
}

/// Whether a network has a free IP address for one more task or service. Some addresses are reserved first as gateways
/// for the nodes that may receive the unscheduled tasks, and `more` additional tasks.
fn has_room(
    pass: &mut PlanningPass<'_>,
    id: NetworkId,
    waiting: &WaitingTaskCounts,
    more: u64,
) -> bool {
    if pass.default_network() == Some(id) {
        return true;
    }
    let waiting = waiting.get(&id).copied().unwrap_or_default() + more;
    // This runs for each new task, so nodes are counted only where addresses are scarce.
    let left = free_count(pass, id);
    if left > waiting {
        return true;
    }
    let [first, last] = [(id, NodeId::MIN), (id, NodeId::MAX)];
    let found = pass.new_gateways.range(first..=last).count();
    let parts = pass.view.nodes_in(id).count() + found;
    let lacking = u64::try_from(pass.nodes.len().saturating_sub(parts)).unwrap_or(u64::MAX);
    let fits = left > waiting.min(lacking);
    pass.allocator.try_again |= !fits && left > 0;
    fits
}

fn virtual_ips(
    pass: &mut PlanningPass<'_>,
    plan: &mut ServicePlan,
    waiting: &WaitingTaskCounts,
) -> Result<(), String> {
    // A service that is being removed keeps its virtual IP until its tasks have stopped, so that clients with the old
    // address reach no other service.
    if plan.service.removing {
        return Ok(());
    }
    let facts = plan.facts(pass, plan.service.current);
    let networks = match facts.demand.spec.endpoint_mode() {
        EndpointMode::Vip => &facts.demand.networks[..],
        EndpointMode::Dnsrr => &[],
    };
    let known = &plan.service.virtual_ips;
    if known.iter().map(|it| it.network).eq(networks.iter().copied()) {
        return Ok(());
    }
    let (mut all, mut outcome) = (Vec::with_capacity(networks.len()), Ok(()));
    for network in networks {
        if let Some(known) = plan.service.virtual_ips.iter().find(|it| it.network == *network) {
            all.push(*known);
            continue;
        }
        let found = has_room(pass, *network, waiting, 0).then(|| next(pass, *network)).flatten();
        match found {
            Some(addr) => all.push(TaskAddress { network: *network, addr: IpAddr::V4(addr) }),
            None => outcome = Err(no_address(pass, *network)),
        }
    }
    if all != plan.service.virtual_ips {
        plan.edit_service(|service| service.virtual_ips = all);
    }
    outcome
}

/// Allocates an IP address for a new task in each of its networks, that of its primary network first. If one allocation fails,
/// the task gets no addresses.
fn allocate_task_addresses(
    pass: &mut PlanningPass<'_>,
    plan: &mut ServicePlan,
    index: usize,
    waiting: &mut WaitingTaskCounts,
) {
    let facts = plan.facts(pass, plan.members[index].summary.version);
    if let Some(gone) = facts.demand.spec.cluster_networks().find(|it| !pass.view.has_network(it)) {
        record_allocation_error(pass, plan, index, format!("network {gone} not found"));
        return;
    }
    let mut addresses = Vec::with_capacity(facts.demand.networks.len());
    for network in &facts.demand.networks {
        let found = has_room(pass, *network, waiting, 1).then(|| next(pass, *network)).flatten();
        let Some(addr) = found else {
            let text = no_address(pass, *network);
            record_allocation_error(pass, plan, index, text);
            return;
        };
        addresses.push(TaskAddress { network: *network, addr: IpAddr::V4(addr) });
    }
    if addresses.len() > 1
        && let Some(primary) = pass.view.primary_network(&facts.demand.spec)
        && let Some(at) = addresses.iter().position(|it| it.network == primary)
    {
        addresses[..=at].rotate_right(1);
    }
    let default = pass.default_network();
    for network in facts.demand.networks.iter().filter(|it| Some(**it) != default) {
        *waiting.entry(*network).or_default() += 1;
    }
    let now = pass.now;
    plan.edit(pass, index, |task| {
        task.addresses = addresses;
        task.status.state = TaskState::Pending;
        task.status.at = now;
        "pending task scheduling".clone_into(&mut task.status.message);
        task.status.error.clear();
    });
}

/// The message for a task or service that gets no address in a network.
pub(crate) fn no_address(pass: &PlanningPass<'_>, network: NetworkId) -> String {
    pass.view.networks.get(&network).map_or_else(
        || format!("network {network} not found"),
        |it| {
            let range = it.range();
            format!("no address is left in network {} ({range}): every one is taken", it.name)
        },
    )
}

/// Writes the reason why a task has no address into its status, if the reason has changed.
fn record_allocation_error(
    pass: &mut PlanningPass<'_>,
    plan: &mut ServicePlan,
    index: usize,
    text: String,
) {
    if let Some(until) = pass.usage.as_ref().and_then(|usage| usage.quarantined_until) {
        pass.wake(until, plan.key());
    }
    if plan.members[index].task.status.error != text {
        plan.edit(pass, index, |task| task.status.error = text);
    }
}
