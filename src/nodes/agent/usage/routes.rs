//! Computes the reverse proxy's requests per route and per caller in the last minute, from its cumulative counters.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::collections::CollectMap as _;
use swarm_domain::node::usage::series::RequestCounts;
use swarm_domain::node::usage::{ProxyTraffic, RouteTraffic};
use swarm_env::Instant;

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
    /// Records a snapshot, and returns the traffic of each route and of each caller in the last minute.
    pub(super) fn update(&mut self, count: Arc<ProxyTraffic>, now: Instant) -> TrafficDelta {
        // The newest snapshot that is older than the window stays, so that the result covers the whole window.
        while self.counts.get(1).is_some_and(|(at, _)| now.since(*at) >= WINDOW) {
            self.counts.pop_front();
        }
        if self.counts.is_empty() {
            // The counters began at zero with the daemon, so the requests before the first snapshot count too.
            self.counts.push_back((now, Arc::default()));
        }
        let delta = TrafficDelta::between(&self.counts[0].1, &count);
        if self.counts.back().is_none_or(|(at, _)| now.since(*at) >= SNAPSHOT_INTERVAL) {
            self.counts.push_back((now, count));
        }
        delta
    }
}

/// The requests that the reverse proxy has handled between two snapshots of its counters.
#[derive(Debug)]
pub(super) struct TrafficDelta {
    /// The requests by route and responding service.
    pub(super) routes: BTreeMap<(String, String), RouteTraffic>,
    /// The calls by calling service and responding service.
    pub(super) calls: BTreeMap<(String, String), RequestCounts>,
}

impl TrafficDelta {
    pub(super) fn between(before: &ProxyTraffic, after: &ProxyTraffic) -> Self {
        let calls = growth(&before.calls, &after.calls).into_iter();
        Self {
            routes: growth(&before.routes, &after.routes),
            calls: calls.map(|(ends, it)| (ends, RequestCounts::answered(&it))).collect_map(),
        }
    }
}

/// Subtracts earlier counters from later ones, and leaves out those without new requests.
fn growth(
    before: &BTreeMap<(String, String), RouteTraffic>,
    after: &BTreeMap<(String, String), RouteTraffic>,
) -> BTreeMap<(String, String), RouteTraffic> {
    let more = after.iter().map(|(key, traffic)| {
        (key.clone(), traffic.delta_since(&before.get(key).copied().unwrap_or_default()))
    });
    more.filter(|(_, traffic)| traffic.requests() > 0).collect_map()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_before_the_first_snapshot_count_for_a_minute() {
        let traffic = RouteTraffic { statuses: [0, 3, 0, 0, 1], ..RouteTraffic::default() };
        let calls = [(("web".to_owned(), "api".to_owned()), traffic)].into();
        let counters = Arc::new(ProxyTraffic { calls, ..ProxyTraffic::default() });
        let mut window = RouteTrafficWindow::default();
        let requests = [0, 10, 60, 70].map(|second| {
            let delta = window.update(Arc::clone(&counters), Instant(Duration::from_secs(second)));
            delta.calls.values().map(|it| it.requests).sum::<u64>()
        });
        assert_eq!(requests, [4, 4, 4, 0]);
    }
}
