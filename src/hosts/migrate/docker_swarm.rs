//! Reads Docker Swarm through the Engine API.

use std::collections::BTreeSet;

use anyhow::{Context as _, bail};
use ipnet::{IpNet, Ipv4Net};
use serde::Deserialize;
use serde_json::Value;
use swarm_client::engine_api::objects::ObjectKind;
use swarm_client::filters::FilterArgs;
use swarm_client::reply::{
    ApiEndpoint, ApiNode, ApiSecretOrConfig, ApiTask, ApiUpdateStatus, ClusterInfo, JobStatus,
};
use swarm_domain::Labels;

use super::cluster_hosts::{ClusterHosts, on_each};
use super::credentials::READER_NAME;
use crate::survey::SurveyedHost;

/// The state of Docker Swarm.
#[derive(Clone, Debug, Default)]
pub(super) struct DockerSwarm {
    pub(super) info: ClusterInfo,
    pub(super) nodes: Vec<ApiNode>,
    pub(super) services: Vec<DockerService>,
    pub(super) tasks: Vec<ApiTask>,
    /// The networks of the cluster, and the predefined ones that its services use.
    pub(super) networks: Vec<Value>,
    pub(super) secrets: Vec<ApiSecretOrConfig>,
    pub(super) configs: Vec<ApiSecretOrConfig>,
    /// The running containers, each with the name of its host.
    pub(super) containers: Vec<(String, DockerContainer)>,
    /// The volumes, each with the name of its host.
    pub(super) volumes: Vec<(String, Value)>,
    /// The hosts' IPv4 addresses, each with the name of its host.
    pub(super) addresses: Vec<(String, Ipv4Net)>,
}

/// A service, whose spec may have settings that this program cannot parse.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct DockerService {
    #[serde(rename = "ID")]
    pub(super) id: String,
    pub(super) spec: Value,
    pub(super) endpoint: ApiEndpoint,
    pub(super) update_status: Option<ApiUpdateStatus>,
    pub(super) job_status: Option<JobStatus>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct DockerContainer {
    pub(super) names: Vec<String>,
    pub(super) labels: Option<Labels>,
    pub(super) mounts: Option<Vec<DockerMount>>,
    pub(super) network_settings: Value,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct DockerMount {
    /// The name of the volume; empty for other mounts.
    pub(super) name: String,
    pub(super) source: String,
    pub(super) destination: String,
}

impl DockerService {
    pub(super) fn name(&self) -> &str {
        self.spec["Name"].as_str().unwrap_or(&self.id)
    }
}

impl DockerContainer {
    /// Returns the ID of the service whose task the container is; `None` for a standalone container.
    pub(super) fn service(&self) -> Option<&String> {
        self.labels.as_ref()?.get("com.docker.swarm.service.id")
    }
}

impl DockerSwarm {
    /// Reads what a manager knows.
    pub(super) async fn read(manager: &SurveyedHost) -> anyhow::Result<Self> {
        let (engine, name, all) =
            (manager.session.engine_client(), manager.name(), FilterArgs::default());
        let info = engine.system_info().await;
        let info = info
            .with_context(|| {
                format!(
                    "{name}: Docker Engine does not respond: check that `docker info` works there"
                )
            })?
            .swarm;
        match info.local_node_state.as_str() {
            "inactive" => bail!(
                "{name} is not in Docker Swarm: name one of its managers, or create a swarm with `swarm init`"
            ),
            "locked" => bail!("{name} is locked: run `docker swarm unlock` there"),
            _ if !info.control_available => {
                bail!("{name} is no working manager of Docker Swarm: name one")
            }
            _ => {}
        }
        let info = info
            .cluster
            .with_context(|| format!("{name}: Docker Swarm has no leader: start its managers"))?;
        let mut services: Vec<DockerService> =
            engine.list_objects(ObjectKind::Service, &all).await?;
        services.retain(|it| it.name() != READER_NAME);
        services.sort_by(|a, b| a.name().cmp(b.name()));
        let mut networks: Vec<Value> =
            engine.list_objects(ObjectKind::Network, &all.clone().with("scope", "swarm")).await?;
        let attachments = services
            .iter()
            .flat_map(|it| [&it.spec["TaskTemplate"]["Networks"], &it.spec["Networks"]]);
        let targets = attachments
            .filter_map(Value::as_array)
            .flatten()
            .filter_map(|it| it["Target"].as_str());
        // The cluster has IDs of its own for `host` and `bridge`, which lists omit.
        for id in
            targets.filter(|id| networks.iter().all(|it| it["Id"] != *id)).collect::<BTreeSet<_>>()
        {
            let mut network: Value = engine.inspect_object(ObjectKind::Network, id).await?;
            network["Id"] = id.into();
            networks.push(network);
        }
        Ok(Self {
            info,
            nodes: engine.list_nodes(&all).await?,
            tasks: engine.list_tasks(&all).await?,
            secrets: engine.list_objects(ObjectKind::Secret, &all).await?,
            configs: engine.list_objects(ObjectKind::Config, &all).await?,
            services,
            networks,
            ..Self::default()
        })
    }

    /// Adds what only a node's own host knows.
    pub(super) async fn read_hosts(&mut self, hosts: &ClusterHosts) -> anyhow::Result<()> {
        let found = on_each(hosts.members(), async |node, host| {
            let engine = host.session.engine_client();
            if engine.system_info().await?.swarm.node_id != node.id {
                bail!(
                    "the engine at {} is not this node of Docker Swarm: add the node's SSH address to the command",
                    node.ssh
                );
            }
            Ok((engine.list_engine_containers().await?, engine.list_engine_volumes().await?))
        });
        for ((node, host), (containers, volumes)) in hosts.members().zip(found.await?) {
            let name = || node.hostname.clone();
            self.containers.extend(containers.into_iter().map(|it| (name(), it)));
            self.volumes.extend(volumes.into_iter().map(|it| (name(), it)));
            for (_, address) in &host.facts.network.addresses {
                if let IpNet::V4(address) = address {
                    self.addresses.push((name(), *address));
                }
            }
        }
        Ok(())
    }

    /// Returns the host name of a node, or its ID if Docker Swarm does not know it.
    pub(super) fn hostname<'a>(&'a self, node: &'a str) -> &'a str {
        self.nodes
            .iter()
            .find(|it| it.id == node)
            .map_or(node, |it| &it.description.machine.hostname)
    }
}

pub(super) fn is_ready(node: &ApiNode) -> bool {
    node.status.state == "ready"
}
