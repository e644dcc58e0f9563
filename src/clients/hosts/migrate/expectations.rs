//! Records which ports and names answer in Docker Swarm, and finds those that no longer do.
//!
//! Names are tested only on hosts with `nsenter`, `unshare` and glibc's `getent`.
//!
//! The check of a port only ends the connection. A request could be stored by a log collector, and a mere connection also
//! succeeds at the engine's reservation of a port.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use serde::{Deserialize, Serialize};
use swarm_console::os;
use swarm_domain::ServiceSpec;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::service::{Protocol, PublishMode};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::cluster_hosts::{ClusterHosts, on_each};
use super::docker_swarm::DockerSwarm;
use super::host_state::{Container, HostState};
use super::plan::MigrationPlan;
use super::report::fold;
use super::standalone::is_plain;

/// The number of nodes on which the routing mesh and the names of tasks are tested.
const TESTED_NODES: usize = 10;
/// How long a connection may take, and then its response.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of ports that are tested at a time.
const MAX_CONCURRENT_PROBES: usize = 64;

/// What answered in Docker Swarm.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Expectations {
    pub(super) ports: Vec<ExpectedPort>,
    pub(super) lookups: Vec<ExpectedLookups>,
}

/// A service or a standalone container.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Workload {
    Service(String),
    Container(String),
}

/// A published TCP port of one host.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ExpectedPort {
    pub(super) owner: Workload,
    pub(super) host: String,
    pub(super) address: SocketAddr,
    pub(super) state: PortState,
}

/// What a client on this machine gets from a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum PortState {
    /// A program sends something, or closes the connection when the client does.
    Answers,
    /// The connection succeeds, and nothing more happens. The engine's own reservation of a port is like that.
    Accepts,
    Refused,
    /// A firewall drops the packets.
    Filtered,
}

/// The names that a container resolves.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ExpectedLookups {
    /// The node's ID in Docker Swarm.
    pub(super) node: String,
    pub(super) client: Workload,
    pub(super) names: BTreeMap<String, Workload>,
}

impl Workload {
    fn of(container: &Container) -> Self {
        container
            .service()
            .cloned()
            .map_or_else(|| Self::Container(container.name().to_owned()), Self::Service)
    }

    fn describe(&self) -> String {
        match self {
            Self::Service(name) => format!("service {name}"),
            Self::Container(name) => format!("container {name}"),
        }
    }

    fn container<'a>(&self, host: &'a HostState) -> Option<&'a Container> {
        host.containers.iter().find(|it| it.is_running && Self::of(it) == *self)
    }
}

/// Connects, and sends nothing but the end of the stream, so that no protocol takes it for a request.
async fn probe(address: SocketAddr) -> PortState {
    let mut stream = match os::timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await {
        Some(Ok(stream)) => stream,
        Some(Err(error)) if error.kind() != ErrorKind::TimedOut => return PortState::Refused,
        Some(Err(_)) | None => return PortState::Filtered,
    };
    let response = async { stream.shutdown().await.and(stream.read(&mut [0]).await) };
    os::timeout(PROBE_TIMEOUT, response).await.map_or(PortState::Accepts, |_| PortState::Answers)
}

async fn probe_all(ports: &[&ExpectedPort]) -> Vec<PortState> {
    let probes = stream::iter(ports).map(|it| probe(it.address));
    probes.buffered(MAX_CONCURRENT_PROBES).collect().await
}

impl ExpectedPort {
    /// Describes how a port is worse than before, if it is.
    pub(super) fn regression(&self, now: PortState) -> Option<&'static str> {
        match (self.state, now) {
            (PortState::Answers, PortState::Refused | PortState::Filtered) => {
                Some("no longer answers")
            }
            (PortState::Filtered, PortState::Answers) => {
                Some("was closed to this machine, and is open now")
            }
            _ => None,
        }
    }
}

