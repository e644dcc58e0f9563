//! Clocks: wall-clock time for display, monotonic time for timeouts and intervals.

use std::fmt::Debug;
use std::future::Future;
use std::pin::Pin;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use swarm_domain::Timestamp;

/// Monotonic time since the origin of a clock, which is normally the start of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct Instant(pub Duration);

impl Instant {
    /// The time that passed since `earlier`; zero if `earlier` is later.
    pub const fn since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }

    /// The instant `duration` later.
    #[must_use]
    pub const fn after(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(duration))
    }
}

/// The source of time.
pub trait Clock: Send + Sync + Debug {
    /// Wall-clock time, which may jump; only for display and for certificates.
    fn now(&self) -> Timestamp;

    /// Monotonic time, which never jumps.
    fn instant(&self) -> Instant;

    /// Completes after a duration. Cancel-safe.
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>>;

    /// Returns how long to sleep until periodic work is due again, for an interval of roughly `about`. Timers are aligned
    /// so that they wake the machine together, which makes the result too inexact for timeouts.
    fn aligned_interval(&self, about: Duration) -> Duration {
        about
    }
}

impl dyn Clock {
    /// Completes when periodic work is due again: see [`Clock::aligned_interval`]. Cancel-safe.
    pub fn tick(&self, about: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        self.sleep(self.aligned_interval(about))
    }

    /// Runs a future for at most a duration. Fails with `Elapsed` when it did not complete in time; the future is dropped then.
    pub async fn timeout<F: Future>(
        &self,
        limit: Duration,
        future: F,
    ) -> Result<F::Output, Elapsed> {
        tokio::select! {
            biased;
            output = future => Ok(output),
            () = self.sleep(limit) => Err(Elapsed),
        }
    }
}

/// The error for a future that timed out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("deadline passed")]
pub struct Elapsed;

/// The machine's clocks.
#[derive(Debug)]
pub struct SystemClock {
    started: tokio::time::Instant,
}

impl SystemClock {
    /// Starts counting monotonic time now.
    pub fn new() -> Self {
        Self { started: tokio::time::Instant::now() }
    }
}

impl Default for SystemClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for SystemClock {
    fn now(&self) -> Timestamp {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Timestamp(u64::try_from(since.as_nanos()).unwrap_or(u64::MAX))
    }

    fn instant(&self) -> Instant {
        Instant(self.started.elapsed())
    }

    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(tokio::time::sleep(duration))
    }

    fn aligned_interval(&self, about: Duration) -> Duration {
        let now = self.started.elapsed();
        let until = |now: u64, about: u64| {
            let turn = if about < COARSE_THRESHOLD_MILLIS {
                TIMER_WHEEL_MILLIS
            } else {
                TIMER_WHEEL_MILLIS * 8
            };
            let step = ((about + turn / 2) / turn).max(1) * turn;
            // An async task that woke a little early has already run for this tick.
            ((now + TIMER_WHEEL_MILLIS / 8) / step + 1) * step
        };
        let millis = |it: Duration| u64::try_from(it.as_millis()).unwrap_or(u64::MAX / 4);
        let next = Duration::from_millis(until(millis(now), millis(about)));
        // Tokio rounds up to the next millisecond.
        next.saturating_sub(now).saturating_sub(Duration::from_micros(500))
    }
}

/// The duration in milliseconds of one rotation of the finest level of Tokio's timer wheel. A timer that expires exactly
/// at the end of a rotation costs one thread wakeup. Any other timer costs an additional wakeup at the start of its
/// rotation.
const TIMER_WHEEL_MILLIS: u64 = 64;
/// The threshold in milliseconds from which the intervals of periodic timers are rounded to coarser steps, so that the
/// timers fire together.
const COARSE_THRESHOLD_MILLIS: u64 = 400;
