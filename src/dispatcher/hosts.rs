//! Collects the resource usage of the nodes' machines, so that the planner schedules tasks where there is free capacity.
//! Only the leader does this.

use std::time::Duration;

use super::UsageBroker;
use crate::domain::node::usage::{UsageKind, UsageQuery};
use crate::env::Env;
use crate::leader::LoadTable;
use crate::raft::{Store, while_leading};

/// Interval between two measurements. The planner estimates the usage of tasks that were scheduled since.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(15);

/// While this manager is the leader, periodically records the resource usage of all nodes for the planner. Runs until the
/// store is dropped.
pub(crate) async fn run(env: Env, store: Store, usage: UsageBroker, loads: LoadTable) {
    while_leading(&store, |_| sample_hosts(&env, &usage, &loads)).await;
}

async fn sample_hosts(env: &Env, usage: &UsageBroker, loads: &LoadTable) {
    loop {
        // A new leader has more urgent work, and most of its agents have not connected yet.
        env.clock.sleep(SAMPLE_INTERVAL).await;
        let query = UsageQuery { about: UsageKind::Nodes, ..UsageQuery::default() };
        let readings = usage.query(&query).await;
        loads.record_host_usage(readings.into_iter().map(|it| (it.node, it.host)).collect());
    }
}
