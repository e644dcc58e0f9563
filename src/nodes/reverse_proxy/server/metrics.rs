//! Counts requests by route or caller and by service, for metrics and autoscaling, and samples the responses of
//! routes by task.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_domain::route::responses::{
    RequestOutcome, RequestSource, ResponseSample, RouteResponses,
};

use crate::protocol::{MetricsSubject, RouteMetricsReport};

/// The request metrics of one route or caller since the last report, sharded by worker thread.
#[derive(Debug)]
pub(super) struct RouteMetrics {
    subject: MetricsSubject,
    shards: Vec<Mutex<Vec<RouteMetricsReport>>>,
    /// The responses of each thread, by the ID of their task, which is empty if there was none.
    responses: Vec<Mutex<BTreeMap<String, ResponseSample>>>,
}

/// The request metrics of all routes.
#[derive(Debug)]
pub(super) struct MetricsRegistry {
    threads: usize,
    routes: BTreeMap<MetricsSubject, Arc<RouteMetrics>>,
}

impl RouteMetrics {
    fn update(&self, thread: usize, service: &str, change: impl FnOnce(&mut RouteMetricsReport)) {
        let mut shard = self.shards[thread].lock();
        if let Some(usage) = shard.iter_mut().find(|it| it.service == service) {
            return change(usage);
        }
        let (subject, service) = (self.subject.clone(), service.to_owned());
        let mut usage = RouteMetricsReport { subject, service, ..RouteMetricsReport::default() };
        change(&mut usage);
        shard.push(usage);
    }

    /// Records a response's status code and the latency until its headers arrived.
    pub(super) fn record_response(
        &self,
        thread: usize,
        service: &str,
        status: u16,
        took: Duration,
    ) {
        self.update(thread, service, |usage| {
            let class = usize::from(status / 100).clamp(1, 5) - 1;
            usage.statuses[class] += 1;
            // The buckets are 1, 4, 16 … ms: two more bits each.
            let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
            let bits = u64::BITS - (micros.saturating_sub(1) / 1000).leading_zeros();
            usage.times[usize::try_from(bits.div_ceil(2)).unwrap_or_default().min(7)] += 1;
            usage.total_us += micros;
        });
    }

    pub(super) fn sample_response(
        &self,
        thread: usize,
        task: &str,
        source: RequestSource,
        outcome: RequestOutcome,
    ) {
        let mut samples = self.responses[thread].lock();
        // Most requests find their task, and so allocate nothing.
        match samples.get_mut(task) {
            Some(sample) => sample.record(source, outcome),
            None => samples.entry(task.to_owned()).or_default().record(source, outcome),
        }
    }

    /// Records the body bytes received from and sent to a client.
    pub(super) fn record_bytes(&self, thread: usize, service: &str, bytes: (u64, u64)) {
        if bytes != (0, 0) {
            self.update(thread, service, |usage| {
                usage.bytes.0 += bytes.0;
                usage.bytes.1 += bytes.1;
            });
        }
    }
}

impl MetricsRegistry {
    /// Creates an empty registry for a number of threads.
    pub(super) const fn new(threads: usize) -> Self {
        Self { threads, routes: BTreeMap::new() }
    }

    /// Returns the metrics of a route. They persist across changes of the route table.
    pub(super) fn for_route(&mut self, route: &str) -> Arc<RouteMetrics> {
        self.for_subject(MetricsSubject::Route(route.to_owned()))
    }

    pub(super) fn for_call(&mut self, caller: &str, called: &str) -> Arc<RouteMetrics> {
        let (caller, called) = (caller.to_owned(), called.to_owned());
        self.for_subject(MetricsSubject::Call { caller, called })
    }

    /// Returns the metrics of a subject, and creates them if they do not exist.
    pub(super) fn for_subject(&mut self, subject: MetricsSubject) -> Arc<RouteMetrics> {
        let new = |subject: &MetricsSubject| {
            let shards = (0..self.threads).map(|_| Mutex::default()).collect();
            let responses = (0..self.threads).map(|_| Mutex::default()).collect();
            Arc::new(RouteMetrics { subject: subject.clone(), shards, responses })
        };
        Arc::clone(self.routes.entry(subject).or_insert_with_key(new))
    }

    /// Returns and resets the samples of responses.
    pub(super) fn take_responses(&self) -> Vec<RouteResponses> {
        let mut taken = Vec::new();
        for metrics in self.routes.values() {
            let MetricsSubject::Route(route) = &metrics.subject else { continue };
            for shard in &metrics.responses {
                let samples = std::mem::take(&mut *shard.lock());
                taken.extend(samples.into_iter().map(|(task, sample)| RouteResponses {
                    route: route.clone(),
                    task: task.parse().ok(),
                    sample,
                }));
            }
        }
        taken
    }

    /// Returns and resets the metrics collected since the last call.
    pub(super) fn take(&mut self) -> Vec<RouteMetricsReport> {
        let mut taken: Vec<RouteMetricsReport> = Vec::new();
        for shard in self.routes.values().flat_map(|route_metrics| &route_metrics.shards) {
            for usage in std::mem::take(&mut *shard.lock()) {
                let is_same = |it: &&mut RouteMetricsReport| {
                    it.subject == usage.subject && it.service == usage.service
                };
                match taken.iter_mut().rev().find(is_same) {
                    Some(sum) => add(sum, &usage),
                    None => taken.push(usage),
                }
            }
        }
        self.routes.retain(|_, route_metrics| Arc::strong_count(route_metrics) > 1);
        taken
    }
}

fn add(sum: &mut RouteMetricsReport, more: &RouteMetricsReport) {
    sum.statuses.iter_mut().zip(more.statuses).for_each(|(sum, more)| *sum += more);
    sum.times.iter_mut().zip(more.times).for_each(|(sum, more)| *sum += more);
    sum.total_us += more.total_us;
    sum.bytes.0 += more.bytes.0;
    sum.bytes.1 += more.bytes.1;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_of_all_threads_are_summed() {
        let mut routes = MetricsRegistry::new(2);
        let route_metrics = routes.for_route("shop");
        for (thread, micros) in
            [(0, 900), (0, 1_000), (1, 1_001), (1, 4_000), (1, 4_001), (0, 9_999_999)]
        {
            route_metrics.record_response(thread, "web", 204, Duration::from_micros(micros));
        }
        route_metrics.record_bytes(1, "web", (1, 2));
        drop(route_metrics);
        let taken = routes.take();
        assert_eq!(taken.len(), 1);
        assert_eq!((taken[0].statuses, taken[0].bytes), ([0, 6, 0, 0, 0], (1, 2)));
        assert_eq!(taken[0].times, [2, 2, 1, 0, 0, 0, 0, 1]);
        assert!(routes.take().is_empty() && routes.routes.is_empty());
    }
}
