//! Authorization of state changes: the single check that all changes by API users go through.

mod authorship;
mod backup_labels;
mod by_label;
mod canary;
mod cluster_images;
mod cluster_volumes;
mod exec;
mod git_sources;
mod network_rules;
mod quota;
mod retention;
mod revocation;
mod rollback;
mod routes;
mod set_values;
mod subnets;
mod system_secrets;
mod volume_operations;

pub use volume_operations::VolumeOperation;

use swarm_domain::access::{
    Account, ChangeAuthorRole, NO_LABELS, Permission, SHARED, STACK, stack_of, stack_owns_name,
};
use swarm_domain::labels::NAMESPACE_PREFIX;
use swarm_domain::node::builder::build_cache_bytes;
use swarm_domain::service::VersionNumber;
use swarm_domain::service::placement::Constraint;
use swarm_domain::stack::Stack;
use swarm_domain::task::Slot;
use swarm_domain::volume::volume_name;
use swarm_domain::{Format, Labels, Node, Service, ServiceId, ServiceSpec};

use super::{Change, Object, ObjectKey, State};

/// The result of an authorization check; the error is a user-facing message.
type AuthorizationResult = Result<(), String>;

impl State {
    /// Checks that an account may make all of these changes. Each object is checked in its current and its requested
    /// form, along with the objects that it refers to.
    pub fn authorize(&self, account: &Account, changes: &[Change]) -> AuthorizationResult {
        if account.is_admin() {
            return Ok(());
        }
        let authorizer = Authorizer { state: self, account, changes };
        changes.iter().try_for_each(|change| authorizer.change(change))
    }

    /// Returns some changes together with the records that keep an admin's credentials and retentions from deployers later.
    pub fn with_admin_ownership(
        &self,
        author: ChangeAuthorRole,
        mut changes: Vec<Change>,
    ) -> Vec<Change> {
        if self.format().has(Format::ADMIN_OWNERSHIP) {
            self.record_protected_secrets(&mut changes);
            self.record_retentions(author, &mut changes);
        }
        changes
    }

    /// The stack of a service according to its current spec; empty if it has none.
    pub fn stack_of_service(&self, service: ServiceId) -> &str {
        stack_of(self.labels_of_service(service))
    }

    /// The labels of a service, as its current spec has them.
    pub fn labels_of_service(&self, service: ServiceId) -> &Labels {
        let spec = self.service(service).and_then(|it| self.current_spec(it));
        spec.map_or(NO_LABELS, |spec| &spec.labels)
    }

    /// Returns the names of all stacks to which any object belongs.
    fn stacks(&self) -> impl Iterator<Item = &str> {
        let services = self.services.values().map(|it| self.stack_of_service(it.id));
        let networks = self.networks.values().map(|it| stack_of(&it.labels));
        let secrets = self.secrets.values().map(|it| stack_of(&it.spec.labels));
        let configs = self.configs.values().map(|it| stack_of(&it.spec.labels));
        let volumes = self.cluster_volumes.values().map(|it| stack_of(&it.spec.labels));
        services.chain(networks).chain(secrets).chain(configs).chain(volumes)
    }
}

struct Authorizer<'a> {
    state: &'a State,
    account: &'a Account,
    changes: &'a [Change],
}

