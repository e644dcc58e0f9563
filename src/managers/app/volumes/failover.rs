//! `swarm volume copy --failover`, and the other forms of `volume copy` for a volume that has failover.
//!
//! The command only stores the policy and the standby node. The leader makes the copies, so that they have one writer.

use std::sync::Arc;
use std::time::Duration;

use swarm_domain::labels::{FAILOVER_EVERY, FAILOVER_MAX_AGE};
use swarm_domain::volume::claim::StandbyCopy;
use swarm_domain::volume::failover::FailoverPolicy;
use swarm_domain::{Node, NodeId, VolumeClaim};
use swarm_state::volumes::failover::{FailoverGroup, standby_on};
use swarm_state::{Change, State, View};

use crate::volumes::put_claims;
use crate::volumes::staging::{changed_meanwhile, install};
use crate::volumes::steps::{self, ProgressReceiver, ProgressSender};
use crate::volumes::transfers::{VolumeTransferRequest, check_route};
use crate::{App, ChangeOrigin, Error};

/// How often a request checks whether the first copy is complete.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Identifies a group of volumes in any state, by its node and one of its volumes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FailoverGroupKey {
    pub node: NodeId,
    pub volume: String,
}

impl FailoverGroupKey {
    pub fn find<'a>(&self, state: &'a State) -> Result<FailoverGroup<'a>, Error> {
        FailoverGroup::of(state, self.node, &self.volume).ok_or_else(changed_meanwhile)
    }
}

/// Handles a request to copy a volume from the node `from`, if the request concerns failover. Returns `None` if it is an
/// ordinary copy.
pub(super) fn begin(
    app: &App,
    state: &State,
    request: VolumeTransferRequest<'_>,
    rate: u64,
    from: NodeId,
    to: &Node,
) -> Result<Option<ProgressReceiver>, Error> {
    let own = app.clone();
    let volume = request.volume;
    let to_id = to.id;
    let key = FailoverGroupKey { node: from, volume: volume.to_owned() };
    if request.failover {
        let policy = FailoverPolicy { rate, ..requested_policy(request)? };
        enabling_changes(state, &key, to_id, policy)?;
        return Ok(Some(steps::begin(app, |steps| async move {
            let origin = ChangeOrigin::daemon();
            own.change(&origin, |read| enabling_changes(&read.view, &key, to_id, policy)).await?;
            await_copy(&own, &key, to_id, &steps).await
        })));
    }
    if request.max_age.is_some() {
        return Err(Error::invalid("max-age: only a copy with failover has a maximum age"));
    }
    let Some(group) = FailoverGroup::of(state, from, volume).filter(|it| it.policy().is_some())
    else {
        return Ok(None);
    };
    match request.every {
        Some("0") => {
            disabling_changes(state, &key)?;
            Ok(Some(steps::begin(app, |_| async move {
                own.change(&ChangeOrigin::daemon(), |read| disabling_changes(&read.view, &key))
                    .await
            })))
        }
        None if group.standby().is_none_or(|it| it.node != to_id) => Ok(None),
        None | Some(_) => Err(Error::conflict(format!(
            "failover is enabled for volume {volume}, so its standby copy is updated automatically: \
             pass --failover with --every to change the schedule, or --every 0 to disable failover"
        ))),
    }
}

fn requested_policy(request: VolumeTransferRequest<'_>) -> Result<FailoverPolicy, Error> {
    let seconds = |name: &str, text: &str| {
        let invalid = |_| Error::invalid(format!("{name}: expected a number of seconds"));
        text.parse().map(Duration::from_secs).map_err(invalid)
    };
    let every = request.every.ok_or_else(|| Error::invalid("every: failover needs an interval"))?;
    let max_age = request.max_age.map(|it| seconds("max-age", it)).transpose()?;
    FailoverPolicy::new(seconds("every", every)?, max_age)
        .map_err(|it| Error::invalid(it.message("--every", "--max-age")))
}

