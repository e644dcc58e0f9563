//! Updates the standby copies of a group of volumes that fail over together.
//!
//! The time of the new version is committed between its [staging](swarm_app::volumes::staging) and its installation. After the
//! commit, the standby node has the new version of every volume, and whoever needs the copies first has it installed.
//!
//! A node that replaces an unfit standby node installs its copies before the commit, which then makes it the standby node.

use std::sync::Arc;

use swarm_app::volumes::maintenance::is_lost;
use swarm_app::volumes::moves::images_of;
use swarm_app::volumes::put_claims;
use swarm_app::volumes::staging::{changed_meanwhile, install, stage};
use swarm_app::volumes::steps::ProgressSender;
use swarm_app::volumes::transfers::NodeToNodeVolumeTransfer;
use swarm_app::{App, ChangeOrigin, Error};
use swarm_domain::volume::claim::StandbyCopy;
use swarm_domain::{NodeId, Timestamp, VolumeClaim};
use swarm_state::volumes::copies::CurrentVolumeCopy;
use swarm_state::volumes::failover::{FailoverGroup, StandbyUpdate, standby_on};
use swarm_state::{Change, State, View};

use super::{FailoverGroupKey, edit_standby};

/// Sends the changes of a group's volumes to the standby node, or to the node that replaces it.
pub(super) async fn run(
    app: &App,
    key: &FailoverGroupKey,
    group: &FailoverGroup<'_>,
    update: StandbyUpdate,
) -> Result<(), Error> {
    let to = update.to;
    let origin = ChangeOrigin::daemon();
    let after_stop = group.handover_stop();
    let (as_of, serial) = stage_all(app, key, group, update).await?;
    let Some(unfit) = update.replaces else {
        app.change(&origin, |read| {
            let now = find_unchanged(&read.view, key, group, to)?;
            let updated =
                |it| StandbyCopy { copied: as_of, error: String::new(), after_stop, serial, ..it };
            Ok(edit_standby(&now, to, updated))
        })
        .await?;
        return install(app, group.copies(), to, as_of).await;
    };
    let decide = |state: &State| {
        replacement_changes(state, &find_unchanged(state, key, group, unfit)?, to, as_of, serial)
    };
    let view = app.read_to_change().await?.view;
    decide(&view)?;
    install(app, group.copies(), to, as_of).await?;
    app.change(&origin, |read| decide(&read.view)).await?;
    tracing::warn!(volume = key.volume, node.id = %to, "replaced a standby node whose updates kept failing");
    Ok(())
}

/// Stages a new version of all volumes of a group, and returns its point in time and its serial.
async fn stage_all(
    app: &App,
    key: &FailoverGroupKey,
    group: &FailoverGroup<'_>,
    StandbyUpdate { to, pulls_images, .. }: StandbyUpdate,
) -> Result<(Timestamp, u64), Error> {
    let standby = group.standby().ok_or_else(changed_meanwhile)?;
    let (steps, _unread) = ProgressSender::new();
    let mut images = pulls_images.then(|| images_of(group.members()));
    let transfer = |copy: &CurrentVolumeCopy| NodeToNodeVolumeTransfer {
        to,
        images: images.take().unwrap_or_default(),
        ..NodeToNodeVolumeTransfer::staged(app, copy, standby, steps.clone())
    };
    let mut transfers: Vec<_> = group.copies().iter().map(transfer).collect();
    // The last update of a handover needs none, and a full disk could not store it.
    let is_last = group.handover_stop().is_some();
    let serials = transfers.iter().map(|it| it.next_serial);
    let next_serial = serials.max().filter(|_| !is_last).unwrap_or(0);
    transfers.iter_mut().for_each(|it| it.next_serial = next_serial);
    let known = group.copies().iter().map(CurrentVolumeCopy::serial).min();
    let serial = next_serial.max(known.unwrap_or(0));
    let mut views = app.store()?.watch();
    let is_pointless = |view: &View| {
        let mut standbys =
            view.claims_on(key.node, &key.volume).filter_map(|it| it.standby.as_ref());
        let mut faults = group.copies().iter().filter_map(|it| view.data().fault(it));
        is_lost(view, key.node)
            || is_lost(view, to)
            || !standbys.any(|it| it.node == standby.node)
            || faults.any(|it| !it.has_all_writes())
    };
    // A connection to a lost node takes a minute to time out, during which the containers would stay paused.
    tokio::select! {
        biased;
        staged = stage(app, &transfers, standby.copied) => Ok((staged?, serial)),
        () = async { drop(views.wait_for(is_pointless).await) } => {
            Err(Error::unavailable("the update was interrupted, because a node or a disk failed, or the volume moved"))
        }
    }
}

/// Returns a group in a later state, if it still has the same data and the given standby node.
fn find_unchanged<'a>(
    state: &'a State,
    key: &FailoverGroupKey,
    before: &FailoverGroup<'_>,
    standby: NodeId,
) -> Result<FailoverGroup<'a>, Error> {
    let now = key.find(state)?;
    let is_unchanged = |copy: &CurrentVolumeCopy| {
        let mut copies = before.copies().iter();
        copies.any(|it| (it.volume(), it.data_set()) == (copy.volume(), copy.data_set()))
            && copy.standby().is_some_and(|it| it.node == standby)
    };
    if now.is_in_transition() || !now.copies().iter().all(is_unchanged) {
        return Err(changed_meanwhile());
    }
    Ok(now)
}

/// Returns the changes that make `to`, which has copies of the given time, the standby node of a group.
fn replacement_changes(
    state: &State,
    group: &FailoverGroup<'_>,
    to: NodeId,
    copied: Timestamp,
    serial: u64,
) -> Result<Vec<Change>, Error> {
    let (node, policy) = state.node(to).zip(group.policy()).ok_or_else(changed_meanwhile)?;
    group.check_standby_node(node).map_err(Error::conflict)?;
    let replaced = |claim: &Arc<VolumeClaim>| VolumeClaim {
        standby: Some(StandbyCopy { copied, serial, ..standby_on(claim, node, policy) }),
        ..VolumeClaim::clone(claim)
    };
    Ok(put_claims(group.claims().map(replaced)))
}