impl Authorizer<'_> {
    fn require(
        &self,
        right: Permission,
        before: Option<&Labels>,
        after: Option<&Labels>,
    ) -> AuthorizationResult {
        self.account.may(right, before, after).map_err(|denied| denied.to_string())
    }

    fn change(&self, change: &Change) -> AuthorizationResult {
        match change {
            Change::Put { object, .. } => self.put(object),
            Change::Delete { key, .. } => self.delete(key),
            Change::ReportTask { .. }
            | Change::ReportNode { .. }
            | Change::ReportTrust { .. }
            | Change::SetClockBack(_)
            | Change::JoinManager { .. } => self.require(Permission::Admin, None, None),
            // The API writes audit records for every caller.
            Change::Note { .. } => Ok(()),
        }
    }

    fn put(&self, object: &Object) -> AuthorizationResult {
        let state = self.state;
        match object {
            Object::Service(new) => self.service(new),
            Object::SpecVersion(new) => {
                let before = state.service(new.service).and_then(|it| state.current_spec(it));
                self.spec(&new.spec, before.map(|it| &**it))?;
                self.routes(new)
            }
            Object::Secret(new) => {
                self.check_secret_write(new)?;
                self.secret_or_config(&new.into())
            }
            Object::Config(new) => self.secret_or_config(&new.into()),
            Object::Network(new) => {
                let before = state.networks.get(&new.id);
                self.check_labelled_object(
                    "network",
                    &new.name,
                    before.map(|it| &it.labels),
                    &new.labels,
                )?;
                if before.is_none() { self.check_subnets(new) } else { Ok(()) }
            }
            Object::Stack(new) => self.stack_settings(new),
            Object::GitSource(new) => self.git_source(new),
            Object::ClusterVolume(new) => self.cluster_volume(new),
            Object::Task(new) => {
                self.require(Permission::Deploy, Some(state.labels_of_service(new.service)), None)
            }
            Object::ClusterImage(new) => {
                self.account.may_in_repository(Permission::Deploy, &new.repository)
            }
            Object::Node(new) => {
                let settings = |it: &Node| {
                    (it.spec.role, it.build_network(), build_cache_bytes(&it.spec.labels))
                };
                let is_same = state.node(new.id).is_some_and(|it| settings(it) == settings(new));
                let right = if is_same { Permission::Operate } else { Permission::Admin };
                self.require(right, None, None)
            }
            Object::Cluster(_)
            | Object::NetworkNode(_)
            | Object::Claim(_)
            | Object::StackContent(_)
            | Object::Audit(_) => self.require(Permission::Admin, None, None),
        }
    }

    fn delete(&self, key: &ObjectKey) -> AuthorizationResult {
        let state = self.state;
        let labels = match key {
            ObjectKey::Secret(id) => {
                self.check_secret_removal(*id)?;
                state.secrets.get(id).map(|it| &it.spec.labels)
            }
            ObjectKey::Config(id) => state.configs.get(id).map(|it| &it.spec.labels),
            ObjectKey::Stack(id) => {
                let stack = state.stacks.get(id);
                return stack.map_or(Ok(()), |it| self.stack_settings(&Stack::new(&it.name)));
            }
            ObjectKey::GitSource(id) => return self.git_source_removal(*id),
            ObjectKey::ClusterImage(id) => {
                let image = state.cluster_images.get(id);
                return image.map_or(Ok(()), |it| {
                    self.account.may_in_repository(Permission::Deploy, &it.repository)
                });
            }
            ObjectKey::Node(_) => return self.require(Permission::Operate, None, None),
            ObjectKey::Cluster
            | ObjectKey::Service(_)
            | ObjectKey::SpecVersion(..)
            | ObjectKey::Task(_)
            | ObjectKey::Network(_)
            | ObjectKey::NetworkNode(..)
            | ObjectKey::Claim(_)
            | ObjectKey::ClusterVolume(_)
            | ObjectKey::StackContent(..)
            | ObjectKey::Audit(_) => return self.require(Permission::Admin, None, None),
        };
        self.require(Permission::Deploy, Some(labels.unwrap_or(NO_LABELS)), None)
    }

    /// Deployers change the variables and the paused host names of their stack. Only the daemon writes its history, apart
    /// from the names of removed variables.
    fn stack_settings(&self, new: &Stack) -> AuthorizationResult {
        let Stack { mut deploys, retentions, .. } = self.state.stack_or_new(&new.name);
        for (old, new) in deploys.iter_mut().zip(&new.deploys) {
            old.removed_variables.clone_from(&new.removed_variables);
        }
        if deploys != new.deploys || retentions != new.retentions {
            return self.require(Permission::Admin, None, None);
        }
        self.account.may_in_stack(Permission::Deploy, &new.name).map_err(|it| it.to_string())
    }

    /// Looks up a version of a service spec in the changes being authorized or in the cluster state.
    fn spec_of(&self, service: ServiceId, number: VersionNumber) -> Option<&ServiceSpec> {
        let new = self.changes.iter().find_map(|change| match change {
            Change::Put { object: Object::SpecVersion(it), .. } => {
                (it.service == service && it.number == number).then_some(&*it.spec)
            }
            _ => None,
        });
        new.or_else(|| self.state.spec(service, number).map(|it| &*it.spec))
    }

    fn service(&self, new: &Service) -> AuthorizationResult {
        let state = self.state;
        let old = state.service(new.id);
        let before = old.and_then(|it| state.current_spec(it)).map(|it| &**it);
        if let Some(one_off) = before.filter(|it| it.is_one_off() && new.removing) {
            return self.require(Permission::Deploy, Some(&one_off.labels), None);
        }
        if let Some(before) = before {
            // Only an admin may change a service that has admin-only settings.
            self.spec(before, Some(before))?;
        }
        let instances = old.map(|it| &it.instances[..]).unwrap_or_default();
        if new.instances != instances {
            return self.require(Permission::Admin, None, None);
        }
        match self.spec_of(new.id, new.current) {
            Some(after) if after.name == new.name => {
                self.spec(after, before)?;
                self.canary(new, after)?;
                self.check_network_rules(new, after)
            }
            _ => self.require(Permission::Admin, None, None),
        }
    }

    /// Authorizes a service spec: its stack, its host privileges, and the objects that it refers to.
    fn spec(&self, spec: &ServiceSpec, before: Option<&ServiceSpec>) -> AuthorizationResult {
        let stack = stack_of(&spec.labels);
        self.require(Permission::Deploy, before.map(|it| &it.labels), Some(&spec.labels))?;
        let limits = self.state.stack_limits(stack);
        if before.is_some_and(|before| spec.omits_admin_labels(before, &limits)) {
            let name = &spec.name;
            return Err(format!("only an admin may remove an admin's labels from service {name}"));
        }
        // A new managed canary starts with the labels that an admin gave its primary service.
        let known = before.or_else(|| Some(self.state.primary_of_managed(spec)?.spec));
        let own = spec.without_admin_labels_of(known);
        let judged = self.state.without_granted_devices(&own);
        if let Some(request) = judged.task_template.device_requests().next() {
            let (name, kind) = (&spec.name, &request.kind);
            return Err(format!(
                "service {name} may request a device of the kind {kind} only in a stack with a quota for that kind: ask \
                 an admin to run `swarm stack limit STACK --device {kind}=COUNT`"
            ));
        }
        let beyond = judged.beyond_deployers(before);
        if !beyond.is_empty() {
            let name = &spec.name;
            return Err(format!(
                "only an admin may give this to service {name}: {}; remove the setting, or ask \
                 an admin to deploy it",
                beyond.join("; ")
            ));
        }
        self.check_backup_labels(spec, known, &limits)?;
        self.check_mounted_secrets(spec, before)?;
        self.check_cluster_images(spec, known)?;
        if self.account.may(Permission::Deploy, None, None).is_ok() {
            return Ok(());
        }
        if !self.account.deploys_stack(stack) {
            return self.spec_by_label(spec, before);
        }
        self.check_stack_prefix("service", &spec.name, stack)?;
        self.references(spec, stack)
    }

    /// Checks that a service spec refers only to objects of its own stack, or to shared objects. This applies to accounts
    /// whose deployer role is limited to one stack.
    fn references(&self, spec: &ServiceSpec, stack: &str) -> AuthorizationResult {
        let state = self.state;
        let containers = || spec.task_template.containers();
        let uses = |kind: &str, name: &str, labels: &Labels| {
            if stack_of(labels) == stack || labels.contains_key(SHARED) {
                return Ok(());
            }
            Err(format!(
                "the {kind} {name} does not belong to the stack {stack}: an admin can create \
                 one for all stacks, with the label {SHARED}"
            ))
        };
        for it in containers().flat_map(|it| &it.secrets) {
            let Some(secret) = state.secrets.get(&it.secret_id) else { continue };
            uses("secret", &secret.spec.name, &secret.spec.labels)?;
        }
        for it in containers().flat_map(|it| &it.configs) {
            let Some(config) = state.configs.get(&it.config_id) else { continue };
            uses("config", &config.spec.name, &config.spec.labels)?;
        }
        let default = state.cluster.as_ref().map(|it| it.default_network);
        for id in state.networks_of(spec).into_iter().filter(|id| Some(*id) != default) {
            let Some(network) = state.networks.get(&id) else { continue };
            uses("network", &network.name, &network.labels)?;
        }
        // Anti-affinity is symmetric, so it would also restrict the other service.
        let placement = spec.task_template.placement.as_ref();
        let constraints = placement.into_iter().flat_map(|it| &it.constraints);
        for constraint in constraints.filter_map(|text| Constraint::parse(text).ok()) {
            let Some((name, _)) = constraint.service_affinity() else { continue };
            let Some(other) = state.affinity_target(spec, name) else { continue };
            if state.stack_of_service(other.id) != stack {
                return Err(format!(
                    "the constraint about {name}: the service does not belong to the stack {stack}"
                ));
            }
        }
        let mounts = containers().flat_map(|it| &it.mounts);
        for volume in mounts.filter(|it| it.is_persistent_volume()) {
            let name = volume_name(&volume.source, &spec.name, Slot::Number(1));
            self.check_stack_prefix("volume", &name.unwrap_or_default(), stack)?;
        }
        self.check_cluster_volume_mounts(spec, stack)
    }

    /// Checks that an object's name starts with its stack's name as a prefix, since names determine which data a service
    /// can access.
    fn check_stack_prefix(&self, kind: &str, name: &str, stack: &str) -> AuthorizationResult {
        if stack_owns_name(stack, name, self.state.stacks()) {
            return Ok(());
        }
        Err(format!(
            "the {kind} {name:?} does not belong to the stack {stack}: names must begin with \
             {stack}_, as `docker stack deploy` creates them"
        ))
    }

    /// Authorizes a secret, config or network by its labels and name.
    fn check_labelled_object(
        &self,
        kind: &str,
        name: &str,
        before: Option<&Labels>,
        after: &Labels,
    ) -> AuthorizationResult {
        let stack = stack_of(after);
        self.require(Permission::Deploy, before, Some(after))?;
        let has =
            |label: &String| before.is_some_and(|before| before.get(label) == after.get(label));
        if let Some(label) = after.keys().find(|it| it.starts_with(NAMESPACE_PREFIX) && !has(it)) {
            return Err(format!("Labels: only an admin may give the label {label} to a {kind}"));
        }
        if !self.account.deploys_stack(stack) {
            return self.check_stack_unchanged(kind, name, before, after);
        }
        if before.is_some() || self.account.may(Permission::Deploy, None, None).is_ok() {
            return Ok(());
        }
        if stack.is_empty() {
            return Err(format!("Labels: the {kind} {name} needs the label {STACK}"));
        }
        self.check_stack_prefix(kind, name, stack)
    }
}

#[cfg(test)]
mod tests;
