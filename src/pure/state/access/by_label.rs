//! Authorization for grants that are scoped to a label. Anyone can put a label on the objects they create, so such a
//! grant gives no access to anything that belongs to others: no stack, no stack-prefixed name, and no volume data.

use swarm_domain::access::{Permission, SHARED, stack_of, stack_owns_name};
use swarm_domain::container::Mount;
use swarm_domain::route::ROUTE_PAGE;
use swarm_domain::route::canary::CANARY;
use swarm_domain::service::placement::Constraint;
use swarm_domain::{Labels, ServiceSpec};

use super::{AuthorizationResult, Authorizer};

/// An object that a service uses: its kind, its name and its labels.
type UsedObject<'a> = (&'static str, &'a str, &'a Labels);

impl Authorizer<'_> {
    /// Authorizes a service spec for an account whose role is scoped by a label. The service may keep the objects that it
    /// already refers to. It may only add references to shared objects, or to objects that the account may change.
    pub(super) fn spec_by_label(
        &self,
        spec: &ServiceSpec,
        before: Option<&ServiceSpec>,
    ) -> AuthorizationResult {
        self.check_stack_unchanged(
            "service",
            &spec.name,
            before.map(|it| &it.labels),
            &spec.labels,
        )?;
        let refused = |what: String, advice: &str| {
            Err(format!("a label-scoped role cannot give service {} {what}: {advice}", spec.name))
        };
        let had = before.map(|it| self.used(it)).unwrap_or_default();
        for used @ (kind, name, labels) in self.used(spec) {
            let is_open = labels.contains_key(SHARED) && kind != "service";
            if !is_open
                && !had.contains(&used)
                && self.require(Permission::Deploy, Some(labels), None).is_err()
            {
                return refused(
                    format!("the {kind} {name}"),
                    "it must also have the label that your role is scoped to",
                );
            }
        }
        let by_others = "ask an admin, or a deployer of its stack";
        let had: Vec<_> = before.into_iter().flat_map(volumes).collect();
        if let Some(mount) = volumes(spec).find(|it| !had.iter().any(|old| it.is_contained_in(old)))
        {
            let is_known = had.iter().any(|old| old.source == mount.source);
            let part = if is_known { "another part of " } else { "" };
            return refused(format!("{part}the volume {}", mount.source), by_others);
        }
        // These labels refer to a service and a config.
        let is_new = |label: &&str| {
            let value = spec.labels.get(*label);
            value.is_some() && value != before.and_then(|it| it.labels.get(*label))
        };
        match [CANARY, ROUTE_PAGE].into_iter().find(is_new) {
            Some(label) => refused(format!("the label {label}"), by_others),
            None => Ok(()),
        }
    }

    /// For an account whose role is scoped by a label: checks that an existing object stays in its stack, and that a new
    /// object belongs to no stack.
    pub(super) fn check_stack_unchanged(
        &self,
        kind: &str,
        name: &str,
        before: Option<&Labels>,
        after: &Labels,
    ) -> AuthorizationResult {
        let stack = stack_of(after);
        if before.map(stack_of).unwrap_or_default() != stack {
            let grant = if stack.is_empty() { String::new() } else { format!(" --stack {stack}") };
            return Err(format!(
                "a label-scoped role cannot set the stack of the {kind} {name}: that requires \
                 `deployer{grant}`"
            ));
        }
        if before.is_some() || stack_owns_name("", name, self.state.stacks()) {
            return Ok(());
        }
        Err(format!("the {kind} {name:?} begins with the name of a stack: choose another name"))
    }

    /// The secrets, configs and networks of a service, and the services that its constraints name.
    fn used(&self, spec: &ServiceSpec) -> Vec<UsedObject<'_>> {
        let state = self.state;
        let containers = || spec.task_template.containers();
        let secrets = containers().flat_map(|it| &it.secrets);
        let secrets = secrets.filter_map(|it| state.secrets.get(&it.secret_id));
        let mut used: Vec<_> =
            secrets.map(|it| ("secret", it.spec.name.as_str(), &it.spec.labels)).collect();
        let configs = containers().flat_map(|it| &it.configs);
        let configs = configs.filter_map(|it| state.configs.get(&it.config_id));
        used.extend(configs.map(|it| ("config", it.spec.name.as_str(), &it.spec.labels)));
        let default = state.cluster.as_ref().map(|it| it.default_network);
        let networks = state.networks_of(spec).into_iter().filter(|id| Some(*id) != default);
        let networks = networks.filter_map(|id| state.networks.get(&id));
        used.extend(networks.map(|it| ("network", it.name.as_str(), &it.labels)));
        let constraints = spec.task_template.placement.iter().flat_map(|it| &it.constraints);
        let others = constraints.filter_map(|text| {
            state.affinity_target(spec, Constraint::parse(text).ok()?.service_affinity()?.0)
        });
        used.extend(others.map(|it| ("service", it.name.as_str(), state.labels_of_service(it.id))));
        used
    }
}

fn volumes(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    let mounts = spec.task_template.containers().flat_map(|it| &it.mounts);
    mounts.filter(|it| it.is_persistent_volume() || it.is_cluster_volume())
}
