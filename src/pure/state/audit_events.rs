//! Derives audit events from state changes. Events contain only names and the few values that `values` lists, since
//! anything else could be a secret.

mod changed_fields;
mod containers;
mod stack_settings;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use self::changed_fields::changed_spec_fields;
use swarm_domain::access::audit::AuditEvent;
use swarm_domain::access::{Account, IdentityProvider, stack_of};
use swarm_domain::cluster::ClusterSpec;
use swarm_domain::cluster_image::ClusterImage;
use swarm_domain::container::{Mount, MountKind};
use swarm_domain::service::PortConfig;
use swarm_domain::{Cluster, Service, ServiceId, ServiceSpec, SpecVersion};

use self::changed_fields::{differences, json};
use super::{Change, Object, ObjectKey, Precondition, State};
use crate::SecretOrConfig;

impl State {
    /// The audit events for applying changes to this state, one per object. The caller fills in who made them.
    pub fn audit_events(&self, changes: &[Change]) -> Vec<AuditEvent> {
        let builder = AuditEventBuilder { state: self, changes };
        changes.iter().flat_map(|change| builder.change(change)).collect()
    }

    /// The audit record of an automatic rollback, which gives a service this new version.
    pub fn rollback_record(&self, service: &Service, version: &Arc<SpecVersion>) -> Change {
        let object = Object::SpecVersion(Arc::clone(version));
        let changes = &[Change::Put { object, expect: Precondition::Absent }];
        let update = AuditEventBuilder { state: self, changes }.service(service);
        let [who, action, result] = ["swarm", "rollback", "done"].map(str::to_owned);
        let text = AuditEvent { who, action, result, ..update }.to_text();
        Change::Note { text }
    }
}

struct AuditEventBuilder<'a> {
    state: &'a State,
    changes: &'a [Change],
}

fn event(action: &str, what: &str, name: &str, stack: &str) -> AuditEvent {
    let [action, what, name, stack] = [action, what, name, stack].map(str::to_owned);
    AuditEvent { action, what, name, stack, ..AuditEvent::default() }
}

fn image_event(action: &str, image: &ClusterImage) -> AuditEvent {
    let stack = image.repository.namespace().unwrap_or_default();
    event(action, "image", &image.reference().to_string(), stack)
}

/// An event for an object that was created, or updated in the given fields.
fn write_event(what: &str, name: &str, stack: &str, changed: Option<Vec<String>>) -> AuditEvent {
    let action = if changed.is_none() { "create" } else { "update" };
    AuditEvent { changed: changed.unwrap_or_default(), ..event(action, what, name, stack) }
}

fn secret_or_config_event(state: &State, new: &SecretOrConfig) -> AuditEvent {
    let spec = new.spec();
    let changed = state.secret_or_config(new.key()).map(|old| {
        let mut fields = differences(&json(old.spec()), &json(spec));
        fields.extend((old.data() != new.data()).then(|| "Data".to_owned()));
        fields
    });
    write_event(new.kind().singular(), &spec.name, stack_of(&spec.labels), changed)
}

