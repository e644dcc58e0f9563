//! The services and networks of a stack at one moment: everything that a rollback restores.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::ServiceChanges;
use super::labels::{BOOKKEEPING_LABELS, LABEL_HOOK};
use crate::service::autoscale::Autoscale;
use crate::service::versions::is_one_version;
use crate::{Labels, ServiceSpec, StackContentId};

/// The maximum number of service names in the record of what a deployment changed.
const MAX_CHANGED_NAMES: usize = 200;

/// The services and networks of a stack at one moment.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StackSnapshot {
    /// The stack's services by name, without managed canaries and one-off tasks.
    pub services: BTreeMap<String, Arc<RecordedService>>,
    /// The stack's own networks to which these services are attached.
    pub networks: Vec<RecordedNetwork>,
}

/// The stored form of a [`StackSnapshot`], which refers to its services by their content IDs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct SnapshotIndex {
    /// The IDs of the content objects that hold the services.
    pub services: Vec<StackContentId>,
    /// The stack's own networks to which the services are attached.
    pub networks: Vec<RecordedNetwork>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RecordedService {
    /// The service's spec without registry credentials. Networks are referred to by name.
    pub spec: ServiceSpec,
    pub autoscale: Option<Autoscale>,
    /// The service's network policy rules that were added by command rather than in its labels.
    pub manual_rules: Vec<String>,
    /// Whether the service runs once, like a database migration: it is a job without a schedule, or all its tasks have
    /// completed.
    pub runs_once: bool,
}

/// The settings with which a rollback creates a network of the stack again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RecordedNetwork {
    pub name: String,
    pub labels: Labels,
    pub options: Labels,
    /// Whether the network has no external access.
    pub internal: bool,
    /// Whether standalone containers may join the network.
    pub attachable: bool,
    /// Whether the network has IPv6 addresses too.
    pub dual_stack: bool,
}

impl RecordedService {
    /// Whether the service is a deployment hook, such as a Helm `pre-upgrade` job.
    pub fn is_hook(&self) -> bool {
        self.spec.labels.contains_key(LABEL_HOOK)
    }

    /// Whether two records of a service differ at most in their replica counts, forced restarts and bookkeeping labels.
    fn is_same_version(&self, other: &Self) -> bool {
        let plain = |spec: &ServiceSpec| {
            let mut spec = spec.clone();
            spec.labels.retain(|key, _| !BOOKKEEPING_LABELS.contains(&key.as_str()));
            spec
        };
        self.autoscale == other.autoscale
            && (self.spec == other.spec || is_one_version(&plain(&self.spec), &plain(&other.spec)))
    }

    /// Whether two records of a service differ at most in forced restarts and bookkeeping labels.
    fn has_same_settings(&self, other: &Self) -> bool {
        self.spec.mode.slots() == other.spec.mode.slots() && self.is_same_version(other)
    }
}

impl StackSnapshot {
    /// Whether two snapshots have the same services, apart from hooks, replica counts and forced restarts.
    pub fn has_same_versions(&self, other: &Self) -> bool {
        self.all_services_match(other, RecordedService::is_same_version)
    }

    /// Whether two snapshots have the same services with the same replica counts, apart from hooks and forced restarts.
    pub fn has_same_settings(&self, other: &Self) -> bool {
        self.all_services_match(other, RecordedService::has_same_settings)
    }

    fn all_services_match(
        &self,
        other: &Self,
        matches: fn(&RecordedService, &RecordedService) -> bool,
    ) -> bool {
        self.without_hooks().count() == other.without_hooks().count()
            && self.without_hooks().zip(other.without_hooks()).all(|(a, b)| matches(a, b))
    }

    fn without_hooks(&self) -> impl Iterator<Item = &RecordedService> {
        self.services.values().map(Arc::as_ref).filter(|it| !it.is_hook())
    }

    /// Returns the services that were created, updated and removed since an earlier snapshot.
    pub fn changes_since(&self, earlier: &Self) -> ServiceChanges {
        let mut changes = ServiceChanges::default();
        for (name, service) in &self.services {
            let force_update = |it: &RecordedService| it.spec.task_template.force_update;
            match earlier.services.get(name) {
                None => changes.created.push(name.clone()),
                Some(before)
                    if before.has_same_settings(service)
                        && force_update(before) >= force_update(service) => {}
                Some(_) => changes.updated.push(name.clone()),
            }
        }
        let removed = earlier.services.keys().filter(|name| !self.services.contains_key(*name));
        changes.removed = removed.cloned().collect();
        let mut room = MAX_CHANGED_NAMES;
        for names in [&mut changes.removed, &mut changes.updated, &mut changes.created] {
            changes.omitted += names.len().saturating_sub(room);
            names.truncate(room);
            room -= names.len();
        }
        changes
    }
}
