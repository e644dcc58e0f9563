//! Reads the values of secrets and the registry credentials from Docker Swarm, whose API returns neither.
//!
//! A short task mounts the secrets, and they are read from its memory. They stay in the managers' memory, in
//! `/run/swarm-migration`, until the new cluster has them.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, bail};
use serde_json::json;
use swarm_client::docker_swarm::read_registry_logins;
use swarm_client::engine_api::objects::ObjectKind;
use swarm_client::filters::FilterArgs;
use swarm_client::{Client, is_not_found};
use swarm_domain::collections::CollectMap as _;
use swarm_domain::node::Availability;

use super::cluster_hosts::ClusterHosts;
use super::docker_swarm::DockerSwarm;
use super::plan::ClusterDefinition;
use super::record::RecordedNode;
use crate::retry_until;
use crate::survey::SurveyedHost;

/// The name of the service that mounts the secrets, and of its image.
pub(super) const READER_NAME: &str = "swarm-migrate-secrets";
/// How long the reader's task may take to start. It ends by itself after the same time.
const READER_TIMEOUT: Duration = Duration::from_secs(120);

/// The credentials in Docker Swarm, by the ID of their object.
pub(super) struct Credentials {
    /// The values of the secrets, in base 64.
    secrets: BTreeMap<String, String>,
    logins: BTreeMap<String, String>,
}

impl Credentials {
    pub(super) async fn read(hosts: &ClusterHosts, docker: &DockerSwarm) -> anyhow::Result<Self> {
        let (_, manager) = hosts.first_manager()?;
        let program = &manager.facts.installation.program;
        let (_ssh, control) = manager.session.connect(&["serve_docker_control", program]).await?;
        let logins = read_registry_logins(control, &docker.info.tls_info.trust_root).await;
        let logins = logins.with_context(|| {
            format!("{}: cannot read the registry credentials of the services", manager.name())
        })?;
        let engine = manager.session.engine_client();
        remove_reader(&engine).await?;
        if docker.secrets.is_empty() {
            return Ok(Self { secrets: BTreeMap::new(), logins });
        }
        let active =
            hosts.members().find(|(node, _)| node.spec.availability == Availability::Active);
        let (node, host) =
            active.context("a task must read the secrets, and no node is active: activate one")?;
        let secrets = read_secrets(&engine, docker, node, host).await;
        remove_reader(&engine).await?;
        host.session.call(&["remove_reader_image", READER_NAME]).await?;
        Ok(Self {
            secrets: secrets
                .with_context(|| format!("{}: cannot read the secrets", node.hostname))?,
            logins,
        })
    }

    /// Completes the definition that was planned from `docker`.
    pub(super) fn add_to(
        &self,
        docker: &DockerSwarm,
        definition: &mut ClusterDefinition,
    ) -> anyhow::Result<()> {
        for (secret, spec) in docker.secrets.iter().zip(&mut definition.secrets) {
            let value = self
                .secrets
                .get(&secret.id)
                .with_context(|| format!("the secret {} was created meanwhile", spec.name))?;
            spec.extra.insert("Data".to_owned(), value.as_str().into());
        }
        let logins = docker
            .services
            .iter()
            .filter_map(|it| Some((it.name().to_owned(), self.logins.get(&it.id)?.clone())));
        definition.logins = logins.collect_map();
        Ok(())
    }
}

async fn remove_reader(engine: &Client) -> anyhow::Result<()> {
    engine
        .remove_service(READER_NAME)
        .await
        .or_else(|error| if is_not_found(&error) { Ok(()) } else { Err(error) })
}

/// Runs a task that only mounts all secrets and sleeps, and reads them from its memory file system. Nothing is logged.
async fn read_secrets(
    engine: &Client,
    docker: &DockerSwarm,
    node: &RecordedNode,
    host: &SurveyedHost,
) -> anyhow::Result<BTreeMap<String, String>> {
    let created = host.session.call(&["create_reader_image", READER_NAME]).await?;
    let (image, program) = created.split_once('\n').context("the engine has created no image")?;
    let references = docker.secrets.iter().map(|it| {
        json!({"SecretID": it.id, "SecretName": it.spec.name, "File": {"Name": it.id, "UID": "0", "GID": "0", "Mode": 0o400}})
    });
    let spec = json!({"Name": READER_NAME, "TaskTemplate": {
        "ContainerSpec": {
            "Image": image, "Command": [program, READER_TIMEOUT.as_secs().to_string()], "StopSignal": "KILL",
            "Secrets": references.collect::<Vec<_>>(),
        },
        "RestartPolicy": {"Condition": "none"},
        "Placement": {"Constraints": [format!("node.id=={}", node.id)]},
    }});
    let id = engine.create_object(ObjectKind::Service, &spec).await?;
    let started = async || {
        let tasks = engine.list_tasks(&FilterArgs::default().with("service", &id)).await?;
        match tasks.into_iter().next().map(|it| it.status) {
            Some(status) if matches!(status.state.as_str(), "running" | "failed" | "rejected") => {
                Ok(status)
            }
            Some(status) => bail!("the task that mounts them is {}: {}", status.state, status.err),
            None => bail!("Docker Swarm has created no task that mounts them"),
        }
    };
    let status = retry_until(READER_TIMEOUT, started).await?;
    if status.state != "running" {
        bail!("the task that mounts them has failed: {}", status.err);
    }
    let lines = host.session.call(&["read_secrets", &id]).await?;
    Ok(lines
        .lines()
        .filter_map(|it| it.split_once('='))
        .map(|(id, value)| (id.to_owned(), value.to_owned()))
        .collect_map())
}
