//! Standby copies without failover (`swarm volume copy --every`): the volume claims store the schedule, and the leader
//! (`controllers/standby`) periodically stages (`staging`) and installs the changes.
//!
//! Each volume has its own schedule, so no commit has to make the versions of several volumes agree. The time of a version is
//! recorded after its installation, and is therefore never later than the copy that `volume use` finds.

use std::sync::Arc;

use swarm_domain::volume::claim::StandbyCopy;
use swarm_domain::{Node, NodeId, VolumeClaim};
use swarm_raft::Store;
use swarm_state::volumes::copies::CurrentVolumeCopy;
use swarm_state::{Change, State};

use super::put_claims;
use super::staging::{changed_meanwhile, install, stage};
use super::steps::{self, ProgressReceiver, ProgressSender};
use super::stored_backups::warn_of_missing_directory;
use super::transfers::{NodeToNodeVolumeTransfer, VolumeTransferRequest, check_route};
use crate::{App, ChangeOrigin, Error};

/// The minimum interval between two updates of a volume's standby copy, in seconds. Each update briefly pauses the
/// volume's containers.
const MIN_INTERVAL_SECS: u64 = 60;

/// Handles a request to copy a volume from the node `from`, if it sets or ends a schedule, or names the node of a scheduled
/// copy. Returns `None` for any other copy.
pub(super) fn begin(
    app: &App,
    state: &State,
    request: VolumeTransferRequest<'_>,
    rate: u64,
    from: NodeId,
    to: &Node,
) -> Result<Option<ProgressReceiver>, Error> {
    let every = interval(request.every)?;
    let copy = claimed_copy(state, from, request.volume);
    let known = copy.as_ref().ok().and_then(|it| it.standby()).filter(|it| it.node == to.id);
    if every.is_none() && known.is_none() {
        return Ok(None);
    }
    let copied = known.map(|it| it.copied).unwrap_or_default();
    let mut standby = StandbyCopy { rate, copied, ..StandbyCopy::default() }.on_node(to);
    let own = app.clone();
    let copy = copy?;
    // An interval of 0 only removes the schedule, so nothing is copied.
    if every != Some(0) {
        check_route(state, request.volume, from, to)?;
    }
    Ok(Some(steps::begin(app, |steps| async move {
        if every != Some(0) {
            warn_of_missing_directory(&own, copy.volume(), standby.node, &steps).await?;
            standby = update(&own, &copy, &standby, steps).await?;
        }
        let Some(every) = every else { return Ok(()) };
        let standby = (every > 0).then_some(StandbyCopy { every, ..standby });
        own.change(&ChangeOrigin::daemon(), |read| {
            let copy = claimed_copy(&read.view, from, copy.volume())?;
            Ok(standby_changes(&copy, standby.as_ref()))
        })
        .await
    })))
}

/// Parses the requested update interval of a volume's standby copy; `None` if the volume is copied only once.
fn interval(text: Option<&str>) -> Result<Option<u64>, Error> {
    let Some(text) = text else { return Ok(None) };
    match text.parse() {
        Ok(every) if every == 0 || every >= MIN_INTERVAL_SECS => Ok(Some(every)),
        _ => Err(Error::invalid(format!(
            "every: expected at least {MIN_INTERVAL_SECS} seconds, or 0 to stop updating the \
             standby copy"
        ))),
    }
}

/// Returns a node's copy of a volume, if it can have a standby copy that is kept up to date.
pub(super) fn claimed_copy(
    state: &State,
    node: NodeId,
    volume: &str,
) -> Result<CurrentVolumeCopy, Error> {
    state.data().claimed_copy(node, volume).ok_or_else(|| {
        Error::conflict(format!(
            "no service has its data in volume {volume}: only a volume that a service uses can \
             have a standby copy that is kept up to date"
        ))
    })
}

fn standby_changes(copy: &CurrentVolumeCopy, standby: Option<&StandbyCopy>) -> Vec<Change> {
    let edited =
        |it: &Arc<VolumeClaim>| VolumeClaim { standby: standby.cloned(), ..VolumeClaim::clone(it) };
    put_claims(copy.claims().iter().map(edited))
}

/// Replaces a volume's standby copy with a new version, and returns its new record.
async fn update(
    app: &App,
    copy: &CurrentVolumeCopy,
    standby: &StandbyCopy,
    steps: ProgressSender,
) -> Result<StandbyCopy, Error> {
    let transfers = [NodeToNodeVolumeTransfer::staged(app, copy, standby, steps)];
    let as_of = stage(app, &transfers, standby.copied).await?;
    let now = app.read_to_change().await?.view.data().claimed_copy(copy.node(), copy.volume());
    let now = now.filter(|it| it.data_set() == copy.data_set() && !it.is_in_maintenance());
    install(app, &[now.ok_or_else(changed_meanwhile)?], standby.node, as_of).await?;
    let serial = transfers[0].next_serial;
    Ok(StandbyCopy { copied: as_of, serial, error: String::new(), ..standby.clone() })
}

/// Updates the standby copy of a claim's volume if that is due in the present state, and records the outcome.
pub async fn update_if_due(app: &App, store: &Store, claim: &VolumeClaim) -> Result<(), Error> {
    let find = |state: &State| state.data().claimed_copy(claim.node, &claim.volume);
    let Some(copy) = find(&store.view()).filter(|it| !it.is_in_maintenance()) else {
        return Ok(());
    };
    let due = copy.standby().filter(|it| it.is_scheduled_and_due(app.cluster_time()));
    let Some(standby) = due else { return Ok(()) };
    let (steps, _unread) = ProgressSender::new();
    let outcome = update(app, &copy, standby, steps).await;
    let updated = match &outcome {
        Ok(updated) => updated.clone(),
        Err(error) => StandbyCopy { error: error.message.clone(), ..standby.clone() },
    };
    let origin = ChangeOrigin::daemon();
    let recorded = app.change(&origin, |read| {
        // The user may have changed the schedule in the meantime.
        let now =
            find(&read.view).filter(|it| it.standby() == Some(standby) && updated != *standby);
        Ok(now.map(|it| standby_changes(&it, Some(&updated))).unwrap_or_default())
    });
    let recorded = recorded.await;
    outcome.and(recorded)
}
