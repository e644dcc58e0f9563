//! Deployment hooks in a stack's plans: which hooks a deployment runs, and in which order.
//!
//! The first deployment of a stack is its installation, and each later one that changes something is an upgrade. The
//! service of a hook stays after its run, with its logs, and a label records the event for which it ran.

use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::ServiceSpec;
use swarm_domain::stack::labels::LABEL_HOOK;
use swarm_manifest::{DeployHook, DeployHookPhase, Stack};

use super::jobs::force_run;
use super::plan::{
    self, DeployedStackState, DesiredStackObject, LABEL_FIRST_DEPLOY, LABEL_LAST_DEPLOY,
    ObjectKind, PlanAction, PlanStep, StackPlan,
};
use super::rollback::deploy_number;
use crate::reply::ApiService;

/// The event that triggers a Helm-style hook job: the stack's first installation, or a later upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HookEvent {
    Install,
    Upgrade,
}

impl HookEvent {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Install => "install",
            Self::Upgrade => "upgrade",
        }
    }

    /// Returns the deployment phase, such as before or after the other services, in which a hook job runs for this event
    /// (install or upgrade). Returns `None` if the hook does not run for the event.
    const fn phase(self, hook: &DeployHook) -> Option<DeployHookPhase> {
        match self {
            Self::Install => hook.install,
            Self::Upgrade => hook.upgrade,
        }
    }
}

/// Whether a service was deployed as a Helm-style hook: a job that runs to completion when its stack is installed or
/// upgraded.
pub(super) fn is_hook(spec: &ServiceSpec) -> bool {
    spec.labels.contains_key(LABEL_HOOK)
}

/// Whether this deployment counts as the stack's first installation, because no earlier deployment has got past the
/// stack's pre-install hook jobs.
fn is_first_deploy(stack: &Stack, present: &DeployedStackState) -> bool {
    let is_ordinary = |spec: &ServiceSpec| !is_hook(spec) && !stack.hooks.contains_key(&spec.name);
    let has_only_hooks = !stack.services.values().any(|it| is_ordinary(&it.spec));
    !present.services.iter().any(|it| has_only_hooks || is_ordinary(&it.spec))
}

/// Decides which Helm-style hook jobs a stack deployment runs, and moves their steps in the deployment plan before or
/// after the steps of the other services.
pub(super) fn schedule(plan: &mut StackPlan, stack: &Stack, present: &DeployedStackState) {
    if stack.hooks.is_empty() {
        return;
    }
    let is_first = is_first_deploy(stack, present);
    let is_installing =
        is_first || present.is_partly_installed || has_failed_install_hook(stack, present);
    let is_upgrading = !is_first && is_upgrade(plan, stack, present);
    let mut positions = BTreeMap::new();
    for step in plan.steps.iter_mut().filter(|step| step.kind == ObjectKind::Service) {
        let Some(hook) = stack.hooks.get(&step.name) else { continue };
        let existing = present.services.iter().find(|it| it.spec.name == step.name);
        let events = [(HookEvent::Upgrade, is_upgrading), (HookEvent::Install, is_installing)];
        let mut events = events.into_iter().filter(|(_, applies)| *applies);
        let due = events.find_map(|(event, _)| Some((event, event.phase(hook)?)));
        let phase = due.map(|(_, phase)| phase).or(hook.install).or(hook.upgrade);
        positions.extend(phase.map(|phase| (step.name.clone(), (phase, hook.weight))));
        match due {
            _ if !hook.runs_to_completion => {}
            Some((event, phase)) => {
                let has_failed = present.failed_services.contains(&step.name);
                // An installation that is resumed does not repeat the hooks that have succeeded.
                let is_repeated = event == HookEvent::Upgrade || has_failed;
                if is_repeated || step.action != PlanAction::Keep {
                    run(step, event, phase, existing, plan.deploy);
                }
                plan.hooks.insert(step.name.clone(), phase);
            }
            None => skip(step, hook),
        }
    }
    plan.steps.sort_by_cached_key(|step| {
        let hook = positions.get(&step.name).filter(|_| step.kind == ObjectKind::Service);
        match (hook, step.kind, step.action) {
            (Some(position), ..) if position.0 == DeployHookPhase::Pre => (1, Some(*position)),
            (Some(position), ..) => (3, Some(*position)),
            (None, _, PlanAction::Remove) => (4, None),
            (None, ObjectKind::Service, _) => (2, None),
            (
                None,
                ObjectKind::Network | ObjectKind::Secret | ObjectKind::Config | ObjectKind::Volume,
                _,
            ) => (0, None),
        }
    });
}

/// Whether a hook job in the stack's files has failed during the stack's first installation, which is therefore
/// unfinished.
fn has_failed_install_hook(stack: &Stack, present: &DeployedStackState) -> bool {
    present.services.iter().map(|it| &it.spec).any(|spec| {
        spec.labels.get(LABEL_HOOK).is_some_and(|it| it == HookEvent::Install.as_str())
            && present.failed_services.contains(&spec.name)
            && stack.hooks.contains_key(&spec.name)
    })
}

