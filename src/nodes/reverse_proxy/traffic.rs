//! Sums the request metrics that the proxy process reports, and expires those of removed routes and services.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_domain::node::usage::{ProxyTraffic, RouteTraffic};
use swarm_env::Instant;

use super::protocol::{MetricsSubject, RouteMetricsReport};

/// How long a counter outlives its last request at least, so that readers see its final value.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(300);

/// Adds a metrics report from the proxy to the totals.
pub(super) fn add_usage(all: &mut ProxyTraffic, usage: &[RouteMetricsReport]) {
    for it in usage {
        let (received, sent) = it.bytes;
        let RouteMetricsReport { statuses, times, total_us, .. } = *it;
        let more = RouteTraffic { statuses, times, total_us, received, sent };
        match &it.subject {
            MetricsSubject::Unrouted => {}
            MetricsSubject::Route(route) => {
                all.routes.entry((route.clone(), it.service.clone())).or_default().add(&more);
            }
            MetricsSubject::Call { caller, called } => {
                // An error that the proxy has generated itself counts for the called service.
                let service = if it.service.is_empty() { called } else { &it.service };
                all.calls.entry((caller.clone(), service.clone())).or_default().add(&more);
            }
        }
        if !it.service.is_empty() {
            *all.services.entry(it.service.clone()).or_default() += more.requests();
        }
    }
}

/// Finds the counters that have stopped for good.
#[derive(Debug, Default)]
pub(super) struct TrafficExpiry {
    checked_at: Instant,
    /// The counters at that time.
    checked: ProxyTraffic,
}

impl TrafficExpiry {
    /// Once per interval, removes the unchanged counters whose route or service is not among the given names.
    pub(super) fn expire<'a>(
        &mut self,
        all: &mut ProxyTraffic,
        routes: impl IntoIterator<Item = &'a str>,
        services: impl IntoIterator<Item = &'a str>,
        now: Instant,
    ) {
        if now.since(self.checked_at) < EXPIRY_INTERVAL {
            return;
        }
        let (routes, services) = (BTreeSet::from_iter(routes), BTreeSet::from_iter(services));
        // The proxy's own responses have no service.
        let exists = |service: &str| service.is_empty() || services.contains(service);
        let before = &self.checked;
        all.routes.retain(|key @ (route, service), it| {
            (routes.contains(route.as_str()) && exists(service))
                || before.routes.get(key) != Some(it)
        });
        all.calls.retain(|key @ (caller, service), it| {
            (exists(caller) && exists(service)) || before.calls.get(key) != Some(it)
        });
        all.services.retain(|name, it| exists(name) || before.services.get(name) != Some(it));
        *self = Self { checked_at: now, checked: all.clone() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(subject: MetricsSubject, service: &str) -> RouteMetricsReport {
        let (service, statuses) = (service.to_owned(), [0, 1, 0, 0, 0]);
        RouteMetricsReport { subject, service, statuses, ..RouteMetricsReport::default() }
    }

    fn routed(route: &str, service: &str) -> RouteMetricsReport {
        request(MetricsSubject::Route(route.to_owned()), service)
    }

    fn call(caller: &str, called: &str) -> RouteMetricsReport {
        request(
            MetricsSubject::Call { caller: caller.to_owned(), called: called.to_owned() },
            called,
        )
    }

    #[test]
    fn only_idle_counters_of_removed_routes_and_services_expire() {
        let cases = [
            (routed("site", "web"), 2),
            (routed("site", ""), 1),
            (call("web", "web"), 2),
            (routed("removed", "web"), 1),
            (routed("removed", ""), 0),
            (routed("site", "removed"), 0),
            (call("removed", "web"), 1),
            (call("web", "removed"), 0),
        ];
        for (report, lasting) in cases {
            let (mut all, mut expiry) = (ProxyTraffic::default(), TrafficExpiry::default());
            for minute in 0..=20 {
                if minute <= 10 {
                    add_usage(&mut all, std::slice::from_ref(&report));
                }
                let before = all.clone();
                expiry.expire(
                    &mut all,
                    ["site"],
                    ["web"],
                    Instant(Duration::from_secs(60 * minute)),
                );
                assert!(minute >= 15 || all == before, "{report:?} has expired in minute {minute}");
            }
            assert_eq!(
                all.routes.len() + all.calls.len() + all.services.len(),
                lasting,
                "{report:?}"
            );
        }
    }
}
