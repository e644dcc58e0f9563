//! Computes the rate of new connections to each service from cumulative counters.

use std::collections::BTreeMap;

use swarm_domain::ServiceId;
use swarm_domain::collections::CollectMap as _;
use swarm_env::Instant;

/// Connection rates of the services to which this node forwards traffic.
#[derive(Debug, Default)]
pub(super) struct ServiceConnectionRates {
    pub(super) at: Instant,
    /// Number of connections to each service at the last measurement.
    pub(super) opened: BTreeMap<ServiceId, u64>,
    /// New connections to each service per 1000 seconds, averaged over the time between the last two measurements.
    pub(super) rates: BTreeMap<ServiceId, u64>,
}

impl ServiceConnectionRates {
    /// Records new connection counters and recomputes the rates. A counter that is lower than before was reset, for
    /// example because all nftables rules were reloaded, so its whole value counts as new connections.
    pub(super) fn update(&mut self, opened: BTreeMap<ServiceId, u64>, now: Instant) {
        let span = now.since(self.at).as_millis().max(1);
        let rate = |(service, count): (&ServiceId, &u64)| {
            let before = self.opened.get(service).copied().unwrap_or_default();
            let more = if *count < before { *count } else { *count - before };
            let rate = u64::try_from(u128::from(more) * 1_000_000 / span).unwrap_or(u64::MAX);
            (rate > 0).then_some((*service, rate))
        };
        self.rates = opened.iter().filter_map(rate).collect_map();
        (self.at, self.opened) = (now, opened);
    }
}
