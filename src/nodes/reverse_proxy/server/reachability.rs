//! Tells a task that is slow to respond from one whose packets are dropped. A request on a pooled connection would wait for
//! either until its timeout, but only the slow task's kernel responds to a new connection.
//!
//! A request for such a task goes to another one after 2 s, or after 3 s if it was sent on a pooled connection and may be
//! repeated.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use swarm_env::Instant;
use tokio::sync::Mutex;

use super::connect::{self, ConnectionPool};
use super::pools::Backend;
use super::state::PoolName;
use super::worker::WorkerThreadState;

/// How long a request waits for its response before its task is probed.
pub(super) const PROBE_DELAY: Duration = Duration::from_secs(1);

/// The last probe of a task. The mutex is Tokio's, because requests wait on it for a running probe and share its result.
#[derive(Debug, Default)]
pub(super) struct LastProbe(Mutex<ProbeResult>);

#[derive(Debug, Default)]
struct ProbeResult {
    ended_at: Instant,
    has_timed_out: bool,
}

/// A request that was sent on a pooled connection, which may have been opened before its task became unreachable.
#[derive(Clone, Copy, Debug)]
pub(super) struct PooledRequest<'a> {
    pub(super) backend: &'a Arc<Backend>,
    pub(super) pool: PoolName<'a>,
    pub(super) may_retry: bool,
}

impl PooledRequest<'_> {
    /// Whether the request is to be given up and sent to another task. One that cannot be retried goes on waiting, since
    /// the task may become reachable again.
    pub(super) async fn should_retry(self, worker: &WorkerThreadState, sent_at: Instant) -> bool {
        let has_alternative = (worker.shared.snapshot.load().pool(self.pool))
            .is_some_and(|it| it.has_alternative_to(self.backend, sent_at));
        has_alternative
            && is_unreachable(worker, self.backend, sent_at).await
            && self.may_retry
            && worker.try_withdraw_retry()
    }
}

/// Whether a task has sent neither a response nor a TCP handshake since a time. If so, its connections are not used again.
async fn is_unreachable(worker: &WorkerThreadState, backend: &Backend, since: Instant) -> bool {
    let mut last = backend.last_probe.0.lock().await;
    if last.ended_at <= since && !backend.has_responded_after(since) {
        let opened = connect::open_socket(worker, backend.addr).await;
        let has_timed_out = opened.is_err_and(|it| it.kind() == io::ErrorKind::TimedOut);
        *last = ProbeResult { ended_at: worker.clock.instant(), has_timed_out };
    }
    let is_unreachable = last.has_timed_out && !backend.has_responded_after(since);
    if is_unreachable {
        backend.connection_pools.iter().for_each(ConnectionPool::close);
    }
    is_unreachable
}
