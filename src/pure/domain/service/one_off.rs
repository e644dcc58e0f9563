//! One-off tasks (`swarm run --like SERVICE`): a command that runs once with the settings of one replica of a service.
//!
//! An internal service with a single task represents the run, so that scheduling, addresses, secrets and quotas work as
//! for every other task. Its labels name the replica that it copies (the *template*) and the manager that serves the
//! client. That manager starts the task once the client is attached, and removes the service afterwards.
//!
//! The task has the template's sidecars and init containers unless `--no-deps` is given, but runs no probes or hooks.

use serde_json::Value;

use super::placement::Constraint;
use super::policy::{RestartCondition, RestartPolicy};
use super::{EndpointMode, EndpointSpec, LogDriver, Mode, ServiceSpec, TaskTemplate};
use crate::container::{ContainerSpec, Healthcheck, Mount, MountKind};
use crate::labels::{LabelFamily, NAMESPACE_PREFIX, ONE_OFF, ONE_OFF_MANAGER, PLACEMENT_PREFER};
use crate::task::Slot;
use crate::volume::volume_name;
use crate::{Labels, NodeId, ServiceId};

/// The maximum number of characters of the original service's name that are used in the name of a one-off task's internal
/// service.
const MAX_NAME_PREFIX: usize = 50;
/// The number of characters of a service ID that make the name of a one-off task's service unique.
const NAME_SUFFIX_LENGTH: usize = 8;

/// The replica of a service whose settings, network policy identity and volumes a one-off task uses.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{service}.{slot}")]
pub struct OneOffTemplate {
    /// The name of the service whose settings the one-off task uses.
    pub service: String,
    /// The slot of the replica whose settings and volumes the one-off task uses.
    pub slot: Slot,
}

/// The command of a one-off task, and the container settings that the user overrides for it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OneOffCommand {
    pub arguments: Vec<String>,
    /// The program that replaces the image's entrypoint. An empty text runs the command without an entrypoint.
    pub entrypoint: Option<String>,
    /// Additional environment variables, as `NAME=VALUE`.
    pub env: Vec<String>,
    /// The user to run as, if not the service's.
    pub user: Option<String>,
    /// The working directory, if not the service's.
    pub working_dir: Option<String>,
    /// Whether the command gets a terminal.
    pub tty: bool,
    /// Whether the service's init containers and sidecars are left out.
    pub omits_auxiliary_containers: bool,
}

/// The node that the scheduler must or should choose for a one-off task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OneOffTaskNodeAffinity {
    /// The one-off task must run on this node, because the node holds its volume data or runs the global service's
    /// replica that the task is based on.
    Required(NodeId),
    /// The one-off task should run on this node, because the replica that it is based on runs there, so the node has the
    /// image and the sources of bind mounts.
    Preferred(NodeId),
    /// The one-off task can run on any node that the placement constraints of the original service allow.
    Any,
}

impl OneOffCommand {
    fn apply_to(&self, container: &mut ContainerSpec) {
        let arguments = self.arguments.clone();
        (container.command, container.args) = match self.entrypoint.as_deref() {
            Some("") => (arguments, Vec::new()),
            Some(program) => (vec![program.to_owned()], arguments),
            None if container.command.is_empty() => (Vec::new(), arguments),
            // A service's own entrypoint is usually its server, as `command` in Kubernetes is.
            None => (arguments, Vec::new()),
        };
        let name = |variable: &str| variable.split('=').next().map(str::to_owned);
        let is_replaced = |old: &str| self.env.iter().any(|new| name(new) == name(old));
        container.env.retain(|variable| !is_replaced(variable));
        container.secrets.retain(|it| it.env.as_ref().is_none_or(|env| !is_replaced(env)));
        // The values are literal, although nodes expand templates in variables.
        container.env.extend(self.env.iter().map(|it| it.replace("{{", "{{\"{{\"}}")));
        if let Some(user) = &self.user {
            container.user.clone_from(user);
        }
        if let Some(directory) = &self.working_dir {
            container.dir.clone_from(directory);
        }
        (container.tty, container.open_stdin) = (self.tty, true);
        let test = vec!["NONE".to_owned()];
        container.healthcheck = Some(Healthcheck { test, ..Healthcheck::default() });
    }
}

impl OneOffTemplate {
    /// Maps a volume name in the original service's spec to the name that the volume has in the spec of a one-off task
    /// based on that service.
    pub fn volume_source(&self, source: &str) -> String {
        volume_name(source, &self.service, self.slot).unwrap_or_else(|| source.to_owned())
    }

