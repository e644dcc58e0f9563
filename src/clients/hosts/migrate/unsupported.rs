//! What Docker Swarm accepts and the new cluster would refuse, found before the switch. Each reason names the next step.

use std::collections::BTreeSet;
use std::fmt::Display;

use ipnet::IpNet;
use serde_json::{Value, json};
use swarm_domain::ServiceSpec;
use swarm_domain::cluster::MAX_MANAGERS;
use swarm_domain::container::{Mount, MountKind};
use swarm_domain::network::DEFAULT_NETWORK;
use swarm_domain::route::check_route_labels;
use swarm_domain::task::Slot;
use swarm_domain::text::shell::{join, quote};
use swarm_domain::volume::is_valid_name;

use super::addresses::{collision, overlapping_network, subnets};
use super::cluster_volumes::mount_problem;
use super::docker_swarm::{DockerService, DockerSwarm, is_ready};
use super::plan::ClusterDefinition;
use super::record::RecordedService;

pub(super) fn of_nodes(docker: &DockerSwarm) -> Vec<String> {
    let (mut names, mut found) = (BTreeSet::new(), Vec::new());
    for node in &docker.nodes {
        let machine = &node.description.machine;
        let reason = match &node.manager_status {
            Some(status) if !is_ready(node) || status.reachability != "reachable" => &format!(
                "the manager is down: start it, or run `docker node demote {}` on another",
                quote(&node.id)
            ),
            _ if !is_ready(node) => continue,
            _ if machine.platform.os != "linux" => {
                "only Linux is supported: remove the node from Docker Swarm"
            }
            _ if !names.insert(&machine.hostname) => {
                "another node has the same host name: rename one, and restart its engine"
            }
            _ => continue,
        };
        found.push(format!("{}: {reason}", machine.hostname));
    }
    let followers =
        docker.nodes.iter().filter(|it| it.manager_status.as_ref().is_some_and(|it| !it.leader));
    let surplus = join(followers.skip(MAX_MANAGERS - 1).map(|it| &it.id));
    if !surplus.is_empty() {
        found.push(format!("a swarm has at most {MAX_MANAGERS} managers: run `docker node demote {surplus}` on the leader"));
    }
    found
}

/// Returns why an overlay network cannot be created after the `earlier` ones.
pub(super) fn of_network(
    docker: &DockerSwarm,
    network: &Value,
    earlier: &[Value],
) -> Option<String> {
    let own: Vec<_> = subnets(network).collect();
    let collides = |host| collision(host, *own.first()?);
    let reason = if network["Name"] == DEFAULT_NETWORK {
        "the default network has this name".to_owned()
    } else if !matches!(network["IPAM"]["Driver"].as_str(), None | Some("" | "default")) {
        "IPAM drivers are not supported".to_owned()
    } else if network["ConfigFrom"]["Network"].as_str().is_some_and(|it| !it.is_empty()) {
        "--config-from is not supported".to_owned()
    } else if let Some(reason) = range_problem(network) {
        reason.to_owned()
    } else if network["EnableIPv4"] == false
        || own.len() > 1
        || own.iter().any(|it| !(8..=29).contains(&it.prefix_len()))
    {
        "a network needs one IPv4 subnet, from /8 to /29".to_owned()
    } else if let Some(reason) = docker.hosts.iter().find_map(collides) {
        reason
    } else {
        format!("its subnet overlaps that of {}", overlapping_network(earlier, *own.first()?)?)
    };
    Some(format!("{reason}: move its services to another network, and remove it"))
}

fn range_problem(network: &Value) -> Option<&'static str> {
    let ranges = network["IPAM"]["Config"].as_array()?;
    let part = |it: &Value| it["IPRange"].as_str()?.parse::<IpNet>().ok();
    let (ipv6, ipv4): (Vec<_>, Vec<_>) =
        ranges.iter().partition(|it| it["Subnet"].as_str().is_some_and(|it| it.contains(':')));
    let is_divided = |it: &&Value| part(it).is_some() || it["AuxiliaryAddresses"].is_object();
    if network["EnableIPv6"] == true && (ipv6.len() > 1 || ipv6.iter().any(is_divided)) {
        return Some("a network can have one IPv6 subnet, without --ip-range and --aux-address");
    }
    ipv4.into_iter()
        .filter_map(part)
        .any(|it| it.prefix_len() > 29)
        .then_some("--ip-range needs at least 8 addresses")
}

