//! Keeps the standby copies of volumes up to date. Those of volumes with `failover` are activated when their node is lost;
//! the `scheduled` ones only by a user.

mod failover;
mod scheduled;
mod steady_clock;

use std::time::Duration;

use swarm_app::App;
use swarm_env::AsyncTaskScope;
use swarm_raft::Store;

use self::failover::FailoverGroups;
use self::scheduled::ScheduledCopies;
use crate::periodic::run_while_leading;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Cancels the updates and failovers of a leader when its term ends, so that they do not compete with the next leader's.
struct TermScope(AsyncTaskScope);

impl Drop for TermScope {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

pub(crate) async fn run(app: App) {
    run_while_leading(&app, |store| reconcile(&app, store)).await;
}

async fn reconcile(app: &App, store: Store) {
    let term = TermScope(app.scope.child("standby-copies"));
    let mut groups = FailoverGroups::new(&*app.env.clock);
    let scheduled = ScheduledCopies::default();
    let mut pause = POLL_INTERVAL;
    loop {
        app.env.clock.sleep(pause).await;
        scheduled.start_due_updates(app, &store, &term.0);
        pause = groups
            .step(app, &store, &term.0)
            .await
            .min(app.env.clock.aligned_interval(POLL_INTERVAL));
    }
}
