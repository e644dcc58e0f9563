//! Waits for a removed service to release its name.

use std::time::Duration;

use swarm_raft::Store;
use swarm_state::State;

use super::REMOVAL_TIMEOUT;
use crate::App;
use crate::error::Error;

/// The maximum time that creating a service waits for a removed service of the same name to release the name. The wait is
/// limited because clients time out eventually.
const MAX_NAME_RELEASE_TIMEOUT: Duration = Duration::from_secs(100);

/// Waits until a service name is free. A removed service keeps its name until its tasks have stopped, but as in Docker,
/// users must be able to create a service with that name right after the removal.
pub(crate) async fn wait_for_name(app: &App, store: &Store, name: &str) -> Result<(), Error> {
    let held = |state: &State| state.service_named(name).is_some_and(|it| it.removing);
    let limit = name_release_timeout(&store.view(), name);
    let mut views = store.watch();
    let free = views.wait_for(|view| !held(view));
    match app.env.clock.timeout(limit, free).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(_)) => Err(Error::no_leader()),
        Err(_) => Err(Error::conflict(format!(
            "service {name} is still being removed: its tasks have not all stopped; try again when they have"
        ))),
    }
}

/// Returns how long the tasks of a removed service may keep its name in use.
pub fn name_release_timeout(state: &State, name: &str) -> Duration {
    let spec = state.service_named(name).and_then(|it| state.current_spec(it));
    let grace = spec.map(|spec| spec.stop_time()).unwrap_or_default();
    REMOVAL_TIMEOUT.saturating_add(grace).min(MAX_NAME_RELEASE_TIMEOUT)
}
