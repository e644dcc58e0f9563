//! Selects the container in which a backup's dump command, its hooks, or the command that restores a dump runs.
//!
//! Several containers on a node may mount the same volume, and a stack file gives the volume's labels to all their
//! mounts. The command must run in the service that writes to the volume, not in a read-only user of the volume, a
//! sidecar, a job or a canary.

use std::collections::BTreeSet;

use super::plan::BackupPlan;
use crate::access::STACK;
use crate::container::auxiliary::AuxiliaryRole;
use crate::container::{Mount, MountKind};
use crate::task::Slot;
use crate::volume::volume_name;
use crate::{ServiceSpec, Task, TaskId};

/// Selects the service in which a backup command runs, among the services that mount the volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupServiceSelector<'a> {
    /// The service with this name, with or without its stack prefix.
    Named(&'a str),
    /// The service that writes to the volume and whose mount has the backup schedule.
    Scheduled,
    /// The service that writes to the volume. If several do, the one whose mount has a backup schedule is selected.
    Writer,
}

impl<'a> BackupServiceSelector<'a> {
    /// Selects the service by name if the user gave a non-empty name; otherwise returns this selector unchanged.
    #[must_use]
    pub const fn or_named(self, named: &'a str) -> Self {
        if named.is_empty() { self } else { Self::Named(named) }
    }
}

/// Identifies a container of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskContainerName {
    pub task: TaskId,
    /// The sidecar's name; `None` for the task's main container.
    pub sidecar: Option<String>,
}

#[doc(hidden)]
impl ServiceSpec {
    /// Returns the mounts of a volume in all containers of the task in a slot.
    pub fn mounts_of_volume<'a>(
        &'a self,
        volume: &'a str,
        slot: Slot,
    ) -> impl Iterator<Item = &'a Mount> {
        let mounts = self.task_template.containers().flat_map(|it| &it.mounts);
        mounts.filter(move |it| is_mount_of(it, volume, self, slot))
    }
}

fn is_mount_of(mount: &Mount, volume: &str, spec: &ServiceSpec, slot: Slot) -> bool {
    mount.kind == MountKind::Volume
        && volume_name(&mount.source, &spec.name, slot).as_deref() == Some(volume)
}

/// A mount of the backed-up volume, with the task and container that it belongs to.
struct VolumeMount<'a> {
    task: &'a Task,
    spec: &'a ServiceSpec,
    sidecar: Option<&'a str>,
    mount: &'a Mount,
}

/// Lists the containers of the selected service in which a backup command can run, one per task. The list is empty if
/// none of the tasks mounts the volume.
pub fn command_containers<'a>(
    volume: &str,
    tasks: impl IntoIterator<Item = (&'a Task, &'a ServiceSpec)>,
    choice: BackupServiceSelector<'_>,
) -> Result<Vec<TaskContainerName>, String> {
    let mut mounts: Vec<_> =
        tasks.into_iter().flat_map(|(task, spec)| mounts_of(volume, task, spec)).collect();
    if mounts.is_empty() && !matches!(choice, BackupServiceSelector::Named(_)) {
        return Ok(Vec::new());
    }
    let users = services(&mounts);
    let has_schedule = |it: &VolumeMount<'_>| BackupPlan::of(it.mount).is_some();
    match choice {
        BackupServiceSelector::Named(name) => mounts.retain(|it| is_named(it.spec, name)),
        BackupServiceSelector::Scheduled => mounts.retain(|it| is_writer(it) && has_schedule(it)),
        BackupServiceSelector::Writer => mounts.retain(is_writer),
    }
    prefer(&mut mounts, |it| !it.mount.read_only);
    prefer(&mut mounts, |it| it.sidecar.is_none());
    prefer(&mut mounts, has_schedule);
    let users = users.join(", ");
    let advice =
        "name the service for the command with --service, or the label swarm.backup.service";
    match (services(&mounts).as_slice(), choice) {
        ([_], _) => {}
        ([], BackupServiceSelector::Named(name)) => {
            return Err(format!("no task of service {name} mounts volume {volume} on this node"));
        }
        ([], _) => {
            return Err(format!(
                "the service that writes volume {volume} is not among the services that mount \
                 it on this node ({users}): start it, or {advice}"
            ));
        }
        (several, _) => {
            let several = several.join(", ");
            return Err(format!("several services write volume {volume} ({several}): {advice}"));
        }
    }
    let name = |it: &VolumeMount<'_>| TaskContainerName {
        task: it.task.id,
        sidecar: it.sidecar.map(str::to_owned),
    };
    Ok(mounts.iter().map(name).collect())
}

