//! Requests the URLs of outside monitors, for as long as the cluster could report its own problems.

use std::collections::BTreeMap;
use std::time::Duration;

use super::delivery::attempt_delivery;
use swarm_app::App;
use swarm_domain::cluster::alert::Alert;
use swarm_domain::cluster::notification::{AlertChannel, AlertPayload};
use swarm_env::Instant;
use swarm_raft::Store;

use super::address_pause::MAX_RETRY_AFTER;
use super::write;
use crate::periodic::run_while_leading;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(60);
/// The time after a failed heartbeat. It is shorter than the delay after which other alerts report the failure by default.
const RETRY_INTERVAL: Duration = Duration::from_secs(15);
/// How often the leader looks for heartbeats that are due.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) async fn send_heartbeats(app: App) {
    run_while_leading(&app, |store| send_in_term(&app, store)).await;
}

async fn send_in_term(app: &App, store: Store) {
    let key = |alert: &Alert| (alert.name.clone(), alert.heartbeat.clone());
    let mut not_before: BTreeMap<(String, String), Instant> = BTreeMap::new();
    loop {
        app.env.clock.tick(POLL_INTERVAL).await;
        let now = app.env.clock.instant();
        not_before.retain(|_, due| *due > now.after(POLL_INTERVAL));
        let mut due =
            store.view().cluster.as_ref().and_then(|it| it.spec.alerts.clone()).unwrap_or_default();
        due.retain(|it| !it.heartbeat.is_empty() && !not_before.contains_key(&key(it)));
        if due.is_empty() || !can_store_incidents(app).await {
            continue;
        }
        let requests = due
            .iter()
            .map(|it| attempt_delivery(&app.env, &it.heartbeat, &AlertPayload::Heartbeat));
        let outcomes = futures::future::join_all(requests).await;
        for (alert, outcome) in due.iter().zip(outcomes) {
            let asked = outcome.as_ref().err().and_then(|it| it.retry_after).unwrap_or_default();
            let (at, outcome) = (app.env.clock.now(), outcome.map_err(|it| it.message));
            let is_stored = write(&store, &store.view(), |it| {
                it.record_delivery(alert, AlertChannel::Heartbeat, &outcome, at)
            })
            .await;
            let pause =
                if outcome.is_ok() && is_stored { HEARTBEAT_INTERVAL } else { RETRY_INTERVAL };
            // A heartbeat is sent up to one poll before it is due.
            let earliest =
                app.env.clock.instant().after(asked.min(MAX_RETRY_AFTER) + POLL_INTERVAL);
            not_before.insert(key(alert), now.after(pause).max(earliest));
        }
    }
}

/// Whether this leader has a quorum, and can write its log.
async fn can_store_incidents(app: &App) -> bool {
    let disk = app.control.diagnostics().local.log_disk;
    disk.is_none_or(|it| it.write_error.is_none()) && app.read_to_change().await.is_ok()
}
