//! Detects that this host's engine is in Docker's own swarm mode, which a command at the engine's socket can cause at any time.

use swarm_domain::NodeId;
use swarm_runtime::SwarmMode;

use super::alarm_reports::POLL_INTERVAL;
use super::membership::NodeHandle;

/// The file below the engine's root directory that exists while the engine is in a swarm.
const STATE_FILE: &str = "swarm/docker-state.json";
/// The number of checks after which the engine is asked without a sign of a change. That request starts several processes.
const CHECKS_PER_REQUEST: u64 = 100;

/// Keeps the input of the alarm `engine-swarm-mode` current, for as long as the daemon runs.
pub async fn watch(node: NodeHandle) {
    let inner = &node.inner;
    let engine = node.engine(NodeId::default(), &inner.scope);
    let (mut state_file, mut is_active) = (None, false);
    for check in (0..CHECKS_PER_REQUEST).cycle() {
        if state_file.is_none() {
            let directories = engine.data_directories().await.unwrap_or_default();
            state_file = directories.first().map(|(_, root)| root.join(STATE_FILE));
        }
        let file = state_file.clone();
        let has_state = inner.scope.blocking(move || file.is_some_and(|it| it.exists())).await;
        if has_state != Some(is_active) || check == 0 {
            is_active = engine.swarm_mode().await.map_or(is_active, |it| it == SwarmMode::Active);
        }
        // Nothing waits for this value, so the watchers of `parts` are not woken.
        inner.parts.send_if_modified(|parts| {
            parts.is_engine_in_swarm_mode = is_active;
            false
        });
        inner.env.clock.tick(POLL_INTERVAL).await;
    }
}