impl AuditEventBuilder<'_> {
    fn change(&self, change: &Change) -> Vec<AuditEvent> {
        match change {
            Change::Put { object, .. } => self.put(object),
            Change::Delete { key: ObjectKey::Stack(id), .. } => {
                stack_settings::removed(self.state, *id)
            }
            Change::Delete { key, .. } => self.delete(key).into_iter().collect(),
            Change::ReportTask { .. }
            | Change::ReportNode { .. }
            | Change::ReportTrust { .. }
            | Change::SetClockBack(_)
            | Change::JoinManager { .. }
            | Change::Note { .. } => Vec::new(),
        }
    }

    fn put(&self, object: &Object) -> Vec<AuditEvent> {
        let state = self.state;
        let found = match object {
            Object::Cluster(new) => return cluster(state.cluster.as_deref(), new),
            Object::Stack(new) => return stack_settings::written(state, new),
            Object::Service(new) => self.service(new),
            Object::SpecVersion(new) => return self.version(new).into_iter().collect(),
            Object::Node(new) => {
                let before = state.node(new.id).map(|it| json(&it.spec)).unwrap_or_default();
                write_event("node", &new.title(), "", Some(differences(&before, &json(&new.spec))))
            }
            Object::Secret(new) => secret_or_config_event(state, &new.into()),
            Object::Config(new) => secret_or_config_event(state, &new.into()),
            Object::Network(new) => {
                let is_new = state.networks.get(&new.id).is_none();
                let action = match (is_new, new.removing) {
                    (true, _) => "create",
                    (false, true) => "remove",
                    (false, false) => "update",
                };
                event(action, "network", &new.name, stack_of(&new.labels))
            }
            Object::GitSource(new) => {
                let action = match state.git_sources.get(&new.id) {
                    Some(old) if (&old.spec, &old.owner) != (&new.spec, &new.owner) => "follow",
                    Some(old) if old.webhook_secret != new.webhook_secret => "webhook",
                    Some(_) if new.status.paused.is_some() => "pause",
                    Some(old) if old.status.paused.is_some() => "resume",
                    Some(_) => "check",
                    None => "follow",
                };
                event(action, "git-source", &new.stack, &new.stack)
            }
            Object::Task(new) => {
                let service = self.name_of(new.service);
                let name = format!("{service}.{}", new.slot);
                event("update", "task", &name, state.stack_of_service(new.service))
            }
            Object::ClusterVolume(new) => {
                let before = state.cluster_volumes.get(&new.id).map(|it| &it.status);
                let action = match before {
                    None if new.status.provisioned.is_some() => "adopt",
                    None => "create",
                    Some(_) if new.status.removing => "remove",
                    Some(old) if old.snapshots.len() < new.status.snapshots.len() => "snapshot",
                    Some(_) => "update",
                };
                event(action, "volume", &new.spec.name, stack_of(&new.spec.labels))
            }
            Object::Claim(new) => event("update", "volume", &new.volume, ""),
            Object::ClusterImage(new) => {
                let before = state.cluster_images.get(&new.id());
                let is_untagged = before.is_some_and(|it| !it.tags.is_subset(&new.tags));
                image_event(if is_untagged { "untag" } else { "push" }, new)
            }
            Object::NetworkNode(_) | Object::StackContent(_) | Object::Audit(_) => {
                return Vec::new();
            }
        };
        vec![found]
    }

    fn delete(&self, key: &ObjectKey) -> Option<AuditEvent> {
        let state = self.state;
        Some(match key {
            ObjectKey::Secret(id) => {
                let spec = &state.secrets.get(id)?.spec;
                event("remove", "secret", &spec.name, stack_of(&spec.labels))
            }
            ObjectKey::Config(id) => {
                let spec = &state.configs.get(id)?.spec;
                event("remove", "config", &spec.name, stack_of(&spec.labels))
            }
            ObjectKey::Node(id) => event("remove", "node", &state.node(*id)?.title(), ""),
            ObjectKey::Service(id) => {
                event("remove", "service", &self.name_of(*id), state.stack_of_service(*id))
            }
            ObjectKey::GitSource(id) => {
                let stack = &state.git_sources.get(id)?.stack;
                event("remove", "git-source", stack, stack)
            }
            ObjectKey::Network(id) => {
                let network = state.networks.get(id)?;
                event("remove", "network", &network.name, stack_of(&network.labels))
            }
            ObjectKey::Claim(id) => event("remove", "volume", &state.claims.get(id)?.volume, ""),
            ObjectKey::ClusterVolume(id) => {
                let spec = &state.cluster_volumes.get(id)?.spec;
                event("remove", "volume", &spec.name, stack_of(&spec.labels))
            }
            ObjectKey::ClusterImage(id) => image_event("remove", state.cluster_images.get(id)?),
            ObjectKey::Cluster
            | ObjectKey::SpecVersion(..)
            | ObjectKey::Task(_)
            | ObjectKey::NetworkNode(..)
            | ObjectKey::Stack(_)
            | ObjectKey::StackContent(..)
            | ObjectKey::Audit(_) => return None,
        })
    }

    fn name_of(&self, service: ServiceId) -> String {
        self.state.service(service).map(|it| it.name.clone()).unwrap_or_default()
    }

    fn service(&self, new: &Service) -> AuditEvent {
        let state = self.state;
        let before = state.service(new.id);
        let in_changes = self.changes.iter().find_map(|change| match change {
            Change::Put { object: Object::SpecVersion(it), .. }
                if (it.service, it.number) == (new.id, new.current) =>
            {
                Some(&it.spec)
            }
            _ => None,
        });
        let spec = in_changes.or_else(|| state.current_spec(new));
        let stack = spec.map(|it| stack_of(&it.labels)).unwrap_or_default();
        let Some(before) = before else {
            let values = spec.map(|it| values(it)).unwrap_or_default();
            return AuditEvent { values, ..event("create", "service", &new.name, stack) };
        };
        if new.removing && !before.removing {
            return event("remove", "service", &new.name, stack);
        }
        let was = state.current_spec(before);
        let mut changed = match (was, spec) {
            (Some(was), Some(spec)) => differences(&json(&**was), &json(&**spec)),
            _ => Vec::new(),
        };
        for (name, is_same) in [
            ("Autoscale", new.autoscale == before.autoscale),
            ("Instances", new.instances == before.instances),
            (
                "NetworkRules",
                new.rules == before.rules
                    && (new.current != before.current
                        || new.deployer_rules == before.deployer_rules),
            ),
            ("Places", new.slot_commands == before.slot_commands),
        ] {
            changed.extend((!is_same).then(|| name.to_owned()));
        }
        let mut shown = spec.map(|it| values(it)).unwrap_or_default();
        let were = was.map(|it| values(it)).unwrap_or_default();
        shown.retain(|name, value| were.get(name) != Some(value));
        // An explicit scale of an autoscaled service. In a copy of an earlier revision, the autoscaler's count is only outdated.
        let is_scaled = new.meta.revision == before.meta.revision && new.scaled != before.scaled;
        if let Some(scaled) = new.scaled.as_ref().filter(|_| is_scaled) {
            changed.push("Replicas".to_owned());
            shown.insert("Replicas".to_owned(), scaled.replicas.to_string());
        }
        AuditEvent { values: shown, ..write_event("service", &new.name, stack, Some(changed)) }
    }

    /// Produces the audit event for a service spec version that is written without its service. Such a write is recorded
    /// as a change of registry credentials.
    fn version(&self, new: &SpecVersion) -> Option<AuditEvent> {
        let is_its = |change: &Change| matches!(change, Change::Put { object: Object::Service(it), .. } if it.id == new.service);
        if self.changes.iter().any(is_its) {
            return None;
        }
        let changed = vec!["RegistryAuth".to_owned()];
        let stack = self.state.stack_of_service(new.service);
        Some(write_event("service", &self.name_of(new.service), stack, Some(changed)))
    }
}

