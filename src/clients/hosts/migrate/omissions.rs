//! Names the objects and settings of Docker Swarm that the new cluster does not get.

use serde_json::Value;
use swarm_domain::cluster::ClusterSpec;
use swarm_domain::network::VNI_OPTION;
use swarm_domain::text::shell::quote;

use super::differences::Differences;
use super::differences::Impact::{High, Low};
use super::docker_swarm::{DockerService, DockerSwarm};
use super::host_state::HostState;

impl Differences {
    pub(super) fn add_omissions(&mut self, docker: &DockerSwarm) {
        for (object, field) in &docker.unknown_fields {
            self.add(
                High,
                object,
                format!("this release does not know the field {field}, which loses its effect"),
            );
        }
        self.add_cluster_omissions(&docker.info.spec);
        docker.services.iter().for_each(|it| self.add_service_omissions(it));
        for network in docker.networks.iter().filter(|it| it["Driver"] == "overlay") {
            self.add_overlay_omissions(network);
        }
        for (name, driver) in docker.networks_of_other_drivers() {
            self.add(
                High,
                name,
                format!("the network has the driver {driver}, and is not taken over"),
            );
        }
        docker.hosts.iter().for_each(|it| self.add_engine_omissions(it));
    }

    fn add_cluster_omissions(&mut self, old: &ClusterSpec) {
        let logging =
            ClusterSpec { task_defaults: old.task_defaults.clone(), ..ClusterSpec::default() }
                .without_effect();
        for text in old.without_effect() {
            self.add(if logging.contains(&text) { High } else { Low }, "the cluster", text);
        }
        for text in [
            "the root certificate, the join tokens and the networks' VXLAN identifiers are new",
            "the history and the logs of tasks, and the versions and creation times of objects, are not kept",
        ] {
            self.add(Low, "the cluster", text);
        }
    }

    fn add_service_omissions(&mut self, service: &DockerService) {
        let name = service.name();
        if service.previous_spec.is_some() {
            self.add(Low, name, "the previous version, to which a rollback returns, is not kept");
        }
        let text = match service.update_status.as_ref().map(|it| it.state.as_str()) {
            Some("paused") => format!(
                "its update is paused, and all tasks will start with the new version: to keep the old one, first run \
                 `docker service rollback {}` on a manager",
                quote(name)
            ),
            Some("rollback_paused") => "its rollback is paused, and all tasks will start with the version to which it leads".to_owned(),
            _ => return,
        };
        self.add(High, name, text);
    }

    fn add_overlay_omissions(&mut self, network: &Value) {
        let name = network["Name"].as_str().unwrap_or_default();
        let keys = |map: &Value| {
            Vec::from_iter(map.as_object().into_iter().flat_map(|it| it.keys().cloned()))
        };
        if network["Ingress"] == true {
            self.add(Low, name, "the ingress network is not taken over, nor is its ID: published ports use the services' own networks");
            for option in keys(&network["Options"]).iter().filter(|it| *it != VNI_OPTION) {
                self.add(High, name, format!("the option {option} applies to published ports only if the services' own networks have it"));
            }
            return;
        }
        for option in keys(&network["IPAM"]["Options"]) {
            self.add(Low, name, format!("the IPAM option {option} is not kept"));
        }
        let ranges = network["IPAM"]["Config"].as_array().into_iter().flatten();
        for subnet in ranges.filter_map(|it| it["Subnet"].as_str()) {
            if subnet.contains(':') && network["EnableIPv6"] != true {
                self.add(Low, name, format!("the subnet {subnet} is not kept, since IPv6 is off"));
            }
        }
    }

    /// Names the settings of an engine that acted on Docker Swarm. All others stay in force, as do its plugins.
    fn add_engine_omissions(&mut self, host: &HostState) {
        for (name, value) in &host.engine_settings {
            let (impact, effect) = match name.strip_suffix('s').unwrap_or(name) {
                "host" if value.contains("tcp://") => {
                    (High, "opens a TCP port, whose clients will find no services or nodes there")
                }
                "authorization-plugin" => (High, "will not apply to requests about the cluster"),
                "default-network-opt" if value.contains("overlay") => {
                    (High, "will not apply to overlay networks")
                }
                "metrics-addr" => (Low, "will serve no metrics of the cluster"),
                "network-control-plane-mtu" | "network-diagnostic-port" => {
                    (Low, "will not apply to the cluster")
                }
                _ if name.starts_with("swarm-") => (Low, "will not apply to the cluster"),
                _ => continue,
            };
            self.add(impact, &host.name, format!("the engine's setting {name} {effect}"));
        }
    }
}
