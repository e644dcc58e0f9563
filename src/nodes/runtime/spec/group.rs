//! The containers of a task that has sidecars, init containers, or volumes that need a pause container.
//!
//! They share the network and IPC namespaces of a pause container, which does nothing until it is killed (`pause`). So
//! the task's address exists before the first of them starts, and each can exit and restart independently.

use std::sync::Arc;

use bollard::models::{ContainerCreateBody, HostConfigLogConfig, MountType};
use swarm_domain::ServiceSpec;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::container::ContainerSpec;

use crate::{ContainerCreationInput, pause, spec};
pub use swarm_domain::container::auxiliary::LABEL_CONTAINER as LABEL;
use swarm_domain::container::auxiliary::engine_name;

/// The name of the pause container within its task. No sidecar or init container can have this name.
pub const PAUSE_CONTAINER: &str = "(network)";

impl ContainerCreationInput {
    /// Returns the creation settings of all containers of a task, in the order in which they are created; the main
    /// container is the last.
    pub fn parts(&self) -> Vec<Self> {
        let template = &self.spec.task_template;
        if !template.has_pause_container() {
            return vec![self.clone()];
        }
        let own = &template.container_spec;
        let part = |name: &str, container: ContainerSpec| {
            let mut spec = ServiceSpec::clone(&self.spec);
            spec.task_template.container_spec = container;
            spec.task_template.resources = None;
            let files_dir = self.files_dir.join(format!("of-{name}"));
            (name.to_owned(), spec, files_dir)
        };
        let pause_container = part(
            PAUSE_CONTAINER,
            ContainerSpec {
                image: pause::IMAGE.to_owned(),
                command: vec![pause::PROGRAM.to_owned()],
                hostname: own.hostname.clone(),
                dns_config: own.dns_config.clone(),
                hosts: template.containers().flat_map(|it| it.hosts.clone()).collect(),
                sysctls: template.containers().flat_map(|it| it.sysctls.clone()).collect_map(),
                mounts: spec::pause_container_mounts(template),
                stop_signal: "SIGKILL".to_owned(),
                ..ContainerSpec::default()
            },
        );
        let auxiliaries = template.companions.iter().map(|it| {
            let dns_config = own.dns_config.clone();
            let container = ContainerSpec { dns_config, ..it.container_spec.clone() };
            let (name, mut spec, files_dir) = part(&it.name, container);
            spec.task_template.resources.clone_from(&it.resources);
            (name, spec, files_dir)
        });
        let parts =
            std::iter::once(pause_container).chain(auxiliaries).map(|(part, spec, files_dir)| {
                Self { part, spec: Arc::new(spec), files_dir, ..self.clone() }
            });
        parts.chain([self.clone()]).collect()
    }
}

pub(crate) fn name(plan: &ContainerCreationInput, part: &str) -> String {
    let task = plan.task.name(&plan.spec.name);
    match part {
        "" => task,
        // The names of sidecars and init containers follow a dot.
        PAUSE_CONTAINER => format!("{task}-network"),
        auxiliary => engine_name(&task, auxiliary),
    }
}

/// Adjusts the create request of a container in a multi-container task, so that the containers share namespaces.
pub(crate) fn share_namespaces(plan: &ContainerCreationInput, body: &mut ContainerCreateBody) {
    if plan.part.is_empty() && !plan.spec.task_template.has_pause_container() {
        return;
    }
    let host = body.host_config.get_or_insert_default();
    let is_networks = |name: &String| name.starts_with("net.");
    if plan.part == PAUSE_CONTAINER {
        host.ipc_mode = Some("shareable".to_owned());
        host.mounts.iter_mut().for_each(|all| all.retain(|it| it.typ == Some(MountType::VOLUME)));
        host.mounts.take_if(|all| all.is_empty());
        host.log_config =
            Some(HostConfigLogConfig { typ: Some("none".to_owned()), ..Default::default() });
        host.cap_drop = Some(vec!["ALL".to_owned()]);
        host.readonly_rootfs = Some(true);
        host.sysctls.iter_mut().for_each(|all| all.retain(|name, _| is_networks(name)));
        return;
    }
    // The engine refuses network settings for a container that joins the network namespace of another.
    let pause_container = format!("container:{}", name(plan, PAUSE_CONTAINER));
    (body.hostname, body.exposed_ports, body.networking_config) = (None, None, None);
    host.network_mode = Some(pause_container.clone());
    host.ipc_mode = Some(pause_container);
    host.port_bindings = None;
    (host.dns, host.dns_options, host.dns_search, host.extra_hosts) = (None, None, None, None);
    host.sysctls.iter_mut().for_each(|all| all.retain(|name, _| !is_networks(name)));
}
