//! What the threads share, and what each of them has for itself.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::sync::{mpsc, watch};
use tokio_rustls::rustls::ClientConfig;
use tokio_util::sync::CancellationToken;

use super::certificates::CertificateShelf;
use super::keeper::Known;
use super::pools::scatter;
use super::usage::Book;
use crate::env::{Clock, Scope};
use crate::front::feed::FrontReport;

/// Requests sent a second time are paid with this many others, so that an overload does not feed itself.
const RESEND_PRICE: i64 = 5;
/// The most that can be saved for them.
const RESEND_SAVINGS: i64 = 500;

/// What all threads share.
#[derive(Debug)]
pub(super) struct Hall {
    /// What the agent has told.
    pub(super) known: ArcSwap<Known>,
    /// Told when that changes.
    pub(super) changed: watch::Sender<()>,
    /// The certificates, for every greeting by TLS.
    pub(super) certificates: Arc<CertificateShelf>,
    /// Where requests are counted that no route takes.
    pub(super) elsewhere: Arc<Book>,
    /// How tasks are spoken to by TLS.
    pub(super) to_tasks: Arc<ClientConfig>,
    /// To the agent.
    pub(super) reports: mpsc::Sender<FrontReport>,
    /// Reports that found no room.
    pub(super) lost: AtomicUsize,
    /// Set when the process is to end.
    pub(super) leaving: CancellationToken,
}

impl Hall {
    /// Tells the agent something that may get lost when too much happens.
    pub(super) fn tell(&self, report: FrontReport) {
        if self.reports.try_send(report).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// What a thread that serves visitors has.
#[derive(Debug)]
pub(super) struct Desk {
    pub(super) hall: Arc<Hall>,
    pub(super) clock: Arc<dyn Clock>,
    /// The thread's number.
    pub(super) thread: usize,
    /// Owns the thread's routines, but for those of connections and requests: see [`start`].
    pub(super) scope: Scope,
    /// The last random number.
    pub(super) chance: AtomicU64,
    /// What requests have saved for sending one again.
    pub(super) savings: AtomicI64,
}

impl Desk {
    /// Does something that may fail, and may take so long at most.
    pub(super) async fn within<T>(
        &self,
        limit: Duration,
        work: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        self.clock
            .timeout(limit, work)
            .await
            .map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
    }

    /// A random number, good enough to spread requests.
    pub(super) fn chance(&self) -> u64 {
        scatter(self.chance.fetch_add(0x9e37_79b9_7f4a_7c15, Ordering::Relaxed))
    }

    /// Notes a request, which helps to pay for one that is sent again.
    pub(super) fn save(&self) {
        if self.savings.load(Ordering::Relaxed) < RESEND_SAVINGS {
            self.savings.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Whether a request may be sent again.
    pub(super) fn pay_resend(&self) -> bool {
        let is_rich = self.savings.load(Ordering::Relaxed) >= RESEND_PRICE;
        if is_rich {
            self.savings.fetch_sub(RESEND_PRICE, Ordering::Relaxed);
        }
        is_rich
    }
}

/// Starts the routine of a connection or a request. It ends by itself or with its thread's runtime.
#[expect(
    clippy::disallowed_methods,
    reason = "a scope would look for its end whenever the routine wakes"
)]
pub(super) fn start(routine: impl Future<Output = ()> + Send + 'static) {
    tokio::spawn(routine);
}

/// Runs what a connection starts beside itself.
#[derive(Clone, Copy, Debug)]
pub(super) struct Routines;

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Routines {
    fn execute(&self, routine: F) {
        start(routine);
    }
}
