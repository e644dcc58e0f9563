//! What will behave differently after a migration, and the changes to specs that keep services working.

use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::ServiceSpec;
use swarm_domain::access::swarm_api::is_socket;
use swarm_domain::container::MountKind;
use swarm_domain::network::ambiguous_names::SharedNames;
use swarm_domain::network::{ENCRYPTED, NetworkAttachmentSpec};
use swarm_domain::route::TraefikLabelOwner;
use swarm_domain::service::PublishMode;
use swarm_domain::service::policy::UpdateOrder;
use swarm_domain::task::Slot;
use swarm_domain::validate::ENGINE_NETWORKS;

use self::Impact::{High, Low};
use super::addresses::{hidden_network, subnets};
use super::docker_swarm::{DockerService, DockerSwarm, is_ready};
use super::plan::ClusterDefinition;
use super::record::RecordedService;
use super::report::fold;
use super::standalone::StandaloneContainer;

/// How much a difference matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Impact {
    /// Something stops working, or the user must act.
    High,
    /// Most users notice nothing.
    Low,
}

/// The names of the affected objects, by what differs for them.
#[derive(Debug, Default)]
pub(super) struct Differences(BTreeMap<(Impact, String), BTreeSet<String>>);

/// Whether a service keeps data in a volume of its node.
pub(super) fn writes_volume(spec: &ServiceSpec) -> bool {
    spec.tied_volumes(Slot::Number(1)).iter().any(|it| it.tie.is_writer())
}

impl Differences {
    pub(super) fn add(&mut self, impact: Impact, subject: &str, text: impl Into<String>) {
        self.0.entry((impact, text.into())).or_default().insert(subject.to_owned());
    }

    /// Returns the differences with an impact, each with the objects that it affects.
    pub(super) fn with(&self, impact: Impact) -> impl Iterator<Item = (&str, &BTreeSet<String>)> {
        self.0
            .iter()
            .filter(move |(key, _)| key.0 == impact)
            .map(|(key, names)| (key.1.as_str(), names))
    }

    /// Changes what would not work in a service's spec, and notes these changes and all other differences.
    pub(super) fn adapt(
        &mut self,
        docker: &DockerSwarm,
        service: &DockerService,
        located: &RecordedService,
        spec: &mut ServiceSpec,
    ) {
        self.adapt_ports(service, spec);
        let (name, container) = (spec.name.as_str(), &spec.task_template.container_spec);
        let starts_first =
            spec.update_config.as_ref().is_some_and(|it| it.order == Some(UpdateOrder::StartFirst));
        let mut ports = spec.endpoint_spec.iter().flat_map(|it| &it.ports);
        let rules = [
            (
                located.replicas.iter().any(|it| it.not_before.is_some()),
                "tasks that wait for their restart delay keep waiting",
            ),
            (
                writes_volume(spec) && !spec.mode.is_per_node(),
                "tasks stay with their volumes, and wait while that node is down",
            ),
            (
                writes_volume(spec) && starts_first,
                "updates stop a task before its replacement writes to the volume",
            ),
            (
                spec.task_template.networks.is_empty(),
                "tasks join the default network, in which they reach each other",
            ),
            (
                spec.ingress_ports().next().is_some(),
                "tasks see their clients' addresses, not those of the ingress network",
            ),
            (
                spec.task_template
                    .networks
                    .iter()
                    .any(|it| ENGINE_NETWORKS.contains(&it.target.as_str())),
                "the spec names the network host or bridge, whose ID in Docker Swarm no longer works",
            ),
            (!container.image.contains('@'), "the image has no digest, so each node uses its tag"),
            (
                located.live_replicas().count() < located.replicas.len(),
                "tasks that have ended do not run again",
            ),
        ];
        rules
            .into_iter()
            .filter(|(applies, _)| *applies)
            .for_each(|(_, text)| self.add(Low, name, text));
        spec.without_effect().into_iter().for_each(|text| self.add(Low, name, text));
        if ports.any(|it| it.publish_mode == PublishMode::Host && it.published_port == 0) {
            self.add(High, name, "the engine chooses new host ports");
        }
        let is_named = |path: &str| {
            container.mounts.iter().any(|it| {
                it.target.trim_end_matches('/') == path
                    && (it.kind != MountKind::Volume || !it.source.is_empty())
            })
        };
        let own = docker
            .containers()
            .filter(|(_, it)| it.is_running && it.service() == Some(&located.name));
        for mount in own.flat_map(|(_, it)| it.mounts()) {
            if !mount.name.is_empty() && !is_named(&mount.destination) {
                let subject = format!("{name} at {}", mount.destination);
                self.add(
                    High,
                    &subject,
                    "the anonymous volume starts empty, as after every restart",
                );
            }
        }
    }

