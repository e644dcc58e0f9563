//! Decides from the state of Docker Swarm what the new cluster gets, and what prevents the migration.
//!
//! The cluster keeps its labels, task history limit, heartbeat period, certificate lifetime, autolock, and the free parts of its
//! address pools. Services keep their virtual IPs, image digests, and the ports that Docker Swarm chose.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use swarm_client::reply::ApiTask;
use swarm_domain::cluster::ClusterSpec;
use swarm_domain::collections::DynSort as _;
use swarm_domain::network::VNI_OPTION;
use swarm_domain::secret::SecretOrConfigSpec;
use swarm_domain::validate::ENGINE_NETWORKS;
use swarm_domain::{Extra, ServiceSpec};

use super::addresses::{self, subnets};
use super::cluster_volumes::MigratedVolume;
use super::differences::{Differences, Impact, writes_volume};
use super::docker_swarm::{DockerService, DockerSwarm};
use super::kept_ids::KeptIds;
use super::record::RecordedService;
use super::replicas::locate;
use super::standalone::{self, StandaloneContainer};
use super::{firewall_rules, unsupported};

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
    #[serde(default)]
    pub(super) first_vni: u32,
    #[serde(default)]
    pub(super) ids: KeptIds,
    pub(super) networks: Vec<Value>,
    pub(super) secrets: Vec<SecretOrConfigSpec>,
    pub(super) configs: Vec<SecretOrConfigSpec>,
    #[serde(default)]
    pub(super) cluster_volumes: Vec<MigratedVolume>,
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
    pub(super) containers: Vec<StandaloneContainer>,
    /// The problems that the user must solve first, each with the next step.
    pub(super) obstacles: Vec<String>,
    pub(super) differences: Differences,
}

impl MigrationPlan {
    pub(super) fn new(docker: &DockerSwarm) -> Self {
        let mut plan = Self { obstacles: unsupported::of_nodes(docker), ..Self::default() };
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
        plan.definition.services.dyn_sort_by_key(|spec| !writes_volume(spec));
        let containers = |host| standalone::in_networks(host, |key| docker.overlay_name(key));
        plan.containers = docker.hosts.iter().flat_map(containers).collect();
        plan.plan_networks(docker);
        plan.obstacles.extend(unsupported::of_containers(docker));
        plan.plan_cluster_volumes(docker);
        plan.differences.add_omissions(docker);
        plan.differences.add_for_docker_clients(docker, &plan.definition.services);
        plan.differences.add_for_cluster(docker, &plan.definition);
        plan.differences.add_ambiguous_names(&plan.definition.services, &plan.containers);
        let rules = firewall_rules::review(&docker.hosts, &plan.definition);
        plan.obstacles.extend(rules.obstacles);
        rules.doubts.iter().for_each(|(host, text)| plan.differences.add(Impact::High, host, text));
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
        let (writers, others): (Vec<_>, Vec<_>) = services.iter().partition(|it| {
            writes_volume(it) || it.task_template.cluster_volume_mounts().next().is_some()
        });
        let stop = [writers, others]
            .into_iter()
            .filter_map(|all| all.into_iter().map(ServiceSpec::stop_time).max());
        (SWITCH_TIME + creation + first_check.unwrap_or_default(), stop.sum())
    }

    fn plan_networks(&mut self, docker: &DockerSwarm) {
        let of_services = self.services.iter().flat_map(|it| it.virtual_ips.values().copied());
        let of_containers =
            self.containers.iter().flat_map(|it| &it.networks).filter_map(|it| it.address);
        let kept = of_services.chain(of_containers).collect();
        for network in docker.overlays() {
            let (name, ipam) = (network["Name"].as_str().unwrap_or_default(), &network["IPAM"]);
            let reason = unsupported::of_network(docker, network, &self.definition.networks);
            self.obstacles.extend(reason.map(|reason| format!("network {name}: {reason}")));
            let mut options: Extra =
                serde_json::from_value(network["Options"].clone()).unwrap_or_default();
            options.remove(VNI_OPTION);
            let has_ipv6 = network["EnableIPv6"] == true;
            let ranges = ipam["Config"].as_array().into_iter().flatten();
            let ranges = ranges
                .filter(|it| has_ipv6 || !it["Subnet"].as_str().is_some_and(|it| it.contains(':')));
            let part = ipam["Config"][0]["IPRange"].as_str().and_then(|it| it.parse().ok());
            let range = part.or_else(|| subnets(network).next());
            self.definition.networks.push(json!({
                "FirstOffset": range.map_or(0, |it| addresses::first_offset(it, &kept)),
                "Name": name, "Driver": "overlay", "Labels": network["Labels"], "Options": options, "EnableIPv6": has_ipv6,
                "Internal": network["Internal"], "Attachable": network["Attachable"], "IPAM": {"Config": ranges.collect::<Vec<_>>()},
            }));
        }
    }

    /// Takes over the cluster's settings. Its tasks reach their hosts and the metadata services, as they did.
    fn plan_cluster(&mut self, docker: &DockerSwarm) {
        let (old, definition) = (&docker.info.spec, &mut self.definition);
        definition.spec = ClusterSpec {
            labels: old.labels.clone(),
            dispatcher: old.dispatcher.clone(),
            orchestration: old.orchestration.clone(),
            encryption_config: old.encryption_config.clone(),
            guard_hosts: Some(false),
            guard_own_host: Some(false),
            ..ClusterSpec::default()
        };
        definition.spec.ca.node_cert_expiry = old.ca.node_cert_expiry;
        definition.subnet_size = docker.info.subnet_size;
        definition.ids = KeptIds::of(docker);
        definition.first_vni = addresses::first_vni(docker);
        definition.pools = addresses::pools(docker).iter().map(ToString::to_string).collect();
        if definition.pools.is_empty() {
            self.obstacles.push("the address pools have no free /24 for the default network: remove a network that lies in them".to_owned());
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
        unsupported::check_runtime(service)?;
        let read = swarm_domain::text::from_json::service_spec_value(service.spec.clone());
        let mut spec = read.map_err(unsupported::change_or_remove)?;
        spec.fill_in();
        name_networks(docker, &mut spec)?;
        let located = locate(docker, service, &spec, tasks);
        self.differences.adapt(docker, service, &located, &mut spec);
        unsupported::check_service(docker, service, &located, &spec)?;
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
