//! The form for the backup labels of a volume. The plan validates their values, and the caller's right to set them.
//!
//! The choice "Never" removes only the schedule, so that restores keep working.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{bail, ensure};
use serde_json::Value;
use swarm_api_types::stacks::stack_jobs::stack_forms::StackFormVolume;
use swarm_domain::backup::preset::DatabasePreset;
use swarm_domain::cluster::stack_limits::StackLimits;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::labels::BACKUP_PREFIX;

use super::{StackForm, entries, text};

impl StackForm<'_> {
    pub(super) fn volumes(&self) -> Vec<StackFormVolume> {
        let mut volumes = BTreeMap::new();
        for (service, definition) in entries(self.editor.get(&["services"])) {
            let container = self.running(service).map(|it| &it.task_template.container_spec);
            // A job with a database's image is a client, such as one that writes dumps.
            let is_job = text(&definition["deploy"]["mode"]).ends_with("job");
            let preset = DatabasePreset::of_image(text(&definition["image"])).filter(|_| !is_job);
            let mounts =
                definition["volumes"].as_array().into_iter().flatten().filter_map(named_volume);
            let has_data = |target: &&str| {
                preset
                    .is_some_and(|it| Path::new(data_directory(it, definition)).starts_with(target))
            };
            let data_target =
                mounts.clone().map(|it| it.1).filter(has_data).max_by_key(|it| it.len());
            for (name, target) in mounts {
                let volume = volumes.entry(name).or_insert_with(|| self.volume(name));
                if let Some(mount) =
                    container.and_then(|it| it.mounts.iter().find(|it| it.target == target))
                {
                    volume.full_name.clone_from(&mount.source);
                }
                if let Some(preset) = preset.filter(|_| data_target == Some(target)) {
                    volume.preset = Some(preset.name().to_owned());
                }
            }
        }
        volumes.into_values().collect()
    }

    fn volume(&self, name: &str) -> StackFormVolume {
        let definition = self.editor.get(&["volumes", name]);
        let backup = entries(&definition["labels"]).filter_map(|(key, value)| {
            Some((key.strip_prefix(BACKUP_PREFIX)?.to_owned(), text(value).to_owned()))
        });
        let full_name = definition["name"]
            .as_str()
            .map_or_else(|| format!("{}_{name}", self.stack), str::to_owned);
        StackFormVolume {
            name: name.to_owned(),
            full_name,
            backup: backup.collect_map(),
            preset: None,
        }
    }

    /// Refuses the removal of a label that a deployer's deployment would keep, although the file no longer has it.
    pub(super) fn check_removable(
        &self,
        before: &StackFormVolume,
        limits: &StackLimits,
    ) -> anyhow::Result<()> {
        let after = self.volume(&before.name).backup;
        let removed = before.backup.keys().filter(|it| !after.contains_key(*it));
        let removed: Vec<_> = removed.map(|it| format!("{BACKUP_PREFIX}{it}")).collect();
        for service in self.current.services.values() {
            let mut spec = service.spec.clone();
            let template = &mut spec.task_template;
            let auxiliary =
                template.companions.iter_mut().flat_map(|it| &mut it.container_spec.mounts);
            let mounts = template
                .container_spec
                .mounts
                .iter_mut()
                .chain(auxiliary)
                .filter(|it| it.source == before.full_name);
            for labels in mounts.filter_map(|it| {
                it.extra.get_mut("VolumeOptions")?.get_mut("Labels")?.as_object_mut()
            }) {
                labels.retain(|key, _| !removed.contains(key));
            }
            if let Some(kept) = spec.keep_admin_labels(&service.spec, limits) {
                bail!(
                    "{kept}: ask an admin to remove them, or to allow these backups in the stack's limits"
                );
            }
        }
        Ok(())
    }

    /// Warns if the edit applies a retention policy to backups that it did not apply to.
    pub(super) fn retention_caution(&self, before: &StackFormVolume) -> Option<String> {
        let (old, new) = (&before.backup, self.volume(&before.name).backup);
        let is_changed =
            ["schedule", "keep", "to", "dump"].iter().any(|it| old.get(*it) != new.get(*it));
        let (keep, to) = (new.get("keep")?, new.get("to")?);
        (is_changed && new.contains_key("schedule")).then(|| {
            format!("each scheduled backup deletes the volume's backups in {to} that `{keep}` does not keep, including present and manual ones")
        })
    }

    /// Declares the volumes that services mount. A file may omit them only as long as it declares none.
    pub(super) fn declare_volumes(&mut self) -> anyhow::Result<()> {
        for StackFormVolume { name, .. } in self.volumes() {
            if self.editor.get(&["volumes"]).get(&name).is_none() && !name.contains('$') {
                self.editor.extend(&["volumes"], &format!("{}:", Value::from(name)))?;
            }
        }
        Ok(())
    }

    pub(super) fn set_backup(
        &mut self,
        volume: &str,
        settings: &[(String, String)],
    ) -> anyhow::Result<()> {
        ensure!(
            self.volumes().iter().any(|it| it.name == volume),
            "Volume: no service in the stack's file mounts {volume:?}: choose another one"
        );
        let external = self.editor.get(&["volumes", volume, "external"]);
        ensure!(
            external.is_null() || external == "false",
            "the volume {volume} is external, so this file cannot label it: in the file, replace `external` with the volume's `name`"
        );
        self.declare_volumes()?;
        for (setting, value) in settings {
            let is_name = !setting.is_empty()
                && setting.chars().all(|it| it.is_ascii_lowercase() || it == '-');
            ensure!(
                is_name,
                "Settings: {setting:?} is no backup setting: use a name such as schedule"
            );
            self.set_label(
                &["volumes", volume, "labels"],
                &format!("{BACKUP_PREFIX}{setting}"),
                value,
            )?;
        }
        Ok(())
    }
}

fn data_directory(preset: DatabasePreset, service: &Value) -> &str {
    match preset {
        DatabasePreset::Postgres => {
            service["environment"]["PGDATA"].as_str().unwrap_or("/var/lib/postgresql/data")
        }
        DatabasePreset::Mysql => "/var/lib/mysql",
        DatabasePreset::Redis => "/data",
    }
}

/// Returns the source and the target of a mount, if it is one of a named volume.
fn named_volume(mount: &Value) -> Option<(&str, &str)> {
    let (source, target) = match mount.as_str() {
        Some(short) => short.split_once(':')?,
        None if matches!(text(&mount["type"]), "" | "volume") => {
            (text(&mount["source"]), text(&mount["target"]))
        }
        None => return None,
    };
    source
        .starts_with(|c: char| c.is_ascii_alphanumeric())
        .then_some((source, target.split(':').next()?))
}
