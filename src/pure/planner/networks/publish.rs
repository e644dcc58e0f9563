//! Allocates port numbers for ingress ports, which are published on every node.
//!
//! A port number that the user sets is free, or else the service would have been rejected (`state/network/ports`). A port without
//! a number gets a free one, the same for all protocols of one container port, and keeps it.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use swarm_domain::service::{PortConfig, Protocol};
use swarm_domain::{Service, ServiceId, ServiceSpec};

use crate::pass::PlanningPass;
use crate::service_plan::ServicePlan;

/// The range from which a published port is allocated if the service spec gives no port number; the same as in Docker.
const DYNAMIC_PORT_RANGE: RangeInclusive<u16> = 30_000..=32_767;

pub(crate) fn decide(pass: &mut PlanningPass<'_>, plans: &mut [ServicePlan]) {
    let mut taken = None;
    for index in 0..plans.len() {
        if is_allocated(&plans[index].service, &plans[index].spec) {
            continue;
        }
        // The ports of a service that is being removed are free for other services.
        if plans[index].service.removing {
            plans[index].edit_service(|service| service.ports.clear());
            taken = None;
            continue;
        }
        let id = plans[index].service.id;
        let taken = taken.get_or_insert_with(|| PublishedPorts::new(pass, plans));
        let plan = &mut plans[index];
        taken.release(id);
        let ports = allocate_ports(plan, taken);
        if ports.len() < plan.spec.ingress_ports().count() {
            let (first, last) = (DYNAMIC_PORT_RANGE.start(), DYNAMIC_PORT_RANGE.end());
            let text = format!("no port from {first} to {last} is left to publish");
            plan.blocked_reason = Some(text);
        }
        taken.hold(id, ports.iter().chain(plan.spec.host_ports()));
        if ports != plan.service.ports {
            plan.edit_service(|service| service.ports = ports);
        }
    }
}

/// Whether the service's allocated ports match its spec exactly.
pub(crate) fn is_allocated(service: &Service, spec: &ServiceSpec) -> bool {
    if service.removing {
        return service.ports.is_empty();
    }
    let mut found = service.ports.iter();
    let matches = |port: &PortConfig| found.next().is_some_and(|found| port.is_answered_by(found));
    spec.ingress_ports().all(matches) && found.next().is_none()
}

/// The ports that a service publishes, each with a number, in the order of the spec.
fn allocate_ports(plan: &ServicePlan, taken: &PublishedPorts) -> Vec<PortConfig> {
    let mut ports: Vec<PortConfig> = Vec::new();
    for requested in plan.spec.ingress_ports() {
        let known = plan.service.ports.iter().find(|found| requested.is_answered_by(found));
        let number = match (requested.published_port, known) {
            (0, Some(known)) => Some(known.published_port),
            (0, None) => choose_number(plan, requested, &ports, taken),
            (named, _) => Some(named),
        };
        ports.extend(
            number.map(|published_port| PortConfig { published_port, ..requested.clone() }),
        );
    }
    ports
}

/// Chooses the published port number for a service port that has none in the spec. If the same container port is already
/// published with another protocol (such as TCP and UDP), that number is reused. Otherwise a number is chosen that is
/// free for all of the container port's protocols.
fn choose_number(
    plan: &ServicePlan,
    requested: &PortConfig,
    ports: &[PortConfig],
    taken: &PublishedPorts,
) -> Option<u16> {
    let is_alike = |other: &&PortConfig| {
        other.target_port == requested.target_port && other.host_ip == requested.host_ip
    };
    let own = |protocol, number| {
        let named = plan.spec.ingress_ports().chain(plan.spec.host_ports()).chain(ports);
        named.into_iter().any(|port| (port.protocol, port.published_port) == (protocol, number))
    };
    let is_free = |protocol, number| !taken.has(protocol, number) && !own(protocol, number);
    let known = ports.iter().chain(&plan.service.ports).filter(is_alike);
    let same =
        known.map(|port| port.published_port).find(|number| is_free(requested.protocol, *number));
    let unnamed = || plan.spec.ingress_ports().filter(is_alike).filter(|it| it.published_port == 0);
    same.or_else(|| {
        DYNAMIC_PORT_RANGE
            .clone()
            .find(|number| unnamed().all(|port| is_free(port.protocol, *number)))
    })
}

/// The published ports that are in use, each with the service that publishes it.
struct PublishedPorts(BTreeSet<(Protocol, u16, ServiceId)>);

impl PublishedPorts {
    fn new(pass: &PlanningPass<'_>, plans: &[ServicePlan]) -> Self {
        let mut taken = Self(BTreeSet::new());
        let loaded: BTreeSet<_> = plans.iter().map(|plan| plan.service.id).collect();
        let others = pass.view.services.values().filter(|service| !loaded.contains(&service.id));
        let others = others.filter_map(|it| Some((it, pass.view.current_spec(it)?)));
        let all = others.chain(plans.iter().map(|plan| (&plan.service, &plan.spec)));
        for (service, spec) in all.filter(|(service, _)| !service.removing) {
            let named = spec.endpoint_spec.iter().flat_map(|endpoint| &endpoint.ports);
            taken.hold(service.id, named.filter(|port| port.published_port != 0));
            taken.hold(service.id, &service.ports);
        }
        taken
    }

    fn hold<'a>(&mut self, service: ServiceId, ports: impl IntoIterator<Item = &'a PortConfig>) {
        let keys = ports.into_iter().map(|port| (port.protocol, port.published_port, service));
        self.0.extend(keys);
    }

    fn release(&mut self, service: ServiceId) {
        self.0.retain(|(_, _, owner)| *owner != service);
    }

    fn has(&self, protocol: Protocol, number: u16) -> bool {
        let ends = [ServiceId::MIN, ServiceId::MAX];
        let [first, last] = ends.map(|id| (protocol, number, id));
        self.0.range(first..=last).next().is_some()
    }
}
