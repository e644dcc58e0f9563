//! The two ways in which the proxy process ends. After a handover to a newer process (SIGUSR1) it finishes its requests and
//! WebSockets, however long they take. After a stop (SIGTERM) they have [`STOP_TIMEOUT`].

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use super::worker::SharedState;
use crate::env::Clock;

/// How long requests in flight may take after a stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the configuration stays in use after the shutdown has started. It is no longer updated, and the address of a
/// task that has ended is given to another task after a minute.
const STALE_CONFIG_TIMEOUT: Duration = Duration::from_secs(30);

/// The state of the process's shutdown.
#[derive(Clone, Debug, Default)]
pub(super) struct Shutdown {
    /// Cancelled when the process must accept no more connections.
    pub(super) started: CancellationToken,
    /// Cancelled when the process must end within [`STOP_TIMEOUT`].
    stopping: CancellationToken,
}

impl Shutdown {
    /// Starts a shutdown without a time limit.
    pub(super) fn hand_over(&self) {
        self.started.cancel();
    }

    /// Starts a shutdown with a time limit, or sets that limit after a handover.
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

    /// Discards the configuration when it has become stale, and completes when the process must end despite its requests.
    pub(super) async fn enforce_timeouts(&self, shared: &SharedState, clock: &dyn Clock) {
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
