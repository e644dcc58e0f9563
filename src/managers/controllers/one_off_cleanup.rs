//! Removes the one-off tasks whose client or manager is gone. Runs on every manager, since only it knows its clients.

use std::time::Duration;

use swarm_app::App;
use swarm_app::services::one_off::{abandoned, remove_abandoned};
use swarm_raft::Store;

const POLL_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) async fn run(app: App) {
    loop {
        app.env.clock.tick(POLL_INTERVAL).await;
        let view = app.store.borrow().as_ref().map(Store::view);
        if view.is_some_and(|it| it.one_offs().next().is_some() && !abandoned(&app, &it).is_empty())
        {
            remove_abandoned(&app).await;
        }
    }
}
