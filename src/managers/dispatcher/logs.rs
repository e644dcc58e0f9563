//! The log broker: a reader connected to this manager gets the logs of tasks on any node.
//!
//! A subscription goes to the agents connected to this manager and, once, to every other manager, which forwards it to
//! its own agents. An agent publishes logs on a separate connection, so that large output never delays a session. A
//! node's part of a subscription ends when all of its tasks have ended; the subscription ends when all parts have. If no
//! agent responds for a task, or its stream is interrupted, a following reader resubscribes; tasks that stay missing are
//! reported to the reader.

mod cursor;
mod joined_lines;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use swarm_domain::task::log_lines::JOINED_LINE_QUEUE_CAPACITY;
use swarm_domain::{NodeId, SessionId, TaskId};
use swarm_env::{AsyncTaskScope, Env};
use swarm_leader::DialManager;
use swarm_raft::Store;
use swarm_transport::{KeyedConnectionLimiter, peer};
use swarm_wire::node::logs_client::LogsClient;
use swarm_wire::node::manager_message::Kind as ToAgent;
use swarm_wire::node::{
    LogMessage, LogOptions, LogRequest, LogSubscription, ManagerMessage, PublishReply, logs_server,
};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use super::tunnels::{ConnectedAgent, NodeTunnels, SendOutcome};
use cursor::LogCursor;
use joined_lines::joined_lines;

/// Capacity of the queue of log lines for one client that reads logs; a slow client applies backpressure to the agents
/// that send the lines.
const QUEUE_CAPACITY: usize = 256;
/// Maximum size of one log message: agents split long lines into chunks of a quarter of this.
pub(super) const MAX_LOG_MESSAGE_BYTES: usize = 1 << 20;
/// Maximum number of concurrent log streams from one node's agent, which allows for the streams of both its current and
/// its previous session.
const MAX_STREAMS_PER_NODE: usize = 512;
/// How long another manager or an agent may take to accept a subscription.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The tasks and log lines that a reader requests.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TaskLogSelection {
    pub tasks: Vec<TaskId>,
    /// The options of the log request: start time, number of lines, and streams (stdout, stderr).
    pub options: LogOptions,
}

/// A log message from an agent, with its task and node.
#[derive(Clone, Debug, PartialEq)]
pub struct AgentLogStreamItem {
    pub task: TaskId,
    /// The node that runs the task that produced the log message.
    pub node: NodeId,
    pub message: LogMessage,
}

type SubscriptionId = [u8; 16];
type LogReaders = BTreeMap<SubscriptionId, LogReader>;

#[derive(Debug)]
struct LogReader {
    lines: mpsc::Sender<LogMessage>,
    pending: BTreeMap<NodeId, BTreeSet<TaskId>>,
}

impl LogReader {
    /// Ends the log stream from one node in a log subscription. The reader is notified by an empty message that has no
    /// task ID.
    fn end_node_stream(&mut self, node: NodeId, scope: &AsyncTaskScope) {
        if self.pending.remove(&node).is_some() {
            let lines = self.lines.clone();
            // The message queues behind the lines that are still on their way. If the reader has
            // gone, the failed send does not matter.
            scope.spawn("log-cut", async move {
                lines.send(LogMessage::default()).await.ok();
            });
        }
    }
}

/// Routes the logs of tasks on any node to the readers on this manager. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("LogBroker({readers:?})")]
pub struct LogBroker {
    env: Env,
    store: Store,
    dial: DialManager,
    scope: AsyncTaskScope,
    tunnels: NodeTunnels,
    publications: Arc<KeyedConnectionLimiter<NodeId>>,
    /// The active log subscriptions. This lock, like the lock of the connected agents in `NodeTunnels`, is held only for
    /// map operations.
    readers: Arc<Mutex<LogReaders>>,
}

impl LogBroker {
    pub(super) fn new(
        env: Env,
        store: Store,
        dial: DialManager,
        scope: &AsyncTaskScope,
        tunnels: NodeTunnels,
    ) -> Self {
        let publications = KeyedConnectionLimiter::new(
            usize::MAX,
            MAX_STREAMS_PER_NODE,
            &CancellationToken::new(),
        );
        let (publications, readers) = (Arc::new(publications), Arc::default());
        Self { env, store, dial, scope: scope.clone(), tunnels, publications, readers }
    }

