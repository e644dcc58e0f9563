//! Manual scaling and autoscaling of services, and the entry points for stopping, starting, restarting and removing a
//! whole service or one of its containers.

mod explicit;

use std::sync::Arc;

use swarm_domain::service::autoscale::Autoscale;
use swarm_domain::{Service, ServiceSpec, SpecVersion};
use swarm_state::{Change, Object, Precondition};

pub(crate) use self::explicit::put_scaled;
pub use self::explicit::update_or_scale;
use super::instances;
use super::slots::{self, ReplicaActionTargetKind, ReplicaSlotAction};
use crate::admission_webhooks::SpecAdmission;
use crate::error::{Error, GrpcStatusCode};
use crate::{App, ChangeOrigin, lookup, retry_write_conflicts, services};

/// The label in which a stopped service keeps its previous replica count.
const LABEL_STOPPED: &str = swarm_domain::labels::STOPPED;

/// Enables autoscaling for a service, replacing any existing policy.
pub async fn enable_autoscaling(
    app: &App,
    by: &ChangeOrigin,
    text: &str,
    policy: Autoscale,
) -> Result<(), Error> {
    let read = app.read_to_change().await?;
    let service = lookup::service(&read.view, text)?;
    policy.check(&services::current_version(&read, service)?.spec).map_err(Error::invalid)?;
    instances::check_external_service_update(
        service,
        &ServiceSpec::default(),
        &mut ServiceSpec::default(),
    )?;
    let next = Service { autoscale: Some(policy), ..(**service).clone() };
    app.propose(&read.store, by, vec![put(service, next)]).await?;
    Ok(())
}

fn put(service: &Service, next: Service) -> Change {
    let expect = Precondition::SpecAt(service.meta.spec_revision);
    Change::Put { object: Object::Service(Arc::new(next)), expect }
}

/// Disables autoscaling of a service. The current number of tasks becomes the spec's replica count, so that no busy task
/// stops. If the request has `replicas=spec`, the spec stays unchanged instead, and its replica count applies again.
pub async fn disable_autoscaling(
    app: &App,
    by: &ChangeOrigin,
    text: &str,
    replicas: &str,
) -> Result<(), Error> {
    let read = app.read_to_change().await?;
    let service = lookup::service(&read.view, text)?;
    let known = services::current_version(&read, service)?;
    let current = &*known.spec;
    if service.autoscale.is_none() {
        let primary = read.view.primary_of_managed(current);
        let Some(primary) = primary.filter(|it| it.service.autoscale.is_some()) else {
            return Ok(());
        };
        let (name, of) = (&service.name, &primary.service.name);
        let text =
            format!("{name} is a canary and inherits the autoscaling of {of}: disable it there");
        return Err(Error::control(GrpcStatusCode::FailedPrecondition, text));
    }
    match replicas {
        "" => {}
        "spec" => {
            let next = Service { autoscale: None, ..(**service).clone() };
            app.propose(&read.store, by, vec![put(service, next)]).await?;
            return Ok(());
        }
        other => {
            let text = format!("invalid replicas {other:?}: the only supported value is `spec`");
            return Err(Error::invalid(text));
        }
    }
    let mut spec = current.clone();
    if let Some(mode) = service.replicas(current).and_then(|count| spec.mode.scaled(count)) {
        spec.mode = mode;
    }
    let (next, version) = service.with_spec(spec, current);
    let next = Service { autoscale: None, ..next };
    let version = SpecVersion { mount_scope: known.mount_scope, ..version };
    let changes = services::with_precondition(next, version, service.meta.spec_revision);
    app.propose(&read.store, by, changes).await?;
    Ok(())
}

type SpecEdit<'a> = &'a (dyn Fn(&Service, &mut ServiceSpec) -> Result<(), Error> + Sync);

/// Changes the spec of a service. `text` is the name or ID of the service, or of one of its containers.
async fn edit(app: &App, by: &ChangeOrigin, text: &str, edit: SpecEdit<'_>) -> Result<(), Error> {
    retry_write_conflicts(|| async move {
        let mut admission = SpecAdmission::new(by);
        let result = admit_and_edit(app, &mut admission, text, edit).await;
        result.map_err(|error| admission.explain(error))
    })
    .await
}

