//! The two ways in which the proxy process ends. After a handover to a newer process (SIGUSR1) it finishes its requests and
//! WebSockets, however long they take. After a stop (SIGTERM) they have [`STOP_TIMEOUT`].

use std::io;
use std::sync::Arc;
use std::time::Duration;

use swarm_env::Clock;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use super::worker::CrossThreadProxyState;

/// How long requests in flight may take to finish after SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a draining proxy process keeps using its routing configuration. The limit is needed because the configuration
/// is no longer updated, and the IP address of a task that has ended is reassigned to another task after a minute.
const STALE_CONFIG_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, Default)]
pub(super) struct GracefulShutdownState {
    /// Cancelled when the process must accept no more connections.
    pub(super) started: CancellationToken,
    /// Cancelled when the process must end within [`STOP_TIMEOUT`].
    stopping: CancellationToken,
}

impl GracefulShutdownState {
    /// Starts a graceful shutdown without a time limit, because a newer proxy process takes over (SIGUSR1).
    pub(super) fn hand_over(&self) {
        self.started.cancel();
    }

    /// Starts a graceful shutdown with a time limit (SIGTERM). If the process is already draining for a newer one, adds
    /// the time limit.
    pub(super) fn stop(&self) {
        self.started.cancel();
        self.stopping.cancel();
    }

    /// Applies the signals that the process receives. Returns only if their handlers cannot be installed.
    pub(super) async fn listen_for_signals(&self) -> io::Result<()> {
        let mut handover = signal(SignalKind::user_defined1())?;
        let mut terminate = signal(SignalKind::terminate())?;
        loop {
            tokio::select! {
                _ = handover.recv() => self.hand_over(),
                _ = terminate.recv() => self.stop(),
            }
        }
    }

    /// Discards the routing configuration once it has become stale during a shutdown. Completes when the process must
    /// exit even though requests are still in flight.
    pub(super) async fn enforce_timeouts(&self, shared: &CrossThreadProxyState, clock: &dyn Clock) {
        let discard_config = async {
            self.started.cancelled().await;
            clock.sleep(STALE_CONFIG_TIMEOUT).await;
            shared.snapshot.store(Arc::default());
            shared.changed.send_replace(());
        };
        let stop = async {
            self.stopping.cancelled().await;
            clock.sleep(STOP_TIMEOUT).await;
        };
        tokio::join!(discard_config, stop);
    }
}
