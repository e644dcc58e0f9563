//! A user's explicit scale of an autoscaled service.
//!
//! It sets the autoscaler's count and leaves the one in the spec alone, so a later deployment of the same file changes nothing.
//!
//! For 10 s after a step of the autoscaler, an update of other settings that has the count from before the step does not scale,
//! and gets a warning.

use std::sync::Arc;
use std::time::Duration;

use swarm_domain::service::autoscale::{Autoscale, AutoscaleState};
use swarm_domain::service::versions::is_one_version;
use swarm_domain::stack::labels::LABEL_LAST_DEPLOY;
use swarm_domain::{Service, ServiceSpec, Timestamp};
use swarm_state::scheduling::fit::ServiceCapacity;
use swarm_state::{Change, Object, Precondition, State};

use crate::error::{Error, GrpcStatusCode};
use crate::services::{self, ServiceBeforeUpdate, ServiceUpdate, StoredSpec};
use crate::{App, ChangeOrigin, retry_write_conflicts};

/// How long a client may take between reading a service and writing it back, which includes resolving its image.
const WRITE_BACK_WINDOW: Duration = Duration::from_secs(10);

/// Updates a service to a spec that a client has sent. The Engine API has no other request for scaling.
pub async fn update_or_scale(
    app: &App,
    by: &ChangeOrigin,
    target: &ServiceBeforeUpdate,
    update: ServiceUpdate,
) -> Result<StoredSpec, Error> {
    // A change of a canary's share or version brings a count that the client has computed.
    let is_edit = is_edited_copy(&update.spec, target.spec())
        && (target.service.autoscale.is_some() || is_one_version(&update.spec, target.spec()));
    let is_scale =
        |count: &u64| is_edit && policy_for(&target.read.view, &target.service, *count).is_some();
    let Some(count) = update.spec.replicas().filter(is_scale) else {
        return services::update(app, by, target, update).await;
    };
    let (id, revision, update) =
        (&target.service.id.to_string(), target.service.meta.spec_revision, &update);
    retry_write_conflicts(|| async move {
        let mut target = services::read_for_update(app, id, revision).await?;
        let warning = if is_outdated_count(&target, &update.spec, app.env.clock.now()) {
            Some(format!(
                "the replica count {count} is ignored, because autoscaling has just changed it"
            ))
        } else {
            target.scaled =
                autoscaler_state(app, &target.read.view, &target.service, target.spec(), count)?;
            target.scaled.as_ref().and_then(|_| {
                ServiceCapacity::capacity_warning(
                    &target.read.view,
                    target.service.id,
                    &update.spec,
                )
            })
        };
        let mut update = update.clone();
        update.spec.mode.clone_from(&target.spec().mode);
        let mut stored = services::update(app, by, &target, update).await?;
        stored.warnings.extend(warning);
        Ok(stored)
    })
    .await
}

/// Whether a client has read the service's spec and edited it, rather than converted a stack file. Every spec that the API
/// returns names its runtime, which `docker stack deploy` never sets. Our own deployments set their number.
fn is_edited_copy(sent: &ServiceSpec, current: &ServiceSpec) -> bool {
    !sent.task_template.runtime.is_empty()
        && sent.labels.get(LABEL_LAST_DEPLOY) == current.labels.get(LABEL_LAST_DEPLOY)
}

/// Whether an update of other settings has the count that the autoscaler may have replaced after the client read it.
fn is_outdated_count(target: &ServiceBeforeUpdate, sent: &ServiceSpec, now: Timestamp) -> bool {
    let current = target.spec();
    let step = target
        .service
        .scaled
        .as_ref()
        .filter(|it| it.before != it.replicas && now.since(it.at) < WRITE_BACK_WINDOW);
    step.is_some_and(|it| Some(it.before) == sent.replicas())
        && (!is_one_version(sent, current)
            || sent.task_template.force_update != current.task_template.force_update)
}

/// Returns the autoscaling policy that a scale to `count` falls under. A canary inherits one, but zero replicas pause it.
pub(super) fn policy_for(state: &State, service: &Service, count: u64) -> Option<Autoscale> {
    service.autoscale.clone().or_else(|| state.autoscaling_policy(service).filter(|_| count > 0))
}

/// Returns the state from which the autoscaler continues with `count`; `None` if that changes nothing. Fails for a count
/// outside the limits that are in force.
pub(super) fn autoscaler_state(
    app: &App,
    state: &State,
    service: &Service,
    spec: &ServiceSpec,
    count: u64,
) -> Result<Option<AutoscaleState>, Error> {
    let policy =
        policy_for(state, service, count).filter(|_| service.replicas(spec) != Some(count));
    let Some((policy, spec_replicas)) = policy.zip(spec.replicas()) else { return Ok(None) };
    let primary = state.primary_of_managed(spec).filter(|_| service.autoscale.is_none());
    let owner = primary.map_or(&service.name, |it| &it.service.name);
    let at = app.env.clock.now();
    let checked = policy.at(at, &app.env.time_zones.database()).check_manual_count(owner, count);
    checked.map_err(|text| Error::control(GrpcStatusCode::FailedPrecondition, text))?;
    Ok(Some(AutoscaleState {
        replicas: count,
        before: count,
        spec_replicas,
        at,
        message: String::new(),
    }))
}

/// Returns the change that stores a service with a state of the autoscaler, which a write of the spec alone would not change.
pub(crate) fn put_scaled(service: &Service, scaled: &AutoscaleState) -> Change {
    let next = Service { scaled: Some(scaled.clone()), ..service.clone() };
    Change::Put {
        object: Object::Service(Arc::new(next)),
        expect: Precondition::At(service.meta.revision),
    }
}
