//! Standby copies of volumes: the volume claims store the schedule, and the leader periodically copies the changes.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_domain::volume::claim::StandbyCopy;
use swarm_domain::{NodeId, Timestamp, VolumeClaim};
use swarm_state::{Change, State};

use super::put_claims;
use super::steps::ProgressSender;
use super::transfers::NodeToNodeVolumeTransfer;
use crate::{App, ChangeOrigin, Error, RequestStateSnapshot};

/// How often the leader checks which standby copies of volumes are due for an update.
const POLL_INTERVAL: Duration = Duration::from_secs(20);
/// The delay before a failed update of a volume's standby copy is retried, in seconds.
const RETRY_DELAY_SECS: u64 = 60;
/// The minimum interval between two updates of a volume's standby copy, in seconds. Each update briefly pauses the
/// volume's containers.
const MIN_INTERVAL_SECS: u64 = 60;

/// Parses the requested update interval of a volume's standby copy; `None` if the volume is copied only once.
pub(super) fn interval(text: Option<&str>) -> Result<Option<u64>, Error> {
    let Some(text) = text else { return Ok(None) };
    match text.parse() {
        Ok(every) if every == 0 || every >= MIN_INTERVAL_SECS => Ok(Some(every)),
        _ => Err(Error::invalid(format!(
            "every: expected at least {MIN_INTERVAL_SECS} seconds, or 0 to stop updating the \
             standby copy"
        ))),
    }
}

/// Checks that a volume can have a standby copy, that is, a periodically synced copy on another node.
pub(super) fn check(state: &State, volume: &str, from: NodeId) -> Result<(), Error> {
    state.data().claimed_copy(from, volume).map(drop).ok_or_else(|| {
        Error::conflict(format!(
            "no service has its data in volume {volume}: only a volume that a service uses can \
             have a standby copy that is kept up to date"
        ))
    })
}

/// Stores how often a volume's standby copy (its periodically synced copy on another node) is updated. The schedule is
/// kept in the volume's claims in the cluster state; an interval of 0 removes it.
pub(super) async fn save_schedule(
    app: &App,
    (volume, from): (&str, NodeId),
    request: &StandbyCopy,
) -> Result<(), Error> {
    let standby = (request.every > 0).then_some(request);
    app.change(&ChangeOrigin::daemon(), |read| {
        check(&read.view, volume, from)?;
        Ok(standby_changes(read, (volume, from), standby))
    })
    .await
}

fn standby_changes(
    read: &RequestStateSnapshot,
    (volume, from): (&str, NodeId),
    standby: Option<&StandbyCopy>,
) -> Vec<Change> {
    let claims = read.view.claims_on(from, volume).filter(|it| !it.detached);
    put_claims(
        &read.view,
        claims.map(|it| VolumeClaim { standby: standby.cloned(), ..VolumeClaim::clone(it) }),
    )
}

/// Updates standby copies of volumes when they are due, while this manager is the leader.
/// A copy that has begun is not cancelled when the leadership ends, so that its outcome is recorded.
pub async fn run(app: App) {
    let clock = &app.env.clock;
    let mut failed: BTreeMap<(String, NodeId), Timestamp> = BTreeMap::new();
    loop {
        clock.sleep(POLL_INTERVAL).await;
        let store = app.store.borrow().clone();
        let Some(store) = store.filter(|it| it.leadership().borrow().is_self) else { continue };
        let now = clock.now();
        failed.retain(|_, at| now.since(*at).as_secs() < RETRY_DELAY_SECS);
        let view = store.view();
        let claims = view.claims.values().filter(|it| !it.detached && !it.is_in_maintenance());
        // Several slots may share a volume.
        let due: BTreeMap<_, _> = claims
            .filter_map(|it| Some(((it.volume.clone(), it.node), it.standby.as_ref()?)))
            .filter(|(_, standby)| !standby.is_for_failover)
            .filter(|(copy, standby)| standby.is_due(now) && !failed.contains_key(copy))
            .collect();
        for ((volume, from), standby) in due {
            if !update(&app, (&volume, from), standby).await {
                failed.insert((volume, from), clock.now());
            }
        }
    }
}

/// Syncs a volume's standby copy on another node with the original, and records the outcome. Returns whether the sync
/// succeeded.
async fn update(app: &App, (volume, from): (&str, NodeId), standby: &StandbyCopy) -> bool {
    let (begun, (steps, _unread)) = (app.env.clock.now(), ProgressSender::new());
    let StandbyCopy { node: to, rate, .. } = *standby;
    let transfer = NodeToNodeVolumeTransfer {
        app: app.clone(),
        volume: volume.to_owned(),
        from,
        to,
        images: Vec::new(),
        rate,
        steps,
        staged_beside: None,
    };
    let updated = match transfer.copy().await {
        Ok(()) => StandbyCopy { copied: begun, error: String::new(), ..standby.clone() },
        Err(error) => {
            tracing::warn!(volume, %error, "failed to update the standby copy of a volume");
            StandbyCopy { error: error.message, ..standby.clone() }
        }
    };
    // The user may have changed the schedule in the meantime.
    let changes = |read: &RequestStateSnapshot| {
        let is_same =
            read.view.claims_on(from, volume).any(|it| it.standby.as_ref() == Some(standby));
        Ok(if is_same && updated != *standby {
            standby_changes(read, (volume, from), Some(&updated))
        } else {
            Vec::new()
        })
    };
    if let Err(error) = app.change(&ChangeOrigin::daemon(), changes).await {
        tracing::warn!(volume, %error, "failed to record the result of a standby copy update");
    }
    updated.error.is_empty()
}