/// The events for a change of the cluster: one for its settings, and one per account, provider or admission webhook.
fn cluster(old: Option<&Cluster>, new: &Cluster) -> Vec<AuditEvent> {
    let Some(old) = old else { return vec![event("create", "swarm", "", "")] };
    let public = |it: &Cluster| {
        json(&ClusterSpec { access: None, admission_webhooks: Vec::new(), ..it.spec.clone() })
    };
    let mut changed = differences(&public(old), &public(new));
    let access = |it: &Cluster| it.spec.access.clone().unwrap_or_default();
    let (before, after) = (access(old), access(new));
    for (name, is_same) in [
        ("JoinToken.Worker", new.worker_token == old.worker_token),
        ("JoinToken.Manager", new.manager_token == old.manager_token),
        ("UnlockKey", new.autolock == old.autolock),
        ("RootCertificate", new.trust == old.trust),
        ("AccessNames", before.names == after.names),
        ("AuditLimits", before.audit == after.audit),
    ] {
        changed.extend((!is_same).then(|| name.to_owned()));
    }
    let mut found = Vec::new();
    let names = before.accounts.iter().chain(&after.accounts).map(|it| it.name.as_str());
    for name in names.collect::<BTreeSet<_>>() {
        match (before.account(name), after.account(name)) {
            (Err(_), _) => found.push(event("create", "user", name, "")),
            (_, Err(_)) => found.push(event("remove", "user", name, "")),
            (Ok(old), Ok(new)) if old != new => {
                found.push(write_event("user", name, "", Some(account(old, new))));
            }
            (Ok(_), Ok(_)) => {}
        }
    }
    let names = before.providers.iter().chain(&after.providers).map(|it| it.name.as_str());
    for name in names.collect::<BTreeSet<_>>() {
        match (before.provider(name), after.provider(name)) {
            (Err(_), _) => found.push(event("create", "provider", name, "")),
            (_, Err(_)) => found.push(event("remove", "provider", name, "")),
            (Ok(old), Ok(new)) if old != new => {
                found.push(write_event("provider", name, "", Some(provider(old, new))));
            }
            (Ok(_), Ok(_)) => {}
        }
    }
    found.extend(admission_webhooks(&old.spec, &new.spec));
    if !changed.is_empty() || found.is_empty() {
        found.insert(0, write_event("swarm", "", "", Some(changed)));
    }
    found
}

