//! Describes an action on a service by comparing the cluster state before and after its dry run.

use std::collections::BTreeSet;

use swarm_domain::access::stack_of;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::secret::database_password;
use swarm_domain::service::action::ServiceAction;
use swarm_domain::service::changes::{FieldChange, changes};
use swarm_domain::service::policy::UpdateOrder;
use swarm_domain::service::scale_risk::ScaleRisk;
use swarm_domain::service::versions::TaskSpecDifference;
use swarm_domain::stack::StackSetting;
use swarm_domain::task::Slot;
use swarm_domain::{Revision, Service, ServiceSpec};
use swarm_state::State;
use swarm_state::scheduling::fit::ServiceCapacity;

use super::next_deploy::DeclaredService;

/// The maximum number of volumes or routes that one sentence of a plan names.
const MAX_LISTED_NAMES: usize = 5;

#[derive(Clone, Debug)]
pub struct ServiceActionPlan {
    /// The revision of the service's spec from which the plan was made.
    pub revision: Revision,
    /// The consequences of the action, as sentences.
    pub effects: Vec<String>,
    /// The consequences that the user may not expect, as sentences.
    pub warnings: Vec<String>,
    pub changes: Vec<FieldChange>,
    /// The settings of the service's stack with which its next deployment undoes the action.
    pub undone_by: BTreeSet<StackSetting>,
}

/// A service and the cluster state before an action.
#[derive(Clone, Copy)]
struct ActionTarget<'a> {
    state: &'a State,
    service: &'a Service,
    spec: &'a ServiceSpec,
}

impl ServiceActionPlan {
    /// Describes an action whose dry run has turned the state `before` into the state `after`.
    pub(super) fn new(
        action: &ServiceAction,
        service: &Service,
        spec: &ServiceSpec,
        before: &State,
        after: &State,
    ) -> Self {
        let target = ActionTarget { state: before, service, spec };
        let changed = after.service(service.id).map_or(service, |it| &**it);
        let next = after.current_spec(changed).map_or(spec, |it| &**it);
        let mut plan = Self {
            revision: service.meta.spec_revision,
            effects: Vec::new(),
            warnings: Vec::new(),
            changes: Vec::new(),
            undone_by: BTreeSet::new(),
        };
        match action {
            ServiceAction::Scale { .. } | ServiceAction::Stop | ServiceAction::Start => {
                plan.describe_scaling(target, changed, next);
            }
            ServiceAction::Restart => plan.describe_replacement(target, next),
            ServiceAction::Run => {}
            ServiceAction::Rollback => {
                plan.describe_new_version(target, next);
                plan.describe_rollback(target, next);
            }
            ServiceAction::Update(_) => plan.describe_new_version(target, next),
            ServiceAction::PromoteCanary => {
                plan.describe_new_version(target, next);
                plan.effects.push(
                    "The canary keeps serving until the update has completed, and is then removed."
                        .to_owned(),
                );
            }
            ServiceAction::SetCanaryShare { percent } => plan
                .effects
                .push(format!("The canary gets {percent}% of the clients of {}.", service.name)),
            ServiceAction::AbortCanary => plan
                .effects
                .push(format!("The canary is removed, and {} gets all clients.", service.name)),
            ServiceAction::Remove => plan.describe_removal(target),
        }
        plan.describe_next_deploy(action, target, next);
        if changed.job != service.job {
            let is_busy = service.cron_history.active_runs().next().is_some();
            plan.effects.push(if is_busy {
                "A new run starts after the one in progress, unless runs may overlap.".to_owned()
            } else {
                format!("A new run of {} starts now.", service.name)
            });
        }
        plan
    }

