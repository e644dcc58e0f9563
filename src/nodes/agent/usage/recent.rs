//! The periodic readings of the last quarter of an hour, in memory. They are six times as dense as the history on disk.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use swarm_domain::collections::CollectMap as _;
use swarm_domain::node::usage::series::RequestCounts;
use swarm_domain::node::usage::{NodeUsage, ProxyTraffic};
use swarm_domain::route::RouteTable;
use swarm_domain::{AssignmentSet, ServiceId};

use super::routes::TrafficDelta;

/// The number of complete minutes whose readings are kept.
const MAX_MINUTES: usize = 16;
/// The number of readings after which a minute ends even if the host's clock has been set back.
const MAX_READINGS_PER_MINUTE: usize = 12;

/// The periodic readings of the last minutes, oldest first.
#[derive(Debug, Default)]
pub(super) struct RecentReadings {
    /// The readings of each complete minute. The history on disk has one reading that stands for all of them.
    minutes: VecDeque<Vec<NodeUsage>>,
    /// The readings since the last one that was written to the history on disk.
    current_minute: Vec<NodeUsage>,
    /// The reverse proxy's counters at the time of the latest reading.
    counted: Arc<ProxyTraffic>,
}

impl RecentReadings {
    /// Returns the requests for each service since the previous call. A server error that the proxy has generated itself
    /// counts for the service that defines the route; its redirects and refusals do not count.
    pub(super) fn new_requests(
        &mut self,
        traffic: Arc<ProxyTraffic>,
        table: &RouteTable,
        assignments: &AssignmentSet,
    ) -> BTreeMap<ServiceId, RequestCounts> {
        let before = std::mem::replace(&mut self.counted, traffic);
        let routed = assignments.reverse_proxy_backends();
        let ids: BTreeMap<&str, ServiceId> = routed.map(|it| (&*it.name, it.service)).collect_map();
        let owners: BTreeMap<&str, &str> =
            table.routes.iter().map(|it| (&*it.name, &*it.service)).collect_map();
        let mut sums: BTreeMap<ServiceId, RequestCounts> = BTreeMap::new();
        let TrafficDelta { routes, calls } = TrafficDelta::between(&before, &self.counted);
        for ((_, service), counts) in &calls {
            if let Some(id) = ids.get(service.as_str()) {
                sums.entry(*id).or_default().add(counts);
            }
        }
        for (key, new) in routes {
            let (route, responder) = (key.0.as_str(), key.1.as_str());
            let (service, counts) = if responder.is_empty() {
                (owners.get(route).copied(), RequestCounts::unanswered(&new))
            } else {
                (Some(responder), RequestCounts::answered(&new))
            };
            if let Some(id) = service.and_then(|name| ids.get(name)).filter(|_| counts.requests > 0)
            {
                sums.entry(*id).or_default().add(&counts);
            }
        }
        sums
    }

    /// Adds a reading to the current minute.
    pub(super) fn push(&mut self, reading: NodeUsage) {
        self.current_minute.push(reading);
    }

    /// Whether the current minute has so many readings that it must end.
    pub(super) const fn is_overdue(&self) -> bool {
        self.current_minute.len() >= MAX_READINGS_PER_MINUTE
    }

    /// Ends the current minute, and returns its requests for each service.
    pub(super) fn end_minute(&mut self) -> BTreeMap<ServiceId, RequestCounts> {
        let mut sums: BTreeMap<ServiceId, RequestCounts> = BTreeMap::new();
        for (service, counts) in self.current_minute.iter().flat_map(|it| &it.service_requests) {
            sums.entry(*service).or_default().add(counts);
        }
        self.minutes.push_back(std::mem::take(&mut self.current_minute));
        if self.minutes.len() > MAX_MINUTES {
            self.minutes.pop_front();
        }
        sums
    }

    /// Returns the readings of the history on disk that are older than those in memory, followed by those in memory.
    pub(super) fn after_history(
        &self,
        history: impl Iterator<Item = NodeUsage>,
    ) -> impl Iterator<Item = NodeUsage> {
        let recent = self.minutes.iter().flatten().chain(&self.current_minute);
        let oldest = recent.clone().next().map(|reading| reading.at);
        history.filter(move |it| oldest.is_none_or(|oldest| it.at < oldest)).chain(recent.cloned())
    }
}

#[cfg(test)]
mod tests {
    use swarm_domain::Timestamp;

    use super::*;

    #[test]
    fn memory_is_bounded_and_no_request_is_counted_twice_or_lost() {
        let service = ServiceId::from_bytes([1; 16]);
        let one = RequestCounts { requests: 1, ..RequestCounts::default() };
        let (mut recent, mut history) = (RecentReadings::default(), Vec::new());
        for number in 1..=200 {
            let service_requests = [(service, one)].into();
            let reading =
                NodeUsage { at: Timestamp(number), service_requests, ..NodeUsage::default() };
            recent.push(reading.clone());
            if number % 6 == 0 {
                history.push(NodeUsage { service_requests: recent.end_minute(), ..reading });
            }
        }
        assert_eq!(recent.after_history(std::iter::empty()).count(), MAX_MINUTES * 6 + 2);
        let all = recent.after_history(history.into_iter());
        assert_eq!(all.map(|it| it.service_requests[&service].requests).sum::<u64>(), 200);
    }
}
