//! Reads Docker Swarm through the Engine API.

use std::collections::BTreeSet;

use anyhow::{Context as _, bail};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};
use swarm_client::engine_api::objects::ObjectKind;
use swarm_client::filters::FilterArgs;
use swarm_client::reply::{
    ApiEndpoint, ApiNode, ApiSecretOrConfig, ApiTask, ApiUpdateStatus, ClusterInfo, JobStatus,
};
use swarm_domain::collections::DynSort as _;
use swarm_domain::text::shell::quote;
use swarm_domain::validate::ENGINE_NETWORKS;

use super::cluster_hosts::{ClusterHosts, on_each};
use super::credentials::READER_NAME;
use super::host_state::{Container, HostState};
use super::known_fields;
use crate::survey::SurveyedHost;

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
    pub(super) cluster_volumes: Vec<Value>,
    /// The fields that this release does not know, each as its object's kind and name, and its path.
    pub(super) unknown_fields: Vec<(String, String)>,
    pub(super) hosts: Vec<HostState>,
}

/// A service, whose spec may have settings that this program cannot parse.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct DockerService {
    #[serde(rename = "ID")]
    pub(super) id: String,
    pub(super) spec: Value,
    pub(super) previous_spec: Option<IgnoredAny>,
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
                "{name} is not in Docker Swarm: name one of its managers, or create a swarm with `swarm init {}`",
                quote(&manager.session.target.to_string())
            ),
            "locked" => bail!("{name} is locked: run `docker swarm unlock` there"),
            _ if !info.control_available => {
                bail!("{name} is no working manager of Docker Swarm: name one")
            }
            _ => {}
        }
        if info.cluster.is_none() {
            bail!("{name}: Docker Swarm has no leader: start its managers");
        }
        // Without the filter, the list omits the services that install plugins.
        let runtimes = all.clone().with("runtime", "container").with("runtime", "plugin");
        let services: Vec<Value> = engine.list_objects(ObjectKind::Service, &runtimes).await?;
        let mut networks: Vec<Value> =
            engine.list_objects(ObjectKind::Network, &all.clone().with("scope", "swarm")).await?;
        let attachments = services
            .iter()
            .flat_map(|it| [&it["Spec"]["TaskTemplate"]["Networks"], &it["Spec"]["Networks"]]);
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
        let (info, nodes, volumes) = engine.describe_engine().await?;
        let docker = Self::from_objects(&json!({
            "cluster": [info["Swarm"]["Cluster"]], "node": nodes, "service": services, "network": networks,
            "secret": engine.list_objects::<Value>(ObjectKind::Secret, &all).await?,
            "config": engine.list_objects::<Value>(ObjectKind::Config, &all).await?,
            "volume": volumes["Volumes"],
        }))?;
        // The engine reports a failure to list the cluster volumes only as a warning.
        if let Some(warning) = volumes["Warnings"][0].as_str()
            && docker.cluster_volumes.is_empty()
            && docker.nodes.iter().any(|it| !it.description.machine.csi_plugins.is_empty())
        {
            bail!("{name}: the list of volumes is incomplete: {warning}");
        }
        Ok(Self { tasks: engine.list_tasks(&all).await?, ..docker })
    }

    /// Parses the lists of Docker Swarm's objects, by kind. Tasks are not among them.
    pub(super) fn from_objects(objects: &Value) -> anyhow::Result<Self> {
        let list = |kind: &'static str| {
            let all = objects[kind].as_array().into_iter().flatten();
            all.filter(move |it| kind != "volume" || it["ClusterVolume"].is_object())
        };
        let mut unknown_fields = Vec::new();
        for kind in known_fields::KINDS {
            for object in list(kind) {
                let names =
                    [&object["Spec"]["Name"], &object["Name"], &object["Description"]["Hostname"]];
                let name = names.into_iter().find_map(Value::as_str).unwrap_or_default();
                let fields = known_fields::unknown(kind, object).into_iter();
                unknown_fields.extend(fields.map(|it| (format!("{kind} {name}"), it)));
            }
        }
        let mut services: Vec<DockerService> = parse(&objects["service"])?;
        services.retain(|it| it.name() != READER_NAME);
        services.dyn_sort_by(|a, b| a.name().cmp(b.name()));
        Ok(Self {
            info: parse(&objects["cluster"][0])?,
            nodes: parse(&objects["node"])?,
            secrets: parse(&objects["secret"])?,
            configs: parse(&objects["config"])?,
            networks: list("network").cloned().collect(),
            cluster_volumes: list("volume").cloned().collect(),
            services,
            unknown_fields,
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

    pub(super) fn containers(&self) -> impl Iterator<Item = (&HostState, &Container)> {
        self.hosts.iter().flat_map(|host| host.containers.iter().map(move |it| (host, it)))
    }

    /// Returns the overlay networks, without that of the routing mesh.
    pub(super) fn overlays(&self) -> impl Iterator<Item = &Value> {
        self.networks.iter().filter(|it| it["Driver"] == "overlay" && it["Ingress"] != true)
    }

    /// Returns the names and drivers of the networks that users have created with another driver than `overlay`.
    pub(super) fn networks_of_other_drivers(&self) -> impl Iterator<Item = (&str, &str)> {
        let all =
            self.networks.iter().filter_map(|it| it["Name"].as_str().zip(it["Driver"].as_str()));
        all.filter(|(name, driver)| *driver != "overlay" && !ENGINE_NETWORKS.contains(name))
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

/// Parses a part of a response. Going through text reuses the code that parses all other responses.
fn parse<T: DeserializeOwned>(value: &Value) -> anyhow::Result<T> {
    serde_json::from_slice(value.to_string().as_bytes())
        .context("cannot read the objects of Docker Swarm")
}