fn mounts_of<'a>(volume: &str, task: &'a Task, spec: &'a ServiceSpec) -> Vec<VolumeMount<'a>> {
    let template = &spec.task_template;
    let sidecars = template.companions.iter().filter(|it| it.role == AuxiliaryRole::Beside);
    let sidecars = sidecars.map(|it| (Some(it.name.as_str()), &it.container_spec));
    let mut found = Vec::new();
    for (sidecar, container) in std::iter::once((None, &template.container_spec)).chain(sidecars) {
        let mounts = container.mounts.iter().filter(|it| is_mount_of(it, volume, spec, task.slot));
        found.extend(mounts.map(|mount| VolumeMount { task, spec, sidecar, mount }));
    }
    found
}

fn is_writer(it: &VolumeMount<'_>) -> bool {
    !it.mount.read_only && !it.spec.mode.is_job() && it.spec.canary().is_none()
}

fn is_named(spec: &ServiceSpec, name: &str) -> bool {
    let in_stack = spec.labels.get(STACK).map(|stack| format!("{stack}_{name}"));
    spec.name == name || in_stack.as_ref() == Some(&spec.name)
}

/// Narrows a list of volume mounts to those that match a condition, unless none matches.
fn prefer(mounts: &mut Vec<VolumeMount<'_>>, is_better: impl Fn(&VolumeMount<'_>) -> bool) {
    if mounts.iter().any(&is_better) {
        mounts.retain(is_better);
    }
}

fn services<'a>(mounts: &[VolumeMount<'a>]) -> Vec<&'a str> {
    let names: BTreeSet<_> = mounts.iter().map(|it| it.spec.name.as_str()).collect();
    names.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use crate::fixtures;
    use serde_json::{Value, json};

    use super::*;
    use crate::route::canary::CANARY;

    fn container(mount: &Value) -> Value {
        let mut all = json!({"Type": "volume", "Source": "data", "Target": "/data"});
        all.as_object_mut().unwrap().extend(mount.as_object().unwrap().clone());
        json!({"Image": "a", "Mounts": [all]})
    }

    fn service(name: &str, mount: &Value) -> Value {
        let template = json!({"ContainerSpec": container(mount)});
        json!({"Name": name, "Labels": {STACK: "shop"}, "TaskTemplate": template})
    }

    /// The service and the sidecar in which a command runs.
    fn chosen(specs: &[&Value], choice: BackupServiceSelector<'_>) -> Result<String, String> {
        let task = |(number, spec): (u8, &&Value)| {
            let task = fixtures::task(number, number);
            (task, serde_json::from_value::<ServiceSpec>((*spec).clone()).unwrap())
        };
        let tasks: Vec<_> = (1..).zip(specs).map(task).collect();
        let found = command_containers("data", tasks.iter().map(|it| (&it.0, &it.1)), choice)?;
        let (_, spec) = tasks.iter().find(|(task, _)| task.id == found[0].task).unwrap();
        Ok(format!("{}/{}", spec.name, found[0].sidecar.as_deref().unwrap_or_default()))
    }

    #[test]
    fn a_command_runs_in_the_main_container_of_the_writer() {
        let mut db = service("shop_db", &json!({}));
        db["TaskTemplate"]["Companions"] =
            json!([{"Name": "metrics", "ContainerSpec": container(&json!({}))}]);
        let reader = service("reader", &json!({"ReadOnly": true}));
        let (mut job, mut canary) = (service("job", &json!({})), service("canary", &json!({})));
        job["Mode"] = json!({"ReplicatedJob": {}});
        canary["Labels"][CANARY] = json!("shop_db 10%");
        let writer = BackupServiceSelector::Writer;
        assert_eq!(chosen(&[&reader, &job, &canary, &db], writer).unwrap(), "shop_db/");
        let refused = chosen(&[&reader, &job, &canary], writer).unwrap_err();
        assert!(refused.contains("(canary, job, reader): start it"), "{refused}");
        db["TaskTemplate"]["ContainerSpec"]["Mounts"] = json!([]);
        assert_eq!(chosen(&[&db], writer).unwrap(), "shop_db/metrics");
    }

    #[test]
    fn among_several_writers_the_schedule_or_the_user_decides() {
        let schedule = json!({"VolumeOptions": {"Labels": {"swarm.backup.schedule": "@daily"}}});
        let (db, app) = (service("shop_db", &schedule), service("shop_app", &json!({})));
        assert_eq!(chosen(&[&app, &db], BackupServiceSelector::Writer).unwrap(), "shop_db/");
        let app = service("shop_app", &schedule);
        let refused = chosen(&[&app, &db], BackupServiceSelector::Scheduled).unwrap_err();
        assert!(refused.contains("(shop_app, shop_db)") && refused.contains("--service"));
        for name in ["db", "shop_db"] {
            assert_eq!(
                chosen(&[&app, &db], BackupServiceSelector::Named(name)).unwrap(),
                "shop_db/"
            );
        }
        assert!(chosen(&[&app], BackupServiceSelector::Named("db")).is_err());
    }
}