    /// Writes the ports that Docker Swarm has chosen into a spec, since clients know them.
    fn adapt_ports(&mut self, service: &DockerService, spec: &mut ServiceSpec) {
        let ports =
            spec.endpoint_spec.as_mut().map(|it| it.ports.as_mut_slice()).unwrap_or_default();
        let mut allocated = service.endpoint.ports.clone().unwrap_or_default();
        allocated.retain(|it| !ports.contains(it));
        for port in ports
            .iter_mut()
            .filter(|it| it.published_port == 0 && it.publish_mode == PublishMode::Ingress)
        {
            let found = allocated
                .iter()
                .position(|it| (it.target_port, it.protocol) == (port.target_port, port.protocol));
            let Some(number) = found.map(|index| allocated.remove(index).published_port) else {
                continue;
            };
            port.published_port = number;
            let text = "the port that Docker Swarm chose stays until a file without it is deployed";
            self.add(Low, &format!("{} ({number})", spec.name), text);
        }
    }

    /// Notes the differences of nodes, networks, standalone containers and the cluster's settings.
    pub(super) fn add_for_cluster(&mut self, docker: &DockerSwarm, definition: &ClusterDefinition) {
        for node in docker.nodes.iter().filter(|it| !is_ready(it)) {
            let text = "the node is down and is left out, with its volumes: repeat this command when it is back";
            self.add(High, &node.description.machine.hostname, text);
        }
        if !definition.services.iter().any(|it| TraefikLabelOwner::runs_traefik(it, it.replicas()))
        {
            let is_routed = |it: &&ServiceSpec| {
                !TraefikLabelOwner::BuiltInProxy.routing_labels(&it.labels).is_empty()
            };
            for service in definition.services.iter().filter(is_routed) {
                let text =
                    "the routing labels take effect on all nodes whose ports 80 and 443 are free";
                self.add(High, &service.name, text);
            }
        }
        self.add_for_networks(docker, definition);
        self.add_for_containers(docker);
        let old = &docker.info.spec;
        if old.ca.extra.get("ExternalCAs").is_some_and(|it| !it.is_null()) {
            self.add(
                High,
                "the cluster",
                "a new root certificate replaces the external certificate authority",
            );
        }
        if old.encryption_config.auto_lock_managers {
            self.add(High, "the cluster", "autolock gets a new key: also keep that of `docker swarm unlock-key`, which --undo needs");
        }
        for text in [
            "the program docker talks to swarm, for root and the members of the engine's group (the context swarm-node)",
            "the hosts' own programs see tasks with their overlay addresses, not with those of docker_gwbridge",
            "an engine that keeps an overlay network after it has left is restarted, with its standalone containers; that removes those started with --rm",
        ] {
            self.add(Low, "all hosts", text);
        }
        self.add(Low, "new networks", format!("subnets come from {}", definition.pools.join(", ")));
    }

    /// Notes the ambiguous DNS names. Docker Swarm answers from the first network that has a name, which can hide them.
    pub(super) fn add_ambiguous_names(
        &mut self,
        services: &[ServiceSpec],
        containers: &[StandaloneContainer],
    ) {
        let as_service = |container: &StandaloneContainer| {
            let networks = container.networks.iter().map(|it| NetworkAttachmentSpec {
                target: it.network.clone(),
                aliases: it.aliases.iter().chain([&container.name]).cloned().collect(),
                ..NetworkAttachmentSpec::default()
            });
            let name = format!("container {}", container.name);
            ServiceSpec { name, networks: networks.collect(), ..ServiceSpec::default() }
        };
        let containers: Vec<_> = containers.iter().map(as_service).collect();
        for found in SharedNames::new(services.iter().chain(&containers), &|name| name).all() {
            let (name, targets) =
                (found.name, fold(found.targets.iter().map(|it| it.name.as_str())));
            let text = found.unreachable.map_or_else(
                || {
                    format!(
                        "the name {name} is ambiguous, and resolves to {targets}: use a full name"
                    )
                },
                |own| {
                    format!(
                        "the name {name} resolves to {targets}, not to {}: add a common network",
                        own.name
                    )
                },
            );
            self.add(High, &found.client.name, text);
        }
    }

    fn add_for_networks(&mut self, docker: &DockerSwarm, definition: &ClusterDefinition) {
        for network in &definition.networks {
            let name = network["Name"].as_str().unwrap_or_default();
            if network["Options"].get(ENCRYPTED).is_some() {
                self.add(Low, name, "the network is encrypted with WireGuard, not IPsec");
            }
            for subnet in subnets(network) {
                if let Some(hidden) = hidden_network(docker, subnet) {
                    let text = format!(
                        "the hosts will no longer reach any machines that {hidden} has in this subnet"
                    );
                    self.add(High, &format!("{name} ({subnet})"), text);
                }
            }
        }
    }

    fn add_for_containers(&mut self, docker: &DockerSwarm) {
        for (host, container) in docker.containers().filter(|(_, it)| it.service().is_none()) {
            let subject = format!("container {} on {}", container.name(), host.name);
            if container.networks().any(|(key, _)| docker.overlay_name(key).is_some()) {
                self.add(
                    Low,
                    container.name(),
                    "the container stays as it is, and is connected to its overlay networks again",
                );
            }
            if container.is_running && container.mounts().any(|it| is_socket(&it.source)) {
                let text = "its mounted socket will show no services or nodes: if it needs them, create it again afterwards";
                self.add(High, &subject, text);
            }
        }
    }
}
