//! Batches reports of agents into proposals: one proposal is in flight, and reports that arrive
//! meanwhile form the next one.
//!
//! Merging task statuses is idempotent and does not depend on their order, so it is harmless to repeat a proposal after
//! an unknown outcome or a change of leader. A batch is repeated until it is committed.

use std::time::Duration;

use swarm_env::{AsyncTaskScope, Env, Failpoint};
use swarm_raft::{ProposeError, Store};
use swarm_state::Change;
use tokio::sync::{mpsc, watch};

/// Maximum number of agents' status reports that are queued while a Raft proposal is in flight. An agent session waits
/// when the queue is full, and answers no heartbeat meanwhile. So there is room for the two reports that each of thousands of
/// agents may have in flight.
const QUEUE_CAPACITY: usize = 16_384;
/// Maximum number of changes in one proposal: about 200 bytes each, well below the soft limit of a log entry.
const MAX_BATCH_SIZE: usize = 400;
/// Timeout for a Raft proposal of agents' status reports, after which the proposal is retried.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay between two attempts to commit agents' status reports through Raft while there is no leader.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The state changes from one status report of one agent session.
#[derive(Debug)]
pub(crate) struct StatusBatch {
    /// The cluster state changes that result from the agent's status report.
    pub(crate) changes: Vec<Change>,
    /// Channel that tells the agent's session how many of its status reports have been committed to the Raft log.
    pub(crate) committed: watch::Sender<u64>,
    /// The sequence number of this status report within the agent's session, starting at 1.
    pub(crate) number: u64,
}

/// The queue of agents' status reports that wait to be proposed. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct StatusReportQueue {
    queue: mpsc::Sender<StatusBatch>,
}

impl StatusReportQueue {
    /// Queues a report; waits while the queue is full.
    pub(crate) async fn push(&self, report: StatusBatch) {
        // The queue closes only when the whole dispatcher ends, and sessions end with it.
        if self.queue.send(report).await.is_err() {
            tracing::debug!("dropped a status report: the dispatcher has stopped");
        }
    }
}

/// Starts the async task that commits agents' status reports through Raft.
pub(crate) fn start(env: &Env, store: &Store, scope: &AsyncTaskScope) -> StatusReportQueue {
    let (queue, reports) = mpsc::channel(QUEUE_CAPACITY);
    scope.spawn("reports", propose_all(env.clone(), store.clone(), reports));
    StatusReportQueue { queue }
}

async fn propose_all(env: Env, store: Store, mut reports: mpsc::Receiver<StatusBatch>) {
    while let Some(first) = reports.recv().await {
        let mut changes = first.changes;
        let mut acks = vec![(first.committed, first.number)];
        while changes.len() < MAX_BATCH_SIZE
            && let Ok(next) = reports.try_recv()
        {
            changes.extend(next.changes);
            acks.push((next.committed, next.number));
        }
        env.faults.hit_async(Failpoint::DispatcherCommit, &*env.clock).await;
        commit(&env, &store, changes).await;
        for (committed, number) in acks {
            committed.send_modify(|count| *count = number.max(*count));
        }
    }
}

/// Proposes changes until they are committed or rejected. A rejected batch is bisected until the rejected report is
/// isolated, so that it does not affect the reports of other nodes.
async fn commit(env: &Env, store: &Store, changes: Vec<Change>) {
    let mut batches = vec![changes];
    while let Some(mut changes) = batches.pop() {
        if changes.is_empty() {
            continue;
        }
        match store.propose(None, changes.clone(), PROPOSE_TIMEOUT).await {
            Ok(_) => {}
            Err(ProposeError::Rejected(_)) if changes.len() > 1 => {
                let second = changes.split_off(changes.len() / 2);
                batches.extend([second, changes]);
            }
            Err(ProposeError::Rejected(rejection)) => {
                tracing::warn!(%rejection, "an agent's status report was rejected");
            }
            Err(error) => {
                tracing::debug!(%error, "cannot commit status reports: will retry");
                batches.push(changes);
                env.clock.sleep(env.entropy.jitter(RETRY_DELAY)).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;
    use std::sync::Arc;

    use swarm_domain::node::{Description, Role};
    use swarm_domain::{Node, NodeId};
    use swarm_state::{Object, Precondition};

    use super::*;

    #[tokio::test]
    async fn rejected_report_does_not_affect_other_reports() {
        let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
        let store = Store::in_memory(env.clone());
        let put = |number: u8| {
            let node = Node::new(NodeId::from_bytes([number; 16]), Role::Worker);
            Change::Put { object: Object::Node(Arc::new(node)), expect: Precondition::Absent }
        };
        let puts = (1..=9).map(put);
        store.propose(None, puts.collect(), PROPOSE_TIMEOUT).await.unwrap();
        let addr: IpAddr = [10, 0, 0, 1].into();
        let report = |number: u8| Change::ReportNode {
            node: NodeId::from_bytes([number; 16]),
            description: Box::new(Description {
                // The description of the fifth node is too large for a log entry.
                hostname: "h".repeat(if number == 5 { 3 << 20 } else { 10 }),
                ..Description::default()
            }),
            addr,
        };
        let (committed, mut acked) = watch::channel(0);
        let reports = start(&env, &store, &scope);
        reports
            .push(StatusBatch { changes: (1..=9).map(report).collect(), committed, number: 1 })
            .await;
        acked.wait_for(|count| *count == 1).await.unwrap();
        let view = store.view();
        let described = view.nodes.values().filter(|it| it.description.is_some());
        let described: Vec<u8> = described.map(|it| it.id.low_bytes()[0]).collect();
        assert_eq!(described, [1, 2, 3, 4, 6, 7, 8, 9]);
        scope.shutdown(PROPOSE_TIMEOUT).await;
    }
}
