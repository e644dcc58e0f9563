//! Pauses a failed update or rolls it back, as its policy says, and records why.

use std::sync::Arc;

use swarm_domain::network::rule::{LABEL_RULES, copy_rules_label};
use swarm_domain::service::UpdateState;
use swarm_domain::service::policy::FailureAction;
use swarm_domain::service::responses::ResponseSummary;
use swarm_domain::service::update_cause::{RollbackOrigin, UpdateCause, UpdateFailure};
use swarm_domain::service::versions::{ServiceVersionHealth, is_one_version};
use swarm_domain::{Service, ServiceSpec, SpecVersion, Task};

use super::set_status;
use crate::pass::PlanningPass;
use crate::service_plan::ServicePlan;
use crate::update::update_slots::policy;

/// The maximum number of characters of a failed task's error that go into the update's message.
const MAX_REASON_LENGTH: usize = 300;

/// Why an update stops. It is displayed as the end of Docker's message, such as `due to failure of task …`.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("due to {text}")]
pub(crate) struct Failure {
    cause: UpdateFailure,
    text: String,
}

impl Failure {
    pub(super) fn of_task(task: &Task) -> Self {
        let error = task.status.error.chars().take(MAX_REASON_LENGTH).collect::<String>();
        let error = if error.is_empty() { task.status.message.clone() } else { error };
        let what = if task.status.is_overdue() {
            "missing readiness"
        } else {
            "failure or early termination"
        };
        let text = format!("{what} of task {} ({error})", task.id);
        Self { cause: UpdateFailure::Task(task.id), text }
    }

    pub(crate) fn of_image_pull(node: String, error: String) -> Self {
        let text = format!("a failed image pull on node {node} ({error})");
        Self { cause: UpdateFailure::ImagePull { node, error }, text }
    }

    pub(super) fn of_responses(responses: ResponseSummary) -> Self {
        let ResponseSummary { count, route, .. } = &responses;
        let text =
            format!("server errors ({} of {} requests for {route})", count.errors, count.requests);
        Self { cause: UpdateFailure::ServerErrors(responses), text }
    }

    /// Stores the failure in the update's status, unless that has an earlier one.
    pub(super) fn record(&self, pass: &PlanningPass<'_>, plan: &mut ServicePlan) {
        edit_cause(pass, plan, |it| _ = it.failure.get_or_insert_with(|| self.cause.clone()));
    }
}

pub(super) fn edit_cause(
    pass: &PlanningPass<'_>,
    plan: &mut ServicePlan,
    edit: impl FnOnce(&mut UpdateCause),
) {
    plan.edit_service(|service| {
        if let Some(status) = &mut service.update {
            status.edit_cause(pass.format(), edit);
        }
    });
}

/// Carries out the update's failure action, such as pause or rollback, after too many tasks have failed.
pub(super) fn apply_failure_action(
    pass: &mut PlanningPass<'_>,
    plan: &mut ServicePlan,
    cause: &Failure,
) {
    let rolls_back =
        plan.service.update.as_ref().is_some_and(|it| it.state == UpdateState::RollbackStarted);
    match policy(plan).action {
        FailureAction::Continue => return,
        _ if rolls_back => {
            set_status(plan, UpdateState::RollbackPaused, format!("rollback paused {cause}"), None);
        }
        FailureAction::Pause => {
            set_status(plan, UpdateState::Paused, format!("update paused {cause}"), None);
        }
        FailureAction::Rollback => match previous(pass, plan) {
            Ok(spec) => {
                roll_back(pass, plan, &spec, format!("update rolled back {cause}"));
                edit_cause(pass, plan, |it| it.origin = Some(RollbackOrigin::UpdatePolicy));
            }
            Err(why) => {
                let message = format!("update paused {cause}; cannot roll back: {why}");
                set_status(plan, UpdateState::Paused, message, None);
                edit_cause(pass, plan, |it| it.rollback_obstacle = Some(why));
            }
        },
    }
    cause.record(pass, plan);
}

