//! Backup labels are stored in a task template's mounts, but are settings of the service: those of its current version
//! apply to the tasks of all versions, so changing them replaces no task.

use serde_json::{Map, Value, json};

use super::plan::BackupPlan;
use crate::container::{Mount, MountKind};
use crate::labels::BACKUP_PREFIX;
use crate::volume::mount::VolumeAffinity;
use crate::{Labels, ServiceSpec};

/// Returns `spec` with the backup labels that its volumes have in `current`; `None` if it has them already.
pub fn with_backup_labels_of(spec: &ServiceSpec, current: &ServiceSpec) -> Option<ServiceSpec> {
    let mut updated: Option<ServiceSpec> = None;
    let pairs = spec.task_template.containers().zip(current.task_template.containers());
    for (container, (own, wanted)) in pairs.enumerate() {
        for (index, mount) in own.mounts.iter().enumerate() {
            let Some(relabelled) = relabelled(mount, &wanted.mounts) else { continue };
            // A schedule turns a cache into data that the cluster tracks, which it does from the start of a task.
            let affinity = |mount| VolumeAffinity::of(mount, &spec.labels);
            if affinity(mount) == affinity(&relabelled) {
                let template = &mut updated.get_or_insert_with(|| spec.clone()).task_template;
                template.containers_mut().nth(container)?.mounts[index] = relabelled;
            }
        }
    }
    updated
}

/// Removes the retention from the labels of a volume, whose schedule then keeps all backups.
pub fn remove_retention(spec: &mut ServiceSpec, source: &str) {
    let mounts = spec.task_template.containers_mut().flat_map(|it| &mut it.mounts);
    let options =
        mounts.filter(|it| it.source == source).filter_map(|it| it.extra.get_mut("VolumeOptions"));
    for labels in options.filter_map(|it| it.get_mut("Labels")?.as_object_mut()) {
        labels.remove(&format!("{BACKUP_PREFIX}keep"));
    }
}

/// Returns a mount with the backup labels of the same mount among `wanted`, if they differ from its own.
fn relabelled(mount: &Mount, wanted: &[Mount]) -> Option<Mount> {
    let wanted = wanted.iter().find(|it| it.source == mount.source && it.target == mount.target)?;
    let backup = |mount| labels(mount).filter(|(key, _)| key.starts_with(BACKUP_PREFIX));
    if mount.kind != MountKind::Volume || backup(mount).eq(backup(wanted)) {
        return None;
    }
    let others = labels(mount).filter(|(key, _)| !key.starts_with(BACKUP_PREFIX));
    let all = others.chain(backup(wanted)).map(|(key, value)| (key.clone(), value.clone()));
    let options = mount.extra.get("VolumeOptions").filter(|it| it.is_object());
    let mut options = options.cloned().unwrap_or_else(|| json!({}));
    options["Labels"] = all.collect::<Map<_, _>>().into();
    let mut relabelled = mount.clone();
    relabelled.extra.insert("VolumeOptions".to_owned(), options);
    Some(relabelled)
}

pub fn backup_labels_of(mount: &Mount) -> Labels {
    let backup = labels(mount).filter(|(key, _)| key.starts_with(BACKUP_PREFIX));
    backup.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect()
}

/// Parses the backup labels of a volume that need not be mounted.
pub fn plan_from(labels: &Labels) -> Option<BackupPlan> {
    let mut mount = Mount { kind: MountKind::Volume, ..Mount::default() };
    mount.extra.insert("VolumeOptions".to_owned(), json!({"Labels": labels}));
    BackupPlan::from_labels(&mount)
}

fn labels(mount: &Mount) -> impl Iterator<Item = (&String, &Value)> {
    let options = mount.extra.get("VolumeOptions");
    options.and_then(|it| it.get("Labels")?.as_object()).into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::versions::TaskSpecDifference;

    fn spec(target: &str, options: &Value) -> ServiceSpec {
        let mount =
            json!({"Type": "volume", "Source": "db", "Target": target, "VolumeOptions": options});
        let template = json!({"ContainerSpec": {"Image": "a", "Mounts": [mount]}});
        serde_json::from_value(json!({"Name": "db", "TaskTemplate": template})).unwrap()
    }

    #[test]
    fn any_change_of_backup_labels_applies_without_replacing_tasks() {
        let specs = [
            Value::Null,
            json!({"Labels": {"swarm.backup.schedule": "@daily"}}),
            json!({"Labels": {"swarm.backup.schedule": "@hourly", "swarm.backup.dump": "redis"}}),
        ]
        .map(|options| spec("/data", &options));
        for (old, new) in specs.iter().flat_map(|old| specs.iter().map(move |new| (old, new))) {
            assert_eq!(TaskSpecDifference::between(old, new), TaskSpecDifference::Same);
            let applied = with_backup_labels_of(old, new);
            assert_eq!(applied.is_none(), old == new);
            assert!(BackupPlan::all(applied.as_ref().unwrap_or(old)).eq(BackupPlan::all(new)));
        }
    }

    #[test]
    fn other_labels_and_the_first_schedule_of_a_cache_replace_tasks() {
        for (target, labels) in [
            ("/data", json!({"swarm.backup.schedule": "@daily", "team": "a"})),
            ("/var/cache", json!({"swarm.backup.schedule": "@daily"})),
        ] {
            let (old, new) = (spec(target, &Value::Null), spec(target, &json!({"Labels": labels})));
            assert_eq!(TaskSpecDifference::between(&old, &new), TaskSpecDifference::Different);
        }
    }
}