fn enabling_changes(
    state: &State,
    key: &FailoverGroupKey,
    to: NodeId,
    policy: FailoverPolicy,
) -> Result<Vec<Change>, Error> {
    let volume = &key.volume;
    let to = state.node(to).ok_or_else(changed_meanwhile)?;
    let refused =
        |reason: &str| Error::conflict(format!("volume {volume} cannot have failover: {reason}"));
    let group = FailoverGroup::of(state, key.node, volume).filter(|it| !it.members().is_empty());
    let group = group.ok_or_else(|| refused("no service has its data in it"))?;
    check_route(state, volume, key.node, to)?;
    if group.is_lost() {
        return Err(refused("its node is down; `swarm status` lists the recovery options"));
    }
    if group.is_in_transition() {
        return Err(refused(
            "it is being created, moved or restored; try again when its service runs",
        ));
    }
    group.check_services().map_err(|it| refused(&it.to_string()))?;
    group.check_standby_node(to).map_err(|it| refused(&it))?;
    let enabled = |claim: &Arc<VolumeClaim>| VolumeClaim {
        failover: Some(policy),
        standby: Some(StandbyCopy { error: String::new(), ..standby_on(claim, to, policy) }),
        ..VolumeClaim::clone(claim)
    };
    Ok(put_claims(group.claims().map(enabled)))
}

/// Refuses to end the updates of a volume's standby copy while a service's labels request them.
pub(super) fn check_not_labelled(state: &State, node: NodeId, volume: &str) -> Result<(), Error> {
    let group = FailoverGroup::of(state, node, volume);
    let Some(service) = group.as_ref().and_then(FailoverGroup::labelled_service) else {
        return Ok(());
    };
    Err(Error::conflict(format!(
        "the labels of {service} request a standby copy of volume {volume}: first remove them from \
         its stack file, or run `swarm service update --label-rm {FAILOVER_EVERY} --label-rm \
         {FAILOVER_MAX_AGE} {service}`"
    )))
}

fn disabling_changes(state: &State, key: &FailoverGroupKey) -> Result<Vec<Change>, Error> {
    let group = key.find(state)?;
    check_not_labelled(state, key.node, &key.volume)?;
    let disabled = |claim: &Arc<VolumeClaim>| VolumeClaim {
        failover: None,
        standby: None,
        ..VolumeClaim::clone(claim)
    };
    Ok(put_claims(group.claims().map(disabled)))
}

/// Waits until the volumes could fail over to the node `to`, or an attempt to copy them has failed.
async fn await_copy(
    app: &App,
    key: &FailoverGroupKey,
    to: NodeId,
    steps: &ProgressSender,
) -> Result<(), Error> {
    while !steps.is_abandoned() {
        let view = app.read_to_change().await?.view;
        let group = key.find(&view)?;
        let standby = group.standby().filter(|it| it.node == to).ok_or_else(changed_meanwhile)?;
        let Err(obstacle) = group.plan(app.cluster_time()) else { break };
        let is_stuck = group.is_lost()
            || group.members().is_empty()
            || group.check_services().is_err()
            || view.node(to).is_none_or(|it| group.check_standby_node(it).is_err());
        if is_stuck || !standby.error.is_empty() {
            let reason = if is_stuck { obstacle.to_string() } else { standby.error.clone() };
            return Err(Error::unavailable(format!(
                "{reason}; failover stays enabled and the copy is retried: see `swarm status`, or \
                 end it with --every 0"
            )));
        }
        app.env.clock.sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Completes an update of the standby copies on `node` that was interrupted after its commit, so that a user who chooses
/// these copies gets all of them as of the same time. Copies that cannot be completed stay as they are.
pub(super) async fn complete_update(app: &App, view: &View, node: NodeId, volume: &str) {
    for group in FailoverGroup::all(view) {
        let is_meant =
            group.volumes().contains(volume) && group.standby().is_some_and(|it| it.node == node);
        if let Some(copied) = group.copied().filter(|_| is_meant && group.uncertainty().is_none())
            && let Err(error) = install(app, group.copies(), node, copied).await
        {
            tracing::debug!(volume, %error, "failed to install the last update of a standby copy");
        }
    }
}
