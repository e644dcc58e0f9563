//! Keeps the start and the stop of the daemon from the clients of its local sockets.
//!
//! A request waits while the node is starting, so that no program concludes that it is not on a manager. A stopping daemon
//! finishes the changes in flight, and then disconnects the relays before any of its parts can report the stop to them.

use std::sync::Arc;
use std::time::Duration;

use axum::response::{IntoResponse as _, Response};
use http::{HeaderValue, request};
use swarm_domain::node::Reachability;
use swarm_env::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::access::RequestSource;
use crate::ApiDependencies;
use crate::error::Error;
use crate::node_control::LocalNodeState;
use crate::protocol::extract::is_own_client;
use crate::protocol::relay::NOT_HANDLED;
use crate::protocol::version::split_prefix;

/// For how long after the daemon's start requests wait for the node to read its state.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// For how long after the daemon's start the requests of containers wait for a leader, and for the agents.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The time for the last responses to reach other nodes.
const FLUSH_DELAY: Duration = Duration::from_millis(100);

/// Whether the daemon is starting, serving or stopping. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct ServerLifecycle {
    deps: Arc<ApiDependencies>,
    started: Instant,
    /// The changes in flight. The tracker is closed once the daemon is stopping.
    changes: TaskTracker,
    drained: CancellationToken,
}

const fn is_container(source: &RequestSource) -> bool {
    matches!(source, RequestSource::NodeSocket { .. } | RequestSource::Container { .. })
}

impl ServerLifecycle {
    pub(crate) fn new(deps: Arc<ApiDependencies>) -> Self {
        let started = deps.env.clock.instant();
        Self { deps, started, changes: TaskTracker::new(), drained: CancellationToken::new() }
    }

    /// Waits until a request can be handled. For a change, returns a token that delays the daemon's stop.
    pub(crate) async fn admit(
        &self,
        request: &request::Parts,
    ) -> Result<Option<TaskTrackerToken>, Response> {
        let (source, path) = (request.extensions.get::<RequestSource>(), request.uri.path());
        let of_container = source.is_some_and(is_container);
        if !of_container && !matches!(source, Some(RequestSource::Socket { .. })) {
            return Ok(None);
        }
        // `swarm status` and health checks must be able to report the start.
        if of_container || split_prefix(path).is_some() && !is_own_client(&request.headers) {
            let has_started =
                || self.deps.control.state().participation != LocalNodeState::Starting;
            self.wait_until(START_TIMEOUT, has_started).await;
        }
        if of_container {
            self.wait_for_leader().await;
            if path.ends_with("/logs") {
                self.wait_until(CLUSTER_TIMEOUT, || self.are_agents_connected()).await;
            }
        }
        let token = (!request.method.is_safe()).then(|| self.changes.token());
        if self.changes.is_closed() && (of_container || token.is_some()) {
            let error = Error::unavailable(
                "the daemon is stopping and has changed nothing: try again in a moment",
            );
            return Err(([(NOT_HANDLED, HeaderValue::from_static("1"))], error).into_response());
        }
        Ok(token)
    }

    /// Returns what is left of a time that counts from the daemon's start.
    fn remaining(&self, timeout: Duration) -> Option<Duration> {
        timeout.checked_sub(self.deps.env.clock.instant().since(self.started))
    }

    async fn wait_until(&self, timeout: Duration, is_ready: impl Fn() -> bool) {
        while self.remaining(timeout).is_some() && !is_ready() {
            self.deps.env.clock.sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until this manager's state is current.
    async fn wait_for_leader(&self) {
        let Some(store) = self.deps.store.borrow().clone() else { return };
        while let Some(left) = self.remaining(CLUSTER_TIMEOUT)
            && store.read_index(left).await.is_err()
        {
            self.deps.env.clock.sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether the agents that depend on this daemon are back: its own, and on the only manager those of all nodes.
    fn are_agents_connected(&self) -> bool {
        let view = self.deps.store.borrow().as_ref().map(swarm_raft::Store::view);
        let Some((view, dispatcher)) = view.zip(self.deps.dispatcher.borrow().clone()) else {
            return true;
        };
        if view.nodes.values().filter(|it| it.manager.is_some()).count() > 1 {
            return self.deps.control.diagnostics().local.is_connected != Some(false);
        }
        let connected = dispatcher.tunnels().connected();
        let mut reachable =
            view.nodes.values().filter(|it| it.status.reachability == Reachability::Reachable);
        reachable.all(|it| connected.contains(&it.id))
    }

    /// Returns the token that ends a new connection. One that arrives after the drain stays open for its refusal.
    pub(crate) fn disconnection(&self, source: &RequestSource) -> CancellationToken {
        let is_ended = is_container(source) && !self.drained.is_cancelled();
        if is_ended { self.drained.clone() } else { CancellationToken::new() }
    }

    /// Refuses further changes, waits for those in flight, and closes the connections of containers.
    pub(crate) async fn drain(&self, timeout: Duration) {
        let clock = &self.deps.env.clock;
        self.changes.close();
        if clock.timeout(timeout, self.changes.wait()).await.is_err() {
            tracing::warn!(
                requests = self.changes.len(),
                "stopping although requests are unfinished"
            );
        }
        clock.sleep(FLUSH_DELAY).await;
        self.drained.cancel();
    }
}
