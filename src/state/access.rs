//! Authorization of state changes: the single check that all changes by API users go through.

mod by_label;
mod canary;
mod cluster_images;
mod cluster_volumes;
mod exec;
mod git_sources;
mod network_rules;
mod revocation;
mod routes;
mod subnets;
mod system_secrets;
mod volume_operations;

pub use volume_operations::VolumeOperation;

use super::{Change, Object, ObjectKey, State};
use crate::domain::access::{
    Account, NO_LABELS, Permission, SHARED, STACK, stack_of, stack_owns_name,
};
use crate::domain::labels::NAMESPACE_PREFIX;
use crate::domain::service::VersionNumber;
use crate::domain::service::placement::Constraint;
use crate::domain::task::Slot;
use crate::domain::volume::volume_name;
use crate::domain::{Labels, Service, ServiceId, ServiceSpec};

/// The result of an authorization check; the error is a user-facing message.
type AuthorizationResult = Result<(), String>;

impl State {
    /// Checks that an account may make all of these changes. Each object is checked in its current and its requested
    /// form, along with the objects that it refers to.
    ///
    /// # Errors
    /// Returns the first change that is denied, and the permission that it requires.
    pub fn authorize(&self, account: &Account, changes: &[Change]) -> AuthorizationResult {
        if account.is_admin() {
            return Ok(());
        }
        let authorizer = Authorizer { state: self, account, changes };
        changes.iter().try_for_each(|change| authorizer.change(change))
    }

    /// The stack of a service according to its current spec; empty if it has none.
    #[must_use]
    pub fn stack_of_service(&self, service: ServiceId) -> &str {
        stack_of(self.labels_of_service(service))
    }

    /// The labels of a service, as its current spec has them.
    #[must_use]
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
                let before = state.secrets.get(&new.id).map(|it| &it.spec.labels);
                self.check_labelled_object("secret", &new.spec.name, before, &new.spec.labels)
            }
            Object::Config(new) => {
                let before = state.configs.get(&new.id).map(|it| &it.spec.labels);
                self.check_labelled_object("config", &new.spec.name, before, &new.spec.labels)
            }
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
            Object::GitSource(new) => self.git_source(new),
            Object::ClusterVolume(new) => self.cluster_volume(new),
            Object::Task(new) => {
                self.require(Permission::Deploy, Some(state.labels_of_service(new.service)), None)
            }
            Object::ClusterImage(new) => {
                self.account.may_in_repository(Permission::Deploy, &new.repository)
            }
            Object::Node(new) => {
                let before = state.node(new.id).map(|it| (it.spec.role, it.build_network()));
                let is_same = before == Some((new.spec.role, new.build_network()));
                let right = if is_same { Permission::Run } else { Permission::Admin };
                self.require(right, None, None)
            }
            Object::Cluster(_)
            | Object::NetworkNode(_)
            | Object::Claim(_)
            | Object::Stack(_)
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
            ObjectKey::GitSource(id) => return self.git_source_removal(*id),
            ObjectKey::ClusterImage(id) => {
                let image = state.cluster_images.get(id);
                return image.map_or(Ok(()), |it| {
                    self.account.may_in_repository(Permission::Deploy, &it.repository)
                });
            }
            ObjectKey::Node(_) => return self.require(Permission::Run, None, None),
            ObjectKey::Cluster
            | ObjectKey::Service(_)
            | ObjectKey::SpecVersion(..)
            | ObjectKey::Task(_)
            | ObjectKey::Network(_)
            | ObjectKey::NetworkNode(..)
            | ObjectKey::Claim(_)
            | ObjectKey::ClusterVolume(_)
            | ObjectKey::Stack(_)
            | ObjectKey::StackContent(..)
            | ObjectKey::Audit(_) => return self.require(Permission::Admin, None, None),
        };
        self.require(Permission::Deploy, Some(labels.unwrap_or(NO_LABELS)), None)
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
        if before.is_some_and(|before| spec.omits_admin_labels(before)) {
            let name = &spec.name;
            return Err(format!("only an admin may remove an admin's labels from service {name}"));
        }
        // A new managed canary starts with the labels that an admin gave its primary service.
        let known = before.or_else(|| Some(self.state.primary_of_managed(spec)?.spec));
        let own = known.map(|known| spec.without_admin_labels_of(known));
        let judged = self.state.without_granted_devices(own.as_ref().unwrap_or(spec));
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
mod tests {
    use std::sync::Arc;

    use serde_json::{Value, json};

