//! The timestamps of log entries (docs/contributing/decisions.md#cluster-time).

use std::time::Duration;

use swarm_domain::Timestamp;
use swarm_env::{Env, Instant};
use swarm_state::State;
use swarm_state::clock::MAX_PLAUSIBLE_OUTAGE;

/// The largest jump of the wall clock that is accepted immediately when Raft log entries are timestamped.
const MAX_CLOCK_STEP: Duration = Duration::from_secs(1);
/// How long the wall clock must run steadily after a large jump before it is used again to timestamp Raft log entries.
/// The jump may be correct, for example if the machine was suspended or its time synchronisation started late.
const CLOCK_STABILIZATION_DELAY: Duration = Duration::from_secs(600);
/// The same after a jump by more than [`MAX_PLAUSIBLE_OUTAGE`]. The control loop follows it sooner if other nodes confirm it.
const UNCONFIRMED_DATE_DELAY: Duration = Duration::from_secs(24 * 3600);

/// The clock with which a leader timestamps Raft log entries; its time is called cluster time. It never stands still,
/// and only a new one goes back. It follows a forward jump of the wall clock only after the wall clock has run steadily for a
/// while.
#[derive(Debug, Default)]
pub(crate) struct LogEntryTimestampClock {
    term: u64,
    wall: Timestamp,
    at: Instant,
    /// The readings of the wall clock and the monotonic clock when the last jump of the wall clock was detected; `None`
    /// once log entry timestamps follow the wall clock again.
    stepped: Option<(Timestamp, Instant)>,
    pub(crate) is_alarmed: bool,
}

impl LogEntryTimestampClock {
    /// Starts the clock for a term, unless it runs in that term already.
    pub(crate) fn enter_term(&mut self, env: &Env, term: u64, state: impl FnOnce() -> State) {
        if self.term != term {
            let wall = state().time_of_new_term(env.clock.now());
            *self = Self { term, wall, at: env.clock.instant(), ..Self::default() };
        }
    }

    /// Returns the timestamp for the next Raft log entry. It is never earlier than the argument `applied`, which is the
    /// timestamp of the newest applied entry or the time at which the leader computed the proposed changes.
    pub(crate) fn stamp(&mut self, env: &Env, applied: Timestamp) -> Timestamp {
        let (wall, at) = (env.clock.now(), env.clock.instant());
        let step = |(was, then): (Timestamp, Instant)| {
            let expected = was.after(at.since(then));
            wall.since(expected).max(expected.since(wall))
        };
        let passed = self.wall.after(at.since(self.at)).max(applied);
        let found = step((self.wall, self.at)).min(step((passed, at)));
        let is_plausible = wall.since(passed) <= MAX_PLAUSIBLE_OUTAGE;
        let delay = if is_plausible { CLOCK_STABILIZATION_DELAY } else { UNCONFIRMED_DATE_DELAY };
        let is_even = self.stepped.is_some_and(|was| step(was) <= MAX_CLOCK_STEP);
        let is_steady = is_even && self.stepped.is_some_and(|(_, since)| at.since(since) >= delay);
        // Following a clock that was set back would make cluster time stand still. The control loop
        // sets it back instead.
        if found <= MAX_CLOCK_STEP || is_steady && wall >= passed {
            self.stepped = None;
            if std::mem::take(&mut self.is_alarmed) {
                tracing::info!("the clock of this machine agrees with cluster time again");
            }
            // The wall clock is compared with its own last reading, so that small steps back do not
            // add up.
            (self.wall, self.at) = (wall, at);
            return wall.max(applied);
        }
        let was_alarmed = std::mem::replace(&mut self.is_alarmed, !is_steady);
        if self.is_alarmed && !was_alarmed {
            tracing::error!(
                step = ?found,
                "the clock of this machine was set; cluster time ignores the jump. Check its \
                 time synchronisation"
            );
        }
        if !is_even {
            self.stepped = Some((wall, at));
        }
        (self.wall, self.at) = (passed, at);
        passed
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use std::fmt::Debug;
    use std::future::Future;
    use std::pin::Pin;
    use std::sync::Arc;

    use swarm_env::Clock;

    use super::*;

    #[derive(Debug, Default)]
    struct ManualClock {
        seconds: Mutex<(u64, u64)>,
    }

    impl Clock for ManualClock {
        fn now(&self) -> Timestamp {
            Timestamp(self.seconds.lock().0 * 1_000_000_000)
        }

        fn instant(&self) -> Instant {
            Instant(Duration::from_secs(self.seconds.lock().1))
        }

        fn sleep(&self, _: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
            Box::pin(std::future::pending())
        }
    }

    #[test]
    fn wall_clock_steps_are_ignored() {
        let dials = Arc::new(ManualClock::default());
        let env = Env { clock: Arc::clone(&dials) as Arc<dyn Clock>, ..Env::system() };
        let mut stamps = LogEntryTimestampClock::default();
        let mut seconds = |wall, monotonic, term, applied: u64| {
            *dials.seconds.lock() = (wall, monotonic);
            let applied = Timestamp(applied * 1_000_000_000);
            stamps.enter_term(&env, term, || State::restore(Default::default(), applied, []));
            stamps.stamp(&env, applied).0 / 1_000_000_000
        };
        assert_eq!(seconds(100, 0, 1, 0), 100);
        assert_eq!(seconds(105, 5, 1, 100), 105);
        assert_eq!(seconds(9_999, 6, 1, 105), 106, "a step ahead");
        assert_eq!(seconds(50, 8, 1, 106), 108, "a step back");
        assert_eq!(seconds(109, 9, 1, 108), 109, "the clock was put right");
        assert_eq!(seconds(50, 9, 2, 109), 109, "the next leader's clock is behind");
        assert_eq!(seconds(60, 19, 2, 109), 119);
    }

    #[test]
    fn steady_wall_clock_is_followed_again_after_a_step() {
        let dials = Arc::new(ManualClock::default());
        let env = Env { clock: Arc::clone(&dials) as Arc<dyn Clock>, ..Env::system() };
        let mut stamps = LogEntryTimestampClock::default();
        let mut applied = Timestamp(0);
        let mut seconds = |wall, monotonic| {
            *dials.seconds.lock() = (wall, monotonic);
            stamps.enter_term(&env, 1, State::default);
            applied = stamps.stamp(&env, applied);
            (applied.0 / 1_000_000_000, stamps.is_alarmed)
        };
        assert_eq!(seconds(100, 0), (100, false));
        // The machine slept for a day.
        assert_eq!(seconds(86_510, 10), (110, true));
        assert_eq!(seconds(86_910, 410), (510, true));
        // The clock was set once more, so the wait begins anew.
        assert_eq!(seconds(90_100, 600), (700, true));
        assert_eq!(seconds(90_699, 1_199), (1_299, true));
        assert_eq!(seconds(90_700, 1_200), (90_700, false));
        assert_eq!(seconds(90_701, 1_201), (90_701, false));
        // The clock was set back: cluster time goes on until the clock has caught up.
        assert_eq!(seconds(90_002, 1_202), (90_702, true));
        assert_eq!(seconds(90_602, 1_802), (91_302, false));
        assert_eq!(seconds(90_702, 1_902), (91_402, false));
        // A year ahead.
        assert_eq!(seconds(31_600_000, 2_000), (91_500, true));
        assert_eq!(seconds(31_686_399, 88_399), (177_899, true));
        assert_eq!(seconds(31_686_400, 88_400), (31_686_400, false));
    }
}
