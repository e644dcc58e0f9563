//! Forgets the volumes that users have deleted from an engine while no service used them.

use std::time::Duration;

use swarm_app::App;
use swarm_app::volumes::deleted::forget_unreported;
use swarm_raft::Store;

use crate::periodic::repeat_while_leading;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) async fn run(app: App) {
    let round = async |store: Store| forget_unreported(&app, &store.view()).await;
    repeat_while_leading(&app, POLL_INTERVAL, &round).await;
}