/// Returns the published TCP ports of a host, each with its owner. Only `mesh_hosts` have those of the routing mesh.
fn published_ports(
    plan: &MigrationPlan,
    host: &HostState,
    mesh_hosts: &[HostState],
) -> Vec<(Workload, u16)> {
    let has_mesh = mesh_hosts.iter().any(|it| it.node == host.node);
    let mut found = Vec::new();
    for spec in running_services(plan) {
        let owner = Workload::Service(spec.name.clone());
        let ports = spec.endpoint_spec.iter().flat_map(|it| &it.ports);
        let ports = ports.filter(|it| it.protocol == Protocol::Tcp && it.published_port != 0);
        let ports = ports.filter(|it| match it.publish_mode {
            PublishMode::Ingress => has_mesh,
            PublishMode::Host => owner.container(host).is_some(),
        });
        found.extend(ports.map(|it| (owner.clone(), it.published_port)));
    }
    for container in
        host.containers.iter().filter(|it| plan.containers.iter().any(|moved| moved.id == it.id))
    {
        let bindings = container.ports.iter().flatten().filter(|(port, _)| port.ends_with("/tcp"));
        let ports: BTreeSet<u16> = bindings
            .flat_map(|(_, it)| it.iter().flatten())
            .filter_map(|it| it.host_port.parse().ok())
            .collect();
        found.extend(ports.into_iter().map(|it| (Workload::of(container), it)));
    }
    found
}

fn running_services(plan: &MigrationPlan) -> impl Iterator<Item = &ServiceSpec> {
    let running: BTreeSet<_> =
        plan.services.iter().filter(|it| it.running > 0).map(|it| &it.name).collect();
    plan.definition.services.iter().filter(move |it| running.contains(&it.name))
}

/// Returns the names in each overlay network that stay the same, each with its owner.
fn names_by_network<'a>(
    docker: &'a DockerSwarm,
    plan: &'a MigrationPlan,
) -> BTreeMap<&'a str, BTreeMap<String, Workload>> {
    let mut all = BTreeMap::<_, BTreeMap<_, _>>::new();
    let mut add = |network: &'a str, owner: &Workload, name: &str| {
        all.entry(network)
            .or_default()
            .extend(is_plain(name).then(|| (name.to_owned(), owner.clone())));
    };
    for spec in running_services(plan) {
        let owner = Workload::Service(spec.name.clone());
        let template = &spec.task_template.container_spec.hostname;
        let is_stable = !template.is_empty()
            && !template.contains(".Task.ID")
            && !template.contains(".Task.Name");
        let tasks = docker
            .containers()
            .filter(|(_, it)| is_stable && it.is_running && it.service() == Some(&spec.name));
        let hostnames: BTreeSet<_> = tasks.map(|(_, it)| &it.hostname).collect();
        for attachment in &spec.task_template.networks {
            let names =
                attachment.aliases.iter().chain([&spec.name]).chain(hostnames.iter().copied());
            names.for_each(|name| add(&attachment.target, &owner, name));
        }
    }
    for container in plan.containers.iter().filter(|it| it.is_running) {
        let owner = Workload::Container(container.name.clone());
        for attachment in &container.networks {
            attachment
                .aliases
                .iter()
                .chain([&container.name])
                .for_each(|name| add(&attachment.network, &owner, name));
        }
    }
    all
}

/// Chooses the containers that look names up: all standalone ones, and on some hosts a task in each network.
pub(super) fn plan_lookups(docker: &DockerSwarm, plan: &MigrationPlan) -> Vec<ExpectedLookups> {
    let (names, mut lookups) = (names_by_network(docker, plan), Vec::new());
    for (index, host) in docker.hosts.iter().enumerate() {
        let mut covered = BTreeSet::new();
        for container in host.containers.iter().filter(|it| it.is_running) {
            let networks = container.networks().filter_map(|(key, _)| docker.overlay_name(key));
            let networks = networks.filter(|it| {
                container.service().is_none() || index < TESTED_NODES && covered.insert(*it)
            });
            let names =
                networks.filter_map(|it| names.get(it)).flat_map(Clone::clone).collect_map();
            if !names.is_empty() {
                lookups.push(ExpectedLookups {
                    node: host.node.clone(),
                    client: Workload::of(container),
                    names,
                });
            }
        }
    }
    lookups
}

