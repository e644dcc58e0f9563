//! Derives the reverse proxy's configuration from a node's assignments. This module does no I/O.

mod service_ports;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swarm_domain::certificate::{CERTIFICATE, StoredAcmeRecordKind};
use swarm_domain::collections::CollectMap as _;
use swarm_domain::network::endpoint::EndpointSet;
use swarm_domain::route::canary::{Canary, weights};
use swarm_domain::route::{ProxySpec, RouteTable, candidate_names};
use swarm_domain::service::Protocol;
use swarm_domain::{AssignmentSet, Config, NetworkId, NodeId, TaskId};

use self::service_ports::ServicePorts;
use super::protocol::{CertificatePem, ProxyCommand, ProxySettings, TaskEndpoint};

/// The complete configuration of the proxy process, derived from a node's assignments.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ProxyConfig {
    /// The input of the route table: the labels and ports of each service.
    labels: BTreeMap<String, LabelsAndPorts>,
    pub(super) routes: Arc<RouteTable>,
    /// The tasks of each service; `None` if the service is scaled to zero.
    tasks: BTreeMap<String, Option<Vec<TaskEndpoint>>>,
    service_ports: ServicePorts,
    /// Whether some of the service ports are no longer in the assignments.
    pub(super) has_obsolete_service_ports: bool,
    certificates: Vec<CertificatePem>,
    /// Whether the node is waiting for a manager to resend the TLS certificates, which the node lost when it rebooted.
    pub(super) are_certificates_pending: bool,
    challenges: BTreeMap<String, String>,
    pages: BTreeMap<String, String>,
    settings: ProxySettings,
}

/// A service's routing labels and the target ports of its published TCP ports.
type LabelsAndPorts = (swarm_domain::Labels, Vec<u16>);

impl ProxyConfig {
    /// Returns the configuration for a newer assignment set. `local` holds the health of this node's tasks; tasks that
    /// are unhealthy (`false`) there are left out.
    pub(super) fn next(
        &self,
        set: &AssignmentSet,
        node: NodeId,
        local: &BTreeMap<TaskId, bool>,
    ) -> Self {
        let mut next = Self { service_ports: service_ports::of(set, local), ..Self::default() };
        // A service in several networks is reached through its primary one, or else the first one that the node is in.
        let sets = set.endpoints.values().filter(|it| !it.routes.is_empty());
        let sets = sets.filter(|it| is_reachable(set, it.network, node));
        let (secondary, primary): (Vec<_>, Vec<_>) = sets.partition(|it| it.is_secondary);
        for it in primary.into_iter().chain(secondary) {
            if next.labels.contains_key(&it.name) {
                continue;
            }
            let mut labels = it.routes.clone();
            let settings = labels.remove(ProxySpec::LABEL);
            next.settings = settings.as_deref().map(read_settings).unwrap_or_default();
            let (tasks, is_off) =
                (serving_tasks(it, local), labels.remove(ProxySpec::OFF).is_some());
            next.labels.insert(it.name.clone(), (labels, tcp_ports(it)));
            next.tasks.insert(it.name.clone(), Some(tasks).filter(|it| !is_off || !it.is_empty()));
        }
        next.apply_canary_weights();
        next.routes = if next.labels == self.labels {
            Arc::clone(&self.routes)
        } else {
            let services = next.labels.iter();
            let services = services.map(|(name, (labels, ports))| (&**name, labels, ports.clone()));
            Arc::new(RouteTable::of(services, true))
        };
        for secret in set.secrets() {
            let text = || String::from_utf8_lossy(secret.data.expose()).into_owned();
            if secret.spec.labels.contains_key(CERTIFICATE) {
                next.certificates.push(CertificatePem { chain: text(), key: text() });
            } else if StoredAcmeRecordKind::of(secret) == Some(StoredAcmeRecordKind::Challenge) {
                let answers: Option<BTreeMap<String, String>> = serde_json::from_str(&text()).ok();
                next.challenges.extend(answers.unwrap_or_default());
            }
        }
        next.pages = next.pages(set);
        next
    }

    /// Returns the custom error pages that routes and proxy settings refer to, by the name of the Docker config that
    /// holds each page. If a reference omits the config's stack prefix, all configs that could match the name are
    /// included.
    fn pages(&self, set: &AssignmentSet) -> BTreeMap<String, String> {
        let of_routes =
            self.routes.routes.iter().filter_map(|it| Some((&*it.service, it.page.as_deref()?)));
        let usual = Some(("", &*self.settings.page)).filter(|(_, page)| !page.is_empty());
        let mut named = of_routes.chain(usual).peekable();
        if named.peek().is_none() {
            return BTreeMap::new();
        }
        let names: BTreeSet<String> =
            named.flat_map(|(service, page)| candidate_names(service, page)).collect();
        let configs = set.configs().filter(|it| names.contains(&it.spec.name));
        let text = |it: &Config| String::from_utf8_lossy(&it.data).into_owned();
        configs.map(|it| (it.spec.name.clone(), text(it))).collect_map()
    }

