//! The permissions that an admin can give the deployers and the commits of one stack, by adding them to its limits.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::StackLimits;
use crate::backup::plan::is_bucket;
use crate::labels::{BACKUP_TO, LabelFamily};
use crate::text::shell;

/// The maximum size of a backup location or label, in bytes.
const MAX_VALUE_BYTES: usize = 4096;

/// Something that a stack may use only if its limits allow it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "Kind", content = "Value", rename_all = "kebab-case")]
pub enum StackPermission {
    /// Backups in this directory or bucket.
    BackupLocation(String),
    /// An admin-only backup label with exactly this value, as `KEY=VALUE`.
    BackupLabel(String),
    #[serde(rename = "buildkit")]
    BuildKit,
}

impl StackPermission {
    /// Validates the location or the label. Both may come from a repository, and are shown to an admin as part of a command.
    pub fn check(&self) -> Result<(), String> {
        let (Self::BackupLocation(text) | Self::BackupLabel(text)) = self else { return Ok(()) };
        if text.len() > MAX_VALUE_BYTES || text.contains(|it: char| it.is_control() && it != '\n') {
            return Err(
                "a backup location or label may have at most 4 KiB, and no control characters"
                    .to_owned(),
            );
        }
        let is_location =
            (text.starts_with('/') || is_bucket(text)) && !text.split('/').any(|part| part == "..");
        let is_label = text.split_once('=').is_some_and(|(key, _)| {
            key != BACKUP_TO && LabelFamily::of(key) == Some(LabelFamily::Backup)
        });
        match self {
            Self::BackupLocation(_) if !is_location => Err(format!(
                "the backup location {text:?} must be an absolute path or s3://BUCKET/PREFIX, without `..`"
            )),
            Self::BackupLabel(_) if !is_label => Err(format!(
                "the backup label {text:?} must have the form swarm.backup.KEY=VALUE, with a known key other than {BACKUP_TO}"
            )),
            Self::BackupLocation(_) | Self::BackupLabel(_) | Self::BuildKit => Ok(()),
        }
    }
}

/// Completes the sentence "The stack may …".
impl fmt::Display for StackPermission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::BackupLocation(location) => write!(f, "write and prune its backups in {location:?}"),
            Self::BackupLabel(label) => write!(f, "set the volume label {label:?}"),
            Self::BuildKit => f.write_str(
                "build with BuildKit, which has no memory or CPU limit, and can reach the build node's network, images and build cache",
            ),
        }
    }
}

impl StackLimits {
    pub fn allows(&self, permission: &StackPermission) -> bool {
        match permission {
            StackPermission::BackupLocation(location) => {
                self.backup_locations.iter().any(|it| is_same_location(it, location))
            }
            StackPermission::BackupLabel(label) => self.backup_labels.contains(label),
            StackPermission::BuildKit => self.buildkit,
        }
    }

    #[must_use]
    pub fn with_permissions(&self, permissions: &BTreeSet<StackPermission>) -> Self {
        let mut limits = self.clone();
        for permission in permissions.iter().filter(|it| !self.allows(it)).cloned() {
            match permission {
                StackPermission::BackupLocation(location) => limits.backup_locations.push(location),
                StackPermission::BackupLabel(label) => limits.backup_labels.push(label),
                StackPermission::BuildKit => limits.buildkit = true,
            }
        }
        limits
    }

    /// Returns the advice that names the command which adds permissions. The command repeats the lists that it replaces.
    pub fn advice_to_allow(&self, permissions: &BTreeSet<StackPermission>) -> String {
        let (new, mut words) = (self.with_permissions(permissions), Vec::new());
        for (flag, before, after) in [
            ("--backup-location", &self.backup_locations, &new.backup_locations),
            ("--backup-label", &self.backup_labels, &new.backup_labels),
        ] {
            if before != after {
                words.extend(after.iter().flat_map(|it| [flag.to_owned(), it.clone()]));
            }
        }
        words.extend((new.buildkit != self.buildkit).then(|| "--buildkit".to_owned()));
        let (stack, flags) = (shell::quote(&self.name), shell::join(words));
        format!("an admin can allow that with `swarm stack limit {stack} {flags}`")
    }
}

/// Whether two texts name the same directory, or the same prefix in a bucket.
pub fn is_same_location(one: &str, other: &str) -> bool {
    !one.is_empty() && !other.is_empty() && one.trim_end_matches('/') == other.trim_end_matches('/')
}
