//! Makes an agent wait longer for its managers after it has left some for being slow.
//!
//! Leaving a manager that hangs saves the node's lease. But if all managers are overloaded, every new session adds to their
//! load, and the agent had better stay.

use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use swarm_env::Instant;

/// How long a slow session is remembered.
const MEMORY: Duration = Duration::from_secs(60);
/// How often the timeouts double at most.
const MAX_DOUBLINGS: u32 = 4;

/// The recent sessions that have ended for a slow manager.
#[derive(Debug, Default)]
pub struct SlowSessions(Mutex<History>);

#[derive(Debug, Default)]
struct History {
    /// The number of slow sessions in a row, up to `MAX_DOUBLINGS`.
    count: u32,
    last_ended_at: Instant,
}

impl SlowSessions {
    fn recent(&self, now: Instant) -> MutexGuard<'_, History> {
        let mut known = self.0.lock();
        if now.since(known.last_ended_at) > MEMORY {
            known.count = 0;
        }
        known
    }

    pub(super) fn record(&self, now: Instant) {
        let mut known = self.recent(now);
        known.count = MAX_DOUBLINGS.min(known.count + 1);
        known.last_ended_at = now;
    }

    /// The factor by which the agent lengthens its timeouts for managers.
    pub fn multiplier(&self, now: Instant) -> u32 {
        1 << self.recent(now).count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_double_with_each_slow_session_and_recover() {
        let (sessions, second) = (SlowSessions::default(), |it| Instant(Duration::from_secs(it)));
        let after = |at| {
            sessions.record(second(at));
            sessions.multiplier(second(at))
        };
        assert_eq!([100, 110, 120, 130, 140, 201].map(after), [2, 4, 8, 16, 16, 2]);
        assert_eq!(sessions.multiplier(second(262)), 1);
    }
}
