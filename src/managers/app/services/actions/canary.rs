//! Changes the share of a service's managed canary, promotes the canary, or removes it.

use std::time::Duration;

use swarm_domain::route::canary::percent;
use swarm_domain::{Service, ServiceId, ServiceSpec};
use swarm_health::services::canary_promotion::CanaryPromotion;
use swarm_state::State;

use crate::services::{self, PullCredentials, ServiceBeforeUpdate, ServiceUpdate};
use crate::{App, ChangeOrigin, Error};

/// How long a manager waits for a service to run its promoted canary's version. After that, the canary stays.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(6 * 60 * 60);

/// Returns the managed canary of a service, with the canary's spec.
fn find<'a>(state: &'a State, primary: &Service) -> Result<(&'a Service, &'a ServiceSpec), Error> {
    let canary = state.managed_canary(&primary.name);
    let found = canary.and_then(|canary| Some((&**canary, &**state.current_spec(canary)?)));
    found.ok_or_else(|| {
        Error::conflict(format!(
            "{0} has no canary: start one with `swarm service update --canary 10% --image IMAGE {0}`",
            primary.name
        ))
    })
}

/// Removes the canary of a service, so that all clients get the service's own version.
pub(super) async fn abort(
    app: &App,
    by: &ChangeOrigin,
    state: &State,
    primary: &Service,
) -> Result<(), Error> {
    let (canary, _) = find(state, primary)?;
    services::remove(app, by, &canary.id.to_string()).await
}

/// Sets the percentage of a service's clients that its canary gets, and scales the canary to match.
pub(super) async fn set_share(
    app: &App,
    by: &ChangeOrigin,
    state: &State,
    primary: &Service,
    share: u32,
) -> Result<Vec<String>, Error> {
    let share = percent(&format!("{share}%")).map_err(Error::invalid)?;
    let (canary, of_canary) = find(state, primary)?;
    let current = state.current_spec(primary);
    let current = current.ok_or_else(|| Error::not_found("service", &primary.name))?;
    let replicas = primary.replicas(current).unwrap_or_default();
    let spec = current.with_version_of(of_canary).into_managed_canary(share, replicas);
    let id = canary.id.to_string();
    let target = services::read_for_update(app, &id, canary.meta.spec_revision).await?;
    super::update(app, by, &target, spec).await
}

/// Updates a service to its canary's version. This manager removes the canary when the update has completed. If the update
/// fails or this manager stops first, the canary keeps serving.
pub(super) async fn promote(
    app: &App,
    by: &ChangeOrigin,
    state: &State,
    primary: &Service,
    target: &ServiceBeforeUpdate,
) -> Result<Vec<String>, Error> {
    let (canary, of_canary) = find(state, primary)?;
    let auth = of_canary.task_template.container_spec.registry_auth().cloned();
    let update = ServiceUpdate {
        spec: target.spec().with_version_of(of_canary),
        credentials: auth.map_or(PullCredentials::FromCurrentSpec, PullCredentials::New),
        use_latest_build: false,
    };
    let warnings = services::update(app, by, target, update).await?.warnings;
    if app.dry_run.is_none() {
        // The removal is a second change, which must not count as a retry of the update.
        let by = ChangeOrigin { key: None, ..by.clone() };
        let removal = remove_when_promoted(app.clone(), by, primary.id, canary.id);
        app.scope.spawn("canary promotion", removal);
    }
    Ok(warnings)
}

async fn remove_when_promoted(app: App, by: ChangeOrigin, primary: ServiceId, canary: ServiceId) {
    let removal = async {
        let mut views = app.read_to_change().await?.store.watch();
        loop {
            let promotion = CanaryPromotion::of(&views.borrow_and_update(), primary, canary);
            match promotion {
                CanaryPromotion::InProgress => {
                    views.changed().await.map_err(|_| Error::no_leader())?;
                }
                CanaryPromotion::Complete => {
                    return services::remove(&app, &by, &canary.to_string()).await;
                }
                CanaryPromotion::Interrupted => return Ok(()),
            }
        }
    };
    match app.env.clock.timeout(PROMOTION_TIMEOUT, removal).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => {
            tracing::warn!(service.id = %canary, %error, "failed to remove a promoted canary");
        }
        Err(_) => tracing::warn!(service.id = %canary, "the promotion of a canary has timed out"),
    }
}
