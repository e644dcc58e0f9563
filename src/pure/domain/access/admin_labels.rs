//! Labels that an admin has put on a team's service or its volumes, such as a backup schedule or a priority. They give no
//! access to a host, so they do not stop the team's deployers from updating the service. Deployers can neither change
//! nor remove them, except for the backup labels that the stack's limits allow (`backups`).

mod backups;

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use crate::ServiceSpec;
use crate::cluster::stack_limits::StackLimits;
use crate::collections::CollectMap as _;
use crate::container::{Mount, MountKind};
use crate::labels::LabelFamily;
use crate::route::ROUTE_PAGE;

/// Identifies an admin-only label in a service spec: the label's key, and the volume that has it, if any.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct AdminLabelLocation {
    /// The volume that has the label; `None` for a label of the service.
    volume: Option<String>,
    key: String,
}

impl AdminLabelLocation {
    fn describe(&self) -> String {
        match &self.volume {
            Some(volume) => format!("{} of volume {volume}", self.key),
            None => self.key.clone(),
        }
    }
}

fn is_service_label(key: &str) -> bool {
    matches!(LabelFamily::of(key), Some(LabelFamily::Priority | LabelFamily::Tolerate))
}

fn is_volume_label(key: &str) -> bool {
    LabelFamily::of(key) == Some(LabelFamily::Backup)
}

fn labels_of(mount: &Mount) -> Option<&Map<String, Value>> {
    mount.extra.get("VolumeOptions")?.get("Labels")?.as_object()
}

/// Returns the volume labels of a mount, and adds an empty set of them where the mount has none.
fn labels_to_change(mount: &mut Mount) -> Option<&mut Map<String, Value>> {
    let options = mount.extra.entry("VolumeOptions".to_owned()).or_insert(Value::Null);
    if options.is_null() {
        *options = json!({});
    }
    let labels = options.as_object_mut()?.entry("Labels").or_insert(Value::Null);
    if labels.is_null() {
        *labels = json!({});
    }
    labels.as_object_mut()
}

#[doc(hidden)]
impl ServiceSpec {
    fn volume_mounts(&self) -> impl Iterator<Item = &Mount> {
        let mounts = self.task_template.containers().flat_map(|it| &it.mounts);
        mounts.filter(|it| it.kind == MountKind::Volume)
    }

    fn volume_mounts_to_change(&mut self) -> impl Iterator<Item = &mut Mount> {
        let containers = self.task_template.containers_mut();
        containers.flat_map(|it| &mut it.mounts).filter(|it| it.kind == MountKind::Volume)
    }

    fn admin_labels(&self) -> BTreeMap<AdminLabelLocation, String> {
        let own = self.labels.iter().filter(|(key, _)| {
            is_service_label(key) || *key == ROUTE_PAGE && self.has_foreign_error_page()
        });
        let own = own.map(|(key, value)| (None, key, value.as_str()));
        let of_volumes = self.volume_mounts().flat_map(|mount| {
            let labels = labels_of(mount).into_iter().flatten();
            labels.filter(|(key, _)| is_volume_label(key)).map(|(key, value)| {
                (Some(mount.source.clone()), key, value.as_str().unwrap_or_default())
            })
        });
        own.chain(of_volumes)
            .map(|(volume, key, value)| {
                (AdminLabelLocation { volume, key: key.clone() }, value.to_owned())
            })
            .collect_map()
    }

    /// Lists the admin-only labels that the service's `current` spec has and this spec lacks. Labels of volumes that are
    /// no longer mounted are not listed, nor are those that a deployer may remove.
    fn omitted_admin_labels(
        &self,
        current: &Self,
        limits: &StackLimits,
    ) -> BTreeMap<AdminLabelLocation, String> {
        let is_mounted = |volume: &String| self.volume_mounts().any(|it| it.source == *volume);
        let (own, mut omitted) = (self.admin_labels(), current.admin_labels());
        omitted.retain(|it, _| !own.contains_key(it) && it.volume.as_ref().is_none_or(is_mounted));
        omitted.retain(|it, value| !self.may_remove_backup_label(current, limits, it, value));
        // A stack's own error page may replace the admin's.
        omitted.retain(|it, _| it.key != ROUTE_PAGE || !self.labels.contains_key(ROUTE_PAGE));
        omitted
    }

    /// Whether this spec omits an admin-only label that the service's `current` spec has.
    pub fn omits_admin_labels(&self, current: &Self, limits: &StackLimits) -> bool {
        !self.omitted_admin_labels(current, limits).is_empty()
    }

    /// Copies into this new service spec the admin-only labels that it omits and that the service's current spec has.
    /// Returns a note for the user if any label was copied.
    pub fn keep_admin_labels(&mut self, current: &Self, limits: &StackLimits) -> Option<String> {
        let omitted = self.omitted_admin_labels(current, limits);
        for (AdminLabelLocation { volume, key }, value) in &omitted {
            let Some(volume) = volume else {
                self.labels.insert(key.clone(), value.clone());
                continue;
            };
            let mounts = self.volume_mounts_to_change().filter(|it| it.source == *volume);
            for labels in mounts.filter_map(labels_to_change) {
                labels.insert(key.clone(), value.as_str().into());
            }
        }
        let (of_deployers, of_admins): (Vec<_>, Vec<_>) = omitted
            .iter()
            .partition(|(it, value)| current.may_remove_backup_label(current, limits, it, value));
        let note = |kept: Vec<(&AdminLabelLocation, &String)>, what: &str| {
            let kept: Vec<_> = kept.iter().map(|it| it.0.describe()).collect();
            (!kept.is_empty())
                .then(|| format!("service {} keeps {what}: {}", self.name, kept.join(", ")))
        };
        let notes = [
            note(of_admins, "the labels that an admin has set"),
            note(of_deployers, "its backup labels (to end the backups, set only swarm.backup.to)"),
        ];
        notes.into_iter().flatten().reduce(|one, other| format!("{one}; {other}"))
    }

    /// Returns this spec without the admin-only labels that are unchanged from the service's `current` spec, and without
    /// backup labels, which are authorized separately. A deployer's update is authorized against the result.
    #[must_use]
    pub fn without_admin_labels_of(&self, current: Option<&Self>) -> Self {
        let (mut rest, known) = (self.clone(), current.map(Self::admin_labels).unwrap_or_default());
        rest.labels.retain(|key, value| {
            known.get(&AdminLabelLocation { volume: None, key: key.clone() }) != Some(&*value)
        });
        let mounts = rest.volume_mounts_to_change().filter(|it| labels_of(it).is_some());
        for labels in mounts.filter_map(labels_to_change) {
            labels.retain(|key, _| !is_volume_label(key));
        }
        rest
    }
}
