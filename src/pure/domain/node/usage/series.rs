//! Time series of the usage of one service, task or host. Each node averages its own readings over the same steps, so a
//! manager only has to add up a few hundred points per node.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{NodeUsage, RouteTraffic, Usage, UsageQuery};
use crate::service::VersionNumber;
use crate::{TaskId, Timestamp};

/// The longest time between two readings that a series bridges. A longer one is a gap, such as when a host was down.
const MAX_READING_INTERVAL: Duration = Duration::from_secs(150);
/// The longest period that a series covers, which is how long nodes keep their readings.
pub const MAX_SERIES_RANGE: Duration = Duration::from_secs(24 * 3_600);
/// The number of seconds to which request rates refer. Whole numbers per second would be too coarse.
pub const REQUEST_RATE_SECONDS: u64 = 1_000_000;
/// The period for which nodes keep a reading every [`SHORTEST_STEP_SECONDS`]; older readings are a minute apart.
const DENSE_RANGE: Duration = Duration::from_secs(15 * 60);
const SHORTEST_STEP_SECONDS: u64 = 10;
const MAX_POINTS: u64 = 300;
const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// The steps of a series. Their starts are multiples of their length, so that a repeated query returns the same points.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SeriesSteps {
    pub start: Timestamp,
    pub step: Duration,
    pub count: u64,
}

impl SeriesSteps {
    /// Chooses the steps for the period of length `range` that ends now. All nodes have a reading within the last step.
    pub fn ending_at(now: Timestamp, range: Duration) -> Self {
        let step = if range <= DENSE_RANGE {
            SHORTEST_STEP_SECONDS
        } else {
            range.as_secs().div_ceil(MAX_POINTS).next_multiple_of(60)
        };
        let count = range.as_secs().div_ceil(step).max(1);
        let last = (now.0 / NANOS_PER_SECOND).saturating_sub(SHORTEST_STEP_SECONDS + 1) / step;
        let start = Timestamp((last + 1).saturating_sub(count) * step * NANOS_PER_SECOND);
        Self { start, step: Duration::from_secs(step), count }
    }

    /// Adds up the points of all nodes. Returns the start of each step, with its sum if any node has a point for it.
    pub fn sum(&self, readings: &[NodeUsage]) -> Vec<(Timestamp, Option<UsagePoint>)> {
        let mut sums: BTreeMap<Timestamp, UsagePoint> = BTreeMap::new();
        for point in readings.iter().flat_map(|reading| &reading.series) {
            sums.entry(point.at).and_modify(|sum| sum.add(point)).or_insert(*point);
        }
        let starts = std::iter::successors(Some(self.start), |at| Some(at.after(self.step)));
        (0..self.count).zip(starts).map(|(_, at)| (at, sums.remove(&at))).collect()
    }
}

/// The average usage of a service, task or host during one step of a series.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UsagePoint {
    /// The start of the step.
    pub at: Timestamp,
    /// The resource usage; `None` if none of the selected tasks ran during the step.
    pub resources: Option<ResourceRates>,
    /// A service's HTTP requests per [`REQUEST_RATE_SECONDS`].
    pub request_rates: RequestCounts,
    /// The newest spec version that one of the selected tasks ran; 0 if unknown.
    pub newest_spec: VersionNumber,
}

impl UsagePoint {
    fn add(&mut self, other: &Self) {
        if let Some(more) = other.resources {
            self.resources.get_or_insert_default().add(more);
        }
        self.request_rates.add(&other.request_rates);
        self.newest_spec = self.newest_spec.max(other.newest_spec);
    }

    /// Multiplies all amounts by a fraction.
    fn scaled(self, fraction: Fraction) -> Self {
        let resources = self.resources.map(|it| ResourceRates {
            nano_cpus: scale(it.nano_cpus, fraction),
            memory: scale(it.memory, fraction),
            received: scale(it.received, fraction),
            sent: scale(it.sent, fraction),
        });
        Self { resources, request_rates: self.request_rates.scaled(fraction), ..self }
    }
}

