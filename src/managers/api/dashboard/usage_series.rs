//! `GET /x/v1/usage/series`: the usage of one service, task or node over time, for charts.
//!
//! The `range` is from `1m` to `24h`. A series has up to 300 steps: of 10 seconds for up to 15 minutes, and of whole minutes
//! otherwise.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::extract::State;
use axum::response::Response;
use swarm_api_types::usage::{RequestSeries, SeriesChange, SeriesValues, UsageSeriesResponse};
use swarm_domain::container::resources::Limits;
use swarm_domain::node::usage::series::{
    MAX_SERIES_RANGE, REQUEST_RATE_SECONDS, ResourceRates, SeriesSteps, UsagePoint,
};
use swarm_domain::node::usage::{NodeUsage, UsageQuery, UsageReportKind};
use swarm_domain::route::has_routing_labels;
use swarm_domain::text::duration::DurationSyntax;
use swarm_domain::{Node, NodeId, Service, Task, TaskState, Timestamp};
use swarm_health::name_of;
use swarm_state::State as Replicated;

use crate::context::HandlerContext;
use crate::error::Error;
use crate::lookup;
use crate::protocol::extract::{ApiRequest, QueryParams};
use crate::protocol::json_response::SnapshotResponse as _;

/// The period that a series covers unless the request names one.
const DEFAULT_RANGE: Duration = Duration::from_secs(3_600);
const NANO_CPUS_PER_CPU: f64 = 1e9;