    fn readers(&self) -> MutexGuard<'_, LogReaders> {
        // The map is consistent after every operation, so a panic of another lock holder does no harm.
        self.readers.lock()
    }

    /// Subscribes to the logs of tasks on any node. Unless `follow` is set, the stream ends when all existing output is
    /// sent. Dropping the receiver ends the subscription on all nodes. With `follow`, a task's logs resume after its
    /// agent or manager disconnects and reconnects. If a task's output is incomplete, its last item has an error.
    pub fn subscribe(&self, selection: TaskLogSelection) -> mpsc::Receiver<AgentLogStreamItem> {
        let (items, receiver) = mpsc::channel(JOINED_LINE_QUEUE_CAPACITY);
        self.read(LogCursor::new(selection, &self.env), items);
        receiver
    }

    fn read(&self, mut cursor: LogCursor, items: mpsc::Sender<AgentLogStreamItem>) {
        let broker = self.clone();
        self.scope.spawn("log-subscription", async move {
            while broker.forward(&mut cursor, &items).await == LogForwardOutcome::Resubscribe {
                cursor.prepare_retry();
            }
            broker.report_missing(&cursor, &items).await;
        });
    }

    /// Forwards logs until the subscription is complete, or until it is time to resubscribe.
    async fn forward(
        &self,
        cursor: &mut LogCursor,
        items: &mpsc::Sender<AgentLogStreamItem>,
    ) -> LogForwardOutcome {
        let (id, selection) = (self.env.entropy.id(), cursor.selection());
        let local = self.subscribe_local(id, &selection);
        let mut parts: Vec<MessageStream> = vec![Box::pin(ReceiverStream::new(local))];
        parts.extend(self.subscribe_remote(id, &selection).await);
        let mut lines = joined_lines(futures::stream::select_all(parts));
        let mut has_more = true;
        cursor.schedule_check(self.env.clock.instant());
        let passed = loop {
            let now = self.env.clock.instant();
            let due = cursor.next_check(now);
            if cursor.missing().next().is_none() || (!has_more && !cursor.will_retry()) {
                break LogForwardOutcome::Finished;
            }
            let wait = || self.env.clock.sleep(due.unwrap_or(now).since(now));
            tokio::select! {
                biased;
                () = items.closed() => break LogForwardOutcome::Finished,
                () = wait(), if due.is_some() && cursor.is_interrupted => break LogForwardOutcome::Resubscribe,
                line = lines.next(), if has_more => match line {
                    Some(line) if line.task.is_empty() => cursor.record_interruption(now),
                    Some(line) => if cursor.accept(&line)
                        && let Some(item) = to_item(line)
                        && items.send(item).await.is_err()
                    {
                        break LogForwardOutcome::Finished;
                    },
                    None => has_more = false,
                },
                // This branch comes after the lines: a slow reader may not have read the responses of all agents yet.
                () = wait(), if due.is_some() && !cursor.is_interrupted => {
                    let (unheard, follows) = (cursor.split_off(), selection.options.follow);
                    match unheard {
                        Some(unheard) if follows => self.read(unheard, items.clone()),
                        Some(unheard) => self.report_missing(&unheard, items).await,
                        None => {}
                    }
                }
            }
        };
        self.cancel(id);
        passed
    }

    /// Sends the reader an end message for each task whose agent has not sent one, with an error if some of the task's
    /// output is missing.
    async fn report_missing(&self, cursor: &LogCursor, items: &mpsc::Sender<AgentLogStreamItem>) {
        let view = self.store.view();
        for task in cursor.missing() {
            // A task that was deleted or never placed has no output to miss.
            let node = view.task(task).and_then(|task| task.node);
            let error = node.map(|node| {
                let name = self.tunnels.name(node);
                format!("node {name} cannot be reached: output of task {task} is missing")
            });
            let (node, error) = (node.unwrap_or_default(), error.unwrap_or_default());
            // The time puts the warning after what could be read.
            let at = self.env.clock.now().0;
            let message = LogMessage { end: true, at, error, ..LogMessage::default() };
            if items.send(AgentLogStreamItem { task, node, message }).await.is_err() {
                return;
            }
        }
    }

    /// Sends a log subscription to the agents that are connected to this manager.
    fn subscribe_local(
        &self,
        id: SubscriptionId,
        selection: &TaskLogSelection,
    ) -> mpsc::Receiver<LogMessage> {
        let (lines, receiver) = mpsc::channel(QUEUE_CAPACITY);
        let view = self.store.view();
        let mut pending: BTreeMap<NodeId, BTreeSet<TaskId>> = BTreeMap::new();
        let mut readers = self.readers();
        let connected: BTreeSet<_> = self.tunnels.connected().into_iter().collect();
        for task in &selection.tasks {
            let node = view.task(*task).and_then(|task| task.node);
            if let Some(node) = node.filter(|node| connected.contains(node)) {
                pending.entry(node).or_default().insert(*task);
            }
        }
        for (node, tasks) in &pending {
            let tasks = tasks.iter().map(|task| task.encode()).collect();
            let options = Some(selection.options.clone());
            let wanted = LogRequest { tasks, options, ..request(id) };
            self.ask_agent(id, *node, wanted);
        }
        if !pending.is_empty() {
            readers.insert(id, LogReader { lines, pending });
        }
        receiver
    }

    /// Sends a request to an agent as soon as its queue has room: a reader may have one for each of the node's tasks.
    fn ask_agent(&self, id: SubscriptionId, node: NodeId, wanted: LogRequest) {
        let (broker, outbox) = (self.clone(), self.tunnels.outbox(node));
        self.scope.spawn("log-request", async move {
            let send = async {
                outbox?.send(Ok(ManagerMessage { kind: Some(ToAgent::Logs(wanted)) })).await.ok()
            };
            if !matches!(broker.env.clock.timeout(SUBSCRIBE_TIMEOUT, send).await, Ok(Some(()))) {
                broker.end_node_stream(&mut broker.readers(), node, |it| *it == id);
            }
        });
    }

    /// Forwards a log subscription to the other managers, for the agents connected to them; unreachable managers are
    /// skipped.
    async fn subscribe_remote(
        &self,
        id: SubscriptionId,
        selection: &TaskLogSelection,
    ) -> Vec<MessageStream> {
        let mut parts: Vec<MessageStream> = Vec::new();
        for addr in self.tunnels.other_managers() {
            let mut client = LogsClient::new((self.dial)(addr));
            let subscription = LogSubscription {
                subscription: id_bytes(id),
                tasks: selection.tasks.iter().map(|task| task.encode()).collect(),
                options: Some(selection.options.clone()),
            };
            let answer =
                self.env.clock.timeout(SUBSCRIBE_TIMEOUT, client.subscribe(subscription)).await;
            match answer {
                Ok(Ok(stream)) => {
                    parts.push(Box::pin(stream.into_inner().map(Result::unwrap_or_default)));
                }
                Ok(Err(status)) => {
                    tracing::debug!(%addr, %status, "cannot subscribe to logs at another manager")
                }
                Err(elapsed) => {
                    tracing::debug!(%addr, %elapsed, "timed out subscribing to logs at another manager")
                }
            }
        }
        parts
    }

    /// Registers the new session of an agent. The log streams of the node's previous session are ended, even if that
    /// session is still open on this manager.
    pub(super) fn attach(&self, node: NodeId, agent: ConnectedAgent) {
        let mut readers = self.readers();
        if self.tunnels.attach(node, agent) {
            self.end_node_stream(&mut readers, node, |_| true);
        }
    }

    /// Removes a session that has ended.
    pub(super) fn forget(&self, node: NodeId, session: SessionId) {
        let mut readers = self.readers();
        if self.tunnels.forget(node, session) {
            self.end_node_stream(&mut readers, node, |_| true);
        }
    }

    /// Ends a node's log stream in the log subscriptions that the given predicate selects.
    fn end_node_stream(
        &self,
        readers: &mut LogReaders,
        node: NodeId,
        of: impl Fn(&SubscriptionId) -> bool,
    ) {
        readers
            .iter_mut()
            .filter(|(id, _)| of(id))
            .for_each(|(_, it)| it.end_node_stream(node, &self.scope));
        readers.retain(|_, subscription| !subscription.pending.is_empty());
    }

    /// Cancels a log subscription on the agents that serve it, after the client has disconnected or all output is sent.
    fn cancel(&self, id: SubscriptionId) {
        let Some(subscription) = self.readers().remove(&id) else { return };
        for node in subscription.pending.into_keys() {
            let wanted = LogRequest { cancel: true, ..request(id) };
            if self.tunnels.send_to_agent(node, ToAgent::Logs(wanted)) == SendOutcome::Dropped {
                tracing::debug!(node.id = %node, "cannot cancel a log subscription at an agent");
            }
        }
    }

    /// Forwards the logs that an agent publishes for one subscription. The readers are notified whenever the stream ends,
    /// for whatever reason.
    async fn receive_published(
        &self,
        node: NodeId,
        mut lines: impl Stream<Item = Result<LogMessage, Status>> + Unpin,
    ) -> Result<(), Status> {
        let mut subscription = Bytes::new();
        let ended = loop {
            let mut line = match lines.next().await {
                Some(Ok(line)) => line,
                Some(Err(status)) => break Err(status),
                None => break Ok(()),
            };
            line.node = node.encode();
            subscription.clone_from(&line.subscription);
            let Some(reader) = self.route(node, &line) else {
                break Err(Status::cancelled("the log subscription has no reader"));
            };
            if reader.send(line).await.is_err() {
                break Err(Status::cancelled("the log reader has disconnected"));
            }
        };
        self.end_node_stream(&mut self.readers(), node, |id| id[..] == subscription[..]);
        ended
    }

    /// Returns the channel to the reader of a log line that an agent has published; `None` if no subscription is waiting
    /// for the line.
    fn route(&self, node: NodeId, line: &LogMessage) -> Option<mpsc::Sender<LogMessage>> {
        let id = SubscriptionId::try_from(&line.subscription[..]).ok()?;
        let task = TaskId::from_slice(&line.task)?;
        let mut readers = self.readers();
        let subscription = readers.get_mut(&id)?;
        let lines = subscription.lines.clone();
        let tasks = subscription.pending.get_mut(&node).filter(|tasks| tasks.contains(&task))?;
        if line.end {
            tasks.remove(&task);
            if tasks.is_empty() {
                subscription.pending.remove(&node);
            }
            if subscription.pending.is_empty() {
                readers.remove(&id);
            }
        }
        Some(lines)
    }
}

