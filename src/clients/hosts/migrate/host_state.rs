//! What only a node's own host knows: its containers, volumes, local networks, routes and firewall rules.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use anyhow::Context as _;
use ipnet::{IpNet, Ipv4Net};
use serde::Deserialize;
use serde_json::Value;
use swarm_client::engine_api::objects::ObjectKind;
use swarm_client::filters::FilterArgs;
use swarm_domain::Labels;
use swarm_domain::task::LABEL_SERVICE_NAME;

use super::record::RecordedNode;
use crate::facts::FactLines;
use crate::survey::SurveyedHost;

#[derive(Clone, Debug, Default)]
pub(super) struct HostState {
    /// The node's ID in Docker Swarm.
    pub(super) node: String,
    pub(super) name: String,
    pub(super) containers: Vec<Container>,
    /// The addresses that users have chosen for containers.
    pub(super) static_addresses: BTreeSet<Ipv4Addr>,
    pub(super) volumes: Vec<Value>,
    /// The engine's networks, except those of Docker Swarm.
    pub(super) networks: Vec<Value>,
    pub(super) addresses: Vec<Ipv4Net>,
    /// The destinations of the routes through a gateway or a tunnel, except the default route.
    pub(super) routes: Vec<Ipv4Net>,
    /// The gateways and name servers.
    pub(super) servers: Vec<Ipv4Addr>,
    /// The table `filter`, as `iptables -S` prints it.
    pub(super) firewall: Vec<String>,
    /// The names and values of the engine's flags, and of the keys of its `daemon.json`.
    pub(super) engine_settings: Vec<(String, String)>,
    /// The paths of `config.json` of the users who get the context `swarm-node`.
    pub(super) docker_configs: Vec<String>,
    /// The units of systemd that wait for the engine, but not for the daemon.
    pub(super) early_units: Vec<String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Container {
    pub(super) id: String,
    name: String,
    pub(super) is_running: bool,
    pub(super) exit_code: i64,
    pub(super) started_at: String,
    pub(super) hostname: String,
    pub(super) labels: Option<Labels>,
    /// The names of the environment variables.
    pub(super) variables: Vec<String>,
    pub(super) auto_remove: bool,
    pub(super) mounts: Option<Vec<ContainerMount>>,
    /// The published ports, by the container's port and protocol.
    pub(super) ports: Option<BTreeMap<String, Option<Vec<PortBinding>>>>,
    pub(super) networks: Option<BTreeMap<String, Value>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct ContainerMount {
    /// The name of the volume; empty for other mounts.
    pub(super) name: String,
    pub(super) source: String,
    pub(super) destination: String,
    #[serde(rename = "RW")]
    pub(super) is_writable: bool,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct PortBinding {
    pub(super) host_port: String,
}

impl Container {
    pub(super) fn name(&self) -> &str {
        self.name.trim_start_matches('/')
    }

    /// Returns the name of the service whose task the container is; `None` for a standalone container.
    pub(super) fn service(&self) -> Option<&String> {
        self.labels.as_ref()?.get(LABEL_SERVICE_NAME)
    }

    pub(super) fn mounts(&self) -> impl Iterator<Item = &ContainerMount> {
        self.mounts.iter().flatten()
    }

    /// Returns the container's endpoints, each with the name or ID of its network.
    pub(super) fn networks(&self) -> impl Iterator<Item = (&String, &Value)> {
        self.networks.iter().flatten()
    }
}

impl HostState {
    pub(super) async fn read(node: &RecordedNode, host: &SurveyedHost) -> anyhow::Result<Self> {
        let engine = host.session.engine_client();
        let mut networks: Vec<Value> =
            engine.list_objects(ObjectKind::Network, &FilterArgs::default()).await?;
        networks.retain(|it| it["Scope"] == "local");
        let lines = host.session.call(&["observe_surroundings"]).await?;
        let addresses = host.facts.network.addresses.iter().filter_map(|(_, it)| match it {
            IpNet::V4(address) => Some(*address),
            IpNet::V6(_) => None,
        });
        let state = Self {
            volumes: engine.list_engine_volumes().await?,
            networks,
            addresses: addresses.collect(),
            ..Self::read_containers(node, host).await?
        };
        Ok(state.with_surroundings(FactLines(&lines)))
    }

    pub(super) async fn read_containers(
        node: &RecordedNode,
        host: &SurveyedHost,
    ) -> anyhow::Result<Self> {
        let root = host.facts.engine.root().unwrap_or(&node.engine_root);
        let text = host.session.call(&["observe_containers", root]).await?;
        let lines = FactLines(&text);
        let containers: Result<_, _> = lines.all("container").map(serde_json::from_str).collect();
        Ok(Self {
            node: node.id.clone(),
            name: node.hostname.clone(),
            containers: containers.context("cannot read the containers")?,
            static_addresses: lines
                .all("static_address")
                .filter_map(|it| it.parse().ok())
                .collect(),
            ..Self::default()
        })
    }

    /// Adds the output of `observe_surroundings`.
    pub(super) fn with_surroundings(mut self, lines: FactLines<'_>) -> Self {
        self.servers.extend(lines.all("name_server").filter_map(|it| it.parse::<Ipv4Addr>().ok()));
        for route in lines.all("route") {
            let words: Vec<_> = route.split_whitespace().collect();
            let gateway = words
                .windows(2)
                .find(|it| it[0] == "via")
                .and_then(|it| it[1].parse::<Ipv4Addr>().ok());
            self.servers.extend(gateway);
            let to = words.first().and_then(|it| {
                it.parse().ok().or_else(|| it.parse::<Ipv4Addr>().ok().map(Ipv4Net::from))
            });
            // The kernel's own routes follow from the addresses. VPNs replace the default route by its two halves.
            self.routes
                .extend(to.filter(|it| it.prefix_len() > 1 && !route.contains("proto kernel")));
        }
        self.firewall = lines.all("rule").map(str::to_owned).collect();
        self.engine_settings = engine_settings(lines);
        self.docker_configs = lines.all("docker_config").map(str::to_owned).collect();
        self.early_units = lines.all("early_unit").map(str::to_owned).collect();
        self
    }
}

fn engine_settings(lines: FactLines<'_>) -> Vec<(String, String)> {
    let file: Value =
        serde_json::from_slice(lines.text("engine_config").as_bytes()).unwrap_or_default();
    let keys =
        file.as_object().into_iter().flatten().map(|(name, it)| (name.clone(), it.to_string()));
    let next = lines.all("engine_argument").skip(1).chain([""]);
    let flags = lines.all("engine_argument").zip(next).filter_map(|(word, next)| {
        let (name, value) = match word.strip_prefix("--") {
            Some(long) => long.split_once('=').unwrap_or((long, "")),
            None => ("host", word.strip_prefix("-H")?),
        };
        Some((name.to_owned(), if value.is_empty() { next } else { value }.to_owned()))
    });
    keys.chain(flags).collect()
}
