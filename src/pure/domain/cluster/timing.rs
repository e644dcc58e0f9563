//! All timings of the cluster in one table (docs/contributing/decisions.md#timings); a test asserts their order.
//!
//! A manager without a leader closes its agents' sessions before their leases expire. A node is declared down only after
//! its agent has had time to find another manager. A new leader waits longer than both of these periods before it
//! declares nodes down.
//!
//! | nodes | heartbeat period | a silent node is down after | time to reconnect |
//! |---|---|---|---|
//! | up to 250 | 256 ms | 2.2 s | 10 s |
//! | up to 500 | 512 ms | 3.4 s | 12 s |
//! | up to 2,500 | 1,024 ms | 5.8 s | 16 s |
//! | more | 3,072 ms | 15 s | 25 s |
//!
//! Some timings grow with the number of nodes:
//!
//! | timing | up to 250 | above 250 | above 500 | above 2,500 |
//! |---|---|---|---|---|
//! | a manager without a leader closes its sessions (with fenced tasks at most 3.85 s) | 0.85 s | 2.8 s | 6.7 s | 12.5 s |
//! | mean delay before an agent replaces a closed session | 25 ms | 0.3 s | 1 s | 2.9 s |
//! | a new leader's grace period | 3 s | 5 s | 9 s | 18 s |
//! | longest time from a task's removal from DNS to its stop | 1 s | 2 s | 4 s | 4 s |

use std::time::Duration;

