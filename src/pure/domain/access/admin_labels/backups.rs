//! The backup labels that deployers may set: a schedule in one of their stack's backup locations.
//!
//! A command may run in another service, a passphrase is a file of the host, and credentials name the server that the host
//! connects to. An admin must therefore allow each value of these labels.

use std::collections::BTreeSet;

use super::{AdminLabelLocation, is_volume_label, labels_of};
use crate::ServiceSpec;
use crate::backup::preset::is_own_command;
use crate::cluster::stack_limits::{StackLimits, StackPermission};
use crate::labels::{BACKUP_PREFIX, BACKUP_TO};

fn required_permission(key: &str, value: &str) -> Option<StackPermission> {
    match key.strip_prefix(BACKUP_PREFIX) {
        Some("schedule" | "timezone" | "keep" | "timeout" | "verify") => None,
        Some("dump") if !is_own_command(value) => None,
        Some("to") => Some(StackPermission::BackupLocation(value.to_owned())),
        _ => Some(StackPermission::BackupLabel(format!("{key}={value}"))),
    }
}

#[doc(hidden)]
impl ServiceSpec {
    /// Returns the backup labels of all mounts of a volume.
    fn backup_labels_of(&self, volume: &str) -> BTreeSet<(&str, &str)> {
        let mounts = self.volume_mounts().filter(|it| it.source == volume);
        let labels = mounts.filter_map(labels_of).flatten().filter(|(key, _)| is_volume_label(key));
        labels.map(|(key, value)| (key.as_str(), value.as_str().unwrap_or_default())).collect()
    }

    /// Whether this spec removes a label of the `current` one by omitting it. A spec that names no location removes none, so
    /// that a file without backup labels does not end the backups that an admin has added.
    pub(super) fn may_remove_backup_label(
        &self,
        current: &Self,
        limits: &StackLimits,
        label: &AdminLabelLocation,
        value: &str,
    ) -> bool {
        let Some(volume) = &label.volume else { return false };
        let mut locations = current.backup_labels_of(volume);
        locations.retain(|it| it.0 == BACKUP_TO);
        let needed = locations.into_iter().chain([(label.key.as_str(), value)]);
        self.backup_labels_of(volume).iter().any(|it| it.0 == BACKUP_TO)
            && needed.filter_map(|it| required_permission(it.0, it.1)).all(|it| limits.allows(&it))
    }

    /// Returns the mounted volumes whose backup labels differ from those in the service's `current` spec.
    pub fn volumes_with_changed_backups(&self, current: Option<&Self>) -> BTreeSet<&str> {
        let before =
            |volume: &str| current.map(|it| it.backup_labels_of(volume)).unwrap_or_default();
        let volumes = self.volume_mounts().map(|it| it.source.as_str());
        volumes.filter(|it| self.backup_labels_of(it) != before(it)).collect()
    }

    /// Returns the permissions that a deployer lacks for this spec's changes to backup labels. A change also needs the
    /// location that the volume had and the values that it replaces: it must leave an admin's backups elsewhere alone, and
    /// its author must be able to roll it back.
    pub fn missing_backup_permissions(
        &self,
        current: Option<&Self>,
        limits: &StackLimits,
    ) -> BTreeSet<StackPermission> {
        let mut needed = BTreeSet::new();
        for volume in self.volumes_with_changed_backups(current) {
            let before = current.map(|it| it.backup_labels_of(volume)).unwrap_or_default();
            let after = self.backup_labels_of(volume);
            let labels = after
                .symmetric_difference(&before)
                .chain(before.iter().filter(|it| it.0 == BACKUP_TO));
            needed.extend(labels.filter_map(|it| required_permission(it.0, it.1)));
        }
        needed.retain(|it| !limits.allows(it));
        needed
    }
}