#[derive(Clone, Copy, Debug)]
enum SeriesSubject<'a> {
    Service(&'a Service),
    Task(&'a Task),
    Node(&'a Node),
}

/// The start of each step of a series, with the usage that the nodes have reported for it.
type SeriesSums = [(Timestamp, Option<UsagePoint>)];

/// `GET /x/v1/usage/series`: returns aligned series for the `service`, `task` or `node` that the query names.
///
/// Each array has a value or `null` for each of the `Times`. `Changes` lists deploys and updates.
pub(crate) async fn series(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let subject = SeriesSubject::of(&read.view, &req)?;
    let steps = SeriesSteps::ending_at(ctx.deps.env.clock.now(), range(&req.params)?);
    let readings = ctx.deps.usage.usage(&subject.query(steps)).await;
    Ok(read.json(&subject.response(&read.view, steps, &readings)))
}

fn range(params: &QueryParams) -> Result<Duration, Error> {
    let Some(text) = params.get("range") else { return Ok(DEFAULT_RANGE) };
    let range = DurationSyntax::Extended.parse(text).ok();
    range.filter(|it| (Duration::from_secs(60)..=MAX_SERIES_RANGE).contains(it)).ok_or_else(|| {
        Error::bad_request(format!("range: {text:?} is not a duration from 1m to 24h, such as 15m"))
    })
}

impl<'a> SeriesSubject<'a> {
    /// Looks up the object that a request names, and checks that the caller may see it.
    fn of(state: &'a Replicated, req: &ApiRequest) -> Result<Self, Error> {
        let caller = &req.by.caller;
        match ["service", "task", "node"].map(|name| req.params.get(name)) {
            [Some(text), None, None] => {
                let service = lookup::service(state, text)?;
                caller.authorize_read(state, service.id)?;
                Ok(Self::Service(service))
            }
            [None, Some(text), None] => {
                let task = lookup::task(state, text)?;
                caller.authorize_read(state, task.service)?;
                Ok(Self::Task(task))
            }
            [None, None, Some(text)] => Ok(Self::Node(lookup::node(state, text)?)),
            _ => Err(Error::bad_request(
                "a series needs exactly one of the parameters service, task and node",
            )),
        }
    }

    fn query(self, steps: SeriesSteps) -> UsageQuery {
        let (since, step) = (Some(steps.start), steps.step);
        let query =
            UsageQuery { about: UsageReportKind::Series, since, step, ..UsageQuery::default() };
        match self {
            Self::Service(service) => UsageQuery { service: Some(service.id), ..query },
            Self::Task(task) => UsageQuery { tasks: [task.id].into(), ..query },
            Self::Node(node) => UsageQuery { node: Some(node.id), ..query },
        }
    }

    /// Whether a node may have data for the series. Any node may have run a service's tasks or forwarded its requests.
    fn concerns(self, node: NodeId) -> bool {
        match self {
            Self::Service(_) => true,
            Self::Task(task) => task.node == Some(node),
            Self::Node(own) => own.id == node,
        }
    }

    /// Returns the CPU limit in billionths of a CPU and the memory limit in bytes; 0 if there is no limit.
    fn limits(self, state: &Replicated) -> [i64; 2] {
        let tasks: Vec<&Task> = match self {
            Self::Service(service) => {
                let tasks = state.tasks_of(service.id).map(AsRef::as_ref);
                tasks.filter(|task: &&Task| task.status.state == TaskState::Running).collect()
            }
            Self::Task(task) => vec![task],
            Self::Node(node) => {
                let resources = node.description.as_ref().map(|it| &it.resources);
                return resources.map_or([0; 2], |it| [it.nano_cpus, it.memory_bytes]);
            }
        };
        let sum = |of: fn(&Limits) -> i64| {
            let versions = tasks.iter().filter_map(|task| state.spec(task.service, task.spec));
            let mut each = versions.map(|version| {
                version.spec.task_template.together(|it| it.limits.as_ref().map_or(0, of))
            });
            let sum =
                each.try_fold(0_i64, |sum, limit| (limit > 0).then(|| sum.saturating_add(limit)));
            sum.unwrap_or_default()
        };
        [sum(|it| it.nano_cpus), sum(|it| it.memory_bytes)]
    }

    fn response(
        self,
        state: &Replicated,
        steps: SeriesSteps,
        readings: &[NodeUsage],
    ) -> UsageSeriesResponse {
        let sums = steps.sum(readings);
        let resource = |of: fn(ResourceRates) -> f64| values(&sums, |it| it.resources.map(of));
        let [nano_cpus, memory] =
            self.limits(state).map(|it| u64::try_from(it).ok().filter(|it| *it > 0).map(float));
        let responded: BTreeSet<NodeId> = readings.iter().map(|reading| reading.node).collect();
        let silent =
            state.nodes.values().filter(|it| self.concerns(it.id) && !responded.contains(&it.id));
        let service = if let Self::Service(service) = self { Some(service) } else { None };
        UsageSeriesResponse {
            times: sums.iter().map(|(at, _)| unix_seconds(*at)).collect(),
            step_seconds: steps.step.as_secs(),
            cpus: resource(|it| float(it.nano_cpus) / NANO_CPUS_PER_CPU),
            memory_bytes: resource(|it| float(it.memory)),
            received_bytes_per_second: resource(|it| float(it.received)),
            sent_bytes_per_second: resource(|it| float(it.sent)),
            requests: service.and_then(|service| requests(state, service, &sums)),
            limit_cpus: nano_cpus.map(|it| it / NANO_CPUS_PER_CPU),
            limit_memory_bytes: memory,
            changes: service.map(|it| changes(state, it, steps, &sums)).unwrap_or_default(),
            silent: silent.map(|node| name_of(node)).collect(),
        }
    }
}

fn requests(state: &Replicated, service: &Service, sums: &SeriesSums) -> Option<RequestSeries> {
    let has_route = state.current_spec(service).is_some_and(|it| has_routing_labels(&it.labels));
    let has_requests =
        sums.iter().filter_map(|(_, sum)| *sum).any(|it| it.request_rates.requests > 0);
    // The nodes also have readings from before the service existed.
    let rate = |point: &UsagePoint, rate: u64| {
        let exists = point.at >= service.meta.created_at || point.resources.is_some();
        exists.then(|| float(rate) / float(REQUEST_RATE_SECONDS))
    };
    let percentile = |percent| {
        values(sums, |it| Some(it.request_rates.latency_percentile(percent)?.as_secs_f64()))
    };
    (has_route || has_requests).then(|| RequestSeries {
        per_second: values(sums, |it| rate(it, it.request_rates.requests)),
        errors_per_second: values(sums, |it| rate(it, it.request_rates.errors)),
        p50_seconds: percentile(50),
        p95_seconds: percentile(95),
        p99_seconds: percentile(99),
    })
}

fn changes(
    state: &Replicated,
    service: &Service,
    steps: SeriesSteps,
    sums: &SeriesSums,
) -> Vec<SeriesChange> {
    let points: Vec<_> = sums.iter().filter_map(|(_, sum)| *sum).collect();
    let changes = state.service_changes(service, &points, steps.step).into_iter();
    let changes = changes.filter(|(at, _)| *at >= steps.start);
    changes
        .map(|(at, change)| SeriesChange { at: unix_seconds(at), text: change.to_string() })
        .collect()
}

fn values(sums: &SeriesSums, value: impl Fn(&UsagePoint) -> Option<f64>) -> SeriesValues {
    sums.iter().map(|(_, sum)| sum.as_ref().and_then(&value)).collect()
}

fn unix_seconds(at: Timestamp) -> u64 {
    at.since(Timestamp::default()).as_secs()
}

#[expect(clippy::cast_precision_loss, reason = "charts show three digits")]
const fn float(number: u64) -> f64 {
    number as f64
}