/// The previous spec, if it may be restored and everything that it refers to still exists.
fn previous(pass: &PlanningPass<'_>, plan: &ServicePlan) -> Result<Arc<ServiceSpec>, String> {
    if is_restart(pass, plan) {
        return Err(
            "the update only restarts a spec version that has already run successfully".to_owned()
        );
    }
    let version = plan.service.previous.and_then(|it| pass.view.spec(plan.service.id, it));
    let mut spec = ServiceSpec::clone(&version.ok_or("there is no previous spec")?.spec);
    pass.view.keep_set_values(&mut spec, &plan.spec);
    if plan.service.denied_rollback == plan.service.previous {
        return Err(format!(
            "the update's author may not deploy the previous version: deploy a working one, or ask an admin to run \
             `swarm service rollback {}`",
            plan.service.name
        ));
    }
    check_references_exist(pass, &spec)?;
    let without_ports = Service { ports: Vec::new(), ..(*plan.service).clone() };
    pass.view.ports_of_are_free(&without_ports, &spec)?;
    Ok(Arc::new(spec))
}

/// Whether a service update only restarts the tasks, without really changing a spec that is already known to work.
fn is_restart(pass: &PlanningPass<'_>, plan: &ServicePlan) -> bool {
    let (id, current) = (plan.service.id, plan.service.current);
    let before = pass.view.specs.range((id, 0)..=(id, current.saturating_sub(1))).last();
    plan.service.trial == ServiceVersionHealth::Passed
        && before.is_some_and(|(_, before)| is_one_version(&before.spec, &plan.spec))
}

/// Checks that the secrets, configs and networks of an earlier spec still exist.
pub(crate) fn check_references_exist(
    pass: &PlanningPass<'_>,
    spec: &ServiceSpec,
) -> Result<(), String> {
    let containers = || spec.task_template.containers();
    for it in containers().flat_map(|it| &it.secrets) {
        let known = pass.view.secrets.get(&it.secret_id);
        known.ok_or_else(|| format!("secret {} is gone", it.secret_name))?;
    }
    for it in containers().flat_map(|it| &it.configs) {
        let known = pass.view.configs.get(&it.config_id);
        known.ok_or_else(|| format!("config {} is gone", it.config_name))?;
    }
    match spec.cluster_networks().find(|it| !pass.view.has_network(it)) {
        Some(gone) => Err(format!("network {gone} is gone")),
        None => Ok(()),
    }
}

/// Rolls a service back to its previous spec. The spec version that failed is marked, so that no later rollback returns
/// to it.
fn roll_back(
    pass: &mut PlanningPass<'_>,
    plan: &mut ServicePlan,
    spec: &Arc<ServiceSpec>,
    message: String,
) {
    plan.edit_service(|service| service.trial = ServiceVersionHealth::Failed);
    let earlier = plan.service.previous.and_then(|it| pass.view.spec(plan.service.id, it));
    let mount_scope = earlier.map(|it| it.mount_scope).unwrap_or_default();
    let volume_limits = earlier.map(|it| it.volume_limits.clone()).unwrap_or_default();
    let mut spec = Arc::clone(spec);
    // A deployer can cause a rollback, which must not undo the rules that an admin changed in a version in between.
    let skips_versions = earlier.is_some_and(|it| it.number + 1 < plan.service.current);
    if skips_versions && spec.labels.get(LABEL_RULES) != plan.spec.labels.get(LABEL_RULES) {
        copy_rules_label(&mut Arc::make_mut(&mut spec).labels, &plan.spec.labels);
    }
    let (service, version) = plan.service.rolled_back((&spec, &plan.spec), pass.now, message);
    let route_claims = earlier.map(|it| it.route_claims.clone()).unwrap_or_default();
    let mut version = SpecVersion { mount_scope, route_claims, volume_limits, ..version };
    version.restricted_images = earlier.map(|it| it.restricted_images.clone()).unwrap_or_default();
    version.route_claims = pass.view.route_claims(&version, version.route_claims.author);
    version.unmounted = pass.view.unmounted_after(version.service, &version.spec);
    plan.edit_service(|it| *it = service);
    plan.adopt(pass, &version);
    pass.versions.push(version);
}
