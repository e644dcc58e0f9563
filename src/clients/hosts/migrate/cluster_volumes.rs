//! Decides how the new cluster adopts the cluster volumes of Docker Swarm, and which of them prevent a migration.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use swarm_client::reply::ApiTask;
use swarm_domain::cluster_volume::csi::ProvisionedVolume;
use swarm_domain::cluster_volume::mount::GROUP_PREFIX;
use swarm_domain::cluster_volume::plugin_name::normalize;
use swarm_domain::cluster_volume::spec::{ClusterVolumeSpec, VolumeAvailability};
use swarm_domain::collections::{CollectMap as _, DynSort as _};
use swarm_domain::container::Mount;
use swarm_domain::text::shell::quote;

use super::docker_swarm::{DockerSwarm, is_ready};
use super::plan::MigrationPlan;

/// A cluster volume of Docker Swarm, as the new cluster adopts it.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct MigratedVolume {
    /// The volume's ID in both clusters.
    pub(super) id: String,
    pub(super) spec: ClusterVolumeSpec,
    pub(super) info: ProvisionedVolume,
    /// The plugin's IDs for the nodes to which the volume may be attached, by their IDs in Docker Swarm.
    pub(super) attachments: BTreeMap<String, String>,
}

pub(super) fn id_of(volume: &Value) -> &str {
    volume["ClusterVolume"]["ID"].as_str().unwrap_or_default()
}

/// Returns the IDs of the nodes to which Docker Swarm may have attached a volume.
pub(super) fn attached_nodes(volume: &Value) -> impl Iterator<Item = &str> {
    let statuses = volume["ClusterVolume"]["PublishStatus"].as_array().into_iter().flatten();
    statuses.filter_map(|it| it["NodeID"].as_str())
}

pub(super) fn has_running_task(volume: &Value, tasks: &[ApiTask]) -> bool {
    let running = tasks.iter().filter(|it| it.status.state == "running");
    running.flat_map(|it| it.volumes.iter().flatten()).any(|it| it.id == id_of(volume))
}

/// Returns the names of a task's cluster volumes, by the source of their mounts.
pub(super) fn of_task(docker: &DockerSwarm, task: &ApiTask) -> BTreeMap<String, String> {
    let named = task.volumes.iter().flatten().filter_map(|used| {
        let volume = docker.cluster_volumes.iter().find(|it| id_of(it) == used.id)?;
        Some((used.source.clone(), volume["Name"].as_str()?.to_owned()))
    });
    named.collect_map()
}

/// Returns why a mount of the type `cluster`, one of a service's `mounts`, would not get the same data in the new cluster.
pub(super) fn mount_problem(
    docker: &DockerSwarm,
    mount: &Mount,
    mounts: &[Mount],
) -> Option<String> {
    let source = &mount.source;
    if !mount.is_cluster_volume() {
        return Some(format!(
            "the cluster volume or image at {} cannot be taken over",
            mount.target
        ));
    }
    if source.starts_with(GROUP_PREFIX) {
        let is_repeated = mounts.iter().filter(|it| it.source == *source).count() > 1;
        return is_repeated
            .then(|| format!("its mounts of {source} would all get the same volume"));
    }
    let Some(volume) = docker.cluster_volumes.iter().find(|it| it["Name"] == *source) else {
        return Some(format!("the cluster volume {source} does not exist"));
    };
    let is_read_only = volume["ClusterVolume"]["Spec"]["AccessMode"]["Sharing"] == "readonly";
    (is_read_only && !mount.read_only)
        .then(|| format!("the cluster volume {source} is read-only, and its mount is not"))
}

impl MigrationPlan {
    pub(super) fn plan_cluster_volumes(&mut self, docker: &DockerSwarm) {
        for volume in &docker.cluster_volumes {
            let name = volume["Name"].as_str().unwrap_or_default();
            match convert(docker, volume) {
                Ok(migrated) => self.definition.cluster_volumes.push(migrated),
                Err(reason) => self.obstacles.push(format!("cluster volume {name}: {reason}")),
            }
        }
        self.definition.cluster_volumes.dyn_sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
    }
}

fn convert(docker: &DockerSwarm, volume: &Value) -> Result<MigratedVolume, String> {
    let id = id_of(volume);
    // By its name, the command would also delete a local volume.
    let (spec, info) = read_settings(docker, volume).map_err(|reason| {
        format!(
            "{reason}; to migrate without it, run `docker volume rm --force {}` on a manager, which leaves its data in the \
             storage system",
            quote(id)
        )
    })?;
    let is_namesake = |it: &Value| it["Name"] == spec.name && it["ClusterVolume"].is_null();
    if let Some(host) = docker.hosts.iter().find(|it| it.volumes.iter().any(is_namesake)) {
        return Err(format!(
            "{} has a local volume of that name: save its data, and remove it",
            host.name
        ));
    }
    if spec.options.availability != VolumeAvailability::Active
        && has_running_task(volume, &docker.tasks)
    {
        return Err(format!(
            "it admits no new task, so its service would not start again: run \
             `docker volume update --availability active {}` on a manager",
            quote(&spec.name)
        ));
    }
    let mut attachments = BTreeMap::new();
    // Whoever removes a node declares that it is off.
    for node in docker.nodes.iter().filter(|node| attached_nodes(volume).any(|it| it == node.id)) {
        let (machine, driver) = (&node.description.machine, &spec.driver);
        let host = &machine.hostname;
        if !is_ready(node) {
            return Err(format!(
                "it is attached to {host}, which is down and may still write: start that node, or switch it off, detach the \
                 volume in the storage system, and remove the node"
            ));
        }
        let plugin = machine.csi_plugins.iter().find(|it| normalize(&it.plugin_name) == driver);
        let plugin = plugin.ok_or_else(|| {
            format!(
                "it is attached to {host}, where the plugin {driver} does not respond: enable it"
            )
        })?;
        attachments.insert(node.id.clone(), plugin.node_id.clone());
    }
    Ok(MigratedVolume { id: id.to_owned(), spec, info, attachments })
}

fn read_settings(
    docker: &DockerSwarm,
    volume: &Value,
) -> Result<(ClusterVolumeSpec, ProvisionedVolume), String> {
    let details = &volume["ClusterVolume"];
    let spec = json!({
        "Name": volume["Name"], "Driver": volume["Driver"].as_str().map(normalize), "DriverOpts": volume["Options"],
        "Labels": volume["Labels"], "ClusterVolumeSpec": details["Spec"],
    });
    let mut spec: ClusterVolumeSpec = serde_json::from_value(spec).map_err(|it| it.to_string())?;
    spec.validate()?;
    for used in &mut spec.options.secrets {
        let secret = docker.secrets.iter().find(|it| it.id == used.secret);
        let secret = secret.ok_or_else(|| format!("its secret for {} was removed", used.key))?;
        used.secret.clone_from(&secret.spec.name);
    }
    let managers = docker.nodes.iter().filter(|it| it.manager_status.is_some());
    let mut plugins = managers.flat_map(|it| &it.description.machine.csi_plugins);
    if !plugins.any(|it| normalize(&it.plugin_name) == spec.driver) {
        return Err(format!(
            "no manager reports the plugin {}: install and enable it",
            spec.driver
        ));
    }
    let info: Option<_> =
        serde_json::from_value(details["Info"].clone()).map_err(|it| it.to_string())?;
    Ok((spec, info.ok_or("the plugin has not created it yet: wait for that")?))
}