/// Returns one event for each admission webhook that was added, changed or removed.
fn admission_webhooks(old: &ClusterSpec, new: &ClusterSpec) -> Vec<AuditEvent> {
    const WHAT: &str = "admission-webhook";
    let (before, after) = (&old.admission_webhooks, &new.admission_webhooks);
    let written = after.iter().filter(|it| !before.contains(it)).map(|webhook| {
        let earlier = before.iter().find(|it| it.name == webhook.name);
        write_event(
            WHAT,
            &webhook.name,
            "",
            earlier.map(|it| differences(&json(it), &json(webhook))),
        )
    });
    let removed = before.iter().filter(|webhook| after.iter().all(|it| it.name != webhook.name));
    written.chain(removed.map(|it| event("remove", WHAT, &it.name, ""))).collect()
}

/// The changes to an identity provider's settings and grants.
fn provider(old: &IdentityProvider, new: &IdentityProvider) -> Vec<String> {
    let entries = |it: &IdentityProvider| -> BTreeSet<String> {
        it.grants.iter().map(|grant| format!("Grant {grant}")).collect()
    };
    let settings = [
        ("Audience", old.audience == new.audience),
        ("Client", old.client == new.client),
        ("Secret", old.secret == new.secret),
        ("Suspended", old.suspended == new.suspended),
    ];
    let settings = settings.into_iter().filter(|(_, is_same)| !is_same);
    let settings = settings.map(|(name, _)| name.to_owned());
    settings.chain(entry_changes(&entries(old), &entries(new))).collect()
}

/// Lists the entries that were added to (`+`) or removed from (`-`) a list, for an audit event.
fn entry_changes(before: &BTreeSet<String>, after: &BTreeSet<String>) -> Vec<String> {
    let gone = before.difference(after).map(|it| format!("-{it}"));
    after.difference(before).map(|it| format!("+{it}")).chain(gone).collect()
}

/// The changes to an account's grants and keys. Keys are listed by ID.
fn account(old: &Account, new: &Account) -> Vec<String> {
    let entries = |it: &Account| -> BTreeSet<String> {
        let grants = it.grants.iter().map(|grant| format!("Grant {grant}"));
        let keys = it.keys.iter().map(|key| format!("Key {}", key.id()));
        let closed = it.disabled.then(|| "Disabled".to_owned());
        let suspended = it.is_suspended().then(|| "Suspended".to_owned());
        grants.chain(keys).chain(closed).chain(suspended).collect()
    };
    entry_changes(&entries(old), &entries(new))
}

/// Returns the settings of a service spec whose values an audit record may show, such as the image.
fn values(spec: &ServiceSpec) -> BTreeMap<String, String> {
    let container = &spec.task_template.container_spec;
    let mut found = BTreeMap::new();
    let mut add = |name: &str, value: String| {
        if !value.is_empty() {
            found.insert(name.to_owned(), value.chars().take(400).collect());
        }
    };
    // Image references contain no credentials; anything that looks like them is cut off.
    let image = match container.image.split_once('@') {
        Some((name, digest)) if !digest.starts_with("sha256:") => name.split(':').next(),
        _ => Some(container.image.as_str()),
    };
    add("Image", image.unwrap_or_default().to_owned());
    if let swarm_domain::service::Mode::Replicated { replicas } = spec.mode {
        add("Replicas", replicas.unwrap_or(1).to_string());
    }
    let port = |it: &PortConfig| {
        let protocol = json(&it.protocol);
        let protocol = protocol.as_str().unwrap_or_default().to_owned();
        format!("{}:{}/{protocol}", it.published_port, it.target_port)
    };
    let ports = spec.endpoint_spec.iter().flat_map(|it| &it.ports).map(port);
    add("Ports", ports.collect::<Vec<_>>().join(" "));
    let mount = |it: &Mount| match it.kind {
        MountKind::Bind | MountKind::Volume | MountKind::Cluster => {
            format!("{}:{}", it.source, it.target)
        }
        _ => it.target.clone(),
    };
    add("Mounts", container.mounts.iter().map(mount).collect::<Vec<_>>().join(" "));
    found
}

#[cfg(test)]
mod tests {
    use swarm_domain::access::{AccessKey, AccessSpec, KeyKind};

    use super::*;
    use crate::fixtures::{commit, create, secret, service, small, version};

    fn spec(text: &str) -> ServiceSpec {
        serde_json::from_str(text).unwrap()
    }

