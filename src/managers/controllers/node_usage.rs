//! Collects the resource usage of the nodes' machines, so that the planner schedules tasks where there is free capacity,
//! and the readings of their clocks. Only the leader does this.

use std::time::Duration;

use swarm_dispatcher::ClusterUsageCollector;
use swarm_domain::node::usage::{UsageQuery, UsageReportKind};
use swarm_env::Env;
use swarm_leader::ServiceLoadTable;
use swarm_raft::{Store, while_leading};

/// Interval between two measurements of the nodes' resource usage. The scheduler estimates the usage of tasks that were
/// placed after the last measurement.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(15);

/// While this manager is the leader, periodically records the resource usage of all nodes for the planner. Runs until the
/// store is dropped.
pub(crate) async fn run(
    env: Env,
    store: Store,
    usage: ClusterUsageCollector,
    loads: ServiceLoadTable,
) {
    while_leading(&store, |_| sample_hosts(&env, &usage, &loads)).await;
}

async fn sample_hosts(env: &Env, usage: &ClusterUsageCollector, loads: &ServiceLoadTable) {
    loop {
        // A new leader has more urgent work, and most of its agents have not connected yet.
        env.clock.sleep(SAMPLE_INTERVAL).await;
        let query = UsageQuery { about: UsageReportKind::Nodes, ..UsageQuery::default() };
        let readings = usage.query(&query).await;
        loads.record_hosts(&readings, env.clock.now());
    }
}
