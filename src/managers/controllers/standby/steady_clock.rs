//! Tells for how long the leader's wall clock can be trusted to measure a fencing delay.

use std::time::Duration;

use swarm_domain::Timestamp;
use swarm_env::{Clock, Instant};
use swarm_state::clock::CLOCK_TOLERANCE;

/// The largest step of the wall clock that is taken for an error of measurement.
const MAX_CLOCK_STEP: Duration = Duration::from_millis(250);

/// Measures for how long this leader's wall clock has run without a step forward, and has not been far ahead of cluster time.
pub(super) struct SteadyClock {
    since: Instant,
    last: (Timestamp, Instant),
}

impl SteadyClock {
    pub(super) fn new(clock: &dyn Clock) -> Self {
        Self { since: clock.instant(), last: (clock.now(), clock.instant()) }
    }

    pub(super) fn observe(&mut self, clock: &dyn Clock, lag: Duration) -> Duration {
        let wall = clock.now();
        let instant = clock.instant();
        let (last_wall, last_instant) = std::mem::replace(&mut self.last, (wall, instant));
        let step = wall.since(last_wall.after(instant.since(last_instant)));
        if step > MAX_CLOCK_STEP || lag > CLOCK_TOLERANCE {
            self.since = instant;
        }
        instant.since(self.since)
    }
}
