//! Decides which services get a value that a user has set. A stack's own value, `shop_key`, takes the place of `key` in every
//! spec of that stack, whichever client or rollback has made the spec.

use std::sync::Arc;

use swarm_domain::access::stack_of;
use swarm_domain::secret::SecretOrConfigKind;
use swarm_domain::secret::set_value::{name_in_file, name_in_stack};
use swarm_domain::service::UpdateState;
use swarm_domain::{Service, ServiceSpec};

use crate::{ObjectKey, SecretOrConfig, State};

impl SecretOrConfig {
    /// The stack and the name by which its files mean this object, if it is a stack's own value.
    pub fn external_name(&self) -> Option<(&str, &str)> {
        let stack = stack_of(&self.spec().labels);
        let name = name_in_file(stack, &self.spec().name)?;
        self.set_value().map(|_| (stack, name))
    }
}

/// The secrets and configs of a spec's containers, each with its name.
pub(crate) fn references(
    spec: &ServiceSpec,
) -> impl Iterator<Item = (SecretOrConfigKind, ObjectKey, &str)> {
    spec.task_template.containers().flat_map(|container| {
        let secrets = container.secrets.iter().map(|it| {
            (SecretOrConfigKind::Secret, ObjectKey::Secret(it.secret_id), it.secret_name.as_str())
        });
        let configs = container.configs.iter().map(|it| {
            (SecretOrConfigKind::Config, ObjectKey::Config(it.config_id), it.config_name.as_str())
        });
        secrets.chain(configs)
    })
}

impl State {
    pub(crate) fn has_set_value(&self, key: ObjectKey) -> bool {
        self.secret_or_config(key).is_some_and(|it| it.set_value().is_some())
    }

    /// Points a spec at the own values of its stack, and keeps the targets.
    pub fn use_own_values(&self, spec: &mut ServiceSpec) {
        let stack = stack_of(&spec.labels);
        let own: Vec<_> = references(spec)
            .filter_map(|(kind, _, name)| {
                self.secret_or_config_named(kind, &name_in_stack(stack, name))
            })
            .collect();
        for value in &own {
            self.use_own_value(spec, value);
        }
    }

    /// Adjusts the spec that a rollback restores, so that no task gets or keeps a replaced value.
    pub fn keep_set_values(&self, restored: &mut ServiceSpec, current: &ServiceSpec) {
        self.use_own_values(restored);
        // With the earlier counter, the tasks that a restart has not reached would count as up to date.
        if references(restored).any(|(_, key, _)| self.has_set_value(key)) {
            let counter = &mut restored.task_template.force_update;
            *counter = current.task_template.force_update.max(*counter);
        }
    }

    /// Points a spec at a value, if that is its stack's own. The value need not be stored yet.
    pub fn use_own_value(&self, spec: &mut ServiceSpec, value: &SecretOrConfig) {
        let Some(name) = self.shadowed_name(spec, value) else { return };
        let containers = spec.task_template.containers_mut();
        match value {
            SecretOrConfig::Secret(own) => {
                for it in
                    containers.flat_map(|it| &mut it.secrets).filter(|it| it.secret_name == name)
                {
                    (it.secret_id, it.secret_name) = (own.id, own.spec.name.clone());
                }
            }
            SecretOrConfig::Config(own) => {
                for it in
                    containers.flat_map(|it| &mut it.configs).filter(|it| it.config_name == name)
                {
                    (it.config_id, it.config_name) = (own.id, own.spec.name.clone());
                }
            }
        }
    }

    /// The name in a spec whose place a value takes. Another object of the same stack keeps its place.
    fn shadowed_name<'a>(&self, spec: &ServiceSpec, value: &'a SecretOrConfig) -> Option<&'a str> {
        let (stack, name) = value.external_name().filter(|it| it.0 == stack_of(&spec.labels))?;
        let named = self.secret_or_config_named(value.kind(), name);
        named.is_none_or(|it| stack_of(&it.spec().labels) != stack).then_some(name)
    }

    /// Whether the containers of a spec use a value, or an object whose place it takes.
    pub(crate) fn gets_value(&self, spec: &ServiceSpec, value: &SecretOrConfig) -> bool {
        let shadowed = self.shadowed_name(spec, value);
        references(spec).any(|(kind, key, name)| {
            key == value.key() || kind == value.kind() && shadowed == Some(name)
        })
    }

    /// Returns the services whose current version or live tasks get one of these values.
    pub fn services_with_values(&self, values: &[SecretOrConfig]) -> Vec<Arc<Service>> {
        let is_user = |service: &&Arc<Service>| {
            let live = self.tasks_of(service.id).filter(|it| it.is_live()).map(|it| it.spec);
            let numbers = live.filter(|it| *it != service.current).chain([service.current]);
            let mut specs = numbers.filter_map(|it| self.spec(service.id, it)).map(|it| &it.spec);
            specs
                .any(|spec| !spec.is_one_off() && values.iter().any(|it| self.gets_value(spec, it)))
        };
        self.services.values().filter(|it| !it.removing).filter(is_user).cloned().collect()
    }

    /// Whether a service gets new values with its next run, because a restart would repeat its work.
    pub fn gets_values_with_next_run(&self, service: &Service) -> bool {
        self.current_spec(service).is_some_and(|it| it.mode.is_job() || self.runs_once(service, it))
    }

    /// Returns the spec with which a user of these values gets them once they are stored; `None` if it needs no new spec.
    pub fn spec_for_values(
        &self,
        service: &Service,
        values: &[SecretOrConfig],
    ) -> Option<ServiceSpec> {
        let current = self.current_spec(service).filter(|it| !self.runs_once(service, it))?;
        let mut spec = ServiceSpec::clone(current);
        for value in values {
            self.use_own_value(&mut spec, value);
        }
        let is_new = |new: &SecretOrConfig| {
            self.secret_or_config(new.key()).is_none_or(|old| old.data() != new.data())
        };
        let is_paused = service.update.as_ref().is_some_and(|it| {
            matches!(it.state, UpdateState::Paused | UpdateState::RollbackPaused)
        });
        if is_paused || values.iter().any(is_new) {
            service.force_update(&mut spec, current);
        }
        (spec != **current).then_some(spec)
    }
}
