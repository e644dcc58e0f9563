//! Protects the data of a service that is renamed in the files. To the cluster, that is one service more, and one that is no
//! longer in the files.
//!
//! Only the client knows that a service has left the files. So it refuses the second writer, or removes the old service first: a
//! renamed service never writes beside its old self (`tests/operator/renames.rs`).

use anyhow::ensure;
use swarm_domain::ServiceSpec;
use swarm_domain::container::{Mount, MountKind};
use swarm_domain::task::Slot;
use swarm_domain::volume::mount::VolumeAffinity;
use swarm_domain::volume::rename::{FormerVolume, new_volume_warning};
use swarm_domain::volume::{LABEL_DATA, volume_name};

use super::plan::{DesiredStackObject, ObjectKind, PlanAction, PlanStep, StackPlan};
use crate::reply::ApiService;

/// Refuses a plan in which a service begins to write to the data of one that stays although it is no longer in the files. If
/// that one is removed, its step comes first.
pub(super) fn check(
    stack: &str,
    plan: &mut StackPlan,
    present: &[ApiService],
) -> anyhow::Result<()> {
    let mut conflicts = Vec::new();
    for (step, old) in orphans(plan, present).filter(|it| it.0.action == PlanAction::Keep) {
        let Some((index, mount)) = successor(plan, present, old) else { continue };
        let (new, name) = (&plan.steps[index].name, &step.name);
        let (kind, label) = match mount.kind {
            MountKind::Volume => {
                ("volume", format!(", or give the volume the label {LABEL_DATA}=shared"))
            }
            MountKind::Bind => ("host path", String::new()),
            _ => ("volume", String::new()),
        };
        conflicts.push(format!(
            "{new} would write to {kind} {} beside {name}, which is no longer in the files: after a rename, deploy with \
             --prune, or first run `swarm service rm {name}`; the data stays. If both are meant to run, keep {name} in \
             the files{label}",
            mount.source
        ));
    }
    ensure!(
        conflicts.is_empty(),
        "stack {stack} cannot be deployed, and nothing was changed:\n{}",
        conflicts.join("\n")
    );
    add_notes(plan, present);
    remove_predecessors_first(plan, present);
    Ok(())
}

/// Moves the removal of a service before the step of the first one that takes over its data. The planner then lets that wait for
/// the old tasks on a local volume; on other storage, the deployment waits.
pub(super) fn remove_predecessors_first(plan: &mut StackPlan, present: &[ApiService]) {
    let removed = orphans(plan, present).filter(|it| it.0.action == PlanAction::Remove);
    for old in removed.map(|it| it.1).collect::<Vec<_>>() {
        let Some((first, _)) = successor(plan, present, old) else { continue };
        let is_local = |it| VolumeAffinity::of(it, &old.spec.labels) == VolumeAffinity::Binds;
        if !old.spec.data_mounts().all(is_local) {
            plan.awaited_removals.insert(old.spec.name.clone());
        }
        let own = plan.steps.iter().position(|it| is_orphan(it) && it.name == old.spec.name);
        if let Some(steps) = own.and_then(|own| plan.steps.get_mut(first..=own)) {
            steps.rotate_right(usize::from(!steps.is_empty()));
        }
    }
}

fn is_orphan(step: &PlanStep) -> bool {
    step.kind == ObjectKind::Service && matches!(step.wanted, DesiredStackObject::Nothing)
}

/// Returns the services for which a plan has no spec, with their steps.
fn orphans<'p, 's>(
    plan: &'p StackPlan,
    present: &'s [ApiService],
) -> impl Iterator<Item = (&'p PlanStep, &'s ApiService)> {
    let steps = plan.steps.iter().filter(|it| is_orphan(it));
    steps.filter_map(|step| Some((step, named(present, &step.name)?)))
}

fn named<'s>(present: &'s [ApiService], name: &str) -> Option<&'s ApiService> {
    present.iter().find(|it| it.spec.name == name)
}

/// Returns the position of the first step whose service begins to write to the data of `old`, with its mount. A job that has no
/// schedule does not run again, and a job beside a server is no rename.
fn successor(plan: &StackPlan, present: &[ApiService], old: &ApiService) -> Option<(usize, Mount)> {
    let is_job = old.spec.mode.is_job();
    plan.steps.iter().enumerate().filter(|_| !is_job || old.schedule.is_some()).find_map(
        |(index, step)| {
            let spec = step.spec().filter(|it| it.mode.is_job() == is_job)?;
            let has_shared = named(present, &step.name)
                .is_some_and(|it| it.spec.exclusive_mount_shared_with(&old.spec).is_some());
            let mount = spec.exclusive_mount_shared_with(&old.spec).filter(|_| !has_shared)?;
            Some((index, mount.clone()))
        },
    )
}

/// Names the data of a service that was renamed together with its volume. The managers cannot: they do not know the files.
fn add_notes(plan: &mut StackPlan, present: &[ApiService]) {
    let mounts = |spec: &ServiceSpec, volume: &Option<String>| {
        spec.data_mounts().any(|it| first_name(spec, it) == *volume)
    };
    let mut notes = Vec::new();
    for (_, ApiService { spec: old, .. }) in orphans(plan, present) {
        let wanted = || plan.steps.iter().enumerate().filter_map(|(at, it)| Some((at, it.spec()?)));
        let left = old.data_mounts().filter(|it| {
            it.kind == MountKind::Volume && !wanted().any(|new| mounts(new.1, &first_name(old, it)))
        });
        for left in left {
            let (service, source) = (&old.name, &left.source);
            let former = FormerVolume {
                service,
                source,
                database: old.database_in(source),
                running_stack: None,
            };
            for (index, new) in wanted().filter(|it| named(present, &it.1.name).is_none()) {
                let added = new.data_mounts().find(|it| {
                    (it.kind, &it.target) == (left.kind, &left.target)
                        && !present.iter().any(|other| mounts(&other.spec, &first_name(new, it)))
                });
                notes.extend(added.map(|it| (index, new_volume_warning(new, &it.source, &former))));
            }
        }
    }
    notes.into_iter().for_each(|(index, note)| plan.steps[index].notes.push(note));
}

fn first_name(spec: &ServiceSpec, mount: &Mount) -> Option<String> {
    volume_name(&mount.source, &spec.name, Slot::Number(1))
}
