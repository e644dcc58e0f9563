//! Finds the programs that share a user's Docker settings, and that the switch to the context `swarm-node` can break.

use std::path::Path;

use swarm_domain::ServiceSpec;
use swarm_domain::text::shell::quote;

use super::differences::Differences;
use super::differences::Impact::High;
use super::docker_swarm::DockerSwarm;
use super::host_state::HostState;

const MISSING_CONTEXT: &str =
    "it mounts Docker's config.json, which will name a context that does not work in a container";

/// Whether a host path is a user's `config.json` that gets the new context, its directory, or that user's home.
fn has_docker_config(host: &HostState, source: &str) -> bool {
    let mut paths = host.docker_configs.iter().flat_map(|it| Path::new(it).ancestors().take(3));
    paths.any(|it| it == Path::new(source))
}

/// Whether one of some environment variables takes precedence over the context in `config.json`.
fn overrides_context(variables: &[String]) -> bool {
    variables
        .iter()
        .any(|it| matches!(it.split('=').next(), Some("DOCKER_CONTEXT" | "DOCKER_HOST")))
}

impl Differences {
    pub(super) fn add_for_docker_clients(
        &mut self,
        docker: &DockerSwarm,
        services: &[ServiceSpec],
    ) {
        for spec in services {
            let container = &spec.task_template.container_spec;
            let is_mounted =
                |host| container.mounts.iter().any(|it| has_docker_config(host, &it.source));
            if docker.hosts.iter().any(is_mounted) && !overrides_context(&container.env) {
                let text = format!(
                    "{MISSING_CONTEXT}: run `docker service update --detach --env-add DOCKER_CONTEXT=default {}` on a manager, and \
                     add the variable to your stack file",
                    quote(&spec.name)
                );
                self.add(High, &spec.name, text);
            }
        }
        for (host, container) in docker.containers().filter(|(_, it)| it.service().is_none()) {
            if container.mounts().any(|it| has_docker_config(host, &it.source))
                && !overrides_context(&container.variables)
            {
                let text = format!(
                    "{MISSING_CONTEXT}: create it again with the variable DOCKER_CONTEXT=default"
                );
                self.add(High, &format!("container {} on {}", container.name(), host.name), text);
            }
        }
        for host in &docker.hosts {
            for unit in &host.early_units {
                let text = format!(
                    "at boot, {unit} may start before swarm.service, without which the program docker fails: run \
                     `printf '[Unit]\\nAfter=swarm.service\\n' | install -D -m 644 /dev/stdin {} && systemctl daemon-reload` there as root",
                    quote(&format!("/etc/systemd/system/{unit}.d/after-swarm.conf"))
                );
                self.add(High, &host.name, text);
            }
        }
    }
}
