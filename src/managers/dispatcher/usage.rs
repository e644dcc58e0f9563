//! Collects resource usage of nodes and tasks: from the agents connected to this manager, and
//! through the other managers from all other agents.
//!
//! Agents report usage only when queried, and managers store none of it. Nodes that do not respond in time are missing
//! from the result.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use parking_lot::{Mutex, MutexGuard};
use swarm_domain::NodeId;
use swarm_domain::collections::DynSort as _;
use swarm_domain::node::usage::{NodeUsage, UsageQuery};
use swarm_env::Env;
use swarm_leader::DialManager;
use swarm_raft::Store;
use swarm_wire::manager::usage_client::UsageClient;
use swarm_wire::manager::{UsageReply, usage_server};
use swarm_wire::node::manager_message::Kind as ToAgent;
use swarm_wire::node::{UsageReport, UsageRequest};
use swarm_wire::types;
use tokio::sync::mpsc;
use tonic::{Request, Response, Status};

use super::tunnels::{NodeTunnels, SendOutcome};

/// Timeout for agents to return current usage readings. `HISTORY_TIMEOUT` applies to past readings, which agents read
/// from disk.
const CURRENT_USAGE_TIMEOUT: Duration = Duration::from_millis(1_000);
const HISTORY_TIMEOUT: Duration = Duration::from_secs(5);
/// A query of thousands of nodes gets more time.
const TIMEOUT_PER_NODE: Duration = Duration::from_millis(1);
/// Time added to the timeout of a resource usage query that is relayed through another manager.
const RELAY_TIMEOUT_MARGIN: Duration = Duration::from_millis(300);
/// Capacity of the queue of resource usage samples for one query; agent sessions wait when the queue is full.
const QUEUE_CAPACITY: usize = 256;
/// Maximum size of another manager's response, in bytes.
pub(super) const MAX_REPLY_BYTES: usize = 64 << 20;

type UsageReportSender = mpsc::Sender<(NodeId, UsageReport)>;

type PendingUsageQueries = BTreeMap<u64, UsageReportSender>;

/// Queries the resource usage of all nodes and tasks, through any manager. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("ClusterUsageCollector({pending_queries:?})")]
pub struct ClusterUsageCollector {
    env: Env,
    store: Store,
    dial: DialManager,
    tunnels: NodeTunnels,
    /// The usage queries that wait for responses from agents, by ID. The lock is held for map operations only.
    pending_queries: Arc<Mutex<PendingUsageQueries>>,
}

impl ClusterUsageCollector {
    pub(super) fn new(env: Env, store: Store, dial: DialManager, tunnels: NodeTunnels) -> Self {
        Self { env, store, dial, tunnels, pending_queries: Arc::default() }
    }

    fn pending_queries(&self) -> MutexGuard<'_, PendingUsageQueries> {
        // The map is consistent after every operation, so a panic of another lock holder does no harm.
        self.pending_queries.lock()
    }

    /// Passes an agent's usage report to the query that waits for it. This blocks only briefly, since the query does
    /// nothing but collect reports.
    pub(super) async fn deliver(&self, node: NodeId, report: UsageReport) {
        let responses = self.pending_queries().get(&report.id).cloned();
        if let Some(responses) = responses {
            // The reader may have stopped waiting.
            responses.send((node, report)).await.ok();
        }
    }

    /// The usage of nodes, ordered by node and time. Nodes that do not respond are missing.
    pub async fn query(&self, query: &UsageQuery) -> Vec<NodeUsage> {
        let (mut here, elsewhere) =
            futures::future::join(self.query_local(query), self.query_remote(query)).await;
        here.extend(elsewhere);
        here.dyn_sort_by_key(|reading| (reading.node, reading.at));
        // A node that has just switched managers may have responded to both.
        here.dedup_by_key(|reading| (reading.node, reading.at));
        here
    }

    fn timeout(&self, query: &UsageQuery) -> Duration {
        let nodes = match query.tasks.len() {
            _ if query.node.is_some() => 1,
            0 => self.store.view().nodes.len(),
            tasks => tasks.min(self.store.view().nodes.len()),
        };
        let least = if query.since.is_some() { HISTORY_TIMEOUT } else { CURRENT_USAGE_TIMEOUT };
        least.max(TIMEOUT_PER_NODE * u32::try_from(nodes).unwrap_or(u32::MAX))
    }

    /// Queries resource usage from the agents that are connected to this manager.
    async fn query_local(&self, query: &UsageQuery) -> Vec<NodeUsage> {
        let (responses, mut reports) = mpsc::channel(QUEUE_CAPACITY);
        let id = self.env.entropy.number();
        let mut pending = self.send(id, query, responses);
        let limit = self.timeout(query);
        let mut readings = Vec::new();
        let collect = async {
            while !pending.is_empty()
                && let Some((node, report)) = reports.recv().await
            {
                if report.end {
                    pending.remove(&node);
                }
                readings.extend(self.reading(node, report));
            }
        };
        if self.env.clock.timeout(limit, collect).await.is_err() {
            tracing::debug!(
                nodes = pending.len(),
                "timed out waiting for usage reports from some agents"
            );
        }
        self.pending_queries().remove(&id);
        readings
    }

    /// Sends a query to agents. Returns the nodes to which it was sent.
    fn send(&self, id: u64, query: &UsageQuery, responses: UsageReportSender) -> BTreeSet<NodeId> {
        let view = self.store.view();
        let on = |task| view.task(task).and_then(|task| task.node);
        let wanted: BTreeSet<_> = query.tasks.iter().copied().filter_map(on).collect();
        // A query that was cancelled has not removed its own entry.
        self.pending_queries().retain(|_, responses| !responses.is_closed());
        self.pending_queries().insert(id, responses);
        let agents = self.tunnels.connected().into_iter();
        let asked = agents.filter(|node| query.tasks.is_empty() || wanted.contains(node));
        let asked = asked.filter(|node| query.node.is_none_or(|only| only == *node));
        let is_told = |node: &NodeId| {
            let request = UsageRequest { id, query: Some(query.into()) };
            self.tunnels.send_to_agent(*node, ToAgent::Usage(request)) == SendOutcome::Queued
        };
        asked.filter(is_told).collect()
    }

    /// Decodes a resource usage sample from an agent, and accepts only data of the reporting node and its own tasks.
    fn reading(&self, node: NodeId, report: UsageReport) -> Option<NodeUsage> {
        let message = types::NodeUsage { node: node.encode(), ..report.reading? };
        let mut reading = NodeUsage::try_from(message).ok()?;
        let view = self.store.view();
        reading.tasks.retain(|id, _| view.task(*id).is_some_and(|task| task.node == Some(node)));
        Some(reading)
    }

    /// Queries the other managers for the resource usage of the nodes whose agents are connected to them.
    async fn query_remote(&self, query: &UsageQuery) -> Vec<NodeUsage> {
        let limit = RELAY_TIMEOUT_MARGIN + self.timeout(query);
        let ask = |addr| async move {
            let mut client =
                UsageClient::new((self.dial)(addr)).max_decoding_message_size(MAX_REPLY_BYTES);
            match self
                .env
                .clock
                .timeout(limit, client.collect(types::UsageQuery::from(query)))
                .await
            {
                Ok(Ok(reply)) => reply.into_inner().readings,
                Ok(Err(status)) => {
                    tracing::debug!(%addr, %status, "cannot query usage from another manager");
                    Vec::new()
                }
                Err(late) => {
                    tracing::debug!(%addr, %late, "timed out querying usage from another manager");
                    Vec::new()
                }
            }
        };
        let asked: FuturesUnordered<_> =
            self.tunnels.other_managers().into_iter().map(ask).collect();
        let replies: Vec<Vec<types::NodeUsage>> = asked.collect().await;
        replies.into_iter().flatten().filter_map(|it| NodeUsage::try_from(it).ok()).collect()
    }
}

