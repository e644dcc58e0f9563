//! Tests of the time series of usage.

use super::*;
use crate::ServiceId;

const WEB: ServiceId = ServiceId::from_bytes([1; 16]);
const OTHER: ServiceId = ServiceId::from_bytes([2; 16]);

const fn second(number: u64) -> Timestamp {
    Timestamp(number * NANOS_PER_SECOND)
}

/// A reading at a second in which the task `number` of `WEB`, and a task of `OTHER`, have always used half a CPU each.
fn reading(at: u64, number: u8) -> NodeUsage {
    let cpu = at * NANOS_PER_SECOND / 2;
    let usage =
        Usage { nano_cpus: 500_000_000, cpu, memory: 100, sent: at * 7, ..Usage::default() };
    let (own, other) = (TaskId::from_bytes([number; 16]), TaskId::from_bytes([99; 16]));
    let counts = RequestCounts { requests: 120, errors: 30, ..RequestCounts::default() };
    NodeUsage {
        at: second(at),
        host: usage.plus(&usage),
        tasks: [(own, usage), (other, usage)].into(),
        task_versions: [(own, (WEB, number.into())), (other, (OTHER, 9))].into(),
        service_requests: [(WEB, counts), (OTHER, counts)].into(),
        ..NodeUsage::default()
    }
}

fn query(service: Option<ServiceId>) -> UsageQuery {
    let (since, step) = (Some(second(600)), Duration::from_secs(60));
    UsageQuery { since, step, service, ..UsageQuery::default() }
}

#[test]
fn series_of_a_service_includes_its_replaced_tasks_and_no_other_service() {
    let readings = [(590, 1), (650, 1), (710, 1), (770, 2), (830, 2)];
    let points = query(Some(WEB)).series(readings.into_iter().map(|(at, task)| reading(at, task)));
    assert_eq!(points.iter().map(|it| it.at).collect::<Vec<_>>(), [600, 660, 720, 780].map(second));
    for point in &points {
        let resources = point.resources.unwrap();
        assert_eq!((resources.nano_cpus, resources.memory), (500_000_000, 100));
        let rates = point.request_rates;
        assert_eq!(
            (rates.requests, rates.errors),
            (2 * REQUEST_RATE_SECONDS, REQUEST_RATE_SECONDS / 2)
        );
    }
    assert_eq!(points[0].resources.unwrap().sent, 7);
    assert_eq!(points.iter().map(|it| it.newest_spec).collect::<Vec<_>>(), [1, 2, 2, 2]);
}

#[test]
fn time_without_readings_is_a_gap_and_nodes_are_added_up() {
    let series = |times: &[u64]| NodeUsage {
        series: query(None).series(times.iter().map(|at| reading(*at, 1))),
        ..NodeUsage::default()
    };
    let steps = SeriesSteps { start: second(600), step: Duration::from_secs(60), count: 6 };
    let sums = steps.sum(&[series(&[600, 660, 900, 960]), series(&[600, 660, 720])]);
    let memory: Vec<_> = sums.iter().map(|(_, sum)| Some((*sum)?.resources?.memory)).collect();
    assert_eq!(memory, [Some(400), Some(200), None, None, None, Some(200)]);
}

#[test]
fn no_range_has_more_than_a_few_hundred_aligned_steps() {
    let now = second(1_800_000_123);
    for seconds in (1..=MAX_SERIES_RANGE.as_secs()).step_by(97) {
        let SeriesSteps { start, step, count } =
            SeriesSteps::ending_at(now, Duration::from_secs(seconds));
        assert!(count <= MAX_POINTS && count * step.as_secs() >= seconds, "{seconds}");
        assert_eq!(start.0 / NANOS_PER_SECOND % step.as_secs(), 0);
        assert!(start.0 + (count - 1) * step.as_secs() * NANOS_PER_SECOND < now.0);
    }
}

#[test]
fn percentiles_lie_in_the_bucket_of_their_rank() {
    let counts = RequestCounts { times: [90, 0, 0, 9, 0, 0, 0, 1], ..RequestCounts::default() };
    let millis = |percent| counts.latency_percentile(percent).unwrap().as_millis();
    assert_eq!([50, 95, 99, 100].map(millis), [0, 42, 64, 4_096]);
    assert_eq!(RequestCounts::default().latency_percentile(50), None);
}
