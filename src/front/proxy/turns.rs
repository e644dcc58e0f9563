//! Lets threads that the kernel has put on the same core take turns.
//!
//! Where no core is free, a thread that wakes may be queued behind another one of ours. That one finds new work each time it
//! looks, and keeps the core for milliseconds, in which all visitors of the first one wait.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::env::{Clock, Instant};

/// How long a thread works without a rest before it gives way.
const TURN: Duration = Duration::from_micros(600);
/// A look for work that takes longer was a rest.
const REST: Duration = Duration::from_micros(100);
/// How long a thread counts as being on the core where it was last seen.
const PRESENCE: Duration = Duration::from_millis(20);

/// Where and since when each thread works.
#[derive(Debug)]
pub(super) struct CoreTurns(Vec<ThreadStint>);

/// On a cache line of its own: other threads hardly ever look.
#[derive(Debug, Default)]
#[repr(align(64))]
struct ThreadStint(Mutex<Stint>);

#[derive(Debug, Default)]
struct Stint {
    /// When it last ran out of work, and on which core.
    seen: Instant,
    core: Option<usize>,
    /// The end of its last rest.
    since: Instant,
}

impl CoreTurns {
    pub(super) fn new(threads: usize) -> Self {
        Self((0..threads).map(|_| ThreadStint::default()).collect())
    }

    fn stint(&self, thread: usize) -> MutexGuard<'_, Stint> {
        self.0[thread].0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Called by a thread that has done all that it knows of, before it looks for more.
    pub(super) fn give_way(&self, thread: usize, clock: &dyn Clock) {
        if self.is_over(thread, nix::sched::sched_getcpu().ok(), clock.instant()) {
            std::thread::yield_now();
            self.stint(thread).since = clock.instant();
        }
    }

    /// Called by a thread that has found more work.
    pub(super) fn resume(&self, thread: usize, now: Instant) {
        let mut own = self.stint(thread);
        if now.since(own.seen) > REST {
            own.since = now;
        }
    }

    /// Whether a thread has had its turn on a core that another one is on, too.
    fn is_over(&self, thread: usize, core: Option<usize>, now: Instant) -> bool {
        let mut own = self.stint(thread);
        (own.seen, own.core) = (now, core);
        if core.is_none() || now.since(own.since) < TURN {
            return false;
        }
        own.since = now;
        drop(own);
        // One that holds its lock may have lost the core just then, and is not waited for.
        let others = self.0.iter().enumerate().filter(|(other, _)| *other != thread);
        let mut others = others.filter_map(|(_, it)| it.0.try_lock().ok());
        others.any(|it| it.core == core && now.since(it.seen) < PRESENCE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_gives_way_after_a_turn_without_rest_and_only_to_one_of_ours() {
        let turns = CoreTurns::new(2);
        let at = |micros: u64| Instant(Duration::from_micros(micros));
        let works = |core: usize, from: u64, until: u64| {
            turns.resume(0, at(from));
            turns.is_over(0, Some(core), at(until))
        };
        assert!(!works(7, 1_000, 2_000), "it is alone");
        turns.is_over(1, Some(7), at(2_500));
        assert!(!works(7, 3_000, 3_400));
        assert!(works(7, 3_410, 3_800), "it found more at once");
        assert!(!works(7, 3_810, 4_200), "the next turn has begun");
        assert!(!works(7, 4_400, 4_800), "it has slept");
        assert!(!works(3, 5_000, 6_000), "it is on another core");
        assert!(!works(7, 30_000, 31_000), "the other one has nothing to do");
    }
}
