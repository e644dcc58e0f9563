//! All timings of the cluster in one table (docs/decisions.md#timings); a test asserts their order.
//!
//! A manager without a leader closes its agents' sessions before their leases expire. A node is declared down only after
//! its agent has had time to find another manager. A new leader waits longer than both of these periods before it
//! declares nodes down.

use std::time::Duration;

/// The timeouts on which several parts of the cluster depend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Time between two heartbeats of the Raft leader.
    pub raft_heartbeat: Duration,
    /// The minimum Raft election timeout. It starts when the lease of the unresponsive leader has expired.
    pub election_min: Duration,
    /// The maximum Raft election timeout, which is also the leader's lease: openraft adds the lease to the timeout.
    pub election_max: Duration,
    /// Time between two heartbeats of an agent.
    pub agent_heartbeat: Duration,
    /// Time without a leader after which a manager closes its agents' sessions.
    pub leaderless_max: Duration,
    /// The duration of a node's lease: the time without a heartbeat after which the node is marked as down.
    pub lease: Duration,
    /// The grace period after an election during which the new leader declares no node down.
    pub new_leader_grace: Duration,
    /// The time for which a node keeps its tasks after its session was closed. A connection that was closed, and did not
    /// time out, shows that the host is still running.
    pub restart_grace: Duration,
    /// The minimum time between removing a task from load balancing and stopping its container.
    pub drain: Duration,
    /// The maximum time between removing a task from load balancing and stopping its container. It applies while some
    /// node has not yet confirmed that it sends no more connections to the task.
    pub drain_max: Duration,
    /// The time for which all managers must support a newer data format version before the cluster uses it. Until then,
    /// any manager can be downgraded to the previous release.
    pub format_hold: Duration,
    /// The time without an acknowledged heartbeat after which a node fences itself: it stops the tasks of services
    /// labelled `swarm.once`, whose replicas must never run twice at the same time.
    pub fence_timeout: Duration,
    /// Longest time from SIGKILL to the end of a container's last process.
    pub kill_timeout: Duration,
    /// Time for which managers may still confirm heartbeats after they have lost the majority.
    pub stale_confirmation_window: Duration,
    /// The time for which an IP address stays unused after its task ended. It is longer than any cache keeps the address.
    pub address_quarantine: Duration,
}

impl Timing {
    /// The timings of a cluster of up to 250 nodes.
    pub const DEFAULT: Self = Self {
        raft_heartbeat: Duration::from_millis(256),
        election_min: Duration::from_millis(1_050),
        election_max: Duration::from_millis(1_550),
        agent_heartbeat: Duration::from_millis(256),
        leaderless_max: Duration::from_millis(850),
        lease: Duration::from_millis(2_200),
        new_leader_grace: Duration::from_millis(3_000),
        restart_grace: Duration::from_secs(10),
        drain: Duration::from_millis(250),
        drain_max: Duration::from_millis(1_000),
        format_hold: Duration::from_secs(600),
        fence_timeout: Duration::from_secs(20),
        kill_timeout: Duration::from_secs(2),
        stale_confirmation_window: Duration::from_secs(2),
        address_quarantine: Duration::from_secs(60),
    };

    /// Returns the timings for a cluster of some size. A large one has fewer heartbeats, keeps its sessions open during an
    /// election, and leaves a manager's many agents more time to move to other managers.
    #[must_use]
    pub fn for_nodes(self, nodes: usize) -> Self {
        let steps: u32 = match nodes {
            0..=250 => 0,
            251..=500 => 1,
            _ => 3,
        };
        Self {
            agent_heartbeat: self.agent_heartbeat * (1 + steps),
            leaderless_max: self.leaderless_max + Duration::from_secs(1) * steps,
            lease: self.lease + Duration::from_millis(1_200) * steps,
            new_leader_grace: self.new_leader_grace + Duration::from_secs(2) * steps,
            ..self
        }
    }

    /// The time after a node's last heartbeat by which a disconnected node has certainly stopped its tasks of
    /// at-most-once (`swarm.once`) services, given their stop `grace` period. It includes a margin of one fifth for clock
    /// drift: the node's and the leader's clocks may each run a twelfth too fast or slow while being slewed.
    #[must_use]
    pub fn fencing_delay(&self, grace: Duration) -> Duration {
        let stopped = self.fence_timeout.saturating_add(grace).saturating_add(self.kill_timeout);
        stopped.saturating_add(stopped / 5).saturating_add(self.stale_confirmation_window)
    }

    /// Whether the heartbeat intervals and timeouts are in the order, from shorter to longer, that the cluster protocol
    /// relies on.
    #[must_use]
    #[cfg(test)]
    pub fn is_ordered(&self) -> bool {
        let heartbeats = self.raft_heartbeat * 4 <= self.election_min
            && self.agent_heartbeat * 3 <= self.lease
            && self.raft_heartbeat * 3 <= self.leaderless_max;
        heartbeats
            && self.election_min < self.election_max
            && self.leaderless_max < self.lease
            && self.drain < self.drain_max
            && self.drain_max < self.lease
            && self.lease < self.new_leader_grace
            && self.new_leader_grace < self.restart_grace
            // Managers without heartbeat acknowledgements rely on this, and they do not scale their timings.
            && Self::DEFAULT.leaderless_max * 2 < self.stale_confirmation_window
            && self.lease + self.election_max * 2 + self.new_leader_grace < self.fence_timeout
            && self.fence_timeout + self.kill_timeout + self.stale_confirmation_window
                < self.fencing_delay(Duration::ZERO)
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self::DEFAULT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_in_order_at_every_size() {
        assert_eq!(Timing::DEFAULT.for_nodes(250), Timing::DEFAULT);
        assert!([1, 500, 5_000].iter().all(|nodes| Timing::DEFAULT.for_nodes(*nodes).is_ordered()));
    }
}
