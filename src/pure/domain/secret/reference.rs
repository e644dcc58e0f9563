//! All the ways in which a service's spec refers to secrets and configs: by id in its containers, and by name in labels.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::backup::plan::{BACKUP_CREDENTIALS, BackupPlan};
use crate::route::{ROUTE_PAGE, candidate_names};
use crate::{ConfigId, SecretId, ServiceSpec};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SecretOrConfigReference {
    /// A secret of a container, as a file or a variable.
    ContainerSecret(SecretId),
    ContainerConfig(ConfigId),
    /// The secret with the object store credentials for a volume's backups.
    BackupCredentials {
        /// The volume, as the spec names it.
        volume: String,
        /// The secret's name.
        secret: String,
    },
    /// A reference to the config that holds the error page of the service's routes. It lists candidate config names, of
    /// which the first that exists is used.
    ErrorPage(Vec<String>),
}

#[doc(hidden)]
impl ServiceSpec {
    /// All references of the service spec to secrets and configs, including those of its sidecars and init containers.
    pub fn secret_and_config_references(&self) -> impl Iterator<Item = SecretOrConfigReference> {
        let containers = || self.task_template.containers();
        let secrets = containers().flat_map(|it| &it.secrets);
        let secrets = secrets.map(|it| SecretOrConfigReference::ContainerSecret(it.secret_id));
        let configs = containers().flat_map(|it| &it.configs);
        let configs = configs.map(|it| SecretOrConfigReference::ContainerConfig(it.config_id));
        let backups = BackupPlan::all(self).filter(|(_, plan)| !plan.credentials.is_empty());
        let backups = backups.map(|(volume, plan)| SecretOrConfigReference::BackupCredentials {
            volume: volume.to_owned(),
            secret: plan.credentials,
        });
        let page = self.labels.get(ROUTE_PAGE).map(|it| it.trim()).filter(|it| !it.is_empty());
        let page = page.map(|it| {
            SecretOrConfigReference::ErrorPage(candidate_names(&self.name, it).collect())
        });
        secrets.chain(configs).chain(backups).chain(page)
    }

    /// Rewrites the labels that name a secret or config so that they name its current version. `secrets` and `configs`
    /// map the name of the first version to the name of the current one.
    pub fn name_current_versions(
        &mut self,
        secrets: &BTreeMap<String, String>,
        configs: &BTreeMap<String, String>,
    ) {
        if let Some(page) = self.labels.get_mut(ROUTE_PAGE) {
            let current = candidate_names(&self.name, page.trim()).find_map(|it| configs.get(&it));
            if let Some(current) = current {
                page.clone_from(current);
            }
        }
        for mount in self.task_template.containers_mut().flat_map(|it| &mut it.mounts) {
            let labels = mount.extra.get_mut("VolumeOptions").and_then(|it| it.get_mut("Labels"));
            if let Some(Value::String(name)) = labels.and_then(|it| it.get_mut(BACKUP_CREDENTIALS))
                && let Some(current) = secrets.get(name)
            {
                name.clone_from(current);
            }
        }
    }
}
