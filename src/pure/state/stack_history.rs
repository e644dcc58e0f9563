//! Reads the history of stacks, and takes snapshots of stacks as they are now.

mod authors;
mod edit;
mod obstacles;
mod secrets_and_configs;
pub mod service_changes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use edit::StackHistoryEdit;

use swarm_domain::access::stack_of;
use swarm_domain::service::policy::RestartCondition;
use swarm_domain::stack::{
    DeployFile, RecordedNetwork, RecordedService, Stack, StackContent, StackContentBody,
    StackSnapshot,
};
use swarm_domain::{Service, ServiceSpec, StackContentId, StackId, TaskState};

use super::State;

impl State {
    /// Looks up a stack by its name. A stack that has not changed since its history could begin has no object yet.
    pub fn stack_named(&self, name: &str) -> Option<&Arc<Stack>> {
        self.stacks.get(&Stack::id_of(name))
    }

    pub fn deploy_files(&self, stack: StackId, id: StackContentId) -> Option<&[DeployFile]> {
        match &self.stack_contents.get(&(stack, id))?.body {
            StackContentBody::Files(files) => Some(files),
            StackContentBody::Service(_) | StackContentBody::Index(_) => None,
        }
    }

    /// Returns the service specs in the histories of all stacks. Deployments that share a spec yield it once.
    pub fn recorded_specs(&self) -> impl Iterator<Item = &ServiceSpec> {
        self.stack_contents.values().filter_map(|it| recorded_spec(it))
    }

    /// Returns the services of a stack with their current specs, without managed canaries and external services.
    pub fn stack_services<'a>(
        &'a self,
        stack: &'a str,
    ) -> impl Iterator<Item = (&'a Service, &'a ServiceSpec)> {
        self.user_services().filter_map(move |service| {
            let spec = self.current_spec(service).filter(|it| stack_of(&it.labels) == stack)?;
            let is_declared = !service.is_external() && spec.managed_canary_of().is_none();
            is_declared.then_some((&**service, &**spec))
        })
    }

    /// Whether any service, network, secret or config belongs to a stack.
    pub fn stack_has_objects(&self, stack: &str) -> bool {
        let networks = self.networks.values().filter(|it| !it.removing).map(|it| &it.labels);
        let secrets = self.secrets.values().map(|it| &it.spec.labels);
        let configs = self.configs.values().map(|it| &it.spec.labels);
        self.stack_services(stack).next().is_some()
            || networks.chain(secrets).chain(configs).any(|labels| stack_of(labels) == stack)
    }

    /// Takes a snapshot of a stack's services and networks as they are now.
    pub fn stack_snapshot(&self, stack: &str) -> StackSnapshot {
        let (mut services, mut attached) = (BTreeMap::new(), BTreeSet::new());
        for (service, spec) in self.stack_services(stack) {
            attached.extend(self.networks_of(spec));
            services.insert(service.name.clone(), Arc::new(self.record_service(service, spec)));
        }
        let networks = attached.iter().filter_map(|id| self.networks.get(id));
        let networks =
            networks.filter(|it| stack_of(&it.labels) == stack).map(|it| RecordedNetwork {
                name: it.name.clone(),
                labels: it.labels.clone(),
                options: it.options.clone(),
                internal: it.internal,
                attachable: it.attachable,
                dual_stack: it.ipv6.is_some(),
            });
        StackSnapshot { services, networks: networks.collect() }
    }

    fn record_service(&self, service: &Service, spec: &ServiceSpec) -> RecordedService {
        let runs_once = self.runs_once(service, spec);
        let mut spec = spec.clone();
        spec.task_template.containers_mut().for_each(|it| it.pull_options = None);
        for attachment in &mut spec.task_template.networks {
            let id = self.network_by_target(&attachment.target);
            if let Some(network) = id.and_then(|id| self.networks.get(&id)) {
                attachment.target.clone_from(&network.name);
            }
        }
        let manual_rules = service.rules.iter().map(ToString::to_string).collect();
        RecordedService { spec, autoscale: service.autoscale.clone(), manual_rules, runs_once }
    }

    /// Whether a service is a job without a schedule, or has completed and is not restarted.
    pub(crate) fn runs_once(&self, service: &Service, spec: &ServiceSpec) -> bool {
        if spec.mode.is_job() {
            return !spec.has_schedule();
        }
        let states = || self.tasks_of(service.id).map(|task| task.status.state);
        spec.restart_policy().condition.unwrap_or_default() != RestartCondition::Any
            && states().any(|state| state == TaskState::Complete)
            && states().all(TaskState::is_terminal)
    }

    fn contents_of(&self, stack: StackId) -> impl Iterator<Item = &Arc<StackContent>> {
        let key = |byte| (stack, StackContentId::from_bytes([byte; 16]));
        self.stack_contents.range(key(0)..=key(u8::MAX)).map(|(_, content)| content)
    }
}

fn recorded_spec(content: &StackContent) -> Option<&ServiceSpec> {
    match &content.body {
        StackContentBody::Service(service) => Some(&service.spec),
        StackContentBody::Files(_) | StackContentBody::Index(_) => None,
    }
}
