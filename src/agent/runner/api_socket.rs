//! The socket through which the containers of some services access the swarm API. The daemon opens it once this node has
//! such a task, and the engine refuses a mount whose source does not exist yet.

use std::time::Duration;

use swarm_env::Env;
use swarm_runtime::{ContainerCreationInput, spec};

/// How long the agent waits for a service's cluster API socket to exist before creating a container that mounts it.
const SOCKET_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between checks whether a service's cluster API socket exists yet.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Waits until the API socket of the task's service exists, if the service has one.
pub(super) async fn await_socket(env: &Env, plan: &ContainerCreationInput) {
    let Some(path) = spec::api_socket(plan) else { return };
    let until = env.clock.instant().after(SOCKET_TIMEOUT);
    while !path.exists() && env.clock.instant() < until {
        env.clock.sleep(POLL_INTERVAL).await;
    }
}
