//! Derives the reverse proxy's route table and certificate inventory from the state.

use std::sync::Arc;

use swarm_domain::certificate::CertificateInventory;
use swarm_domain::route::{RouteTable, dashboard};
use swarm_domain::service::{PortConfig, Protocol};
use swarm_domain::{Labels, ServiceId};

use crate::State;
use crate::spec_index::SpecFeature;

/// The port on which CAs validate HTTP-01 challenges.
const CHALLENGE_PORT: u16 = 80;

impl State {
    /// The route table that the reverse proxies serve.
    pub fn routes(&self) -> RouteTable {
        let traefik = self.traefik_labels();
        let routed = self.services_with(SpecFeature::Routes);
        let routed =
            routed.filter(|(service, version)| !service.removing && !version.spec.is_internal());
        let labelled = routed.filter_map(|(service, version)| {
            let spec = &version.spec;
            self.resolve_canary(spec).ok()?;
            self.proxy_network(spec, traefik)?;
            let ports = service.published(spec).into_iter();
            let ports = ports.filter(|port| port.protocol == Protocol::Tcp);
            let ports: Vec<u16> = ports.map(|port| port.target_port).collect();
            Some((&service.name, self.route_table_labels(version, traefik), ports))
        });
        let labelled: Vec<_> = labelled.collect();
        let services = labelled.iter();
        let services = services.map(|(name, labels, ports)| (name.as_str(), labels, ports.clone()));
        let dashboard = self.dashboard_labels();
        let dashboard = dashboard.iter().map(|it| (dashboard::DASHBOARD_SERVICE, it, Vec::new()));
        RouteTable::of(services.chain(dashboard), true)
    }

    /// The host name at which the dashboard is published; `None` if it is not.
    pub fn dashboard_host(&self) -> Option<&str> {
        self.cluster.as_ref()?.spec.dashboard_host.as_deref()
    }

    /// The routing labels that stand for the published dashboard in route tables.
    pub(crate) fn dashboard_labels(&self) -> Option<Labels> {
        self.dashboard_host().map(dashboard::labels)
    }

    /// The reverse proxy's certificates and their ACME orders.
    pub fn certificates(&self) -> CertificateInventory {
        let acme = self.cluster.as_ref().and_then(|cluster| cluster.spec.acme.clone());
        let port = PortConfig { published_port: CHALLENGE_PORT, ..PortConfig::default() };
        let taken = self.ports_are_free(ServiceId::default(), std::iter::once(&port)).err();
        let taken = taken.or_else(|| self.port_conflicts(&format!("{CHALLENGE_PORT}/tcp")));
        let obstacle = taken.map(|text| {
            format!(
                "the HTTP-01 challenge needs port {CHALLENGE_PORT}, which the reverse proxy \
                 cannot use: {text}"
            )
        });
        let secrets = self.secrets.values().map(Arc::as_ref);
        CertificateInventory::read(acme.unwrap_or_default(), obstacle, secrets)
    }

    /// Describes the nodes on which another program occupies a port; `None` if there are none.
    fn port_conflicts(&self, port: &str) -> Option<String> {
        let nodes = self.nodes.values().filter_map(|node| node.description.as_ref());
        let nodes = nodes.filter(|node| node.taken_ports.values().any(|it| it.contains(port)));
        let names: Vec<_> = nodes.map(|node| node.hostname.as_str()).collect();
        (!names.is_empty())
            .then(|| format!("another program is using the port on {}", names.join(", ")))
    }
}
