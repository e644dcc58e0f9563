//! Decides from the state of Docker Swarm what the new cluster gets, and what prevents the migration.

use std::collections::BTreeMap;
use std::time::Duration;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use swarm_client::reply::ApiTask;
use swarm_domain::cluster::ClusterSpec;
use swarm_domain::network::VNI_OPTION;
use swarm_domain::secret::PayloadSpec;
use swarm_domain::validate::ENGINE_NETWORKS;
use swarm_domain::{Extra, ServiceSpec};

use super::differences::{Differences, writes_volume};
use super::docker_swarm::{DockerService, DockerSwarm};
use super::record::RecordedService;
use super::replicas::locate;
use super::unsupported;

/// The address pool of a Docker Swarm that reports none.
const DEFAULT_POOL: &str = "10.0.0.0/8";
/// The prefix length of the smallest pool whose default network has its full size.
const LARGE_POOL_PREFIX: u8 = 14;
/// The prefix length of the smallest pool that a cluster accepts.
const SMALLEST_POOL_PREFIX: u8 = 24;
/// The maximum number of address pools of the new cluster.
const MAX_POOLS: usize = 4;
/// The time that the hosts take to leave one cluster, form the other, and start the first tasks.
const SWITCH_TIME: Duration = Duration::from_secs(5);
/// The time for one request over SSH that creates an object.
const TIME_PER_OBJECT: Duration = Duration::from_millis(100);
/// The engine's interval for a health check that has none.
const DEFAULT_HEALTH_INTERVAL: Duration = Duration::from_secs(30);

/// Everything that the new cluster is created from. It has no `Debug`, since it holds the secrets' values.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct ClusterDefinition {
    pub(super) spec: ClusterSpec,
    pub(super) pools: Vec<String>,
    pub(super) subnet_size: u32,
    /// The bodies of the requests that create the networks.
    pub(super) networks: Vec<Value>,
    pub(super) secrets: Vec<PayloadSpec>,
    pub(super) configs: Vec<PayloadSpec>,
    /// The specs, with networks, secrets and configs by name. Services that write to volumes come before their readers.
    pub(super) services: Vec<ServiceSpec>,
    /// The registry credentials, by service name.
    pub(super) logins: BTreeMap<String, String>,
}

#[derive(Default)]
pub(super) struct MigrationPlan {
    /// The new cluster, as yet without the values of secrets and the registry credentials.
    pub(super) definition: ClusterDefinition,
    pub(super) services: Vec<RecordedService>,
    /// The problems that the user must solve first, each with the next step.
    pub(super) obstacles: Vec<String>,
    pub(super) differences: Differences,
}

impl MigrationPlan {
    pub(super) fn new(docker: &DockerSwarm) -> Self {
        let mut plan = Self { obstacles: unsupported::of_nodes(docker), ..Self::default() };
        plan.plan_networks(docker);
        plan.plan_cluster(docker);
        plan.definition.secrets = docker.secrets.iter().map(|it| it.spec.clone()).collect();
        plan.definition.configs = docker.configs.iter().map(|it| it.spec.clone()).collect();
        plan.obstacles.extend(unsupported::of_secrets_and_configs(&plan.definition));
        let mut tasks = BTreeMap::<&str, Vec<&ApiTask>>::new();
        docker.tasks.iter().for_each(|it| tasks.entry(&it.service_id).or_default().push(it));
        for service in &docker.services {
            let tasks = tasks.get(service.id.as_str()).map(Vec::as_slice).unwrap_or_default();
            if let Err(reason) = plan.plan_service(docker, service, tasks) {
                plan.obstacles.push(format!("service {}: {reason}", service.name()));
            }
        }
        plan.definition.services.sort_by_key(|spec| !writes_volume(spec));
        plan.differences.add_for_cluster(docker, &plan.definition);
        plan
    }

    /// Returns the expected downtime, and the time by which containers that ignore their stop signal can prolong it.
    pub(super) fn downtime(&self) -> (Duration, Duration) {
        let ClusterDefinition { networks, secrets, configs, services, .. } = &self.definition;
        let objects = networks.len() + secrets.len() + configs.len() + services.len();
        let checks =
            services.iter().filter_map(|it| it.task_template.container_spec.healthcheck.as_ref());
        let intervals = checks.filter(|it| it.is_on()).map(|it| it.interval.filter(|it| it.0 > 0));
        let first_check =
            intervals.map(|it| it.map_or(DEFAULT_HEALTH_INTERVAL, |it| it.duration())).max();
        let creation = TIME_PER_OBJECT.saturating_mul(objects.try_into().unwrap_or(u32::MAX));
        // Services that write to volumes stop after the others.
        let (writers, others): (Vec<_>, Vec<_>) = services.iter().partition(|it| writes_volume(it));
        let stop = [writers, others]
            .into_iter()
            .filter_map(|all| all.into_iter().map(ServiceSpec::stop_time).max());
        (SWITCH_TIME + creation + first_check.unwrap_or_default(), stop.sum())
    }

