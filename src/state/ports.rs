//! The ports that services publish, and conflicts between services over them.

use swarm_domain::service::{PortConfig, PublishMode};
use swarm_domain::{Service, ServiceId, ServiceSpec};

use super::State;

/// The published ports that a service holds: those that its spec sets by number, and those that were allocated for it.
fn held<'a>(
    service: &'a Service,
    spec: &'a ServiceSpec,
) -> impl Iterator<Item = &'a PortConfig> + Clone {
    let asked = spec.endpoint_spec.iter().flat_map(|endpoint| &endpoint.ports);
    asked.filter(|port| port.published_port != 0).chain(&service.ports)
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
    ///
    /// # Errors
    /// Docker's message, with the port and the service that holds it.
    pub fn ports_are_free<'a>(
        &self,
        service: ServiceId,
        ports: impl Iterator<Item = &'a PortConfig>,
    ) -> Result<(), String> {
        let ports: Vec<_> = ports.collect();
        if ports.is_empty() {
            return Ok(());
        }
        for (other, theirs) in self.ports_held().filter(|(other, _)| other.id != service) {
            if let Some(port) = ports.iter().find(|port| conflicts(port, theirs)) {
                return Err(conflict_message(port, theirs, other));
            }
        }
        Ok(())
    }

    /// Returns a service that publishes this TCP port on the nodes.
    #[must_use]
    pub fn service_at_port(&self, number: u16) -> Option<&Service> {
        let port = PortConfig { published_port: number, ..PortConfig::default() };
        self.ports_held().find(|(_, theirs)| conflicts(&port, theirs)).map(|(service, _)| service)
    }

    fn ports_held(&self) -> impl Iterator<Item = (&Service, &PortConfig)> {
        let services = self.services.values().filter(|it| !it.removing);
        let specs = services.filter_map(|it| Some((&**it, self.current_spec(it)?)));
        specs.flat_map(|(service, spec)| held(service, spec).map(move |port| (service, port)))
    }

    /// Checks that no other service holds any of the ports that this service would hold with the given spec.
    ///
    /// # Errors
    /// As [`Self::ports_are_free`].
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