type MessageStream = Pin<Box<dyn Stream<Item = LogMessage> + Send>>;

/// Why forwarding logs to a reader has stopped.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LogForwardOutcome {
    /// All logs were forwarded, or the reader has disconnected.
    Finished,
    /// The log stream of a task was interrupted and may be available again.
    Resubscribe,
}

fn request(id: SubscriptionId) -> LogRequest {
    LogRequest { subscription: id_bytes(id), tasks: Vec::new(), options: None, cancel: false }
}

fn id_bytes(id: [u8; 16]) -> Bytes {
    Bytes::copy_from_slice(&id)
}

fn to_item(message: LogMessage) -> Option<AgentLogStreamItem> {
    let task = TaskId::from_slice(&message.task)?;
    let node = NodeId::from_slice(&message.node)?;
    Some(AgentLogStreamItem { task, node, message })
}

#[tonic::async_trait]
impl logs_server::Logs for LogBroker {
    type SubscribeStream = Pin<Box<dyn Stream<Item = Result<LogMessage, Status>> + Send>>;

    async fn publish(
        &self,
        request: Request<Streaming<LogMessage>>,
    ) -> Result<Response<PublishReply>, Status> {
        let node = peer(&request)?.node;
        let (broker, lines) = (self.clone(), request.into_inner());
        let (done, ended) = oneshot::channel();
        let slot = self.publications.enter(node);
        // A gRPC call is dropped together with its connection. A separate async task survives that, and can notify the
        // readers.
        self.scope.spawn("log-publication", async move {
            let lost = slot.token().clone().cancelled_owned();
            let lines = futures::StreamExt::take_until(lines, Box::pin(lost));
            done.send(broker.receive_published(node, lines).await).ok();
        });
        ended.await.map_err(|_| Status::unavailable("this manager is stopping"))??;
        Ok(Response::new(PublishReply {}))
    }

    async fn subscribe(
        &self,
        request: Request<LogSubscription>,
    ) -> Result<Response<Self::SubscribeStream>, Status> {
        let wanted = request.into_inner();
        let id = SubscriptionId::try_from(&wanted.subscription[..])
            .map_err(|_| Status::invalid_argument("a subscription ID must have 16 bytes"))?;
        let tasks: Option<Vec<_>> =
            wanted.tasks.iter().map(|task| TaskId::from_slice(task)).collect();
        let tasks =
            tasks.ok_or_else(|| Status::invalid_argument("a task ID must have 16 bytes"))?;
        let options = wanted.options.unwrap_or_default();
        let mut local = self.subscribe_local(id, &TaskLogSelection { tasks, options });
        let (lines, receiver) = mpsc::channel(QUEUE_CAPACITY);
        let broker = self.clone();
        self.scope.spawn("log-part", async move {
            loop {
                tokio::select! {
                    biased;
                    () = lines.closed() => break,
                    line = local.recv() => {
                        let Some(line) = line else { break };
                        if lines.send(Ok(line)).await.is_err() {
                            break;
                        }
                    }
                }
            }
            broker.cancel(id);
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }
}

#[cfg(test)]
mod tests;