    fn plan_networks(&mut self, docker: &DockerSwarm) {
        for network in
            docker.networks.iter().filter(|it| it["Driver"] == "overlay" && it["Ingress"] != true)
        {
            let (name, ipam) = (network["Name"].as_str().unwrap_or_default(), &network["IPAM"]);
            let reason = unsupported::of_network(docker, network, &self.definition.networks);
            self.obstacles.extend(reason.map(|reason| format!("network {name}: {reason}")));
            let mut options: Extra =
                serde_json::from_value(network["Options"].clone()).unwrap_or_default();
            // The new cluster chooses VXLAN identifiers that differ from those in the old one.
            options.remove(VNI_OPTION);
            let has_ipv6 = network["EnableIPv6"] == true;
            let ranges = ipam["Config"].as_array().into_iter().flatten();
            let ranges = ranges
                .filter(|it| has_ipv6 || !it["Subnet"].as_str().is_some_and(|it| it.contains(':')));
            self.definition.networks.push(json!({
                "Name": name, "Driver": "overlay", "Labels": network["Labels"], "Options": options, "EnableIPv6": has_ipv6,
                "Internal": network["Internal"], "Attachable": network["Attachable"], "IPAM": {"Config": ranges.collect::<Vec<_>>()},
            }));
        }
    }

    /// Takes over the cluster's settings. Its pools lose the ranges in use, or the default network would take these.
    fn plan_cluster(&mut self, docker: &DockerSwarm) {
        let (old, definition) = (&docker.info.spec, &mut self.definition);
        definition.spec = ClusterSpec {
            labels: old.labels.clone(),
            orchestration: old.orchestration.clone(),
            encryption_config: old.encryption_config.clone(),
            ..ClusterSpec::default()
        };
        definition.spec.ca.node_cert_expiry = old.ca.node_cert_expiry;
        definition.subnet_size = docker.info.subnet_size;
        let used: Vec<_> = docker
            .networks
            .iter()
            .flat_map(subnets)
            .chain(docker.addresses.iter().map(|(_, it)| *it))
            .collect();
        let longest = u8::try_from(docker.info.subnet_size)
            .ok()
            .filter(|it| (1..SMALLEST_POOL_PREFIX).contains(it));
        let pools = docker.info.default_addr_pool.clone().filter(|it| !it.is_empty());
        let pools = pools.unwrap_or_else(|| vec![DEFAULT_POOL.to_owned()]);
        let pools = pools.iter().filter_map(|it| it.parse::<Ipv4Net>().ok());
        let mut free: Vec<_> = pools
            .flat_map(|it| free_ranges(it.trunc(), &used, longest.unwrap_or(SMALLEST_POOL_PREFIX)))
            .collect();
        free.sort_by_key(|it| (it.prefix_len().max(LARGE_POOL_PREFIX), it.network()));
        definition.pools = free.iter().take(MAX_POOLS).map(ToString::to_string).collect();
        if definition.pools.is_empty() {
            self.obstacles.push("the address pools have no free /24 for the default network: run `docker network prune`".to_owned());
        }
        self.obstacles.extend(
            self.definition
                .spec
                .validate()
                .err()
                .map(|error| format!("the cluster's settings: {error}")),
        );
    }

    fn plan_service(
        &mut self,
        docker: &DockerSwarm,
        service: &DockerService,
        tasks: &[&ApiTask],
    ) -> Result<(), String> {
        let read = swarm_manifest::read_spec_without_ids(service.spec.clone());
        let mut spec = read.map_err(unsupported::change_or_remove)?;
        spec.fill_in();
        name_networks(docker, &mut spec)?;
        let located = locate(docker, (service, &spec), tasks);
        self.differences.adapt(docker, (service, &located), &mut spec);
        unsupported::check_service(docker, (service, &located), &spec)?;
        self.services.push(located);
        self.definition.services.push(spec);
        Ok(())
    }
}

/// Replaces the IDs of a service's networks by their names.
fn name_networks(docker: &DockerSwarm, spec: &mut ServiceSpec) -> Result<(), String> {
    let legacy = std::mem::take(&mut spec.networks);
    if spec.task_template.networks.is_empty() {
        spec.task_template.networks = legacy;
    }
    for attachment in &mut spec.task_template.networks {
        let network =
            docker.networks.iter().find(|it| it["Id"] == attachment.target).unwrap_or(&Value::Null);
        let name = network["Name"].as_str().unwrap_or(&attachment.target).to_owned();
        if network["Driver"] != "overlay" && !ENGINE_NETWORKS.contains(&name.as_str()) {
            let driver = network["Driver"].as_str().unwrap_or("unknown");
            return Err(format!(
                "the network {name} has the driver {driver}, which is not supported: use an overlay network or host"
            ));
        }
        attachment.target = name;
    }
    Ok(())
}

pub(super) fn subnets(network: &Value) -> impl Iterator<Item = Ipv4Net> {
    network["IPAM"]["Config"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|it| it["Subnet"].as_str()?.parse().ok())
}

pub(super) fn overlaps(one: Ipv4Net, other: Ipv4Net) -> bool {
    one.contains(&other) || other.contains(&one)
}

/// Returns the largest ranges of a pool that overlap no used network, down to the prefix length `longest`.
fn free_ranges(pool: Ipv4Net, used: &[Ipv4Net], longest: u8) -> Vec<Ipv4Net> {
    let inside: Vec<_> = used.iter().copied().filter(|it| overlaps(*it, pool)).collect();
    if inside.is_empty() {
        return vec![pool];
    }
    if pool.prefix_len() >= longest || inside.iter().any(|it| it.contains(&pool)) {
        return Vec::new();
    }
    let halves = pool.subnets(pool.prefix_len() + 1).into_iter().flatten();
    halves.flat_map(|half| free_ranges(half, &inside, longest)).collect()
}
