//! The state that all worker threads share, and the state of each worker thread.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use swarm_env::{AsyncTaskScope, Clock};
use tokio::sync::{mpsc, watch};
use tokio_rustls::rustls::ClientConfig;
use tokio_util::sync::CancellationToken;

use super::certificates::CertificateResolver;
use super::metrics::RouteMetrics;
use super::pools::mix_bits;
use super::state::ConfigSnapshot;
use crate::protocol::ProxyReport;

/// The tokens that a retry takes from the retry budget. Each request deposits one token, so retries cannot amplify an
/// overload.
const RETRY_COST: i64 = 5;
const MAX_RETRY_BUDGET: i64 = 500;
/// How long the reverse proxy makes a client wait while the node, after a reboot, waits for a manager to resend the TLS
/// certificates.
const CERTIFICATE_WAIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The state that all worker threads share.
#[derive(Debug)]
pub(super) struct CrossThreadProxyState {
    /// The current configuration from the agent.
    pub(super) snapshot: ArcSwap<ConfigSnapshot>,
    /// Signalled when the configuration or a task's health changes.
    pub(super) changed: watch::Sender<()>,
    /// The certificates for TLS handshakes with clients.
    pub(super) certificates: Arc<CertificateResolver>,
    /// The node's host name, for `X-Forwarded-Server`.
    pub(super) hostname: Option<http::HeaderValue>,
    pub(super) unrouted_metrics: Arc<RouteMetrics>,
    /// The TLS configuration for connections to tasks.
    pub(super) backend_tls_config: Arc<ClientConfig>,
    pub(super) reports: mpsc::Sender<ProxyReport>,
    /// The number of reports that were dropped because the queue was full.
    pub(super) dropped_reports: AtomicUsize,
    /// Cancelled when the process starts to shut down.
    pub(super) shutdown: CancellationToken,
}

impl CrossThreadProxyState {
    /// Queues a report for the agent, or drops it if the queue is full.
    pub(super) fn try_report(&self, report: ProxyReport) {
        if self.reports.try_send(report).is_err() {
            self.dropped_reports.fetch_add(1, Ordering::Relaxed);
        }
    }
}

#[derive(Debug)]
pub(super) struct WorkerThreadState {
    pub(super) shared: Arc<CrossThreadProxyState>,
    pub(super) clock: Arc<dyn Clock>,
    /// The index of the worker thread.
    pub(super) thread: usize,
    /// Owns the thread's async tasks, except those of connections and requests: see [`spawn`].
    pub(super) scope: AsyncTaskScope,
    pub(super) random_state: AtomicU64,
    pub(super) retry_budget: AtomicI64,
}

impl WorkerThreadState {
    /// Runs an I/O operation with a timeout.
    pub(super) async fn with_timeout<T>(
        &self,
        limit: Duration,
        work: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        self.clock
            .timeout(limit, work)
            .await
            .map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
    }

    /// Waits while the node's certificates are pending, and fails if they do not arrive in time.
    pub(super) async fn wait_for_certificates(&self) -> io::Result<()> {
        let are_pending = || self.shared.certificates.are_pending();
        if !are_pending() {
            return Ok(());
        }
        // Boxed to keep the future small: certificates are pending only after a reboot.
        Box::pin(self.with_timeout(CERTIFICATE_WAIT_TIMEOUT, async {
            let mut changes = self.shared.changed.subscribe();
            while are_pending() {
                changes.changed().await.map_err(io::Error::other)?;
            }
            Ok(())
        }))
        .await
    }

    /// Returns a pseudo-random number that is good enough for load balancing.
    pub(super) fn next_random(&self) -> u64 {
        mix_bits(self.random_state.fetch_add(0x9e37_79b9_7f4a_7c15, Ordering::Relaxed))
    }

    /// Adds one token to the retry budget; called for each request.
    pub(super) fn deposit_retry_token(&self) {
        if self.retry_budget.load(Ordering::Relaxed) < MAX_RETRY_BUDGET {
            self.retry_budget.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Takes the cost of one retry from the retry budget. Returns whether the retry is allowed.
    pub(super) fn try_withdraw_retry(&self) -> bool {
        let has_budget = self.retry_budget.load(Ordering::Relaxed) >= RETRY_COST;
        if has_budget {
            self.retry_budget.fetch_sub(RETRY_COST, Ordering::Relaxed);
        }
        has_budget
    }
}

/// Spawns the async task of a connection or a request. It ends by itself or with its thread's runtime.
#[expect(
    clippy::disallowed_methods,
    reason = "a scope would poll for cancellation on every wakeup of the task"
)]
pub(super) fn spawn(future: impl Future<Output = ()> + Send + 'static) {
    tokio::spawn(future);
}

/// The executor on which hyper spawns the async tasks of a connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct WorkerExecutor;

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for WorkerExecutor {
    fn execute(&self, future: F) {
        spawn(future);
    }
}
