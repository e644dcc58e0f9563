//! Detects a manager that hangs, early enough for the agent to move to another one within its lease.
//!
//! The request for an echo is part of a heartbeat. HTTP/2 pings would be further packets, at an interval that cannot follow
//! the cluster's size.

use std::time::Duration;

use swarm_env::Instant;

/// An echo may take two heartbeat intervals and this time.
const ECHO_MARGIN: Duration = Duration::from_millis(500);

/// Tracks when an agent last received a message from its manager.
#[derive(Clone, Copy, Debug)]
pub struct EchoTimer {
    received_at: Instant,
    deadline: Option<Instant>,
}

impl EchoTimer {
    /// Starts the timer when a message has arrived.
    pub const fn new(now: Instant) -> Self {
        Self { received_at: now, deadline: None }
    }

    /// Returns whether the heartbeat that is sent now must request an echo: every second one, in an idle session. The
    /// `multiplier` lengthens the time that the echo may take.
    pub fn request(&mut self, now: Instant, interval: Duration, multiplier: u32) -> bool {
        let is_due = self.deadline.is_none() && now.since(self.received_at) >= interval * 3 / 2;
        if is_due {
            self.deadline = Some(now.after((interval * 2 + ECHO_MARGIN) * multiplier));
        }
        is_due
    }

    /// The time at which the manager counts as hanging unless a message arrives.
    pub const fn deadline(&self) -> Option<Instant> {
        self.deadline
    }
}

#[cfg(test)]
mod tests {
    use swarm_domain::cluster::timing::Timing;

    use super::*;

    #[test]
    fn a_hanging_manager_is_detected_within_the_lease_at_every_size() {
        for Timing { agent_heartbeat, lease, .. } in
            [3, 500, 2_500, 5_000].map(|it| Timing::DEFAULT.for_nodes(it))
        {
            let mut timer = EchoTimer::new(Instant::default());
            let requests = [1, 2, 3]
                .map(|beat| timer.request(Instant(agent_heartbeat * beat), agent_heartbeat, 1));
            assert_eq!(requests, [false, true, false]);
            assert!(timer.deadline().unwrap().0 + ECHO_MARGIN < lease);
        }
    }
}
