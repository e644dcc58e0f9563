//! The sockets through which containers access the API. The daemon opens one once this node has a task that needs it, and the
//! engine refuses a mount whose source does not exist yet.

use std::path::PathBuf;
use std::time::Duration;

use swarm_domain::{AssignmentSet, ServiceSpec};
use swarm_env::Env;
use swarm_runtime::{ContainerCreationInput, spec};
use tokio::net::UnixStream;

use super::TaskRunnerContext;

/// How long the agent waits for an API socket before it creates a container that mounts it.
const SOCKET_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between checks whether an API socket accepts connections yet.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Returns the node's socket, if a task with this spec gets it in place of the engine's.
pub(super) fn node_socket(context: &TaskRunnerContext, spec: &ServiceSpec) -> Option<PathBuf> {
    let is_set = context.channels.assignments.set.borrow().peer(context.node)?.mounts_node_socket;
    (is_set && spec.accepts_node_socket()).then(|| context.node_socket.clone())
}

/// Waits until this node knows what a mount of the engine's socket gets. A new node's first task may arrive earlier.
pub(super) async fn await_socket_setting(context: &TaskRunnerContext, spec: &ServiceSpec) {
    if spec.accepts_node_socket() {
        let mut sets = context.channels.assignments.set.subscribe();
        let known = sets.wait_for(|set| AssignmentSet::peer(set, context.node).is_some());
        drop(context.env.clock.timeout(SOCKET_TIMEOUT, known).await);
    }
}

/// Waits until the task's API socket, if it has one, accepts connections. Its file may be left from before a reboot.
pub(super) async fn await_socket(env: &Env, plan: &ContainerCreationInput) {
    let Some(path) = spec::api_socket(plan) else { return };
    let until = env.clock.instant().after(SOCKET_TIMEOUT);
    while UnixStream::connect(&path).await.is_err() && env.clock.instant() < until {
        env.clock.sleep(POLL_INTERVAL).await;
    }
}
