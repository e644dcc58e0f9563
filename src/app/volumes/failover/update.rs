//! Updates the standby copies of a group of volumes, atomically and as of one point in time.
//!
//! ```text
//!   passes into staging directories ─▶ last pass, with all containers paused ─▶ commit of its time ─▶ installation
//! ```
//!
//! Until the commit, the standby node keeps the previous version of every volume. After it, the node has the new version of
//! every volume, and whoever needs the copies first has it installed.

use std::time::Duration;

use futures::future::try_join_all;
use swarm_dispatcher::{ContainerResumption, VolumeTransfer};
use swarm_domain::volume::claim::StandbyCopy;
use swarm_domain::{NodeId, Timestamp};
use swarm_state::View;
use swarm_state::data::copies::CurrentVolumeCopy;
use swarm_state::data::failover::FailoverGroup;

use super::{FailoverGroupKey, changed_meanwhile, edit_standby, install};
use crate::volumes::maintenance::is_lost;
use crate::volumes::moves::images_of;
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
    let mut views = app.store()?.watch();
    let is_pointless = |view: &View| {
        let mut standbys =
            view.claims_on(key.node, &key.volume).filter_map(|it| it.standby.as_ref());
        is_lost(view, key.node) || is_lost(view, to) || !standbys.any(|it| it.node == to)
    };
    // A connection to a lost node takes a minute to time out, during which the containers would stay paused.
    let as_of = tokio::select! {
        biased;
        staged = stage(app, group, to) => staged?,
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
    install(app, group, to, as_of).await
}

/// Writes a new version of all standby copies into their staging directories, and returns its point in time.
async fn stage(app: &App, group: &FailoverGroup<'_>, to: NodeId) -> Result<Timestamp, Error> {
    let standby = group.standby().ok_or_else(changed_meanwhile)?;
    let (steps, _unread) = ProgressSender::new();
    // An image that cannot be pulled must not keep the data from being copied: the retry goes without the images.
    let is_first_attempt = group.copied().is_none() && standby.error.is_empty();
    let mut images = is_first_attempt.then(|| images_of(group.members()));
    let transfers: Vec<_> = group
        .copies()
        .iter()
        .map(|copy| NodeToNodeVolumeTransfer {
            app: app.clone(),
            volume: copy.volume().to_owned(),
            from: group.node,
            to,
            images: images.take().unwrap_or_default(),
            rate: standby.rate,
            steps: steps.clone(),
            staged_beside: Some(copy.standby().map(|it| it.copied).unwrap_or_default()),
        })
        .collect();
    let live_passes: Vec<_> = transfers.iter().map(NodeToNodeVolumeTransfer::live_passes).collect();
    let mut sessions = try_join_all(live_passes).await?;
    let as_of = version_time(app.env.clock.now(), standby.copied);
    paused_passes(&mut sessions).await?;
    for session in sessions {
        session.end_staged(as_of).await?;
    }
    Ok(as_of)
}

/// Runs the last pass of all volumes. No container resumes before all volumes are read, so the copies are as of one moment.
async fn paused_passes(sessions: &mut [VolumeTransfer]) -> Result<(), Error> {
    let resumption = match sessions {
        [_] => ContainerResumption::AfterReading,
        _ => ContainerResumption::OnRequest,
    };
    let passes: Vec<_> = sessions.iter_mut().map(|it| it.paused_pass(resumption)).collect();
    try_join_all(passes).await?;
    if resumption == ContainerResumption::AfterReading {
        return Ok(());
    }
    let checks: Vec<_> = sessions.iter_mut().map(VolumeTransfer::verify_unchanged).collect();
    try_join_all(checks).await?;
    for session in sessions {
        session.resume_containers().await?;
    }
    Ok(())
}

/// The time that identifies a new version of a standby copy. It is in whole seconds, as in the copy's marker file, and
/// differs from that of the previous version.
fn version_time(now: Timestamp, previous: Timestamp) -> Timestamp {
    let whole =
        Timestamp::default().after(Duration::from_secs(now.since(Timestamp::default()).as_secs()));
    if whole == previous { whole.after(Duration::from_secs(1)) } else { whole }
}