/// Returns an obstacle for each standalone container that would lose a network.
pub(super) fn of_containers(docker: &DockerSwarm) -> impl Iterator<Item = String> {
    docker.containers().filter(|(_, it)| it.service().is_none()).filter_map(|(host, container)| {
        let mut lost = docker.networks_of_other_drivers();
        let (name, driver) = lost.find(|it| container.networks().any(|(key, _)| key == it.0))?;
        Some(format!(
            "container {} on {}: the network {name} has the driver {driver}, which is not supported: use a local network",
            container.name(),
            host.name
        ))
    })
}

pub(super) fn check_runtime(service: &DockerService) -> Result<(), String> {
    if service.spec["TaskTemplate"]["Runtime"] != "plugin" {
        return Ok(());
    }
    Err(format!(
        "it installs a plugin, which services cannot do here: run `docker service rm {}` on a manager, which also removes \
         the plugin, and install that on each node",
        quote(&service.id)
    ))
}

pub(super) fn of_secrets_and_configs(definition: &ClusterDefinition) -> Vec<String> {
    let secrets = definition.secrets.iter().map(|it| ("secret", it));
    let reasons = secrets.chain(definition.configs.iter().map(|it| ("config", it))).filter_map(|(kind, spec)| {
        let reason = if spec.extra.get("Driver").is_some_and(|it| !it.is_null()) {
            "secret drivers are not supported: replace it by a plain secret".to_owned()
        } else if kind == "secret" && !spec.templating().is_empty() {
            "a task gets only the result of a template, so it cannot be read: replace it by a templated config".to_owned()
        } else {
            spec.validate().err()?.to_string()
        };
        Some(format!("{kind} {}: {reason}", spec.name))
    });
    reasons.collect()
}

pub(super) fn change_or_remove(reason: impl Display) -> String {
    format!("{reason}: change or remove the service")
}

/// Checks a service, whose spec for the new cluster is `spec`.
pub(super) fn check_service(
    docker: &DockerSwarm,
    service: &DockerService,
    located: &RecordedService,
    spec: &ServiceSpec,
) -> Result<(), String> {
    let mounts = &spec.task_template.container_spec.mounts;
    mounts.iter().try_for_each(|mount| check_mount(docker, mount, mounts))?;
    spec.validate().map_err(change_or_remove)?;
    check_route_labels(&spec.labels, None).map_err(change_or_remove)?;
    if let Some(volume) = spec
        .tied_volumes(Slot::Number(1))
        .iter()
        .find(|it| it.name.len() < 2 || !is_valid_name(&it.name))
    {
        return Err(change_or_remove(format_args!(
            "no engine accepts the volume name {:?}",
            volume.name
        )));
    }
    if !spec.task_template.cluster_images().is_empty() {
        return Err(change_or_remove(
            "the image's registry name is reserved for the cluster's own images",
        ));
    }
    let is_open =
        |name: &str| docker.networks.iter().any(|it| it["Name"] == name && it["Internal"] != true);
    let has_open_network =
        spec.task_template.networks.is_empty() || spec.cluster_networks().any(is_open);
    if let Some(port) = spec.ingress_ports().next().filter(|_| !has_open_network) {
        return Err(format!(
            "port {} is published through the service's networks, which are all internal: add another, or use mode=host",
            port.published_port
        ));
    }
    if service
        .update_status
        .as_ref()
        .is_some_and(|it| matches!(it.state.as_str(), "updating" | "rollback_started"))
    {
        return Err("an update is in progress: wait for its end".to_owned());
    }
    if spec.mode.is_job() && located.live_replicas().next().is_some() {
        return Err("the job is running: wait for its end, or remove it".to_owned());
    }
    Ok(())
}

fn check_mount(docker: &DockerSwarm, mount: &Mount, all: &[Mount]) -> Result<(), String> {
    let source = &mount.source;
    if mount.kind == MountKind::Cluster {
        return mount_problem(docker, mount, all).map(change_or_remove).map_or(Ok(()), Err);
    }
    let wanted =
        mount.extra.get("VolumeOptions").and_then(|it| it.pointer("/DriverConfig/Options"));
    let Some(wanted) =
        wanted.filter(|it| !it.is_null() && **it != json!({}) && !it.to_string().contains("{{"))
    else {
        return Ok(());
    };
    let differs = |volume: &Value| {
        volume["Name"] == *source && volume["Driver"] == "local" && volume["Options"] != *wanted
    };
    docker.hosts.iter().find(|it| it.volumes.iter().any(differs)).map_or(Ok(()), |host| {
        let host = &host.name;
        Err(format!(
            "the volume {source} on {host} has other options than the mount: give the mount those of `docker volume inspect \
             {source}` there, or remove the volume"
        ))
    })
}