    fn describe_scaling(
        &mut self,
        target: ActionTarget<'_>,
        changed: &Service,
        next: &ServiceSpec,
    ) {
        let ActionTarget { state, service, spec } = target;
        let name = &service.name;
        let current = service.replicas(spec).or_else(|| spec.mode.slots()).unwrap_or_default();
        let requested = changed.replicas(next).or_else(|| next.mode.slots()).unwrap_or_default();
        if let Some(policy) = state.autoscaling_policy(service) {
            self.warnings.push(format!(
                "{name} is autoscaled between {} and {} replicas, so the autoscaler may change the \
                 count again at once. To keep a count, run `swarm service autoscale {name} --off`.",
                policy.min, policy.max
            ));
        }
        if next == spec && requested == current {
            return self.effects.push(format!("The configuration of {name} does not change."));
        }
        self.effects.push(format!("{name} goes from {} to {requested}.", tasks(current)));
        // The tasks of a job need not run at the same time.
        let capacity =
            if spec.mode.is_job() { u64::MAX } else { ServiceCapacity::of(state, service).total };
        self.warnings.extend(ScaleRisk::of(current, requested, capacity).map(|risk| match risk {
            ScaleRisk::StopsMostTasks if requested == 0 => {
                format!("All tasks of {name} stop, and its clients get no responses.")
            }
            ScaleRisk::StopsMostTasks => {
                format!("{} of the {current} tasks of {name} stop.", current - requested)
            }
            ScaleRisk::ExceedsCapacity => format!(
                "The cluster has capacity for {} of {name}, so {} would stay pending.",
                tasks(capacity),
                requested - capacity
            ),
            ScaleRisk::LikelyTypo => {
                format!("{requested} is far more than {current}: check the number for a typo.")
            }
        }));
        self.describe_scaled_volumes(target, current, requested);
        if requested == 0 && state.managed_canary(name).is_some() {
            self.effects.push(format!("The canary of {name} stops too."));
        }
    }

    /// Says whether the next deployment of the service's stack undoes an action.
    fn describe_next_deploy(
        &mut self,
        action: &ServiceAction,
        target: ActionTarget<'_>,
        next: &ServiceSpec,
    ) {
        let ActionTarget { state, service, spec } = target;
        let Some(declared) = DeclaredService::of(state, spec) else { return };
        let stack = stack_of(&spec.labels);
        if *action == ServiceAction::Remove {
            self.undone_by.insert(StackSetting::File);
            return self.warnings.push(stack_warning(state, stack, "creates the service again"));
        }
        self.undone_by = declared.overriding_settings(state, spec, next);
        if self.undone_by.is_empty() {
            if spec.mode != next.mode && service.autoscale.is_none() {
                let text =
                    "Deployments of the stack keep this count until the count in its file changes.";
                self.effects.push(text.to_owned());
            }
            return;
        }
        let mut warning = stack_warning(state, stack, "undoes this change");
        if declared.has_folder_inputs() && state.git_source(stack).is_none() {
            warning.push_str(
                " Only a deployment from the dashboard keeps what comes from a build, an env file or a variable that is not stored.",
            );
        }
        self.warnings.push(warning);
    }

    fn describe_scaled_volumes(&mut self, target: ActionTarget<'_>, current: u64, requested: u64) {
        let ActionTarget { state, service, spec } = target;
        if requested < current {
            let is_dropped = |slot| matches!(slot, Slot::Number(it) if u64::from(it) > requested);
            let claims = state.claim_table.of_service(&service.name);
            let dropped = claims.filter(|claim| is_dropped(claim.slot) && !claim.detached);
            let volumes = dropped.map(|claim| format!("{} on {}", claim.volume, claim.host));
            if let Some(volumes) = listed(volumes) {
                self.effects.push(format!(
                    "Volumes keep their data for when the replicas return: {volumes}."
                ));
            }
        } else if requested > current.max(1) {
            let common = spec.common_volumes();
            let has_own_volumes = spec
                .tied_sources(&spec.labels)
                .iter()
                .any(|it| it.tie.is_writer() && it.common_name(&service.name).is_none());
            if has_own_volumes || !common.is_empty() && spec.separates_slots() {
                let text = "Each replica has its own volume, which starts empty for a new replica.";
                self.effects.push(text.to_owned());
            }
            if let Some(volumes) = listed(common.into_iter()).filter(|_| !spec.separates_slots()) {
                self.warnings.push(format!(
                    "All replicas use the same volume ({volumes}), so they run on the node that \
                     holds it. Most databases do not support that."
                ));
            }
        }
    }

    /// Describes how the running tasks are replaced.
    fn describe_replacement(&mut self, target: ActionTarget<'_>, next: &ServiceSpec) {
        let ActionTarget { state, service, spec } = target;
        let name = &service.name;
        let live = state.tasks_of(service.id).filter(|task| task.is_live()).count();
        let live = u64::try_from(live).unwrap_or(u64::MAX);
        if spec.mode.is_job() {
            return;
        }
        if live == 0
            || TaskSpecDifference::after_update(spec, next) != TaskSpecDifference::Different
        {
            return self.effects.push(format!("No task of {name} needs to restart."));
        }
        self.effects.push(format!("A rolling update replaces {} of {name}.", tasks(live)));
        let order = next.update_config.as_ref().and_then(|policy| policy.order);
        if live == 1 && order != Some(UpdateOrder::StartFirst) {
            self.warnings.push(format!(
                "{name} has only one task, so it is unavailable until the new task is ready."
            ));
        }
    }

