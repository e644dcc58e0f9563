//! How a service has used a volume. Its claim keeps this record after the service has gone, or has moved to another volume.

use serde::{Deserialize, Serialize};

use super::database::DatabaseVersion;
use crate::backup::labels::backup_labels_of;
use crate::{Labels, ServiceSpec};

/// What the last spec that mounted a volume has said about it. The default means that nothing is recorded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeUsage {
    /// The path in the container.
    pub target: String,
    /// The volume's labels `swarm.backup.*`.
    #[serde(skip_serializing_if = "Labels::is_empty")]
    pub backup_labels: Labels,
    /// The database that has last worked with the volume's files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub database: Option<DatabaseVersion>,
}

impl VolumeUsage {
    /// Returns how a spec uses the volume with this name or template; `None` if it does not mount it.
    pub fn of(spec: &ServiceSpec, source: &str) -> Option<Self> {
        let mounts = || {
            let all = spec.task_template.containers().flat_map(|it| &it.mounts);
            all.filter(|it| it.source == source)
        };
        Some(Self {
            target: mounts().min_by_key(|it| it.read_only)?.target.clone(),
            backup_labels: mounts()
                .map(backup_labels_of)
                .find(|it| !it.is_empty())
                .unwrap_or_default(),
            database: spec.database_in(source),
        })
    }
}
