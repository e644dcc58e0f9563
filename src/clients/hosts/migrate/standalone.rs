//! Takes standalone containers from the overlay networks of one cluster to those of the other.
//!
//! A container that was created in an overlay network refers to it for ever, and the engine would not start it without that
//! network. So an empty `--config-only` network of that name stays in the engine.

use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use swarm_domain::collections::DynSort as _;
use swarm_domain::network::BRIDGE_PREFIX;
use swarm_domain::task::attachment::STATIC_ADDRESS_OPTION;

use super::cluster_hosts::{ClusterHosts, on_each};
use super::host_state::{Container, HostState};
use super::record::{MigrationRecord, RecordedNode};
use crate::facts::FactLines;
use crate::survey::SurveyedHost;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StandaloneContainer {
    /// The node's ID in Docker Swarm.
    pub(super) node: String,
    pub(super) id: String,
    pub(super) name: String,
    pub(super) is_running: bool,
    pub(super) networks: Vec<Attachment>,
}

/// A container's place in a network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Attachment {
    pub(super) network: String,
    /// The name or ID under which the engine lists the network, if that is not its name.
    pub(super) key: Option<String>,
    /// The address that the user has chosen.
    pub(super) address: Option<Ipv4Addr>,
    pub(super) aliases: Vec<String>,
}

/// A step of `migrate.sh` for each attachment. The old cluster is Docker Swarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AttachmentStep {
    LeaveOld,
    JoinNew,
    LeaveNew,
    JoinOld,
}

/// What a step could not do for standalone containers.
#[derive(Debug, Default)]
pub(super) struct ContainerProblems {
    pub(super) failures: Vec<String>,
    pub(super) warnings: Vec<String>,
}

/// Returns a host's standalone containers in overlay networks. `overlay` returns the name of such a network for the engine's.
pub(super) fn in_networks<'a>(
    host: &'a HostState,
    overlay: impl Fn(&'a str) -> Option<&'a str>,
) -> Vec<StandaloneContainer> {
    let attachment = |container: &Container, (key, endpoint): (&'a String, &Value)| {
        let network = overlay(key)?;
        let address = endpoint["IPAMConfig"]["IPv4Address"].as_str().and_then(|it| it.parse().ok());
        let is_static = |address: &Ipv4Addr| match key.strip_prefix(BRIDGE_PREFIX) == Some(network)
        {
            true => !endpoint["DriverOpts"][STATIC_ADDRESS_OPTION].is_null(),
            false => host.static_addresses.contains(address),
        };
        let aliases =
            endpoint["Aliases"].as_array().into_iter().flatten().filter_map(Value::as_str);
        // The engine also resolves the host name, unless it is the default one.
        let names = aliases
            .chain([container.hostname.as_str()])
            .filter(|it| is_plain(it) && !container.id.starts_with(it));
        let mut aliases: Vec<_> = names.map(str::to_owned).collect();
        aliases.dyn_sort();
        aliases.dedup();
        let key = Some(key.clone()).filter(|it| it != network);
        Some(Attachment {
            network: network.to_owned(),
            key,
            address: address.filter(is_static),
            aliases,
        })
    };
    let standalone =
        host.containers.iter().filter(|it| it.service().is_none()).map(|it| StandaloneContainer {
            node: host.node.clone(),
            id: it.id.clone(),
            name: it.name().to_owned(),
            is_running: it.is_running,
            networks: it.networks().filter_map(|endpoint| attachment(it, endpoint)).collect(),
        });
    standalone.filter(|it| !it.networks.is_empty()).collect()
}

/// Whether a text can be a name in DNS.
pub(super) fn is_plain(name: &str) -> bool {
    !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}

impl StandaloneContainer {
    /// Returns the argument of `for_each_attachment`.
    fn argument(&self, step: AttachmentStep) -> String {
        let attachment = |it: &Attachment| {
            let network =
                it.key.as_ref().filter(|_| step == AttachmentStep::LeaveOld).unwrap_or(&it.network);
            let address = it.address.map_or_else(|| "-".to_owned(), |it| it.to_string());
            [&[network.clone(), address], &it.aliases[..]].concat().join(",")
        };
        format!("{} {}", self.id, Vec::from_iter(self.networks.iter().map(attachment)).join(" "))
    }
}

impl MigrationRecord {
    pub(super) fn containers_on<'a>(
        &'a self,
        node: &'a RecordedNode,
    ) -> impl Iterator<Item = &'a StandaloneContainer> {
        self.containers.iter().filter(|it| it.node == node.id)
    }
}

/// Runs a step for the standalone containers of one host, and returns its output.
pub(super) async fn run_step(
    record: &MigrationRecord,
    node: &RecordedNode,
    host: &SurveyedHost,
    step: AttachmentStep,
) -> anyhow::Result<String> {
    let function = match step {
        AttachmentStep::LeaveOld => "disconnect_from_docker_swarm",
        AttachmentStep::JoinNew => "connect_to_swarm",
        AttachmentStep::LeaveNew => "disconnect_from_swarm",
        AttachmentStep::JoinOld => "connect_to_docker_swarm",
    };
    let containers: Vec<_> = record.containers_on(node).map(|it| it.argument(step)).collect();
    if containers.is_empty() {
        return Ok(String::new());
    }
    let words =
        ["for_each_attachment", function].into_iter().chain(containers.iter().map(String::as_str));
    host.session.call(&words.collect::<Vec<_>>()).await
}

/// Connects the standalone containers of one host, and starts those that a restart of its engine has stopped.
pub(super) async fn connect_on(
    record: &MigrationRecord,
    node: &RecordedNode,
    host: &SurveyedHost,
    step: AttachmentStep,
) -> anyhow::Result<ContainerProblems> {
    let connected = run_step(record, node, host, step).await?;
    let started = host.session.call(&["start_interrupted_containers"]).await?;
    Ok(ContainerProblems::parse(record, node, &format!("{connected}\n{started}")))
}

pub(super) async fn connect(
    hosts: &ClusterHosts,
    step: AttachmentStep,
) -> anyhow::Result<ContainerProblems> {
    let all = on_each(hosts.members(), async |node, host| {
        connect_on(&hosts.record, node, host, step).await
    });
    Ok(all.await?.into_iter().fold(ContainerProblems::default(), ContainerProblems::and))
}

impl ContainerProblems {
    /// Explains the output of the functions that connect and start containers.
    pub(super) fn parse(record: &MigrationRecord, node: &RecordedNode, output: &str) -> Self {
        let describe = |key, text: fn(&str) -> String| -> Vec<String> {
            let line = |line: &str| {
                let (id, rest) = line.split_once(' ').unwrap_or((line, ""));
                let name =
                    record.containers.iter().find(|it| it.id == id).map_or(id, |it| &it.name);
                format!("container {name} on {}: {}", node.hostname, text(rest))
            };
            FactLines(output).all(key).map(line).collect()
        };
        let mut failures = describe("failed", |it| {
            format!("it cannot join the network {}", it.replacen(' ', ": ", 1))
        });
        failures.extend(describe("stopped", |it| format!("it did not start again: {it}")));
        let warnings = describe("moved", |it| {
            format!("it has lost its address in the network {}", it.replacen(' ', ": ", 1))
        });
        Self { failures, warnings }
    }

    pub(super) fn and(mut self, other: Self) -> Self {
        self.failures.extend(other.failures);
        self.warnings.extend(other.warnings);
        self
    }
}
