//! Reads Docker Swarm through the Engine API.

use std::collections::BTreeSet;

use anyhow::{Context as _, bail};
use serde::Deserialize;
use serde_json::Value;
use swarm_client::engine_api::objects::ObjectKind;
use swarm_client::filters::FilterArgs;
use swarm_client::reply::{
    ApiEndpoint, ApiNode, ApiSecretOrConfig, ApiTask, ApiUpdateStatus, ClusterInfo, JobStatus,
};
use swarm_domain::collections::DynSort as _;

use super::cluster_hosts::{ClusterHosts, on_each};
use super::credentials::READER_NAME;
use super::host_state::{Container, HostState};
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
    pub(super) hosts: Vec<HostState>,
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

impl DockerService {
    pub(super) fn name(&self) -> &str {
        self.spec["Name"].as_str().unwrap_or(&self.id)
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
        services.dyn_sort_by(|a, b| a.name().cmp(b.name()));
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
            HostState::read(node, host).await
        });
        self.hosts = found.await?;
        Ok(())
    }

    /// Returns all containers, each with its host.
    pub(super) fn containers(&self) -> impl Iterator<Item = (&HostState, &Container)> {
        self.hosts.iter().flat_map(|host| host.containers.iter().map(move |it| (host, it)))
    }

    /// Returns the overlay networks, without that of the routing mesh.
    pub(super) fn overlays(&self) -> impl Iterator<Item = &Value> {
        self.networks.iter().filter(|it| it["Driver"] == "overlay" && it["Ingress"] != true)
    }

    /// Returns the name of the overlay network with a name or ID.
    pub(super) fn overlay_name(&self, key: &str) -> Option<&str> {
        self.overlays().find(|it| it["Name"] == key || it["Id"] == key)?["Name"].as_str()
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
