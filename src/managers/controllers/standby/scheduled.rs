//! Starts the due updates of standby copies without failover.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use swarm_app::App;
use swarm_app::volumes::standby::update_if_due;
use swarm_domain::{NodeId, Timestamp, VolumeClaim};
use swarm_env::AsyncTaskScope;
use swarm_raft::Store;
use tokio::sync::Mutex;

/// The delay before a failed update is retried.
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// The times of the recent failures, by volume and node. The lock is held while updates run.
#[derive(Default)]
pub(super) struct ScheduledCopies(Arc<Mutex<BTreeMap<(String, NodeId), Timestamp>>>);

impl ScheduledCopies {
    /// Does nothing while earlier updates run.
    pub(super) fn start_due_updates(&self, app: &App, store: &Store, scope: &AsyncTaskScope) {
        let Ok(mut failed) = Arc::clone(&self.0).try_lock_owned() else { return };
        let now = app.env.clock.now();
        failed.retain(|_, at| now.since(*at) < RETRY_DELAY);
        let is_due = |claim: &&Arc<VolumeClaim>| {
            claim.standby.as_ref().is_some_and(|it| it.is_scheduled_and_due(app.cluster_time()))
                && !failed.contains_key(&(claim.volume.clone(), claim.node))
        };
        let due: Vec<_> = store.view().claims.values().filter(is_due).cloned().collect();
        if due.is_empty() {
            return;
        }
        let app = app.clone();
        let store = store.clone();
        scope.spawn("standby", async move {
            // One after the other: a container with two volumes would resume while the second one is still read.
            for claim in due {
                let key = (claim.volume.clone(), claim.node);
                if !failed.contains_key(&key)
                    && let Err(error) = update_if_due(&app, &store, &claim).await
                {
                    tracing::warn!(volume = claim.volume, %error, "failed to update the standby copy of a volume");
                    failed.insert(key, app.env.clock.now());
                }
            }
        });
    }
}
