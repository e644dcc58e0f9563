//! Decides when a standby node stops waiting for a source that is down to ask for a renewal.
//!
//! A host that responds to probes gets the length of a lease for that, which can spare a failover. If it has no watchdog, it gets
//! any time: its daemon may hang, and then nothing stops its writers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_domain::collections::CollectMap as _;
use swarm_domain::{AssignmentSet, NodeId};
use swarm_env::Instant;
use tokio::sync::watch;

use crate::AgentHandle;
use crate::channels::publish_if_changed;

const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The sources of a node's standby copies that the managers regard as down, and whether each has a watchdog.
fn down_sources(set: &AssignmentSet, standby: NodeId) -> BTreeMap<NodeId, bool> {
    let leases = set.volume_leases().filter(|it| it.standby == Some(standby) && it.is_source_down);
    leases.map(|it| (it.source, it.has_watchdog)).collect_map()
}

pub(super) async fn run(agent: AgentHandle, lost: watch::Sender<BTreeSet<NodeId>>) {
    let clock = &agent.deps.env.clock;
    let own = agent.settings.node;
    let mut sets = agent.assignments();
    let mut down_since: BTreeMap<NodeId, Instant> = BTreeMap::new();
    loop {
        let mut down = down_sources(&sets.borrow(), own);
        down_since.retain(|node, _| down.contains_key(node));
        if down.is_empty() {
            publish_if_changed(&lost, BTreeSet::new());
            drop(sets.wait_for(|set| !down_sources(set, own).is_empty()).await);
            continue;
        }
        let nodes = down.keys().copied().collect();
        let responding = agent.probe_nodes(&nodes).await;
        let now = clock.instant();
        down.retain(|node, has_watchdog| {
            let waited = now.since(*down_since.entry(*node).or_insert(now));
            !responding.contains(node)
                || *has_watchdog && waited >= agent.settings.timing.volume_lease
        });
        publish_if_changed(&lost, down.into_keys().collect());
        clock.sleep(PROBE_INTERVAL).await;
    }
}