    /// Adapts a container spec for a one-off task: mounts the volumes of the replica that the task is based on, and
    /// removes the labels that request backups or traffic.
    fn adapt(&self, container: &mut ContainerSpec) {
        container.labels.retain(|key, _| !is_traefik_label(key));
        let is_volume = |it: &&mut Mount| it.kind == MountKind::Volume || it.is_cluster_volume();
        for mount in container.mounts.iter_mut().filter(is_volume) {
            mount.source = self.volume_source(&mount.source);
            let labels = mount.extra.get_mut("VolumeOptions").and_then(|it| it.get_mut("Labels"));
            if let Some(labels) = labels.and_then(Value::as_object_mut) {
                labels.retain(|key, _| LabelFamily::of(key) != Some(LabelFamily::Backup));
            }
        }
    }
}

fn is_traefik_label(key: &str) -> bool {
    key.to_ascii_lowercase().starts_with("traefik.")
}

/// Whether a one-off task inherits a label from the service that it is based on. User-defined labels are kept, because
/// role grants and quotas depend on them. A `swarm.*` label is dropped unless this function lists it.
fn is_inherited_label(key: &str) -> bool {
    let is_listed = matches!(
        LabelFamily::of(key),
        Some(LabelFamily::Api | LabelFamily::Data | LabelFamily::Once | LabelFamily::Tolerate)
    );
    is_listed || !key.starts_with(NAMESPACE_PREFIX) && !is_traefik_label(key)
}

/// Sets the placement of a one-off task: removes the placement rules that relate a task to other tasks, and applies the
/// required or preferred node.
fn place(template: &mut TaskTemplate, labels: &mut Labels, choice: OneOffTaskNodeAffinity) {
    let placement = template.placement.get_or_insert_default();
    placement.max_replicas = 0;
    placement
        .constraints
        .retain(|text| Constraint::parse(text).is_ok_and(|it| it.service_affinity().is_none()));
    match choice {
        OneOffTaskNodeAffinity::Required(node) => {
            placement.constraints.push(format!("node.id=={node}"))
        }
        OneOffTaskNodeAffinity::Preferred(node) => {
            labels.insert(PLACEMENT_PREFER.to_owned(), format!("node.id=={node}"));
        }
        OneOffTaskNodeAffinity::Any => {}
    }
}

#[doc(hidden)]
impl ServiceSpec {
    /// Whether this is the spec of the internal service of a one-off task.
    pub fn is_one_off(&self) -> bool {
        self.labels.contains_key(ONE_OFF)
    }

    /// Whether the cluster created the service to represent a standalone container or a one-off task. Lists and health
    /// reports leave such services out.
    pub fn is_internal(&self) -> bool {
        self.is_attachment() || self.is_one_off()
    }

    /// The replica whose settings a one-off task uses; `None` for all other services.
    pub fn one_off_template(&self) -> Option<OneOffTemplate> {
        let (service, slot) = self.labels.get(ONE_OFF)?.rsplit_once('.')?;
        let slot = slot.parse().map(Slot::Number).or_else(|_| slot.parse().map(Slot::Node)).ok()?;
        Some(OneOffTemplate { service: service.to_owned(), slot })
    }

    /// The manager that serves the client of a one-off task.
    pub fn one_off_manager(&self) -> Option<NodeId> {
        self.labels.get(ONE_OFF_MANAGER)?.parse().ok()
    }

    /// Rejects the labels of one-off tasks in a spec that a user has written.
    pub(crate) fn check_no_one_off_labels(&self) -> Result<(), String> {
        if LabelFamily::used_by(self).any(|family| family == LabelFamily::OneOff) {
            return Err(format!("only `swarm run` sets the label {ONE_OFF}: remove the label"));
        }
        Ok(())
    }

    /// Derives the spec of a one-off task, which runs a command with the settings of a replica of this service but
    /// receives none of the service's traffic. The result can be validated like a user's spec; `into_one_off` then turns
    /// it into the spec of the task's internal service.
    pub fn with_one_off_command(
        &self,
        slot: Slot,
        command: &OneOffCommand,
        choice: OneOffTaskNodeAffinity,
    ) -> Self {
        let origin = OneOffTemplate { service: self.name.clone(), slot };
        let (mut labels, mut template) = (self.labels.clone(), self.task_template.clone());
        labels.retain(|key, _| is_inherited_label(key));
        place(&mut template, &mut labels, choice);
        if template.networks.is_empty() {
            template.networks.clone_from(&self.networks);
        }
        template.networks.iter_mut().for_each(|network| network.aliases.clear());
        if command.omits_auxiliary_containers {
            template.companions.clear();
        }
        template.containers_mut().for_each(|it| origin.adapt(it));
        command.apply_to(&mut template.container_spec);
        let condition = Some(RestartCondition::None);
        template.restart_policy = Some(RestartPolicy { condition, ..RestartPolicy::default() });
        // Viewers may read logs, but must not see an interactive session.
        template.log_driver = Some(LogDriver { name: "none".to_owned(), ..LogDriver::default() });
        let mode = Some(EndpointMode::Dnsrr);
        Self {
            name: self.name.clone(),
            labels,
            task_template: template,
            endpoint_spec: Some(EndpointSpec { mode, ..EndpointSpec::default() }),
            ..Self::default()
        }
    }