/// The average resource usage of tasks or of a host over some time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResourceRates {
    /// The CPU usage, in billionths of a CPU.
    pub nano_cpus: u64,
    /// The memory usage, in bytes.
    pub memory: u64,
    /// The bytes received over the network per second.
    pub received: u64,
    /// The bytes sent over the network per second.
    pub sent: u64,
}

impl ResourceRates {
    /// Computes the rates between two readings that are `nanos` apart. If there is no earlier reading, or the counters
    /// have been reset since, it is unknown when they began to count, so only the later reading's own averages are used.
    fn between(before: Option<&Usage>, after: &Usage, nanos: u64) -> Self {
        let Some(before) = before.filter(|before| before.cpu <= after.cpu) else {
            return Self { nano_cpus: after.nano_cpus, memory: after.memory, ..Self::default() };
        };
        let used = after.delta_since(before);
        let [nano_cpus, received, sent] = [used.cpu, used.received, used.sent]
            .map(|it| scale(it, Fraction { numerator: NANOS_PER_SECOND, denominator: nanos }));
        Self { nano_cpus, memory: after.memory, received, sent }
    }

    const fn add(&mut self, other: Self) {
        self.nano_cpus = self.nano_cpus.saturating_add(other.nano_cpus);
        self.memory = self.memory.saturating_add(other.memory);
        self.received = self.received.saturating_add(other.received);
        self.sent = self.sent.saturating_add(other.sent);
    }
}

/// The numbers of HTTP requests that reverse proxies have handled for a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestCounts {
    /// All requests, including errors.
    pub requests: u64,
    /// The requests that got a server error (5xx) from a task, or from the proxy because no task responded.
    pub errors: u64,
    /// The latency histogram of the requests to which a task responded, with the buckets of [`RouteTraffic::times`].
    pub times: [u64; 8],
}

impl RequestCounts {
    /// Counts the requests to which tasks have responded.
    pub fn answered(traffic: &RouteTraffic) -> Self {
        Self { requests: traffic.requests(), errors: traffic.statuses[4], times: traffic.times }
    }

    /// Counts the server errors among the responses that the reverse proxy has generated itself.
    pub const fn unanswered(traffic: &RouteTraffic) -> Self {
        Self { requests: traffic.statuses[4], errors: traffic.statuses[4], times: [0; 8] }
    }

    pub fn add(&mut self, other: &Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.errors = self.errors.saturating_add(other.errors);
        for (own, more) in self.times.iter_mut().zip(other.times) {
            *own = own.saturating_add(more);
        }
    }

    /// Estimates the latency that `percent` percent of the requests did not exceed; `None` if no task has responded. The
    /// estimate lies in the right bucket of the histogram, and is interpolated within it.
    pub fn latency_percentile(&self, percent: u64) -> Option<Duration> {
        // Ranks are in hundredths of a request, so that small counts are not rounded.
        let counts = self.times.map(|count| count.saturating_mul(100));
        let total = counts.iter().fold(0_u64, |sum, count| sum.saturating_add(*count));
        let mut rank = scale(total, Fraction { numerator: percent, denominator: 100 });
        let bounds = [0, 1, 4, 16, 64, 256, 1_024, 4_096, 4_096].map(|millis: u64| millis * 1_000);
        for (bucket, count) in counts.into_iter().enumerate().filter(|(_, count)| *count > 0) {
            if rank <= count {
                let (lower, upper) = (bounds[bucket], bounds[bucket + 1]);
                return Some(Duration::from_micros(
                    lower + scale(upper - lower, Fraction { numerator: rank, denominator: count }),
                ));
            }
            rank -= count;
        }
        None
    }

    fn scaled(self, fraction: Fraction) -> Self {
        Self {
            requests: scale(self.requests, fraction),
            errors: scale(self.errors, fraction),
            times: self.times.map(|count| scale(count, fraction)),
        }
    }
}