    #[test]
    fn a_record_names_what_changed_and_shows_no_secret() {
        let mut state = small();
        let first = spec(
            r#"{"Name":"web","Labels":{"com.docker.stack.namespace":"shop"},"TaskTemplate":{"ContainerSpec":
            {"Image":"nginx:1","Env":["PASSWORD=hunter2","hunter3"],"Args":["--key=hunter4"]}}}"#,
        );
        let mut second = first.clone();
        let container = &mut second.task_template.container_spec;
        container.image = "nginx:2".to_owned();
        container.env = vec!["PASSWORD=hunter5".to_owned()];
        container.args = vec!["hunter6".to_owned()];
        second.labels.insert("tier".to_owned(), "hunter7".to_owned());
        let made = vec![create(service(9, 1)), create(version(9, 1, first))];
        let audit_events = state.audit_events(&made);
        assert_eq!(audit_events.len(), 1);
        let (action, stack) = (audit_events[0].action.as_str(), audit_events[0].stack.as_str());
        assert_eq!(
            (action, stack, audit_events[0].values["Image"].as_str()),
            ("create", "shop", "nginx:1")
        );
        commit(&mut state, made).0.unwrap();
        let next = Object::Service(Arc::new(service(9, 2)));
        let changes = vec![
            create(version(9, 2, second)),
            Change::Put { object: next, expect: Precondition::Present },
        ];
        let all = [audit_events, state.audit_events(&changes)].concat();
        let changed = ["+Labels.tier", "Args", "Env", "Env.PASSWORD", "Image"];
        assert_eq!(all[1].changed, changed);
        assert!(!format!("{all:?}").contains("hunter"), "{all:?}");
        let text = format!("{:?}", state.audit_events(&[create(secret(8))]));
        assert!(text.contains("secret8") && !text.contains("data"), "{text}");
    }

    #[test]
    fn account_changes_list_grants_and_key_ids() {
        let state = small();
        let with = |keys: Vec<AccessKey>| {
            let mut cluster = (**state.cluster.as_ref().unwrap()).clone();
            let anna = Account { name: "anna".to_owned(), keys, ..Account::default() };
            cluster.spec.access =
                Some(AccessSpec { accounts: vec![anna], ..AccessSpec::default() });
            cluster
        };
        let digest = "0123456789abcdef0123".to_owned();
        let (from, until) = (state.clock, state.clock);
        let key = AccessKey { kind: KeyKind::Token, digest, from, until };
        let audit_events = cluster(Some(&with(Vec::new())), &with(vec![key]));
        assert_eq!(audit_events.len(), 1);
        assert_eq!(
            (audit_events[0].what.as_str(), audit_events[0].name.as_str()),
            ("user", "anna")
        );
        assert_eq!(audit_events[0].changed, ["+Key 0123456789ab"]);
    }

    #[test]
    fn records_are_chained_and_cannot_be_removed() {
        let mut state = small();
        let note = |text: &str| Change::Note { text: text.to_owned() };
        commit(&mut state, vec![create(secret(5)), note("a")]).0.unwrap();
        // The same request once more changes nothing.
        commit(&mut state, vec![create(secret(5)), note("a")]).0.unwrap();
        commit(&mut state, vec![note("b")]).0.unwrap();
        let texts: Vec<_> = state.audit.values().map(|it| it.text.as_str()).collect();
        assert_eq!(texts, ["a", "b"]);
        let [first, second] = [1, 2].map(|number| Arc::clone(state.audit.get(&number).unwrap()));
        assert_eq!(second.before, first.hash());
        let key = ObjectKey::Audit(1);
        assert!(
            commit(&mut state, vec![Change::Delete { key, expect: Precondition::Any }]).0.is_err()
        );
        let forged = Object::Audit(Arc::new(swarm_domain::access::audit::AuditRecord {
            text: "c".to_owned(),
            ..(*first).clone()
        }));
        assert!(commit(&mut state, vec![create_any(forged)]).0.is_err());
        for number in 0..1_500 {
            commit(&mut state, vec![note(&number.to_string())]).0.unwrap();
        }
        assert_eq!((state.audit.len(), state.last_record().unwrap().number), (1_000, 1_502));
        let copy = State::restore(state.position, state.clock, state.objects());
        assert_eq!(copy.last_record(), state.last_record());
    }

    fn create_any(object: Object) -> Change {
        Change::Put { object, expect: Precondition::Any }
    }
}
