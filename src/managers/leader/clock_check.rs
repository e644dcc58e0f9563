//! Decides when cluster time is wrong: the leader's wall clock differs from it, and most nodes' clocks agree with the leader's.
//! This module does no I/O.
//!
//! Cluster time follows a forward jump of over a second once most nodes have agreed for a minute, or after ten minutes. For a
//! jump of over 30 days, an only node waits an hour, and a leader without agreement a day. A clock that is over 5 s behind sets
//! cluster time back only with agreement. Clocks are compared twice a minute, so a correction takes up to two and a half
//! minutes.

use std::time::Duration;

use swarm_domain::Timestamp;
use swarm_env::Instant;
use swarm_state::State;
use swarm_state::clock::CLOCK_TOLERANCE;

/// For how long the clocks must agree before cluster time follows them.
const CONFIRMATION_TIME: Duration = Duration::from_secs(60);
/// The same for a cluster of one node whose clock shows a doubtful date. An operator has that long to correct it.
const LONE_CONFIRMATION_TIME: Duration = Duration::from_secs(3600);
/// The largest difference at which a node's clock confirms the leader's.
const MAX_NODE_OFFSET: Duration = Duration::from_secs(60);
/// The start of 2026. A clock that has lost its battery shows an earlier date.
const EARLIEST_DATE: Timestamp = Timestamp(1_767_225_600_000_000_000);

#[derive(Clone, Copy, Debug)]
pub(super) struct LeaderClocks {
    pub(super) cluster: Timestamp,
    pub(super) wall: Timestamp,
    pub(super) instant: Instant,
}

/// The leader's memory of a wall clock that differs from cluster time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ClockCheck {
    confirmed_since: Option<LeaderClocks>,
}

pub(super) fn distance(one: Timestamp, other: Timestamp) -> Duration {
    one.since(other).max(other.since(one))
}

impl ClockCheck {
    /// Whether cluster time must be set to the wall clock now. `offsets` are the distances of the nodes' clocks from the
    /// leader's.
    pub(super) fn is_correction_due(
        &mut self,
        state: &State,
        now: LeaderClocks,
        offsets: &[Duration],
    ) -> bool {
        let error = distance(now.cluster, now.wall);
        let agreeing = offsets.iter().filter(|it| **it < MAX_NODE_OFFSET.min(error / 2)).count();
        let created = state.cluster.as_ref().map(|it| it.meta.created_at).unwrap_or_default();
        let is_confirmed = error > CLOCK_TOLERANCE
            && agreeing * 2 > state.nodes.len()
            && now.wall >= created.min(EARLIEST_DATE);
        let is_steady = |then: &LeaderClocks| {
            distance(then.wall.after(now.instant.since(then.instant)), now.wall) <= CLOCK_TOLERANCE
        };
        self.confirmed_since =
            is_confirmed.then(|| self.confirmed_since.filter(is_steady).unwrap_or(now));
        let is_doubtful = agreeing == 1 && !(created..now.cluster).contains(&now.wall);
        let needed = if is_doubtful { LONE_CONFIRMATION_TIME } else { CONFIRMATION_TIME };
        self.confirmed_since.is_some_and(|then| now.instant.since(then.instant) >= needed)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use swarm_domain::Position;
    use swarm_state::Object;
    use swarm_state::fixtures::{node, small};

    use super::*;

    const DAY: i64 = 86_400;

    /// Returns after how many seconds a cluster that is 1,000 days old follows a clock that is `ahead` by so many seconds.
    fn followed_after(ahead: impl Fn(i64) -> i64, nodes: u8, offsets: &[u64]) -> Option<i64> {
        let time =
            |seconds: i64| Timestamp((1_800_000_000 + seconds).unsigned_abs() * 1_000_000_000);
        let mut cluster = small().cluster.unwrap().as_ref().clone();
        (cluster.format, cluster.meta.created_at) = (swarm_domain::Format::NEWEST, time(0));
        let nodes = (1..=nodes).map(|it| Object::Node(Arc::new(node(it))));
        let state = State::restore(
            Position::default(),
            time(0),
            nodes.chain([Object::Cluster(cluster.into())]),
        );
        let offsets: Vec<_> = offsets.iter().copied().map(Duration::from_secs).collect();
        let mut check = ClockCheck::default();
        (0..DAY).step_by(15).find(|second| {
            let (cluster, instant) =
                (1000 * DAY + second, Instant(Duration::from_secs(second.unsigned_abs())));
            let now = LeaderClocks {
                cluster: time(cluster),
                wall: time(cluster + ahead(*second)),
                instant,
            };
            check.is_correction_due(&state, now, &offsets)
        })
    }

    #[test]
    fn cluster_time_follows_a_steady_clock_that_most_nodes_confirm() {
        for ahead in [-365 * DAY, -30, 365 * DAY] {
            assert_eq!(followed_after(|_| ahead, 3, &[0, 1]), Some(60));
            assert_eq!(followed_after(|_| ahead, 4, &[0, 1]), None, "half are away");
            assert_eq!(followed_after(|_| ahead, 2, &[0, ahead.unsigned_abs()]), None);
        }
        assert_eq!(followed_after(|_| -5, 2, &[0, 0]), None);
        assert_eq!(followed_after(|second| -DAY - second.min(300), 2, &[0, 0]), Some(360));
    }

    #[test]
    fn only_node_waits_longer_for_a_date_that_may_be_wrong() {
        let alone = |days| followed_after(|_| days * DAY, 1, &[0]);
        assert_eq!([-365, 365, -1010, -5000].map(alone), [Some(60), Some(3600), Some(3600), None]);
    }
}
