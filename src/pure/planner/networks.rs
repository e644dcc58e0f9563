//! Deletes removed networks when the last task and the last service have left them.

pub(crate) mod addresses;
pub(crate) mod allocate;
pub(crate) mod gateways;
pub(crate) mod publish;

use std::collections::BTreeSet;

use swarm_domain::{Network, ServiceId, TaskId};
use swarm_state::IpAddressOwner;

use super::pass::PlanningPass;
use super::service_plan::ServicePlan;

pub(super) fn decide(pass: &mut PlanningPass<'_>, plans: &[ServicePlan]) {
    let view = pass.view;
    let mut left = None;
    for network in view.networks.values().filter(|network| network.removing) {
        let left = left.get_or_insert_with(|| FormerIpAddressOwners::new(pass, plans));
        if !is_empty(pass, plans, network, left) {
            continue;
        }
        for part in view.nodes_in(network.id) {
            pass.deleted_gateways.insert((network.id, part.node), part.meta.revision);
        }
        pass.deleted_networks.push((network.id, network.meta.revision));
    }
}

/// The tasks and services that release their IP addresses in this planning pass.
struct FormerIpAddressOwners {
    tasks: BTreeSet<TaskId>,
    services: BTreeSet<ServiceId>,
}

impl FormerIpAddressOwners {
    fn new(pass: &PlanningPass<'_>, plans: &[ServicePlan]) -> Self {
        let members = plans.iter().flat_map(|plan| &plan.members);
        let ended = members.filter(|it| it.deleted || it.task.status.state.is_terminal());
        Self {
            tasks: ended.map(|it| it.task.id).collect(),
            services: pass.deleted_services.iter().map(|(id, _)| *id).collect(),
        }
    }
}

fn is_empty(
    pass: &PlanningPass<'_>,
    plans: &[ServicePlan],
    network: &Network,
    left: &FormerIpAddressOwners,
) -> bool {
    let has_released = |id| {
        let plan = plans.iter().find(|plan| plan.service.id == id);
        plan.is_some_and(|plan| plan.service.virtual_ips.iter().all(|it| it.network != network.id))
    };
    pass.view.addresses_taken(network.id).all(|(_, owner)| match owner {
        IpAddressOwner::Gateway(_) => true,
        IpAddressOwner::Task(id) => left.tasks.contains(&id),
        IpAddressOwner::Service(id) => left.services.contains(&id) || has_released(id),
    })
}