/// A ratio of two whole numbers.
#[derive(Clone, Copy)]
struct Fraction {
    numerator: u64,
    denominator: u64,
}

/// Multiplies a number by a fraction, and rounds to the nearest whole number.
fn scale(number: u64, Fraction { numerator, denominator }: Fraction) -> u64 {
    let denominator = u128::from(denominator.max(1));
    let product = u128::from(number) * u128::from(numerator) + denominator / 2;
    u64::try_from(product / denominator).unwrap_or(u64::MAX)
}

impl UsageQuery {
    /// Returns the time of the oldest reading that this query's series may need: the last one before its first step.
    pub fn series_start(&self) -> Timestamp {
        let margin = MAX_READING_INTERVAL.as_secs() * NANOS_PER_SECOND;
        Timestamp(self.since.unwrap_or_default().0.saturating_sub(margin))
    }

    /// Averages a node's readings, given in time order, over the steps of this query. A step has a point if the readings
    /// cover any part of it.
    pub fn series(&self, readings: impl Iterator<Item = NodeUsage>) -> Vec<UsagePoint> {
        let start = self.since.unwrap_or_default().0;
        let step = self.step.as_secs().max(SHORTEST_STEP_SECONDS).saturating_mul(NANOS_PER_SECOND);
        // For the start of each step, the intervals between readings that overlap it, with the overlap in nanoseconds.
        let mut steps: BTreeMap<u64, Vec<(UsagePoint, u64)>> = BTreeMap::new();
        let mut previous: Option<NodeUsage> = None;
        for reading in readings {
            let is_close = |before: &NodeUsage| reading.at.since(before.at) <= MAX_READING_INTERVAL;
            if let Some(before) = previous.filter(is_close) {
                let point = self.average_between(&before, &reading);
                let mut from = before.at.0.max(start);
                while from < reading.at.0 {
                    let step_start = from - (from - start) % step;
                    let until = step_start.saturating_add(step).min(reading.at.0);
                    steps.entry(step_start).or_default().push((point, until - from));
                    from = until;
                }
            }
            previous = Some(reading);
        }
        let average = |(at, parts): (u64, Vec<(UsagePoint, u64)>)| {
            let covered = parts.iter().map(|(_, overlap)| overlap).sum();
            let mut sum = UsagePoint { at: Timestamp(at), ..UsagePoint::default() };
            for (point, overlap) in parts {
                sum.add(&point.scaled(Fraction { numerator: overlap, denominator: covered }));
            }
            sum
        };
        steps.into_iter().map(average).collect()
    }

    /// Returns the average usage of the selected service, tasks or host between two consecutive readings.
    fn average_between(&self, before: &NodeUsage, after: &NodeUsage) -> UsagePoint {
        let nanos = after.at.0.saturating_sub(before.at.0);
        let mut point = UsagePoint::default();
        if self.service.is_none() && self.tasks.is_empty() {
            point.resources = Some(ResourceRates::between(Some(&before.host), &after.host, nanos));
            return point;
        }
        let is_selected = |task: &TaskId| {
            let version = after.task_versions.get(task);
            self.tasks.contains(task) || version.is_some_and(|(id, _)| Some(*id) == self.service)
        };
        for (task, usage) in after.tasks.iter().filter(|(task, _)| is_selected(task)) {
            point.add(&UsagePoint {
                resources: Some(ResourceRates::between(before.tasks.get(task), usage, nanos)),
                newest_spec: after.task_versions.get(task).map_or(0, |(_, number)| *number),
                ..UsagePoint::default()
            });
        }
        if let Some(counts) = self.service.and_then(|id| after.service_requests.get(&id)) {
            point.request_rates = counts.scaled(Fraction {
                numerator: REQUEST_RATE_SECONDS * NANOS_PER_SECOND,
                denominator: nanos,
            });
        }
        point
    }
}

#[cfg(test)]
mod tests;