async fn admit_and_edit(
    app: &App,
    admission: &mut SpecAdmission<'_>,
    text: &str,
    edit: SpecEdit<'_>,
) -> Result<(), Error> {
    let read = app.read_to_change().await?;
    let service = slots::find(&read.view, text)?.service;
    let known = &services::current_version(&read, service)?.spec;
    let mut spec = ServiceSpec::clone(known);
    edit(service, &mut spec)?;
    if spec == **known {
        return Ok(());
    }
    spec.validate().map_err(|error| Error::invalid(error.to_string()))?;
    admission.mutate_stored(app, &read.view, &mut spec, known).await?;
    let (next, version) = services::with_new_spec(&read, service, spec)?;
    let changes = services::with_precondition(next, version, service.meta.spec_revision);
    app.propose_with_admission(&read.store, admission.by, changes, admission).await.map(drop)
}

fn set_replicas(spec: &mut ServiceSpec, count: u64) -> Result<(), Error> {
    spec.set_replicas(count).map_err(|text| Error::control(GrpcStatusCode::InvalidArgument, text))
}

/// Sets the replica count of a service. Autoscaling stays on, and continues from that count.
pub async fn scale(app: &App, by: &ChangeOrigin, text: &str, replicas: u64) -> Result<(), Error> {
    let view = app.read_to_change().await?.view;
    if explicit::policy_for(&view, slots::find(&view, text)?.service, replicas).is_none() {
        return edit(app, by, text, &|_, spec| set_replicas(spec, replicas)).await;
    }
    app.change(by, |read| {
        let service = slots::find(&read.view, text)?.service;
        let spec = &services::current_version(read, service)?.spec;
        let scaled = explicit::autoscaler_state(app, &read.view, service, spec, replicas)?;
        Ok(scaled.iter().map(|it| put_scaled(service, it)).collect())
    })
    .await
}

/// Stops one container until it is started again, or scales a whole service to zero.
pub async fn stop(app: &App, by: &ChangeOrigin, text: &str) -> Result<(), Error> {
    if slots::apply_action(app, by, text, ReplicaSlotAction::Stop).await?
        == ReplicaActionTargetKind::Container
    {
        return Ok(());
    }
    let scale_to_zero = |service: &Service, spec: &mut ServiceSpec| {
        if service.autoscale.is_some() {
            let name = &service.name;
            let text = format!("{name} is autoscaled: DELETE /api/scaling/policies/{name} first");
            return Err(Error::control(GrpcStatusCode::FailedPrecondition, text));
        }
        if let Some(count) = spec.replicas().filter(|count| *count > 0) {
            spec.labels.insert(LABEL_STOPPED.to_owned(), count.to_string());
        }
        set_replicas(spec, 0)
    };
    edit(app, by, text, &scale_to_zero).await
}

/// Starts one container, or restores the previous replica count of a stopped service. A service that has replicas is left
/// unchanged.
pub async fn start(app: &App, by: &ChangeOrigin, text: &str) -> Result<(), Error> {
    if slots::apply_action(app, by, text, ReplicaSlotAction::Start).await?
        == ReplicaActionTargetKind::Container
    {
        return Ok(());
    }
    let restore_replicas = |_: &Service, spec: &mut ServiceSpec| {
        let before = spec.labels.remove(LABEL_STOPPED).and_then(|count| count.parse().ok());
        if spec.replicas() == Some(0) { set_replicas(spec, before.unwrap_or(1)) } else { Ok(()) }
    };
    edit(app, by, text, &restore_replicas).await
}

/// Replaces one container, or all containers of a service according to its update policy.
pub async fn restart(app: &App, by: &ChangeOrigin, text: &str) -> Result<(), Error> {
    if slots::apply_action(app, by, text, ReplicaSlotAction::Restart).await?
        == ReplicaActionTargetKind::Container
    {
        return Ok(());
    }
    let force_update = |_: &Service, spec: &mut ServiceSpec| {
        spec.task_template.force_update += 1;
        Ok(())
    };
    edit(app, by, text, &force_update).await
}

/// Removes one container from its service, or removes a whole service.
pub async fn remove(app: &App, by: &ChangeOrigin, text: &str) -> Result<(), Error> {
    match slots::apply_action(app, by, text, ReplicaSlotAction::Remove).await? {
        ReplicaActionTargetKind::Container => Ok(()),
        ReplicaActionTargetKind::Service => services::remove(app, by, text).await,
    }
}