#[tonic::async_trait]
impl usage_server::Usage for ClusterUsageCollector {
    async fn collect(
        &self,
        request: Request<types::UsageQuery>,
    ) -> Result<Response<UsageReply>, Status> {
        let query = UsageQuery::try_from(request.into_inner())
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let readings = self.query_local(&query).await.iter().map(types::NodeUsage::from).collect();
        Ok(Response::new(UsageReply { readings }))
    }
}

#[cfg(test)]
mod tests {
    use swarm_domain::node::usage::Usage;
    use swarm_domain::{Task, TaskState, Timestamp};
    use swarm_env::AsyncTaskScope;
    use swarm_state::fixtures::{node, node_id, placed, service, task_id, version};
    use swarm_state::{Change, Object, Precondition};

    use super::*;
    use crate::fuzz::{agent, alone};

    const LIMIT: Duration = Duration::from_secs(5);

    #[tokio::test(start_paused = true)]
    async fn nodes_report_only_their_own_tasks_and_unresponsive_nodes_are_omitted() {
        let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
        let store = Store::in_memory(env.clone());
        let task = |number, node| {
            let task = placed(number, 1, node, TaskState::Running);
            Object::Task(Arc::new(Task { addresses: Vec::new(), ..task }))
        };
        let objects = vec![
            Object::Node(Arc::new(node(1))),
            Object::Node(Arc::new(node(2))),
            Object::Service(Arc::new(service(1, 1))),
            Object::SpecVersion(Arc::new(version(1, 1, swarm_domain::ServiceSpec::default()))),
            task(1, 1),
            task(2, 2),
        ];
        let put = |object| Change::Put { object, expect: Precondition::Absent };
        store.propose(None, objects.into_iter().map(put).collect(), LIMIT).await.unwrap();
        let broker = alone(&env, &store, &scope).usage();
        let (outbox, mut asked) = mpsc::channel(9);
        let (silent, _unread) = mpsc::channel(9);
        broker.tunnels.attach(node_id(1), agent(1, outbox));
        broker.tunnels.attach(node_id(2), agent(1, silent));
        let responses = async {
            let message = asked.recv().await.unwrap().unwrap();
            let Some(ToAgent::Usage(request)) = message.kind else { panic!("{message:?}") };
            let used = Usage { cpu: 5, ..Usage::default() };
            let reading = |at| NodeUsage {
                node: node_id(2),
                at: Timestamp(at),
                host: used,
                tasks: [(task_id(1), used), (task_id(2), used)].into(),
                ..NodeUsage::default()
            };
            for at in [1, 2] {
                let (id, reading) = (request.id, Some((&reading(at)).into()));
                broker.deliver(node_id(1), UsageReport { id, reading, end: at == 2 }).await;
            }
        };
        let query = UsageQuery::default();
        let (readings, ()) = tokio::join!(broker.query_local(&query), responses);
        assert_eq!(readings.iter().map(|it| it.at.0).collect::<Vec<_>>(), [1, 2]);
        for reading in readings {
            assert_eq!(reading.node, node_id(1), "whatever it says");
            assert_eq!(reading.tasks.into_keys().collect::<Vec<_>>(), [task_id(1)]);
        }
        assert!(broker.pending_queries().is_empty());
        // A query about a task of another node is not sent to this node.
        let query = UsageQuery { tasks: [task_id(2)].into(), ..UsageQuery::default() };
        assert!(broker.query_local(&query).await.is_empty() && asked.try_recv().is_err());
        scope.shutdown(LIMIT).await;
    }
}
