//! Carries out a [`ServiceAction`], or plans it: the plan describes a dry run of the same use case, so it is refused
//! whenever the action would be.

mod canary;
mod next_deploy;
mod plan;

use std::collections::BTreeSet;

pub use self::plan::ServiceActionPlan;
use swarm_domain::secret::masking::HIDDEN;
use swarm_domain::service::action::{ContainerEdit, ServiceAction, variable_name};
use swarm_domain::service::image::{self, DistributionInspect};
use swarm_domain::{Revision, ServiceSpec};

use super::{PullCredentials, ServiceBeforeUpdate, ServiceUpdate, scaling};
use crate::error::Error;
use crate::{App, ChangeOrigin, lookup, services};

#[derive(Clone, Debug)]
pub struct ServiceActionRequest {
    /// The name or ID of the service.
    pub service: String,
    /// The revision of the spec on which the user has based the action; the current one if absent.
    pub revision: Option<Revision>,
    pub action: ServiceAction,
    /// The registry's description of the image that the action sets, if the registry has answered.
    pub distribution: Option<DistributionInspect>,
}

/// Describes what an action would do, without changing anything.
pub async fn plan(
    app: &App,
    by: &ChangeOrigin,
    request: &ServiceActionRequest,
) -> Result<ServiceActionPlan, Error> {
    let dry_run = app.for_dry_run(&BTreeSet::new()).await?;
    let before = dry_run.read_to_change().await?;
    let service = lookup::service(&before.view, &request.service)?;
    let spec = &services::current_version(&before, service)?.spec;
    let warnings = apply(&dry_run, by, request).await?;
    let after = dry_run.read_to_change().await?.view;
    let mut plan = ServiceActionPlan::new(&request.action, service, spec, &before.view, &after);
    // The use case of a rollback words its warnings for a change that has been made.
    if request.action == ServiceAction::Rollback {
        plan.warnings.extend(swarm_health::mount_change_warnings(
            &before.view,
            &after,
            &service.name,
        ));
    } else {
        plan.warnings.extend(warnings);
    }
    if request.action == ServiceAction::Remove {
        let dependents = before.view.dependents_of(&service.name);
        let visible = dependents.filter(|it| by.caller.sees_service(&before.view, it.id));
        plan.warnings.extend(visible.map(|it| format!("{} depends on {}.", it.name, service.name)));
    }
    Ok(plan)
}

/// Carries out an action, unless the service's spec has changed since the request's revision. Returns warnings for the
/// user.
pub async fn apply(
    app: &App,
    by: &ChangeOrigin,
    request: &ServiceActionRequest,
) -> Result<Vec<String>, Error> {
    let view = app.read_to_change().await?.view;
    let service = lookup::service(&view, &request.service)?;
    let (id, revision) = (service.id.to_string(), service.meta.spec_revision);
    if request.revision.is_some_and(|requested| requested != revision) {
        return Err(Error::conflict(format!(
            "service {} was changed in the meantime, so the action was not carried out: review the \
             service and try again",
            service.name
        )));
    }
    let target = services::read_for_update(app, &id, revision).await?;
    match &request.action {
        ServiceAction::Scale { replicas } => scaling::scale(app, by, &id, *replicas).await?,
        ServiceAction::Restart => scaling::restart(app, by, &id).await?,
        ServiceAction::Stop => scaling::stop(app, by, &id).await?,
        ServiceAction::Start => scaling::start(app, by, &id).await?,
        ServiceAction::Remove => services::remove(app, by, &id).await?,
        ServiceAction::AbortCanary => canary::abort(app, by, &view, service).await?,
        ServiceAction::Rollback => {
            return Ok(services::roll_back_at_revision(
                app,
                by,
                &target,
                services::CanaryAfterRollback::Removed,
            )
            .await?
            .warnings);
        }
        ServiceAction::Run => {
            let mut spec = target.spec().clone();
            spec.request_job_run().map_err(Error::invalid)?;
            return update(app, by, &target, spec).await;
        }
        ServiceAction::Update(edit) => {
            let spec = edited(target.spec(), edit, request.distribution.as_ref())?;
            let update = ServiceUpdate {
                spec,
                credentials: PullCredentials::FromCurrentSpec,
                use_latest_build: edit.image.is_some() && request.distribution.is_none(),
            };
            return Ok(services::update(app, by, &target, update).await?.warnings);
        }
        ServiceAction::SetCanaryShare { percent } => {
            return canary::set_share(app, by, &view, service, *percent).await;
        }
        ServiceAction::PromoteCanary => {
            return canary::promote(app, by, &view, service, &target).await;
        }
    }
    Ok(Vec::new())
}

/// Updates a service to a spec, and keeps its registry credentials.
async fn update(
    app: &App,
    by: &ChangeOrigin,
    target: &ServiceBeforeUpdate,
    spec: ServiceSpec,
) -> Result<Vec<String>, Error> {
    let credentials = PullCredentials::FromCurrentSpec;
    let update = ServiceUpdate { spec, credentials, use_latest_build: false };
    Ok(services::update(app, by, target, update).await?.warnings)
}

/// Returns a spec with another image or other environment variables.
fn edited(
    current: &ServiceSpec,
    edit: &ContainerEdit,
    distribution: Option<&DistributionInspect>,
) -> Result<ServiceSpec, Error> {
    if *edit == ContainerEdit::default() {
        return Err(Error::invalid("the update is empty: change the image or a variable"));
    }
    let is_placeholder = |line: &&String| line.split_once('=').is_some_and(|it| it.1 == HIDDEN);
    if let Some(variable) = edit.set_env.iter().find(is_placeholder) {
        return Err(Error::invalid(format!(
            "the value of {} is the placeholder {HIDDEN}: enter the real value, or leave the \
             variable out to keep it",
            variable_name(variable)
        )));
    }
    let mut spec = current.clone();
    spec.edit_environment(&edit.set_env, &edit.remove_env);
    if let Some(name) = edit.image.as_deref().map(image::tagged) {
        match distribution {
            Some(found) => image::pin_digest(&mut spec, &name, found.clone()),
            // An unchanged image name keeps its digest if the registry is unreachable.
            None if image::has_resolved_image(&spec, &name) => {}
            None => image::replace(&mut spec, name),
        }
    }
    spec.validate().map_err(|error| Error::invalid(error.to_string()))?;
    Ok(spec)
}
