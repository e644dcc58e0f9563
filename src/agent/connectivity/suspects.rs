//! Probes the nodes that the managers do not hear, so that `routing` knows whether their tasks can serve.
//!
//! The other host's kernel responds, so a node whose daemon hangs counts as alive.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::NodeId;
use swarm_domain::cluster::timing::Timing;
use swarm_domain::collections::CollectMap as _;
use swarm_env::{Env, Instant};

use super::peers;
use crate::OverlayDriver;
use crate::routing::PeerLiveness;
use crate::shared_state::SharedState;

/// The timeouts of consecutive probes that a node must fail to count as dead. The last one allows for a lost SYN packet.
const TIMEOUTS: [Duration; 3] =
    [Duration::from_millis(300), Duration::from_millis(500), Duration::from_millis(1_200)];
/// The pause between two probes of a node whose state is known, as long as there are few suspects.
const INTERVAL: Duration = Duration::from_secs(1);
/// The number of probes per `INTERVAL` above which the pause grows instead.
const PROBES_PER_INTERVAL: usize = 32;
const MAX_CONCURRENT_PROBES: usize = 256;

#[derive(Clone, Copy, Debug, Default)]
struct SuspectRecord {
    liveness: PeerLiveness,
    /// The number of consecutive probes that have failed.
    failures: usize,
    /// When the first of them failed.
    failing_since: Option<Instant>,
    due: Instant,
}

impl SuspectRecord {
    fn timeout(&self) -> Duration {
        TIMEOUTS[self.failures.min(TIMEOUTS.len() - 1)]
    }

    fn after_failure(self, now: Instant, pause: Duration) -> Self {
        let failures = TIMEOUTS.len().min(self.failures + 1);
        let since = self.failing_since.unwrap_or(now);
        let (liveness, due) = if failures < TIMEOUTS.len() {
            (PeerLiveness::Unknown, now)
        } else if now.since(since) < Timing::DEFAULT.return_grace {
            (PeerLiveness::Dead, now.after(pause))
        } else {
            (PeerLiveness::Gone, now.after(pause))
        };
        Self { liveness, failures, failing_since: Some(since), due }
    }
}

/// Probes the suspect nodes for as long as the agent runs. Without suspects, it sends nothing.
pub(crate) async fn run(
    env: Env,
    overlay: Arc<dyn OverlayDriver>,
    shared: Arc<SharedState>,
    node: NodeId,
) {
    let mut suspects = shared.suspects.subscribe();
    let mut records: BTreeMap<NodeId, SuspectRecord> = BTreeMap::new();
    loop {
        let record = |id: &NodeId| (*id, records.get(id).copied().unwrap_or_default());
        records = suspects.borrow_and_update().iter().map(record).collect_map();
        shared.publish_liveness(records.iter().map(|(id, it)| (*id, it.liveness)).collect_map());
        let now = env.clock.instant();
        let Some(first) = records.values().min_by_key(|it| (it.due.max(now), it.failures)).copied()
        else {
            suspects.changed().await.ok();
            continue;
        };
        if first.due > now {
            env.clock.timeout(first.due.since(now), suspects.changed()).await.ok();
            continue;
        }
        let due = records.iter().filter(|(_, it)| it.due <= now && it.failures == first.failures);
        let due: BTreeSet<NodeId> = due.map(|(id, _)| *id).take(MAX_CONCURRENT_PROBES).collect();
        let paths = peers::paths_to(&shared.assignments.borrow(), node, &due);
        let alive = peers::responding(&env, &*overlay, &paths, first.timeout()).await;
        let pause =
            INTERVAL * u32::try_from(records.len().div_ceil(PROBES_PER_INTERVAL)).unwrap_or(1);
        let now = env.clock.instant();
        for (id, record) in records.iter_mut().filter(|(id, _)| due.contains(id)) {
            // A node that has just come back may be told that it is suspect itself.
            *record = match *id == node || alive.contains(id) {
                true => SuspectRecord {
                    liveness: PeerLiveness::Alive,
                    due: now.after(pause),
                    ..SuspectRecord::default()
                },
                false => record.after_failure(now, pause),
            };
        }
    }
}
