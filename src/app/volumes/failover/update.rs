//! Updates the standby copies of a group of volumes that fail over together.
//!
//! The time of the new version is committed between its [staging](crate::volumes::staging) and its installation. After the
//! commit, the standby node has the new version of every volume, and whoever needs the copies first has it installed.

use swarm_domain::NodeId;
use swarm_domain::volume::claim::StandbyCopy;
use swarm_state::View;
use swarm_state::data::copies::CurrentVolumeCopy;
use swarm_state::data::failover::FailoverGroup;

use super::{FailoverGroupKey, edit_standby};
use crate::volumes::maintenance::is_lost;
use crate::volumes::moves::images_of;
use crate::volumes::staging::{changed_meanwhile, install, stage};
use crate::volumes::steps::ProgressSender;
use crate::volumes::transfers::NodeToNodeVolumeTransfer;
use crate::{App, ChangeOrigin, Error};

/// Sends the changes of a group's volumes to their standby copies on the node `to`.
pub(super) async fn run(
    app: &App,
    key: &FailoverGroupKey,
    group: &FailoverGroup<'_>,
    to: NodeId,
) -> Result<(), Error> {
    let standby = group.standby().ok_or_else(changed_meanwhile)?;
    let (steps, _unread) = ProgressSender::new();
    // An image that cannot be pulled must not keep the data from being copied: the retry goes without the images.
    let is_first_attempt = group.copied().is_none() && standby.error.is_empty();
    let mut images = is_first_attempt.then(|| images_of(group.members()));
    let transfer = |copy: &CurrentVolumeCopy| NodeToNodeVolumeTransfer {
        images: images.take().unwrap_or_default(),
        ..NodeToNodeVolumeTransfer::staged(app, copy, standby, steps.clone())
    };
    let transfers: Vec<_> = group.copies().iter().map(transfer).collect();
    let mut views = app.store()?.watch();
    let is_pointless = |view: &View| {
        let mut standbys =
            view.claims_on(key.node, &key.volume).filter_map(|it| it.standby.as_ref());
        is_lost(view, key.node) || is_lost(view, to) || !standbys.any(|it| it.node == to)
    };
    // A connection to a lost node takes a minute to time out, during which the containers would stay paused.
    let as_of = tokio::select! {
        biased;
        staged = stage(app, &transfers, standby.copied) => staged?,
        () = async { drop(views.wait_for(is_pointless).await) } => {
            return Err(Error::unavailable("the update was interrupted, because a node went down or the volume moved"));
        }
    };
    app.change(&ChangeOrigin::daemon(), |read| {
        let now = key.find(&read.view)?;
        let is_unchanged = |copy: &CurrentVolumeCopy| {
            group
                .copies()
                .iter()
                .any(|it| (it.volume(), it.data_set()) == (copy.volume(), copy.data_set()))
                && copy.standby().is_some_and(|it| it.node == to)
        };
        if now.is_in_transition() || !now.copies().iter().all(is_unchanged) {
            return Err(changed_meanwhile());
        }
        let updated = |it| StandbyCopy { copied: as_of, error: String::new(), ..it };
        Ok(edit_standby(&read.view, &now, to, updated))
    })
    .await?;
    install(app, group.copies(), to, as_of).await
}
