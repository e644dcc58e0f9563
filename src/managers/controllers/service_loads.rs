//! Measures the load of autoscaled services for the planner. Only the leader does this.
//!
//! The leader queries once a second, and only the nodes that run such tasks. The measurements are not written to the Raft
//! log.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_dispatcher::ClusterUsageCollector;
use swarm_domain::node::usage::{NodeUsage, UsageQuery, UsageReportKind};
use swarm_domain::service::autoscale::ServiceUsage;
use swarm_domain::{ServiceId, Task, TaskState, Timestamp};
use swarm_env::Env;
use swarm_leader::{ServiceLoadTable, autoscaled_services};
use swarm_raft::{Store, while_leading};
use swarm_state::State;

/// Interval between two measurements of the load of autoscaled services.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// While this manager is the leader, periodically records the load of autoscaled services for the planner. Runs until the
/// store is dropped.
pub(crate) async fn run(
    env: Env,
    store: Store,
    usage: ClusterUsageCollector,
    loads: ServiceLoadTable,
) {
    while_leading(&store, |_| sample_services(&env, &store, &usage, &loads)).await;
}

/// Guard that discards the load measurements of autoscaled services when this manager stops being the leader, so that it
/// does not autoscale on stale data if it is elected again.
struct ClearServiceLoadsOnDrop<'a>(&'a ServiceLoadTable);

impl Drop for ClearServiceLoadsOnDrop<'_> {
    fn drop(&mut self) {
        self.0.clear();
    }
}

async fn sample_services(
    env: &Env,
    store: &Store,
    usage: &ClusterUsageCollector,
    loads: &ServiceLoadTable,
) {
    let _clear = ClearServiceLoadsOnDrop(loads);
    let mut views = store.watch();
    loop {
        // Without a service with autoscaling, this async task only waits for changes of the state.
        if views.wait_for(|view| autoscaled_services(view).next().is_some()).await.is_err() {
            return;
        }
        let view = store.view();
        let tasks = autoscaled_services(&view).flat_map(|(service, _)| view.tasks_of(service));
        let tasks = tasks
            .filter(|task| serves(task) && !view.is_on_unreachable_node(task))
            .map(|task| task.id)
            .collect();
        let query = UsageQuery { tasks, ..UsageQuery::default() };
        if !query.tasks.is_empty() {
            // Connections to a service may arrive at any node, even one without its tasks, so all nodes are queried.
            let counts = autoscaled_services(&view).any(|(_, policy)| policy.requests.is_some());
            let all = async {
                let query = UsageQuery { about: UsageReportKind::Nodes, ..UsageQuery::default() };
                if counts { usage.query(&query).await } else { Vec::new() }
            };
            let (readings, nodes) = futures::future::join(usage.query(&query), all).await;
            let view = store.view();
            let mut sums = service_loads(&view, &readings, env.clock.now());
            if !nodes.is_empty() {
                let rates = connection_rates(&nodes);
                let rate = |service: &ServiceId| rates.get(service).copied().unwrap_or_default();
                sums.iter_mut().for_each(|(id, load)| load.requests = Some(rate(id) / 1_000));
            }
            loads.record_loads(
                &view,
                &sums,
                env.clock.instant(),
                env.clock.now(),
                &env.time_zones.database(),
            );
        }
        env.clock.tick(SAMPLE_INTERVAL).await;
    }
}

/// Whether a task handles a share of its service's load, and therefore counts for autoscaling.
fn serves(task: &Task) -> bool {
    task.desired == TaskState::Running && task.status.state == TaskState::Running
}

/// New connections to each service per 1000 seconds, summed over all nodes.
fn connection_rates(readings: &[NodeUsage]) -> BTreeMap<ServiceId, u64> {
    let mut sums: BTreeMap<ServiceId, u64> = BTreeMap::new();
    for (service, rate) in readings.iter().flat_map(|reading| &reading.requests) {
        let sum = sums.entry(*service).or_default();
        *sum = sum.saturating_add(*rate);
    }
    sums
}

/// Sums the CPU and memory usage of each service's tasks, leaving out tasks that are still in their start period.
fn service_loads(
    state: &State,
    readings: &[NodeUsage],
    now: Timestamp,
) -> BTreeMap<ServiceId, ServiceUsage> {
    let counts = |task: &Task| {
        let service = state.service(task.service);
        let policy = service.and_then(|service| state.autoscaling_policy(service));
        let spec = state.spec(task.service, task.spec);
        policy.zip(spec).is_none_or(|(policy, version)| {
            policy.is_past_start_period(&version.spec, task.meta.updated_at, now)
        })
    };
    let mut sums: BTreeMap<ServiceId, ServiceUsage> = BTreeMap::new();
    for (id, usage) in readings.iter().flat_map(|reading| &reading.tasks) {
        if let Some(task) = state.task(*id).filter(|task| serves(task) && counts(task)) {
            let sum = sums.entry(task.service).or_default();
            sum.tasks += 1;
            sum.nano_cpus = sum.nano_cpus.saturating_add(usage.nano_cpus);
            sum.memory = sum.memory.saturating_add(usage.memory);
        }
    }
    sums
}