    use super::*;
    use crate::domain::access::{AccessRole, RoleGrant};
    use crate::state::Precondition;
    use crate::state::fixtures::{commit, create, network, secret, service, small, version};

    fn deployer() -> Account {
        let mut account = Account { name: "ci".to_owned(), ..Account::default() };
        let grant =
            RoleGrant { stack: Some("shop".to_owned()), ..RoleGrant::of(AccessRole::Deployer) };
        account.grant(grant).unwrap();
        account
    }

    fn spec(name: &str, stack: &str, more: &Value) -> ServiceSpec {
        let mut spec = json!({"Name": name, "Labels": {STACK: stack}, "TaskTemplate": {}});
        spec["TaskTemplate"]["ContainerSpec"] = more.clone();
        serde_json::from_value(spec).unwrap()
    }

    /// The changes by which a user gives service `number` its version 1 or 2.
    fn changes(number: u8, spec: ServiceSpec, at: VersionNumber) -> Vec<Change> {
        let mut it = service(number, at);
        it.name.clone_from(&spec.name);
        vec![create(it), create(version(number, at, spec))]
    }

    /// A state with a stack `shop`, whose service 5 has the engine's socket, and a stack `blog`.
    fn two_stacks() -> State {
        let mut state = small();
        let of = |stack: &str| Labels::from([(STACK.to_owned(), stack.to_owned())]);
        let mut theirs = secret(1);
        theirs.spec.labels = of("blog");
        let mut back = network(2);
        back.labels = of("blog");
        let socket =
            json!({"Mounts": [{"Type": "bind", "Source": "/var/run/docker.sock", "Target": "/s"}]});
        commit(&mut state, vec![create(theirs), create(back)]).0.unwrap();
        commit(&mut state, changes(4, spec("blog_web", "blog", &json!({})), 1)).0.unwrap();
        commit(&mut state, changes(5, spec("shop_proxy", "shop", &socket), 1)).0.unwrap();
        commit(&mut state, changes(6, spec("shop_web", "shop", &json!({})), 1)).0.unwrap();
        state
    }

    #[test]
    fn a_deployer_is_confined_to_its_stack_without_host_access() {
        let state = two_stacks();
        let judged = |changes: Vec<Change>| state.authorize(&deployer(), &changes);
        let made = |name, stack, more: Value| judged(changes(9, spec(name, stack, &more), 1));
        assert_eq!(made("shop_new", "shop", json!({"Image": "nginx"})), Ok(()));
        let theirs = secret(1);
        let reference = json!({"SecretID": theirs.id.to_string(), "SecretName": theirs.spec.name});
        let volume = |source: &str| json!({"Mounts": [{"Source": source, "Target": "/data"}]});
        assert_eq!(made("shop_new", "shop", volume("shop_data")), Ok(()));
        for (refused, told) in [
            (made("blog_new", "blog", json!({})), "deployer --stack blog"),
            (made("new", "", json!({})), "objects outside a stack"),
            (made("blog_new", "shop", json!({})), "begin with shop_"),
            (made("shop_new", "shop", volume("blog_data")), "begin with shop_"),
            (
                made("shop_new", "shop", json!({"Secrets": [reference]})),
                "secret secret1 does not belong to",
            ),
            (
                made(
                    "shop_new",
                    "shop",
                    json!({"Mounts": [{"Type": "bind", "Source": "/", "Target": "/h"}]}),
                ),
                "only an admin may give this",
            ),
        ] {
            let text = refused.unwrap_err();
            assert!(text.contains(told), "{text}");
        }
    }