/// The number of heartbeat periods without a heartbeat after which a node is down, as in Docker.
const PERIODS_PER_LEASE: u32 = 3;
/// The longest time between two heartbeats of a node whose tasks are fenced without them. A chosen period gives no longer one
/// either, since draining waits for heartbeats.
pub const MAX_FENCED_HEARTBEAT: Duration = Duration::from_millis(1_024);
/// In a larger cluster, heartbeats are further apart than [`MAX_FENCED_HEARTBEAT`].
pub const MAX_NODES_WITH_FAST_HEARTBEATS: usize = 2_500;
/// The longest time from the expiry of a volume's lease until its writers are paused.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The timeouts on which several parts of the cluster depend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Time between two heartbeats of the Raft leader.
    pub raft_heartbeat: Duration,
    /// The minimum Raft election timeout. It starts when the lease of the unresponsive leader has expired.
    pub election_min: Duration,
    /// The maximum Raft election timeout, which is also the leader's lease: openraft adds the lease to the timeout.
    pub election_max: Duration,
    pub agent_heartbeat: Duration,
    /// Time without a leader after which a manager closes its agents' sessions.
    pub leaderless_max: Duration,
    /// The mean time for which an agent waits when its manager has ended the session. The agents of a lost manager then arrive
    /// one after the other, and after the election.
    pub reconnect_delay: Duration,
    /// The duration of a node's lease: the time without a heartbeat after which the node is marked as down.
    pub lease: Duration,
    /// The grace period after an election during which the new leader declares no node down.
    pub new_leader_grace: Duration,
    /// The time that an agent gets to open a new session: after it has closed its last one, which shows that its host is
    /// still running, or after it has lost its manager.
    pub restart_grace: Duration,
    /// The minimum time from marking a node as down to stopping its tasks. A node that returns sooner keeps them.
    pub return_grace: Duration,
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
    /// The time for which the writer of a volume with failover runs after the leader or the standby node has renewed its
    /// lease. Its containers are then paused.
    pub volume_lease: Duration,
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
        reconnect_delay: Duration::ZERO,
        lease: Duration::from_millis(2_200),
        new_leader_grace: Duration::from_millis(3_000),
        restart_grace: Duration::from_secs(10),
        return_grace: Duration::from_secs(10),
        drain: Duration::from_millis(250),
        drain_max: Duration::from_millis(1_000),
        format_hold: Duration::from_secs(600),
        fence_timeout: Duration::from_secs(20),
        volume_lease: Duration::from_secs(10),
        kill_timeout: Duration::from_secs(2),
        stale_confirmation_window: Duration::from_secs(2),
        address_quarantine: Duration::from_secs(60),
    };

    /// Returns the timings for a cluster of some size. A large one has fewer heartbeats, keeps its sessions open during an
    /// election, and leaves its many agents more time to move to other managers, and to remove a task from load balancing.
    #[must_use]
    pub fn for_nodes(self, nodes: usize) -> Self {
        let steps: u32 = match nodes {
            0..=250 => 0,
            251..=500 => 1,
            _ => 3,
        };
        let timing = Self {
            reconnect_delay: self.reconnect_delay + Duration::from_millis(320) * steps,
            agent_heartbeat: self.agent_heartbeat * (1 + steps),
            leaderless_max: self.leaderless_max + Duration::from_secs(1) * steps,
            lease: self.lease + Duration::from_millis(1_200) * steps,
            drain_max: self.drain_max + Duration::from_secs(1) * steps,
            new_leader_grace: self.new_leader_grace + Duration::from_secs(2) * steps,
            restart_grace: self.restart_grace + Duration::from_secs(2) * steps,
            ..self
        };
        if nodes <= MAX_NODES_WITH_FAST_HEARTBEATS {
            return timing;
        }
        Self {
            agent_heartbeat: timing.agent_heartbeat * 3,
            reconnect_delay: timing.reconnect_delay * 3,
            ..timing.with_heartbeat_period(Duration::from_secs(5))
        }
    }

    /// Returns the timings for the heartbeat period that an admin has set. A period never shortens a timeout.
    #[must_use]
    pub fn with_heartbeat_period(self, period: Duration) -> Self {
        let extension = period.saturating_mul(PERIODS_PER_LEASE).saturating_sub(self.lease);
        Self {
            agent_heartbeat: self.agent_heartbeat.max(period.min(MAX_FENCED_HEARTBEAT)),
            lease: self.lease.saturating_add(extension),
            new_leader_grace: self.new_leader_grace.saturating_add(extension),
            restart_grace: self.restart_grace.saturating_add(extension),
            ..self
        }
    }

    /// The time after a node's last heartbeat by which a disconnected node has certainly stopped its tasks of
    /// at-most-once (`swarm.once`) services, given their stop `grace` period. It includes a margin of one fifth for clock
    /// drift: the node's and the leader's clocks may each run a twelfth too fast or slow while being slewed.
    pub fn fencing_delay(&self, grace: Duration) -> Duration {
        with_drift_margin(
            self.fence_timeout.saturating_add(grace).saturating_add(self.kill_timeout),
        )
        .saturating_add(self.stale_confirmation_window)
    }

    /// The time after a renewal of a volume's lease by which its writers are certainly paused, unless another renewal
    /// has followed.
    pub fn volume_lease_expiry(&self) -> Duration {
        with_drift_margin(self.volume_lease.saturating_add(PAUSE_TIMEOUT))
    }

    /// Whether the heartbeat intervals and timeouts are in the order, from shorter to longer, that the cluster protocol
    /// relies on.
    #[cfg(test)]
    pub fn is_ordered(&self) -> bool {
        let heartbeats = self.raft_heartbeat * 4 <= self.election_min
            && self.agent_heartbeat * 3 <= self.lease
            && self.raft_heartbeat * 3 <= self.leaderless_max;
        heartbeats
            && self.election_min < self.election_max
            && self.leaderless_max < self.lease
            && self.agent_heartbeat + self.reconnect_delay * 2 < self.lease
            && self.drain < self.drain_max
            && self.drain_max < self.lease
            && self.lease < self.new_leader_grace
            && self.new_leader_grace < self.restart_grace
            // Managers without heartbeat acknowledgements rely on this, and they do not scale their timings.
            && Self::DEFAULT.leaderless_max * 2 < self.stale_confirmation_window
            // A node with fenced tasks finds another manager as fast in the largest clusters as in smaller ones.
            && (self.agent_heartbeat > MAX_FENCED_HEARTBEAT
                || self.lease + self.election_max * 2 + self.new_leader_grace < self.fence_timeout)
            && self.fence_timeout + self.kill_timeout + self.stale_confirmation_window
                < self.fencing_delay(Duration::ZERO)
    }
}

fn with_drift_margin(time: Duration) -> Duration {
    time.saturating_add(time / 5)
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
        assert!(
            [1, 500, 2_500, 5_000]
                .iter()
                .all(|nodes| Timing::DEFAULT.for_nodes(*nodes).is_ordered())
        );
    }

    #[test]
    fn a_heartbeat_period_only_lengthens_timeouts() {
        let with = |millis| Timing::DEFAULT.with_heartbeat_period(Duration::from_millis(millis));
        assert_eq!(with(10), Timing::DEFAULT);
        let slow = with(5_000);
        assert_eq!(
            (slow.lease, slow.agent_heartbeat),
            (Duration::from_secs(15), MAX_FENCED_HEARTBEAT)
        );
        assert!(slow.lease < slow.new_leader_grace && slow.new_leader_grace < slow.restart_grace);
        assert_eq!(
            slow.fencing_delay(Duration::ZERO),
            Timing::DEFAULT.fencing_delay(Duration::ZERO)
        );
    }
}