    fn describe_new_version(&mut self, target: ActionTarget<'_>, next: &ServiceSpec) {
        let ActionTarget { state, spec, .. } = target;
        let names = state.network_names();
        let networks = names.iter().map(|(id, name)| (id.as_str(), *name)).collect_map();
        self.changes = changes(spec, next, &networks);
        self.describe_replacement(target, next);
        self.warnings.extend(database_password::warning_for_update(spec, next));
    }

    fn describe_rollback(&mut self, target: ActionTarget<'_>, next: &ServiceSpec) {
        let ActionTarget { state, service, spec } = target;
        if let Some(canary) = state.managed_canary(&service.name) {
            self.warnings.push(format!("The rollback removes the canary {}.", canary.name));
        }
        self.warnings.extend(state.unreachable_data(next));
        if let Some(volumes) = listed(volumes(spec)) {
            self.warnings.push(format!(
                "The data in volumes is not rolled back ({volumes}): the previous version must be \
                 able to read it."
            ));
        }
    }

    fn describe_removal(&mut self, target: ActionTarget<'_>) {
        let ActionTarget { state, service, spec } = target;
        let name = &service.name;
        let live = state.tasks_of(service.id).filter(|task| task.is_live()).count();
        self.effects.push(match u64::try_from(live).unwrap_or(u64::MAX) {
            _ if service.is_external() => {
                format!("{name} and its registrations are removed. Its instances keep running.")
            }
            0 => format!("{name} is removed with its logs."),
            live => format!("{name} is removed with its logs, which stops {}.", tasks(live)),
        });
        if let Some(canary) = state.managed_canary(name) {
            self.effects.push(format!("The canary {} is removed too.", canary.name));
        }
        let table = state.routes();
        let routes = table.routes.iter().filter(|route| route.service == *name);
        if let Some(routes) = listed(routes.flat_map(|route| route.display_addresses())) {
            self.warnings.push(format!("The reverse proxy stops serving {routes}."));
        }
        let claims = state.claim_table.of_service(name).map(|claim| claim.volume.clone());
        let untemplated = volumes(spec).filter(|source| !source.contains("{{"));
        if let Some(volumes) = listed(claims.chain(untemplated)) {
            self.effects.push(format!("Volumes stay, with their data: {volumes}."));
        }
        let containers = || spec.task_template.containers();
        let secrets = containers().flat_map(|it| &it.secrets).map(|it| it.secret_name.clone());
        let configs = containers().flat_map(|it| &it.configs).map(|it| it.config_name.clone());
        if let Some(names) = listed(secrets.chain(configs)) {
            self.effects.push(format!("Secrets and configs stay: {names}."));
        }
    }
}

/// Warns that the next deployment of a service's stack has a `consequence`, such as "undoes this change".
fn stack_warning(state: &State, stack: &str, consequence: &str) -> String {
    if state.git_source(stack).is_some_and(|source| source.status.paused.is_none()) {
        format!(
            "The stack {stack} follows a git repository, so its next commit {consequence}. Change \
             the repository too, or run `swarm stack git pause {stack}`."
        )
    } else {
        format!(
            "The next deployment of the stack {stack} {consequence}, unless you change its file too."
        )
    }
}

/// Returns the names of the volumes that outlive the tasks of a spec.
fn volumes(spec: &ServiceSpec) -> impl Iterator<Item = String> {
    let mounts = spec.task_template.containers().flat_map(|container| &container.mounts);
    mounts.filter(|mount| mount.is_persistent_volume()).map(|mount| mount.source.clone())
}

/// Joins the first few distinct names and counts the others; `None` if there are none.
fn listed(names: impl Iterator<Item = String>) -> Option<String> {
    let names: BTreeSet<String> = names.collect();
    let first: Vec<&str> = names.iter().take(MAX_LISTED_NAMES).map(String::as_str).collect();
    match names.len() - first.len() {
        _ if names.is_empty() => None,
        0 => Some(first.join(", ")),
        more => Some(format!("{} and {more} more", first.join(", "))),
    }
}

fn tasks(count: u64) -> String {
    if count == 1 { "1 task".to_owned() } else { format!("{count} tasks") }
}
