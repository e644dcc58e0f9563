//! The ports that services publish, and conflicts between services over them.

use std::sync::Arc;

use swarm_domain::service::{PortConfig, PublishMode, VersionNumber};
use swarm_domain::{Service, ServiceId, ServiceSpec, SpecVersion};

use crate::{State, Table};

/// A port number with a service that may hold it: by a version of its spec, or by allocation (`None`).
type PortHolderKey = (u16, ServiceId, Option<VersionNumber>);

/// An index of the services by the numbers of the ports that they may hold.
#[derive(Clone, Debug, Default)]
pub(crate) struct PortHolderIndex(Table<PortHolderKey, ()>);

impl PortHolderIndex {
    /// Replaces the entries for the ports that were allocated to a service.
    pub(crate) fn replace_service(&mut self, old: Option<&Service>, new: Option<&Service>) {
        let keys = |service: &Service| {
            service.ports.iter().map(|it| (it.published_port, service.id, None)).collect()
        };
        self.replace(&old.map_or_else(Vec::new, keys), &new.map_or_else(Vec::new, keys));
    }

    pub(crate) fn replace_version(&mut self, old: Option<&SpecVersion>, new: Option<&SpecVersion>) {
        let keys = |version: &SpecVersion| {
            let key = |it: &PortConfig| (it.published_port, version.service, Some(version.number));
            numbered(&version.spec).map(key).collect()
        };
        self.replace(&old.map_or_else(Vec::new, keys), &new.map_or_else(Vec::new, keys));
    }

    fn replace(&mut self, old: &[PortHolderKey], new: &[PortHolderKey]) {
        if old != new {
            old.iter().for_each(|key| drop(self.0.remove(key)));
            new.iter().for_each(|key| drop(self.0.insert(*key, Arc::new(()))));
        }
    }

    fn services(&self, number: u16) -> impl Iterator<Item = ServiceId> {
        let first = (number, ServiceId::MIN, None);
        let last = (number, ServiceId::MAX, Some(VersionNumber::MAX));
        self.0.range(first..=last).map(|((_, service, _), _)| *service)
    }
}

/// The published ports that a spec sets by number.
fn numbered(spec: &ServiceSpec) -> impl Iterator<Item = &PortConfig> + Clone {
    let asked = spec.endpoint_spec.iter().flat_map(|endpoint| &endpoint.ports);
    asked.filter(|port| port.published_port != 0)
}

/// The published ports that a service holds: those that its spec sets by number, and those that were allocated for it.
fn held<'a>(
    service: &'a Service,
    spec: &'a ServiceSpec,
) -> impl Iterator<Item = &'a PortConfig> + Clone {
    numbered(spec).chain(&service.ports)
}

/// Whether two services' published ports conflict. Host-mode ports do not conflict here, because the scheduler places
/// such tasks on different nodes.
fn conflicts(one: &PortConfig, other: &PortConfig) -> bool {
    let on_every_node = [one, other].iter().any(|port| port.publish_mode == PublishMode::Ingress);
    let same_address =
        one.host_ip.is_none() || other.host_ip.is_none() || one.host_ip == other.host_ip;
    on_every_node
        && same_address
        && (one.published_port, one.protocol) == (other.published_port, other.protocol)
}

impl State {
    /// Checks that no other service, except those being removed, holds one of these ports.
    pub fn ports_are_free<'a>(
        &self,
        service: ServiceId,
        ports: impl Iterator<Item = &'a PortConfig>,
    ) -> Result<(), String> {
        for port in ports {
            if let Some((other, theirs)) = self.conflicts_with(port).find(|it| it.0.id != service) {
                return Err(conflict_message(port, theirs, other));
            }
        }
        Ok(())
    }

    /// Returns a service that publishes this TCP port on the nodes.
    pub fn service_at_port(&self, number: u16) -> Option<&Service> {
        let port = PortConfig { published_port: number, ..PortConfig::default() };
        self.conflicts_with(&port).map(|(service, _)| service).next()
    }

    fn conflicts_with<'a>(
        &'a self,
        port: &PortConfig,
    ) -> impl Iterator<Item = (&'a Service, &'a PortConfig)> {
        let services =
            self.port_holders.services(port.published_port).filter_map(|id| self.service(id));
        let specs = services
            .filter(|it| !it.removing)
            .filter_map(|it| Some((&**it, self.current_spec(it)?)));
        let all =
            specs.flat_map(|(service, spec)| held(service, spec).map(move |it| (service, it)));
        all.filter(move |(_, theirs)| conflicts(port, theirs))
    }

    /// Checks that no other service holds any of the ports that this service would hold with the given spec.
    pub fn ports_of_are_free(&self, service: &Service, spec: &ServiceSpec) -> Result<(), String> {
        self.ports_are_free(service.id, held(service, spec))
    }
}

fn conflict_message(port: &PortConfig, theirs: &PortConfig, owner: &Service) -> String {
    let kind = match theirs.publish_mode {
        PublishMode::Ingress => "an ingress port",
        PublishMode::Host => "a host-published port",
    };
    format!(
        "port '{}' is already in use by service '{}' ({}) as {kind}",
        port.published_port, owner.name, owner.id
    )
}
