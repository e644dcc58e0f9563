//! Forgets the volumes that users have deleted from an engine while no service used them, so that a new service starts empty.
//!
//! A volume that vanished under a service, or during a restart of its engine, keeps its claims: its task must wait.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use swarm_domain::node::Reachability;
use swarm_domain::volume::MAX_VOLUMES;
use swarm_domain::volume::claim::VolumeExistenceCertainty;
use swarm_domain::{NodeId, ServiceSpec, VolumeClaim};
use swarm_state::View;

use super::put_claims;
use super::space::{forget, is_moving, is_untracked, needed_by, wait_until};
use crate::{App, ChangeOrigin, Error, RequestStateSnapshot, lookup};

/// How long a node may take to say whether it has a volume, and then to report that it has not.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// Forgets the deleted volumes that nodes no longer report.
pub async fn forget_unreported(app: &App, view: &View) {
    let was_reported = |it: &VolumeClaim| {
        it.presence == VolumeExistenceCertainty::Reported
            && view.data().reported(it.node, &it.volume).is_none()
    };
    for (node, volume) in copies_of_removed_services(view, was_reported) {
        if is_deleted(view, node, &volume) {
            forget_if_deleted(app, node, &volume).await;
        }
    }
}

/// Forgets the deleted volumes that a spec is about to use. Their nodes are asked, because a script deploys faster than they
/// report.
pub(crate) async fn forget_before_use(app: &App, spec: &ServiceSpec) {
    let (Ok(store), Ok(tunnels)) = (app.store(), app.tunnels()) else { return };
    if app.dry_run.is_some() || spec.tied_sources(&spec.labels).is_empty() {
        return;
    }
    let view = store.view();
    let is_mounted = |claim: &VolumeClaim| {
        spec.tied_volumes(claim.slot).iter().any(|it| it.name == claim.volume)
    };
    let check = async |(node, volume): (NodeId, String)| {
        let answer = app.env.clock.timeout(NODE_TIMEOUT, tunnels.has_volume(node, &volume)).await;
        if matches!(answer, Ok(Ok(false))) {
            let is_reported = |view: &View| view.data().reported(node, &volume).is_none();
            drop(wait_until(app, NODE_TIMEOUT, is_reported).await);
            forget_if_deleted(app, node, &volume).await;
        }
    };
    let copies = copies_of_removed_services(&view, is_mounted).into_iter();
    join_all(copies.filter(|(node, volume)| is_unused(&view, *node, volume)).map(&check)).await;
}

/// Records in the claims of a service that is about to be removed whether their volumes are missing already.
pub(crate) async fn record_vanished(app: &App, service: &str) -> Result<(), Error> {
    let changes = |view: &View| {
        let service = lookup::service(view, service).ok();
        let claims = service.into_iter().flat_map(|it| view.claim_table.of_service(&it.name));
        let changed = claims.filter_map(|claim| {
            let copy = view.data().claimed_copy(claim.node, &claim.volume)?;
            let vanished_in_use = view.data().is_missing(&copy);
            (vanished_in_use != claim.vanished_in_use)
                .then(|| VolumeClaim { vanished_in_use, ..VolumeClaim::clone(claim) })
        });
        put_claims(changed)
    };
    if app.dry_run.is_some() || changes(&app.store()?.view()).is_empty() {
        return Ok(());
    }
    app.change(&ChangeOrigin::daemon(), |read: &RequestStateSnapshot| Ok(changes(&read.view))).await
}

/// Returns the nodes and volumes of the selected claims whose services no longer exist.
fn copies_of_removed_services(
    view: &View,
    is_selected: impl Fn(&VolumeClaim) -> bool,
) -> BTreeSet<(NodeId, String)> {
    let is_removed =
        |it: &VolumeClaim| view.service_named(&it.service).is_none_or(|it| it.removing);
    let claims =
        view.claims.values().filter(|it| !it.detached && is_removed(it) && is_selected(it));
    claims.map(|it| (it.node, it.volume.clone())).collect()
}

/// Whether no service needs a node's volume, and the node can say what has become of it.
fn is_unused(view: &View, node: NodeId, volume: &str) -> bool {
    let reports = view.node(node).is_some_and(|it| {
        it.status.reachability == Reachability::Reachable && it.volumes().len() < MAX_VOLUMES
    });
    reports
        && view.claims_on(node, volume).all(|it| !it.vanished_in_use)
        && needed_by(view, node, volume).is_none()
        && !is_moving(view, node, volume)
        && !is_untracked(view, node, volume)
}

/// Whether an unused volume is gone from its node, which does not report it as missing.
fn is_deleted(view: &View, node: NodeId, volume: &str) -> bool {
    view.node(node).is_some_and(|it| it.volumes().iter().all(|it| it.name != volume))
        && is_unused(view, node, volume)
}

async fn forget_if_deleted(app: &App, node: NodeId, volume: &str) {
    let changes = |read: &RequestStateSnapshot| {
        let is_due = is_deleted(&read.view, node, volume);
        Ok(if is_due { forget(&read.view, node, volume) } else { Vec::new() })
    };
    if let Err(error) = app.change(&ChangeOrigin::daemon(), changes).await {
        tracing::debug!(error = error.message, volume, "cannot forget a deleted volume yet");
    }
}
