//! Replaces a volume's data with restored files, on the node of its current copy or on another node.

use std::sync::Arc;
use std::time::Duration;

use swarm_dispatcher::{StagedRestore, VolumeCopyRole};
use swarm_domain::volume::claim::{MaintenanceOperation, VolumeExistenceCertainty};
use swarm_domain::volume::data_set::{VolumeDataOrigin, VolumeDataSetId};
use swarm_domain::{NodeId, VolumeClaim};
use swarm_state::State;
use swarm_state::volumes::group::VolumeGroup;

use super::maintenance::{self, busy, check_jobs, check_users, has_tasks, is_lost};
use super::put_claims;
use super::relocation::{self, VolumeGroupSplitPolicy, claims_to_replace, with_new_data};
use super::steps::{ProgressEvent, ProgressSender};
use crate::{App, ChangeOrigin, Error};

/// How long a restore waits for the volume to be released by containers that are not stopped automatically, such as
/// standalone containers.
const VOLUME_RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

/// Checks that a backup can replace a volume on a node, and that the volume's services can then run.
pub(super) fn check(state: &State, volume: &str, node: NodeId) -> Result<(), Error> {
    if let Some(lost) = state.node(node).filter(|_| is_lost(state, node)) {
        return Err(Error::unavailable(format!(
            "{} is down: start it, or restore the volume on another node as NODE/{volume}",
            lost.title()
        )));
    }
    check_users(state, node, volume)?;
    match state.data().current_copy(node, volume) {
        Some(copy) if copy.is_in_maintenance() => Err(busy(volume)),
        Some(copy)
            if has_tasks(state, node, &[volume.to_owned()]) && !state.data().is_missing(&copy) =>
        {
            // The tasks that stop must be able to start again.
            let node =
                state.node(node).ok_or_else(|| Error::not_found("node", &node.to_string()))?;
            let claims: Vec<_> = copy.claims().iter().map(|it| VolumeClaim::clone(it)).collect();
            relocation::check(state, node, &claims, VolumeGroupSplitPolicy::Refuse)
        }
        Some(_) => Ok(()),
        None => {
            // The id matters only when the claims are stored.
            let data_set = VolumeDataSetId::new(VolumeDataOrigin::Restore, [0; 16]);
            arriving_claims(state, volume, node, data_set).map(drop)
        }
    }
}

/// Returns the volume claims (the records of which node holds a service's data) that are reassigned to a node when the
/// volume is restored on that node.
fn arriving_claims(
    state: &State,
    volume: &str,
    node: NodeId,
    data_set: VolumeDataSetId,
) -> Result<Vec<VolumeClaim>, Error> {
    let node = state.node(node).ok_or_else(|| Error::not_found("node", &node.to_string()))?;
    let claims = with_new_data(state, &claims_to_replace(state, node, volume)?, node, data_set);
    relocation::check(state, node, &claims, VolumeGroupSplitPolicy::AcceptIfStopped)?;
    Ok(claims)
}

/// Replaces a volume's data with an unpacked backup, and restarts its services on it. Returns the name of the volume that
/// keeps the former data; empty if there was none.
pub(super) async fn replace(
    app: &App,
    steps: &ProgressSender,
    volume: &str,
    node: NodeId,
    unpacked: StagedRestore,
) -> Result<String, Error> {
    let volumes = [volume.to_owned()];
    maintenance::await_jobs(app, node, &volumes).await?;
    let _lock = app.volume_locks.lock(node, &volumes).ok_or_else(|| busy(volume))?;
    let data_set = VolumeDataSetId::new(VolumeDataOrigin::Restore, app.env.entropy.id());
    let mark = maintenance::begin(app, MaintenanceOperation::Restore)?;
    let mut in_place = None;
    app.change(&ChangeOrigin::daemon(), |read| {
        let (state, data) = (&read.view, read.view.data());
        check(state, volume, node)?;
        check_jobs(state, node, &volumes)?;
        let Some(copy) = data.current_copy(node, volume) else { return Ok(Vec::new()) };
        in_place = Some(VolumeGroup::of(data, vec![copy.clone()]).users_of(volume));
        // The data set ID changes first, so that even after an interrupted restore, the retention of backups of the
        // restored data does not delete backups of the earlier data.
        let held = |it: &Arc<VolumeClaim>| VolumeClaim {
            maintenance: Some(mark),
            data_set: Some(data_set),
            ..VolumeClaim::clone(it)
        };
        Ok(put_claims(copy.claims().iter().map(held)))
    })
    .await?;
    let former = if let Some(services) = in_place {
        steps.report(ProgressEvent::Switching(services));
        let exchanged = async {
            maintenance::await_stop(app, node, &volumes).await?;
            exchange(app, unpacked).await
        };
        let exchanged = exchanged.await;
        let least = if exchanged.is_ok() {
            VolumeExistenceCertainty::Used
        } else {
            VolumeExistenceCertainty::Reserved
        };
        maintenance::edit(app, mark, |it| VolumeClaim {
            maintenance: None,
            presence: it.presence.max(least),
            ..it
        })
        .await?;
        exchanged?
    } else {
        let former = exchange(app, unpacked).await?;
        let decide =
            |state: &State| Ok(put_claims(arriving_claims(state, volume, node, data_set)?));
        app.change(&ChangeOrigin::daemon(), |read| decide(&read.view)).await?;
        former
    };
    // The leader may have had the restored data marked as superseded while the claims were on another node, which an earlier
    // attempt may have changed.
    app.tunnels()?.adopt(node, volume, VolumeCopyRole::Active).await?;
    Ok(former)
}

async fn exchange(app: &App, mut unpacked: StagedRestore) -> Result<String, Error> {
    unpacked.block_starts().await?;
    let exchanged = app.env.clock.timeout(VOLUME_RELEASE_TIMEOUT, unpacked.finish()).await;
    let in_use = |_| {
        Error::unavailable("containers that no service owns still use the volume: stop them first")
    };
    Ok(exchanged.map_err(in_use)??)
}
