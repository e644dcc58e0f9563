//! Sets and removes admission webhooks, and previews what the mutating ones make of a spec. No webhook reviews a change
//! of the webhooks, so an admin can always remove a broken one.

mod protocol;
mod replica_counts;
mod review;

use std::sync::Arc;

pub use self::protocol::{
    AdmissionReview, AdmissionVerdict, AdmissionWebhookClient, WebhookCallError,
};
pub(super) use self::review::{DryRunWebhookResults, SpecAdmission};
use swarm_domain::cluster::ClusterSpec;
use swarm_domain::cluster::admission_webhook::AdmissionWebhook;
use swarm_domain::{Cluster, Service, ServiceId, ServiceSpec};
use swarm_state::{Change, Object, Precondition, State};

use super::services::spec_resolution;
use super::{App, ChangeOrigin, Error, RequestStateSnapshot};

/// Returns the admission webhooks of the cluster, sorted by name.
pub fn list(state: &State) -> &[AdmissionWebhook] {
    state.cluster.as_ref().map_or(&[], |cluster| cluster.spec.admission_webhooks.as_slice())
}

/// Adds an admission webhook, or replaces the one with the same name.
pub async fn set(app: &App, by: &ChangeOrigin, webhook: &AdmissionWebhook) -> Result<(), Error> {
    let decide = |read: &RequestStateSnapshot| {
        edit_cluster(&read.view, |spec| {
            spec.set_admission_webhook(webhook.clone()).map_err(Error::invalid)
        })
    };
    app.change(by, decide).await
}

pub async fn remove(app: &App, by: &ChangeOrigin, name: &str) -> Result<(), Error> {
    let decide = |read: &RequestStateSnapshot| {
        edit_cluster(&read.view, |spec| {
            let index = spec.admission_webhooks.iter().position(|it| it.name == name);
            let index = index.ok_or_else(|| Error::not_found("admission webhook", name))?;
            spec.admission_webhooks.remove(index);
            Ok(())
        })
    };
    app.change(by, decide).await
}

/// Returns the change that edits the cluster's spec; none if the edit has no effect.
pub(super) fn edit_cluster(
    state: &State,
    edit: impl FnOnce(&mut ClusterSpec) -> Result<(), Error>,
) -> Result<Vec<Change>, Error> {
    let cluster = state.cluster.as_ref().ok_or_else(Error::no_leader)?;
    let mut changed = Cluster::clone(cluster);
    edit(&mut changed.spec)?;
    if changed.spec == cluster.spec {
        return Ok(Vec::new());
    }
    let expect = Precondition::SpecAt(cluster.meta.spec_revision);
    Ok(vec![Change::Put { object: Object::Cluster(Arc::new(changed)), expect }])
}

/// Returns a spec as the mutating webhooks would change it, or `None` if they would keep it. `app` is that of a dry run.
pub async fn preview_mutation(
    app: &App,
    by: &ChangeOrigin,
    mut spec: ServiceSpec,
) -> Result<Option<ServiceSpec>, Error> {
    let view = app.read_to_change().await?.view;
    let service = view.service_named(&spec.name).filter(|it| !it.removing);
    let current = service.and_then(|it| view.current_spec(it)).map(|it| &**it);
    let mut admission = SpecAdmission::new(by);
    admission.mutate(app, &view, &mut spec, current).await?;
    if !admission.has_changed_spec() {
        return Ok(None);
    }
    // The spec may refer to objects that the deployment has yet to create, or that the caller may not see.
    let mut resolved = spec.clone();
    if spec_resolution::resolve(&view, &mut resolved).is_err() {
        return Ok(Some(spec));
    }
    let id = service.map_or_else(|| ServiceId::from_bytes([0; 16]), |it| it.id);
    let (_, version) = Service::create(id, resolved.clone());
    let put =
        Change::Put { object: Object::SpecVersion(Arc::new(version)), expect: Precondition::Any };
    Ok(Some(if by.caller.authorize_changes(&view, &[put]).is_ok() { resolved } else { spec }))
}
