//! Makes worker threads that the kernel has scheduled on the same core yield to each other.
//!
//! When no core is free, the kernel may queue a worker thread that wakes behind another worker thread. The running thread
//! finds new work on every poll and keeps the core for milliseconds, while all clients of the queued thread wait.
//!
//! On two cores at half load, yielding lowers the 99th percentile by a quarter and raises the median by up to a third. If another
//! program saturates one of the cores, it raises the 99th percentile by a quarter instead. Pinning the threads to cores would
//! raise it by half in that case.

use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use swarm_env::{Clock, Instant};

/// How long a thread runs without being idle before it yields.
const TIME_SLICE: Duration = Duration::from_micros(600);
/// A thread that is parked for longer than this counts as having been idle.
const IDLE_THRESHOLD: Duration = Duration::from_micros(100);
/// How long a thread is assumed to stay on the core where it last ran.
const CORE_OBSERVATION_TTL: Duration = Duration::from_millis(20);

/// Tracks on which core and for how long each worker thread has been running.
#[derive(Debug)]
pub(super) struct CpuYieldTracker(Vec<CachePaddedWorkerState>);

/// A worker thread's run state, aligned to its own cache line to avoid false sharing. Other threads rarely read it.
#[derive(Debug, Default)]
#[repr(align(64))]
struct CachePaddedWorkerState(Mutex<WorkerRunState>);

#[derive(Debug, Default)]
struct WorkerRunState {
    /// The time at which the worker thread last ran out of work. The `core` field holds the CPU core that it ran on then.
    parked_at: Instant,
    core: Option<usize>,
    /// The time at which the thread last stopped being idle.
    running_since: Instant,
}

impl CpuYieldTracker {
    pub(super) fn new(threads: usize) -> Self {
        Self((0..threads).map(|_| CachePaddedWorkerState::default()).collect())
    }

    fn run_state(&self, thread: usize) -> MutexGuard<'_, WorkerRunState> {
        self.0[thread].0.lock()
    }

    /// Called when a thread has no ready work, before it polls for more. Yields the core if its time slice is used up.
    pub(super) fn on_park(&self, thread: usize, clock: &dyn Clock) {
        if self.should_yield(thread, nix::sched::sched_getcpu().ok(), clock.instant()) {
            std::thread::yield_now();
            self.run_state(thread).running_since = clock.instant();
        }
    }

    /// Called when a thread has found more work.
    pub(super) fn on_unpark(&self, thread: usize, now: Instant) {
        let mut own = self.run_state(thread);
        if now.since(own.parked_at) > IDLE_THRESHOLD {
            own.running_since = now;
        }
    }

    /// Whether a thread has used up its time slice on a core that it shares with another worker.
    fn should_yield(&self, thread: usize, core: Option<usize>, now: Instant) -> bool {
        let mut own = self.run_state(thread);
        (own.parked_at, own.core) = (now, core);
        if core.is_none() || now.since(own.running_since) < TIME_SLICE {
            return false;
        }
        own.running_since = now;
        drop(own);
        // A thread that holds its lock may have just been preempted, so it is skipped instead of waited for.
        let others = self.0.iter().enumerate().filter(|(other, _)| *other != thread);
        let mut others = others.filter_map(|(_, it)| it.0.try_lock());
        others.any(|it| it.core == core && now.since(it.parked_at) < CORE_OBSERVATION_TTL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thread_yields_after_a_full_time_slice_only_on_a_shared_core() {
        let turns = CpuYieldTracker::new(2);
        let at = |micros: u64| Instant(Duration::from_micros(micros));
        let works = |core: usize, from: u64, until: u64| {
            turns.on_unpark(0, at(from));
            turns.should_yield(0, Some(core), at(until))
        };
        assert!(!works(7, 1_000, 2_000), "it is alone");
        turns.should_yield(1, Some(7), at(2_500));
        assert!(!works(7, 3_000, 3_400));
        assert!(works(7, 3_410, 3_800), "it found more at once");
        assert!(!works(7, 3_810, 4_200), "the next turn has begun");
        assert!(!works(7, 4_400, 4_800), "it has slept");
        assert!(!works(3, 5_000, 6_000), "it is on another core");
        assert!(!works(7, 30_000, 31_000), "the other one has nothing to do");
    }
}
