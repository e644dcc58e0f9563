//! Computes the reverse proxy's requests per route in the last minute, from its cumulative counters.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use crate::domain::node::usage::{ProxyTraffic, RouteTraffic};
use crate::env::Instant;

/// The length of the sliding window over which the traffic of each reverse proxy route is measured.
const WINDOW: Duration = Duration::from_secs(60);
/// Minimum interval between two stored snapshots of the reverse proxy's request counters.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(5);

/// Snapshots of the reverse proxy's request counters from the last minute, oldest first.
#[derive(Debug, Default)]
pub(super) struct RouteTrafficWindow {
    counts: VecDeque<(Instant, Arc<ProxyTraffic>)>,
}

impl RouteTrafficWindow {
    /// Records a snapshot, and returns the traffic of each route in the last minute.
    pub(super) fn update(
        &mut self,
        count: Arc<ProxyTraffic>,
        now: Instant,
    ) -> BTreeMap<(String, String), RouteTraffic> {
        // The newest snapshot that is older than the window stays, so that the result covers the whole window.
        while self.counts.get(1).is_some_and(|(at, _)| now.since(*at) >= WINDOW) {
            self.counts.pop_front();
        }
        let nothing = ProxyTraffic::default();
        let before = self.counts.front().map_or(&nothing, |(_, count)| count);
        let more = count.routes.iter().map(|(route, traffic)| {
            let before = before.routes.get(route).copied().unwrap_or_default();
            (route.clone(), traffic.delta_since(&before))
        });
        let more = more.filter(|(_, traffic)| traffic.requests() > 0).collect();
        if self.counts.back().is_none_or(|(at, _)| now.since(*at) >= SNAPSHOT_INTERVAL) {
            self.counts.push_back((now, count));
        }
        more
    }
}