    /// Sets task weights so that traffic is split between services and their canaries.
    fn apply_canary_weights(&mut self) {
        let canary = |(name, (labels, _)): (&String, &LabelsAndPorts)| {
            Some((name.clone(), Canary::from_labels(labels)?))
        };
        let canaries: Vec<_> = self.labels.iter().filter_map(canary).collect();
        for (name, Canary { of, percent }) in canaries {
            let tasks = |service: &String| self.tasks.get(service)?.as_ref();
            let count = |service: &String| tasks(service).map_or(0, Vec::len);
            let (own, share) = weights(percent, count(&of), count(&name));
            for (service, weight) in [(of, own), (name, share)] {
                let tasks = self.tasks.get_mut(&service).into_iter().flatten().flatten();
                tasks.for_each(|task| task.weight = weight);
            }
        }
    }

    /// Keeps the service ports of an earlier configuration that this one lacks, because nftables still redirects to them.
    pub(super) fn keep_service_ports_of(&mut self, before: &Self) {
        for (name, port) in &before.service_ports {
            if !self.service_ports.contains_key(name) {
                self.service_ports.insert(name.clone(), port.clone());
                self.has_obsolete_service_ports = true;
            }
        }
    }

    /// Whether there is at least one route or one caller of a service to serve.
    pub(super) fn is_needed(&self) -> bool {
        !self.routes.routes.is_empty() || !self.service_ports.is_empty()
    }

    /// Returns the commands that change the proxy's configuration from the earlier configuration `before` to this one.
    /// Commands that set a service's tasks are ordered before the command that sets the routes to those tasks.
    pub(super) fn commands_since(&self, before: &Self) -> Vec<ProxyCommand> {
        let mut commands = Vec::new();
        for (service, tasks) in &self.tasks {
            if before.tasks.get(service) != Some(tasks) {
                let (service, tasks) = (service.clone(), tasks.clone());
                commands.push(ProxyCommand::Tasks { service, tasks });
            }
        }
        let service_ports = service_ports::changes(&before.service_ports, &self.service_ports);
        if !service_ports.is_empty() {
            commands.push(ProxyCommand::ServicePorts(service_ports));
        }
        if self.settings != before.settings {
            commands.push(ProxyCommand::Settings(self.settings.clone()));
        }
        if self.certificates != before.certificates {
            commands.push(ProxyCommand::Certificates(self.certificates.clone()));
        }
        if self.are_certificates_pending != before.are_certificates_pending {
            commands.push(ProxyCommand::CertificatesPending(self.are_certificates_pending));
        }
        if self.challenges != before.challenges {
            commands.push(ProxyCommand::Challenges(self.challenges.clone()));
        }
        if self.pages != before.pages {
            commands.push(ProxyCommand::Pages(self.pages.clone()));
        }
        if self.routes != before.routes {
            commands.push(ProxyCommand::Routes(RouteTable::clone(&self.routes)));
        }
        let gone = before.tasks.keys().filter(|service| !self.tasks.contains_key(*service));
        commands.extend(gone.map(|it| ProxyCommand::Tasks { service: it.clone(), tasks: None }));
        commands
    }

    /// Whether the proxy configuration contains a task, so that the task receives new requests.
    pub(super) fn has_task(&self, id: &str) -> bool {
        let backends = self.service_ports.values().flat_map(|port| &port.backends);
        let of_routes = self.tasks.values().flatten().flatten();
        of_routes.chain(backends.flat_map(|it| &it.tasks)).any(|task| task.id == id)
    }
}

fn read_settings(text: &str) -> ProxySettings {
    let spec: ProxySpec = serde_json::from_str(text).unwrap_or_default();
    let ProxySpec { trusted_proxies: trusted, proxy_protocol, access_log, page, .. } = spec;
    ProxySettings { trusted, proxy_protocol, access_log, page }
}

/// Whether this node can reach the tasks of a network.
fn is_reachable(set: &AssignmentSet, network: NetworkId, node: NodeId) -> bool {
    let is_internal = set.networks().any(|it| it.id == network && it.internal);
    !is_internal && set.network_node(network, node).is_some()
}

fn tcp_ports(set: &EndpointSet) -> Vec<u16> {
    let ports = set.ports.iter().filter(|port| port.protocol == Protocol::Tcp);
    ports.map(|port| port.target_port).collect()
}

/// Returns the tasks and external instances of a service that receive requests.
pub(super) fn serving_tasks(
    set: &EndpointSet,
    local: &BTreeMap<TaskId, bool>,
) -> Vec<TaskEndpoint> {
    let serves = |task| local.get(&task) != Some(&false);
    let tasks = set.endpoints.iter().filter(|it| it.serving && serves(it.task)).map(|it| {
        TaskEndpoint { id: it.task.to_string(), addr: it.addr, port: it.port, weight: 1 }
    });
    let outside = set.external_addrs.iter().map(|at| TaskEndpoint {
        id: at.to_string(),
        addr: (*at.ip()).into(),
        port: Some(at.port()),
        weight: 1,
    });
    tasks.chain(outside).collect()
}
