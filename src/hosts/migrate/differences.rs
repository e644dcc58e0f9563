//! What will behave differently after a migration, and the changes to specs that keep services working.

use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::ServiceSpec;
use swarm_domain::access::swarm_api::is_socket;
use swarm_domain::container::MountKind;
use swarm_domain::network::ENCRYPTED;
use swarm_domain::route::TraefikLabelOwner;
use swarm_domain::service::PublishMode;
use swarm_domain::service::policy::UpdateOrder;
use swarm_domain::task::Slot;

use super::docker_swarm::{DockerService, DockerSwarm, is_ready};
use super::plan::{ClusterDefinition, overlaps, subnets};
use super::record::RecordedService;

/// The names of the affected objects, by what differs for them.
#[derive(Debug, Default)]
pub(super) struct Differences(BTreeMap<String, BTreeSet<String>>);

/// Whether a service keeps data in a volume of its node.
pub(super) fn writes_volume(spec: &ServiceSpec) -> bool {
    spec.tied_volumes(Slot::Number(1)).iter().any(|it| it.tie.is_writer())
}

impl Differences {
    fn add(&mut self, subject: &str, text: impl Into<String>) {
        self.0.entry(text.into()).or_default().insert(subject.to_owned());
    }

    /// Returns a line for each difference, sorted by the objects that it affects.
    pub(super) fn lines(&self) -> BTreeSet<String> {
        let names =
            |all: &BTreeSet<String>| all.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
        self.0.iter().map(|(text, subjects)| format!("{}: {text}", names(subjects))).collect()
    }

    /// Changes what would not work in a service's spec, and notes these changes and all other differences.
    pub(super) fn adapt(
        &mut self,
        docker: &DockerSwarm,
        (service, located): (&DockerService, &RecordedService),
        spec: &mut ServiceSpec,
    ) {
        self.adapt_constraints(docker, spec);
        self.adapt_ports(service, spec);
        let (name, container) = (spec.name.as_str(), &spec.task_template.container_spec);
        let starts_first =
            spec.update_config.as_ref().is_some_and(|it| it.order == Some(UpdateOrder::StartFirst));
        let mut ports = spec.endpoint_spec.iter().flat_map(|it| &it.ports);
        let rules = [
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
                ports.any(|it| it.publish_mode == PublishMode::Host && it.published_port == 0),
                "the engine chooses new host ports",
            ),
            (
                !container.hostname.is_empty(),
                "the container's host name is not in DNS: use the service's name or an alias",
            ),
            (
                container.dns_config.as_ref().is_some_and(|it| !it.nameservers.is_empty()),
                "the `dns` servers replace the cluster's names",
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
            .for_each(|(_, text)| self.add(name, text));
        spec.without_effect().into_iter().for_each(|text| self.add(name, text));
        let is_named = |path: &str| {
            container.mounts.iter().any(|it| {
                it.target.trim_end_matches('/') == path
                    && (it.kind != MountKind::Volume || !it.source.is_empty())
            })
        };
        let own = docker.containers.iter().filter(|(_, it)| it.service() == Some(&located.id));
        for mount in own.flat_map(|(_, it)| it.mounts.iter().flatten()) {
            if !mount.name.is_empty() && !is_named(&mount.destination) {
                self.add(
                    name,
                    format!(
                        "WARNING: the anonymous volume at {} starts empty, as after every restart",
                        mount.destination
                    ),
                );
            }
        }
    }

    /// Makes constraints name nodes by host name, since their IDs change.
    fn adapt_constraints(&mut self, docker: &DockerSwarm, spec: &mut ServiceSpec) {
        for constraint in spec.task_template.placement.iter_mut().flat_map(|it| &mut it.constraints)
        {
            let parts =
                ["==", "!="].into_iter().find_map(|it| Some((it, constraint.split_once(it)?)));
            if let Some((operator, (key, id))) = parts
                && key.trim().eq_ignore_ascii_case("node.id")
            {
                *constraint = format!("node.hostname{operator}{}", docker.hostname(id.trim()));
                self.add(
                    &spec.name,
                    format!(
                        "a constraint on node.id becomes {constraint}: change it in your files too"
                    ),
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
            self.add(&spec.name, format!("the port {number}, which Docker Swarm chose, stays until a file without it is deployed"));
        }
    }

    /// Notes the differences of nodes, networks, standalone containers and the cluster's settings.
    pub(super) fn add_for_cluster(&mut self, docker: &DockerSwarm, definition: &ClusterDefinition) {
        for node in docker.nodes.iter().filter(|it| !is_ready(it)) {
            let text = "the node is down and is left out, with its volumes: repeat this command when it is back";
            self.add(&node.description.machine.hostname, text);
        }
        if !definition.services.iter().any(|it| TraefikLabelOwner::runs_traefik(it, it.replicas()))
        {
            let routed = definition.services.iter().filter(|it| {
                !TraefikLabelOwner::BuiltInProxy.routing_labels(&it.labels).is_empty()
            });
            routed.for_each(|it| {
                self.add(
                    &it.name,
                    "the routing labels take effect, in the reverse proxy on ports 80 and 443",
                )
            });
        }
        for network in
            definition.networks.iter().filter(|it| it["Options"].get(ENCRYPTED).is_some())
        {
            self.add(
                network["Name"].as_str().unwrap_or_default(),
                "the network is encrypted with WireGuard, not IPsec",
            );
        }
        for network in &definition.networks {
            for subnet in subnets(network)
                .filter(|subnet| docker.addresses.iter().any(|(_, it)| overlaps(*it, *subnet)))
            {
                let text = format!(
                    "WARNING: the hosts will no longer reach machines in {subnet}, a part of their own network"
                );
                self.add(network["Name"].as_str().unwrap_or_default(), text);
            }
        }
        for (host, container) in docker.containers.iter().filter(|(_, it)| it.service().is_none()) {
            let name = container.names.first().map_or("", |it| it.trim_start_matches('/'));
            let subject = format!("container {name} on {host}");
            let networks = definition.networks.iter().filter_map(|it| it["Name"].as_str());
            for network in
                networks.filter(|it| container.network_settings["Networks"].get(it).is_some())
            {
                let command = format!(
                    "docker -H unix:///run/swarm/swarm.sock network connect {network} {name}"
                );
                self.add(&subject, format!("it keeps running, but leaves the network {network}: afterwards run `{command}` there"));
            }
            if container.mounts.iter().flatten().any(|it| is_socket(&it.source)) {
                self.add(
                    &subject,
                    "it keeps the engine's socket, which no longer shows services or nodes",
                );
            }
        }
        let old = &docker.info.spec;
        old.without_effect().into_iter().for_each(|text| self.add("the cluster", text));
        if old.ca.extra.get("ExternalCAs").is_some_and(|it| !it.is_null()) {
            self.add(
                "the cluster",
                "a new root certificate replaces the external certificate authority",
            );
        }
        if old.encryption_config.auto_lock_managers {
            self.add("the cluster", "autolock gets a new key: also keep that of `docker swarm unlock-key`, which --undo needs");
        }
    }
}