/// Returns each lookup with the names that resolve, unless its container does not run.
async fn resolve<'a>(
    hosts: &ClusterHosts,
    states: &[HostState],
    lookups: &'a [ExpectedLookups],
) -> anyhow::Result<Vec<(&'a ExpectedLookups, BTreeSet<String>)>> {
    let all = on_each(hosts.members(), async |node, host| {
        let mut found = Vec::new();
        for lookup in lookups.iter().filter(|it| it.node == node.id) {
            let state = states.iter().find(|it| it.node == node.id);
            let Some(container) = state.and_then(|it| lookup.client.container(it)) else {
                continue;
            };
            let words = ["resolve_names", &container.id]
                .into_iter()
                .chain(lookup.names.keys().map(String::as_str));
            let resolved = host.session.call(&words.collect::<Vec<_>>()).await?;
            found.push((lookup, resolved.lines().map(str::to_owned).collect()));
        }
        Ok(found)
    });
    Ok(all.await?.concat())
}

impl Expectations {
    /// Tests the ports and names of Docker Swarm.
    pub(super) async fn record(
        hosts: &ClusterHosts,
        docker: &DockerSwarm,
        plan: &MigrationPlan,
    ) -> anyhow::Result<Self> {
        let (mut ports, mesh_hosts) =
            (Vec::new(), &docker.hosts[..docker.hosts.len().min(TESTED_NODES)]);
        for ((_, host), state) in hosts.members().zip(&docker.hosts) {
            let network = &host.facts.network;
            let Some(ip) = network.translated_address.or(network.ssh_address) else { continue };
            ports.extend(published_ports(plan, state, mesh_hosts).into_iter().map(
                |(owner, port)| ExpectedPort {
                    owner,
                    host: state.name.clone(),
                    address: SocketAddr::new(ip, port),
                    state: PortState::Refused,
                },
            ));
        }
        let states = probe_all(&Vec::from_iter(&ports)).await;
        ports.iter_mut().zip(states).for_each(|(port, state)| port.state = state);
        ports.retain(|it| matches!(it.state, PortState::Answers | PortState::Filtered));
        let planned = plan_lookups(docker, plan);
        let lookups =
            resolve(hosts, &docker.hosts, &planned).await?.into_iter().map(|(lookup, resolved)| {
                let mut lookup = lookup.clone();
                lookup.names.retain(|name, _| resolved.contains(name));
                lookup
            });
        Ok(Self { ports, lookups: lookups.filter(|it| !it.names.is_empty()).collect() })
    }

    /// Counts what answers.
    pub(super) fn summary(&self) -> String {
        let answering = self.ports.iter().filter(|it| it.state == PortState::Answers);
        let ports: BTreeSet<_> = answering.map(|it| (&it.owner, it.address.port())).collect();
        let names: BTreeSet<_> = self.lookups.iter().flat_map(|it| it.names.keys()).collect();
        format!("published ports: {}, names: {}", ports.len(), names.len())
    }

    /// Describes what is worse now. Only the `running` services are tested.
    pub(super) async fn regressions(
        &self,
        hosts: &ClusterHosts,
        running: &BTreeSet<String>,
    ) -> anyhow::Result<Vec<String>> {
        let states = on_each(hosts.members(), HostState::read_containers).await?;
        let is_tested = |owner: &Workload| match owner {
            Workload::Service(name) => running.contains(name),
            Workload::Container(_) => states.iter().any(|host| owner.container(host).is_some()),
        };
        let ports: Vec<_> = self.ports.iter().filter(|it| is_tested(&it.owner)).collect();
        let mut worse = BTreeMap::<_, Vec<&str>>::new();
        for (port, now) in ports.iter().zip(probe_all(&ports).await) {
            if let Some(text) = port.regression(now) {
                worse.entry((&port.owner, port.address.port(), text)).or_default().push(&port.host);
            }
        }
        let describe = |((owner, port, text), hosts): ((&Workload, _, _), Vec<_>)| {
            format!("{}: the port {port} on {} {text}", owner.describe(), fold(hosts))
        };
        let mut found: Vec<_> = worse.into_iter().map(describe).collect();
        for (lookup, resolved) in resolve(hosts, &states, &self.lookups).await? {
            let lost = lookup
                .names
                .iter()
                .filter(|(name, owner)| !resolved.contains(*name) && is_tested(owner));
            let lost: Vec<_> = lost.map(|(name, _)| name.as_str()).collect();
            let host = states.iter().find(|it| it.node == lookup.node).map_or("", |it| &it.name);
            found.extend((!lost.is_empty()).then(|| {
                format!(
                    "{} on {host}: it no longer resolves {}",
                    lookup.client.describe(),
                    fold(lost)
                )
            }));
        }
        Ok(found)
    }
}
