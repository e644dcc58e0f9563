//! Warnings for `--…-rm` flags that match nothing. As in Docker this is not an error, but the user should not assume that
//! something was removed.

use std::collections::BTreeMap;

use swarm_domain::ServiceSpec;
use swarm_domain::container::resources::ResourceRequirements;
use swarm_domain::service::action::variable_name;

use super::lists::is_removed_host;
use super::{ServiceUpdateArgs, is_removed_port, kind_of, names_request};

impl ServiceUpdateArgs {
    /// Returns a warning for each removal flag of `swarm service update`, such as `--env-rm`, that matches nothing in the
    /// service spec before the update. `network_ids` has the IDs of the networks given with `--network-rm`.
    pub(super) fn unmatched_removal_warnings(
        &self,
        spec: &ServiceSpec,
        network_ids: &BTreeMap<String, String>,
    ) -> Vec<String> {
        let mut lines = Vec::new();
        let mut check = |flag: &str, wanted: &[String], known: &dyn Fn(&String) -> bool| {
            let absent = wanted.iter().filter(|it| !known(it));
            lines.extend(
                absent
                    .map(|it| format!("WARNING: --{flag}-rm {it}: the service has no such entry")),
            );
        };
        let task = &spec.task_template;
        let container = &task.container_spec;
        let (maps, lists, objects) = (&self.maps, &self.lists, &self.objects);
        check("label", &maps.label_rm, &|it| spec.labels.contains_key(it));
        let labels = &container.labels;
        check("route", &self.routes.absent(&spec.labels), &|_| false);
        check("traffic-http", &self.routes.absent_http_ports(&spec.labels), &|_| false);
        check("container-label", &maps.container_label_rm, &|it| labels.contains_key(it));
        check("sysctl", &maps.sysctl_rm, &|it| container.sysctls.contains_key(it));
        let variables = &container.env;
        check("env", &maps.env_rm, &|it| variables.iter().any(|known| variable_name(known) == it));
        let constraints = task.placement.iter().flat_map(|it| &it.constraints);
        let constraints: Vec<&String> = constraints.collect();
        check("constraint", &lists.constraint_rm, &|it| constraints.contains(&it));
        check("group", &lists.group_rm, &|it| container.groups.contains(it));
        let hosts = &container.hosts;
        check("host", &lists.host_rm, &|it| hosts.iter().any(|known| is_removed_host(known, it)));
        check("network", &objects.network_rm, &|it| {
            let id = network_ids.get(it).unwrap_or(it);
            task.networks.iter().any(|known| known.target == *id || known.target == *it)
        });
        let preferences = task.placement.as_ref().map_or(&[][..], |it| &it.preferences);
        let absent = objects.placement_pref_rm.iter().filter(|it| !preferences.contains(it));
        let absent: Vec<_> = absent
            .flat_map(|it| &it.spread)
            .map(|it| format!("spread={}", it.spread_descriptor))
            .collect();
        check("placement-pref", &absent, &|_| false);
        let dns = container.dns_config.clone().unwrap_or_default();
        let servers: Vec<String> = lists.dns_rm.iter().map(ToString::to_string).collect();
        check("dns", &servers, &|it| dns.nameservers.contains(it));
        check("dns-option", &lists.dns_option_rm, &|it| dns.options.contains(it));
        check("dns-search", &lists.dns_search_rm, &|it| dns.search.contains(it));
        let mounts = &container.mounts;
        check("mount", &objects.mount_rm, &|it| mounts.iter().any(|known| known.target == *it));
        let limits = &container.ulimits;
        check("ulimit", &objects.ulimit_rm, &|it| limits.iter().any(|known| known.name == *it));
        let devices = &container.devices;
        check("device", &objects.device_rm, &|it| {
            let mut requests =
                task.resources.iter().flat_map(ResourceRequirements::device_requests);
            devices.iter().any(|known| known.path_on_host == *it)
                || requests.any(|known| names_request(it, known))
        });
        let secrets = &container.secrets;
        let is_secret = |it: &String| secrets.iter().any(|known| known.secret_name == *it);
        check("secret", &objects.secret_rm, &is_secret);
        let configs = &container.configs;
        let is_config = |it: &String| configs.iter().any(|known| known.config_name == *it);
        check("config", &objects.config_rm, &is_config);
        let reserved = task.resources.iter().flat_map(|it| &it.reservations);
        let kinds: Vec<&str> = reserved.flat_map(|it| &it.generic).map(kind_of).collect();
        check("generic-resource", &objects.generic_resource_rm, &|it| kinds.contains(&it.as_str()));
        let ports = spec.endpoint_spec.as_ref().map_or(&[][..], |it| &it.ports);
        for port in objects.publish_rm.iter().flat_map(|it| &it.0) {
            if !ports.iter().any(|known| is_removed_port(known, port, ports)) {
                let text = format!("{}/{}", port.target_port, port.protocol.as_str());
                check("publish", &[text], &|_| false);
            }
        }
        lines
    }
}