    #[test]
    fn updates_removals_and_other_objects_are_authorized_alike() {
        let state = two_stacks();
        let judged = |changes: Vec<Change>| state.authorize(&deployer(), &changes).unwrap_err();
        // Changing the image of the service with the socket would give root access.
        let text = judged(changes(5, spec("shop_proxy", "shop", &json!({"Image": "x"})), 2));
        assert!(text.contains("docker.sock"), "{text}");
        let of = |number: u8| {
            (**state.service(crate::state::fixtures::service_id(number)).unwrap()).clone()
        };
        let remove = |number| {
            let gone = Service { removing: true, ..of(number) };
            vec![Change::Put {
                object: Object::Service(Arc::new(gone)),
                expect: Precondition::Present,
            }]
        };
        assert!(judged(remove(5)).contains("docker.sock"));
        assert!(judged(remove(4)).contains("--stack blog"));
        assert_eq!(state.authorize(&deployer(), &remove(6)), Ok(()));
        // Adding or removing another stack's label.
        assert!(
            judged(changes(4, spec("blog_web", "shop", &json!({})), 2)).contains("--stack blog")
        );
        assert!(
            judged(changes(6, spec("shop_web", "blog", &json!({})), 2)).contains("--stack blog")
        );
        let in_network = |target: &str| {
            let mut spec = spec("shop_web", "shop", &json!({}));
            let network = json!({"Target": target, "Aliases": []});
            spec.task_template.networks = vec![serde_json::from_value(network).unwrap()];
            changes(6, spec, 2)
        };
        assert!(
            judged(in_network("net2")).contains("network net2 does not belong to the stack shop")
        );
        let key = ObjectKey::Secret(secret(1).id);
        assert!(
            judged(vec![Change::Delete { key, expect: Precondition::Present }])
                .contains("--stack blog")
        );
        let mut lan = network(7);
        lan.name = "shop_lan".to_owned();
        lan.labels = Labels::from([(STACK.to_owned(), "shop".to_owned())]);
        assert_eq!(state.authorize(&deployer(), &[create(lan.clone())]), Ok(()));
        lan.subnet.base = [192, 168, 0, 0].into();
        assert!(judged(vec![create(lan)]).contains("IPAM"));
        assert!(judged(vec![create(crate::state::fixtures::node(9))]).contains("admin"));
    }

    #[test]
    fn a_self_assigned_label_gives_no_access_to_other_objects() {
        let mut anna = Account { name: "anna".to_owned(), ..Account::default() };
        let label = Some("team=a".to_owned());
        anna.grant(RoleGrant { label, ..RoleGrant::of(AccessRole::Deployer) }).unwrap();
        let ours = |name: &str, stack: &str, more: Value| {
            let mut spec = spec(name, stack, &more);
            spec.labels.insert("team".to_owned(), "a".to_owned());
            spec
        };
        let uses = |number: u8, volume: &str| {
            let it = secret(number);
            let secrets = [json!({"SecretID": it.id.to_string(), "SecretName": it.spec.name})];
            json!({"Secrets": secrets, "Mounts": [{"Source": volume, "Target": "/data"}]})
        };
        let (mut state, mut own) = (two_stacks(), secret(2));
        own.spec.labels = Labels::from([("team".to_owned(), "a".to_owned())]);
        assert_eq!(state.authorize(&anna, &[create(own.clone())]), Ok(()));
        commit(&mut state, vec![create(own)]).0.unwrap();
        commit(&mut state, changes(7, ours("blog_db", "blog", uses(1, "blog_data")), 1)).0.unwrap();
        let new = |spec| state.authorize(&anna, &changes(9, spec, 1));
        let changed = |spec| state.authorize(&anna, &changes(7, spec, 2));
        assert_eq!(new(ours("tool", "", uses(2, ""))), Ok(()));
        assert_eq!(changed(ours("blog_db", "blog", uses(1, "blog_data"))), Ok(()), "it had them");
        let with = |label: &str, value: &str| {
            let mut spec = ours("tool", "", json!({}));
            spec.labels.insert(label.to_owned(), value.to_owned());
            spec
        };
        let mut in_network = ours("tool", "", json!({}));
        in_network.task_template.networks =
            vec![serde_json::from_value(json!({"Target": "net2"})).unwrap()];
        let mut theirs = secret(3);
        theirs.spec.labels = ours("", "blog", json!({})).labels;
        for (refused, told) in [
            (new(spec("tool", "", &json!({}))), "must have the label team=a"),
            (new(ours("blog_tool", "blog", json!({}))), "--stack blog"),
            (new(ours("blog_tool", "", json!({}))), "name of a stack"),
            (new(ours("tool", "", uses(1, ""))), "secret secret1"),
            (new(ours("tool", "", uses(2, "data"))), "volume data"),
            (new(in_network), "network net2"),
            (new(with(crate::domain::route::ROUTE_PAGE, "theirs")), "label swarm.route"),
            (changed(ours("blog_db", "blog", uses(1, "shop_data"))), "volume shop_data"),
            (changed(ours("blog_db", "shop", json!({}))), "--stack shop"),
            (changed(spec("blog_db", "blog", &json!({}))), "must have the label team=a"),
            (state.authorize(&anna, &changes(4, ours("blog_web", "blog", json!({})), 2)), "team=a"),
            (state.authorize(&anna, &[create(theirs)]), "--stack blog"),
        ] {
            let text = refused.unwrap_err();
            assert!(text.contains(told), "{told}: {text}");
        }
    }
}