/// Whether a deployment of an already installed stack counts as an upgrade, which triggers the upgrade hook jobs. It does
/// if it changes something, or if an upgrade hook failed or was never started in an earlier deployment.
fn is_upgrade(plan: &StackPlan, stack: &Stack, present: &DeployedStackState) -> bool {
    plan.steps.iter().any(|step| {
        let is_changed = step.action != PlanAction::Keep;
        if step.kind != ObjectKind::Service {
            // Old versions of secrets and configs are removed by a later deployment than the one that replaced them.
            return is_changed && step.action != PlanAction::Remove;
        }
        let Some(hook) = stack.hooks.get(&step.name).filter(|it| it.runs_to_completion) else {
            return is_changed;
        };
        let has_failed = present.failed_services.contains(&step.name);
        hook.upgrade.is_some_and(|phase| {
            step.present.is_some() && (is_changed || has_failed)
                || was_not_reached(&step.name, phase, present)
        })
    })
}

/// Whether an earlier deployment updated the stack's services, but ended before it started the named upgrade hook job.
fn was_not_reached(name: &str, phase: DeployHookPhase, present: &DeployedStackState) -> bool {
    let specs = || present.services.iter().map(|it| &it.spec);
    let last_run = specs().find(|it| it.name == name).map(deploy_number);
    specs().filter(|it| !is_hook(it)).any(|spec| {
        let was_updated = spec.labels.get(LABEL_FIRST_DEPLOY) != spec.labels.get(LABEL_LAST_DEPLOY);
        match (phase, last_run) {
            (DeployHookPhase::Pre, _) => false,
            (_, Some(last_run)) => last_run < deploy_number(spec),
            (DeployHookPhase::Post, None) => was_updated,
            (DeployHookPhase::Sync | DeployHookPhase::PostHealthy, None) => true,
        }
    })
}

/// Changes the deployment plan's step for a hook job so that the deployment runs the job.
fn run(
    step: &mut PlanStep,
    event: HookEvent,
    phase: DeployHookPhase,
    existing: Option<&ApiService>,
    deploy: u64,
) {
    if let Some(existing) = existing {
        force_run(step, existing, deploy);
    }
    if let DesiredStackObject::Service(spec) = &mut step.wanted {
        spec.labels.insert(LABEL_HOOK.to_owned(), event.as_str().to_owned());
    }
    let order = if phase == DeployHookPhase::Pre { "before" } else { "after" };
    step.notes.push(format!("runs as an {} hook, {order} the other services", event.as_str()));
}

/// Changes the deployment plan's step for a hook job that this deployment does not run, so that the hook's service is
/// left unchanged.
fn skip(step: &mut PlanStep, hook: &DeployHook) {
    let when = match hook.upgrade {
        Some(_) => "a later deployment changes something",
        None => "the stack is first deployed",
    };
    step.notes.clear();
    if step.action != PlanAction::Keep {
        step.notes.push(format!("not run: this hook only runs when {when}"));
    }
    step.changes.clear();
    (step.action, step.wanted, step.scaling) =
        (PlanAction::Keep, DesiredStackObject::Nothing, None);
}

/// Returns the IDs of the secrets and configs that a deployment keeps although their content differs from the stack's
/// files, because they are declared as Helm install hooks. Helm charts use such hooks for random passwords, which differ
/// each time the chart is rendered.
pub(super) fn kept_secrets_and_configs(
    stack: &Stack,
    present: &DeployedStackState,
) -> BTreeSet<String> {
    let mut kept = BTreeSet::new();
    if stack.install_only_objects.is_empty() || is_first_deploy(stack, present) {
        return kept;
    }
    for existing in [&present.secrets, &present.configs] {
        let all = plan::versions(existing);
        for versions in stack.install_only_objects.iter().filter_map(|it| all.get(it.as_str())) {
            // Later versions have a growing number as a suffix.
            let newest = versions.iter().max_by_key(|it| (it.spec.name.len(), &it.spec.name));
            if !versions.iter().any(|it| present.current.contains(&it.id)) {
                kept.extend(newest.map(|it| it.id.clone()));
            }
        }
    }
    kept
}

/// Turns the deployment plan's steps for the secrets and configs with the given IDs into no-ops, and adds a note that
/// tells the user why.
pub(super) fn keep_unchanged(steps: &mut [PlanStep], ids: &BTreeSet<String>) {
    for step in steps {
        if step.present.as_ref().is_some_and(|(id, _)| ids.contains(id)) {
            step.action = PlanAction::Keep;
            step.notes.push("keeps its content, because it comes from an install hook".to_owned());
        }
    }
}