    /// Completes a spec that `with_one_off_command` derived for a one-off task, turning it into the spec of the internal
    /// service (with the given ID) that runs the task.
    pub fn into_one_off(mut self, slot: Slot, id: ServiceId, manager: NodeId) -> Self {
        let prefix: String = self.name.chars().take(MAX_NAME_PREFIX).collect();
        let suffix: String = id.to_string().chars().take(NAME_SUFFIX_LENGTH).collect();
        let service = std::mem::replace(&mut self.name, format!("{prefix}-run-{suffix}"));
        self.labels.insert(ONE_OFF.to_owned(), OneOffTemplate { service, slot }.to_string());
        self.labels.insert(ONE_OFF_MANAGER.to_owned(), manager.to_string());
        self.mode = Mode::ReplicatedJob { max_concurrent: Some(1), total_completions: Some(1) };
        self
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn command(arguments: &[&str]) -> OneOffCommand {
        let arguments = arguments.iter().map(|it| (*it).to_owned()).collect();
        OneOffCommand { arguments, ..OneOffCommand::default() }
    }

    #[test]
    fn a_one_off_task_has_the_data_of_its_template_but_none_of_its_traffic() {
        let options = json!({"Labels": {"swarm.backup.schedule": "0 3 * * *", "team": "a"}});
        let mount = json!({"Source": "{{.Service.Name}}-{{.Task.Slot}}", "Target": "/d", "VolumeOptions": options});
        let web: ServiceSpec = serde_json::from_value(json!({
            "Name": "web",
            "Labels": {"team": "a", "swarm.route": "a.example", "traefik.enable": "true", "swarm.priority": "9",
                "swarm.probe.readiness": "tcp://:80", "swarm.schedule": "* * * * *", "swarm.data": "shared"},
            "TaskTemplate": {
                "ContainerSpec": {"Image": "app", "Env": ["A=1", "B=2"], "Mounts": [mount]},
                "Networks": [{"Target": "back", "Aliases": ["www"]}],
                "Placement": {"Constraints": ["node.role==worker"], "MaxReplicas": 1},
            },
            "EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": 80}]},
        }))
        .unwrap();
        let (slot, node) = (Slot::Number(2), NodeId::from_bytes([7; 16]));
        let command = OneOffCommand { env: vec!["A=3".to_owned()], ..command(&["sh"]) };
        let spec = web.with_one_off_command(slot, &command, OneOffTaskNodeAffinity::Required(node));
        assert_eq!(spec.validate(), Ok(()));
        assert_eq!(spec.labels.keys().collect::<Vec<_>>(), ["swarm.data", "team"]);
        assert!(spec.ingress_ports().next().is_none());
        let template = &spec.task_template;
        assert!(template.networks[0].aliases.is_empty());
        assert_eq!(template.container_spec.env, ["B=2", "A=3"]);
        let mount = &template.container_spec.mounts[0];
        assert_eq!(mount.source, "web-2");
        assert_eq!(mount.extra["VolumeOptions"], json!({"Labels": {"team": "a"}}));
        let constraints = &template.placement.as_ref().unwrap().constraints;
        assert_eq!(*constraints, ["node.role==worker".to_owned(), format!("node.id=={node}")]);

        let spec = spec.into_one_off(slot, ServiceId::from_bytes([9; 16]), node);
        assert_eq!(spec.one_off_template().unwrap().to_string(), "web.2");
        assert_eq!(spec.one_off_manager(), Some(node));
        assert!(spec.validate().unwrap_err().to_string().contains("only `swarm run` sets"));
    }

    #[test]
    fn the_command_replaces_the_entrypoint_of_the_service_but_not_that_of_the_image() {
        let run = |own: &[&str], entrypoint: Option<&str>| {
            let mut container =
                ContainerSpec { command: command(own).arguments, ..ContainerSpec::default() };
            let entrypoint = entrypoint.map(str::to_owned);
            OneOffCommand { entrypoint, ..command(&["ls", "-l"]) }.apply_to(&mut container);
            format!("{} | {}", container.command.join(" "), container.args.join(" "))
        };
        assert_eq!(run(&[], None), " | ls -l");
        assert_eq!(run(&["gunicorn"], None), "ls -l | ");
        assert_eq!(run(&["gunicorn"], Some("env")), "env | ls -l");
        assert_eq!(run(&[], Some("")), "ls -l | ");
    }
}
