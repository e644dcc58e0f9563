//! One agent's session: Hello, then assignments to the agent and reports from it, until either side ends the session.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::cluster::timing::Timing;
use swarm_domain::node::Role;
use swarm_domain::{Format, Position, Revision, SessionId, TaskId, TaskStatus};
use swarm_env::Instant;
use swarm_identity::NodeIdentity;
use swarm_state::{Change, State};
use swarm_wire::DecodeError;
use swarm_wire::node::agent_message::Kind as FromAgent;
use swarm_wire::node::manager_message::Kind as ToAgent;
use swarm_wire::node::{
    AgentMessage, Hello, Leaving, ManagerAddr, ManagerMessage, Managers, ReportAck, Settled,
    TaskReport,
};
use tokio::sync::{mpsc, watch};
use tokio_stream::{Stream, StreamExt as _};
use tonic::Status;

use self::assignments::AssignmentDelivery;
use super::SessionContext;
use super::confirmations::AppliedAssignmentsTracker;
use super::feed::StateFeedSnapshot;
use super::lease_reporter::SessionActivity;
use super::node_report::{self, MAX_TEXT_BYTES, NodeReport, sanitize};
use super::status::StatusBatch;
use super::transfer_budget::BudgetShare;
use super::trust::TrustBundleSync;
use super::tunnels::ConnectedAgent;

mod assignments;
mod certificates;
mod clones;
mod freshness;
mod heartbeat;
mod silence;

/// Maximum number of task statuses in the Hello message with which an agent opens its session.
const MAX_HELLO_REPORTS: usize = 20_000;
/// How long an agent may take to send the Hello message that opens its session.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// How long this manager may take until its state has caught up with the Raft log position that a connecting agent
/// already has.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// Error text with which a manager without a leader closes its sessions.
const LEADERLESS: &str = "this manager has lost its leader";

/// An agent's messages in order, until the agent closes its end of the session.
pub(super) trait AgentMessageStream:
    Stream<Item = Result<AgentMessage, Status>> + Send + Unpin
{
}

impl<S: Stream<Item = Result<AgentMessage, Status>> + Send + Unpin> AgentMessageStream for S {}

#[derive(Debug)]
pub(super) struct AgentSession {
    shared: Arc<SessionContext>,
    peer: NodeIdentity,
    /// The source address of the agent's connection; `None` for an agent in this process.
    pub(super) from: Option<IpAddr>,
    id: SessionId,
    /// The timings that the agent was last told.
    timing: Timing,
    outbox: mpsc::Sender<Result<ManagerMessage, Status>>,
    committed: watch::Sender<u64>,
    reports: u64,
    delivery: AssignmentDelivery,
    /// Whether the last update was not sent, because of the state's freshness.
    is_withheld: bool,
    budget_share: BudgetShare,
    confirmations: AppliedAssignmentsTracker,
    /// Whether a task of the node is waiting to be removed from load balancing before it stops.
    drains: bool,
    /// Whether the node has tasks that it stops unless its heartbeats are acknowledged.
    has_fenced_tasks: bool,
    managers: Arc<[ManagerAddr]>,
    role_sent: Option<Role>,
    trust: TrustBundleSync,
    /// The latest node description that the agent has reported.
    ///
    /// The field `amended` has the node's revision and the cluster's data format version at which the description was
    /// last compared with the cluster state.
    reported: Option<NodeReport>,
    amended: (Revision, Format),
    acked: u64,
    /// When the agent's last message arrived, or the session was ready for the next one.
    last_seen: Instant,
}

impl AgentSession {
    pub(super) fn new(
        shared: Arc<SessionContext>,
        peer: NodeIdentity,
        outbox: mpsc::Sender<Result<ManagerMessage, Status>>,
    ) -> Self {
        let id = SessionId::from_bytes(shared.env.entropy.id());
        let (committed, _) = watch::channel(0);
        let last_seen = shared.env.clock.instant();
        Self {
            budget_share: BudgetShare::new(&shared.transfers),
            timing: shared.timing,
            shared,
            peer,
            from: None,
            id,
            outbox,
            committed,
            reports: 0,
            delivery: AssignmentDelivery::new(&Hello::default()),
            confirmations: AppliedAssignmentsTracker::default(),
            drains: false,
            has_fenced_tasks: false,
            is_withheld: false,
            managers: Arc::default(),
            role_sent: None,
            trust: TrustBundleSync::default(),
            reported: None,
            amended: <(Revision, Format)>::default(),
            acked: 0,
            last_seen,
        }
    }

    /// Runs this manager's session with an agent until either side ends it.
    pub(super) async fn run(mut self, mut inbox: impl AgentMessageStream) {
        let node = self.peer.node;
        let ended = self.serve(&mut inbox).await;
        drop(inbox);
        self.shared.logs.forget(node, self.id);
        match ended {
            Ok(()) => tracing::debug!(node.id = %node, "agent closed its session"),
            Err(status) => {
                tracing::info!(node.id = %node, reason = status.message(), "session closed");
                // If the agent is gone already, the failed send does not matter.
                if self.outbox.try_send(Err(status)).is_err() {
                    tracing::trace!("cannot send the reason for closing the session to the agent");
                }
            }
        }
        self.report_end().await;
    }

    async fn serve(&mut self, inbox: &mut impl AgentMessageStream) -> Result<(), Status> {
        let node = self.peer.node;
        let mut frames = self.shared.feed.watch();
        let slot = self.shared.handshakes.enter(node);
        let handshake = async {
            let hello = self.receive_hello(inbox).await?;
            check_release(&hello, frames.borrow().index.view())?;
            self.refuse_clone(&hello).await?;
            if self.check_if_ahead(&hello) {
                return Ok((hello, true));
            }
            self.catch_up(&mut frames, &hello).await.map(|()| (hello, false))
        };
        let (hello, is_ahead) = tokio::select! {
            biased;
            () = slot.token().cancelled() => {
                return Err(Status::aborted("too many concurrent session handshakes from this node"));
            }
            hello = handshake => hello?,
        };
        drop(slot);
        self.shared.reporter.open(node, self.id, &hello);
        // Without tunnels, nothing that was decided from the old state reaches the node's volumes and images.
        if !is_ahead {
            let agent = ConnectedAgent { session: self.id, outbox: self.outbox.clone() };
            self.shared.logs.attach(node, agent);
        }
        tracing::info!(node.id = %node, session.id = %self.id.short(), "agent connected");
        self.timing = frames.borrow().index.view().timing(self.shared.timing);
        self.send_welcome().await?;
        self.delivery = AssignmentDelivery::new(&hello);
        self.apply_hello(hello).await?;
        self.exchange(inbox, &frames).await
    }

    /// Waits for the Hello message with which an agent opens its session.
    async fn receive_hello(&self, inbox: &mut impl AgentMessageStream) -> Result<Hello, Status> {
        let first = self.shared.env.clock.timeout(HELLO_TIMEOUT, inbox.next()).await;
        let message = first.map_err(|_| {
            Status::deadline_exceeded("timed out waiting for the agent's Hello message")
        })?;
        match message.transpose()?.and_then(|message| message.kind) {
            Some(FromAgent::Hello(hello)) if hello.reports.len() > MAX_HELLO_REPORTS => {
                Err(Status::invalid_argument("the agent's Hello message reports too many tasks"))
            }
            Some(FromAgent::Hello(hello)) => Ok(hello),
            _ => Err(Status::invalid_argument("the first message of a session must be Hello")),
        }
    }

    /// Waits until this manager's state has reached the Raft log position of the agent's assignments, because an agent
    /// refuses older assignments.
    async fn catch_up(
        &self,
        frames: &mut watch::Receiver<StateFeedSnapshot>,
        hello: &Hello,
    ) -> Result<(), Status> {
        let known = hello.position.map(Position::from).unwrap_or_default();
        let mut has_leader = self.shared.reporter.has_leader();
        let reached = frames.wait_for(|frame| frame.index.shared().position >= known);
        tokio::select! {
            biased;
            // The agent's lease is running out, so let the agent try another manager, which may have a leader.
            _ = has_leader.wait_for(|has_leader| !*has_leader) => Err(Status::unavailable(LEADERLESS)),
            reached = self.shared.env.clock.timeout(CATCH_UP_TIMEOUT, reached) => match reached {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(_)) => Err(Status::unavailable("this manager is stopping")),
                Err(_) => Err(Status::unavailable("this manager has not caught up with the Raft log yet")),
            },
        }
    }

    /// Records the agent's description and the statuses of its tasks.
    async fn apply_hello(&mut self, hello: Hello) -> Result<(), Status> {
        let addr = match hello.addr.len() {
            4 => <[u8; 4]>::try_from(&hello.addr[..]).map(IpAddr::from).ok(),
            16 => <[u8; 16]>::try_from(&hello.addr[..]).map(IpAddr::from).ok(),
            _ => None,
        };
        if addr.is_some_and(|addr| addr.is_unspecified() || addr.is_multicast()) {
            return Err(Status::invalid_argument("an agent must advertise a reachable address"));
        }
        let mut changes = Vec::new();
        if let Some(addr) = addr {
            changes.extend(self.description(&hello.description_json, Some(addr))?);
        }
        changes.extend(self.task_changes(hello.reports)?);
        self.report(changes).await;
        self.trust.record_reported(hello.trust);
        Ok(())
    }

    /// Parses a node description, and returns the state change that records it; `None` if the cluster state has it
    /// already.
    fn description(&mut self, json: &[u8], addr: Option<IpAddr>) -> Result<Option<Change>, Status> {
        if json.is_empty() {
            return Ok(None);
        }
        let description = node_report::parse_description(json)?;
        let view = self.shared.store.view();
        let known = view.node(self.peer.node).map(Arc::as_ref);
        let said = self.reported.as_ref().map(|told| told.addr);
        let addr = addr.or(said).or_else(|| known.and_then(|node| node.status.addr));
        let Some(addr) = addr else {
            return Err(Status::invalid_argument("an agent must advertise its address"));
        };
        let told = NodeReport::new(description, addr, self.from, known)
            .with_volume_list(known, view.last_restore())
            .with_cluster_times(known, view.format(), self.shared.env.clock.now().max(view.clock));
        Ok(self.reported.insert(told).change(known, self.peer.node, view.format()))
    }

    /// Writes the agent's node description to the cluster state again if the stored one differs, which happens when an
    /// older description is committed after a newer one. This runs only when the agent sends a message, so that an
    /// abandoned session does not overwrite the description from the node's next session.
    async fn amend(&mut self) {
        let view = self.shared.store.view();
        let Some(node) = view.node(self.peer.node) else { return };
        let now = (node.meta.revision, view.format());
        if std::mem::replace(&mut self.amended, now) == now {
            return;
        }
        if let Some(change) = self.reported.as_mut().and_then(|told| told.amendment(node, now.1)) {
            // The change counts as part of the previous report.
            self.enqueue(vec![change]).await;
        }
    }

    /// Converts an agent's task status reports to cluster state changes, at most one per task. Reports for other nodes'
    /// tasks, and statuses that are already stored, are left out, since each change takes space in the Raft log.
    fn task_changes(&self, reports: Vec<TaskReport>) -> Result<Vec<Change>, Status> {
        let node = self.peer.node;
        let view = self.shared.store.view();
        let mut news: BTreeMap<TaskId, TaskStatus> = BTreeMap::new();
        for report in reports {
            let id = TaskId::from_slice(&report.task)
                .ok_or_else(|| Status::invalid_argument("a task ID must have 16 bytes"))?;
            let Some(task) = view.task(id).filter(|task| task.node == Some(node)) else { continue };
            let status = report.status.unwrap_or_default().try_into();
            let mut status: TaskStatus =
                status.map_err(|error: DecodeError| Status::invalid_argument(error.to_string()))?;
            if let Some(container) = &mut status.container
                && !view.format().has(Format::CONTAINER_START_TIMES)
            {
                container.started_at = None;
            }
            status.mask_credentials(view.spec(task.service, task.spec).map(|it| &*it.spec));
            sanitize(&mut status.message, MAX_TEXT_BYTES);
            sanitize(&mut status.error, MAX_TEXT_BYTES);
            sanitize(&mut status.check_output, MAX_TEXT_BYTES);
            if status.is_newer_than(news.get(&id).unwrap_or(&task.status)) {
                news.insert(id, status);
            }
        }
        let change = |(task, status)| Change::ReportTask { task, node, status: Box::new(status) };
        Ok(news.into_iter().map(change).collect())
    }

    async fn report(&mut self, changes: Vec<Change>) {
        self.reports += 1;
        self.shared.env.metrics.reports.inc();
        self.enqueue(changes).await;
    }

    async fn enqueue(&mut self, changes: Vec<Change>) {
        let report =
            StatusBatch { changes, committed: self.committed.clone(), number: self.reports };
        self.shared.reporter.set_activity(self.peer.node, self.id, SessionActivity::Blocked);
        self.shared.reports.push(report).await;
        self.shared.reporter.set_activity(self.peer.node, self.id, SessionActivity::Listening);
        self.last_seen = self.shared.env.clock.instant();
    }

    async fn exchange(
        &mut self,
        inbox: &mut impl AgentMessageStream,
        frames: &watch::Receiver<StateFeedSnapshot>,
    ) -> Result<(), Status> {
        let mut grace = self.leaderless_grace();
        let mut committed = self.committed.subscribe();
        let mut settled = self.shared.reporter.settled();
        let mut freshness = self.shared.store.freshness().watch();
        // These two outlive an iteration, since registering them for every message costs more than handling it.
        let mut leaderless = pin!(self.shared.reporter.clone().leaderless_for(grace));
        let mut lease_timer = self.shared.env.clock.sleep(self.lease_left());
        let (turns, mut has_turn) = (self.shared.updates.register(self.peer, self.id), false);
        turns.request();
        loop {
            if std::mem::replace(&mut grace, self.leaderless_grace()) != grace {
                leaderless.set(self.shared.reporter.clone().leaderless_for(grace));
            }
            if !self.shared.reporter.is_current(self.peer.node, self.id) {
                return Err(Status::aborted("a newer session of this node took over"));
            }
            tokio::select! {
                biased;
                () = &mut leaderless => {
                    self.drop_if_unresponsive();
                    return Err(Status::unavailable(LEADERLESS));
                }
                message = inbox.next() => {
                    let Some(message) = message.transpose()? else { return Ok(()) };
                    let last = Some(FromAgent::Leaving(Leaving { ended: true }));
                    let (is_last, drained) = (message.kind == last, self.drains);
                    self.receive(message).await?;
                    if self.drains && !drained {
                        settled.mark_changed();
                    }
                    if is_last {
                        return Ok(());
                    }
                }
                () = turns.next(), if !has_turn => has_turn = true,
                open = async { self.outbox.reserve().await.map(drop) }, if has_turn => {
                    open.map_err(|_| Status::cancelled("the agent has disconnected"))?;
                    has_turn = false;
                    let frame = frames.borrow().clone();
                    let acked = *committed.borrow_and_update();
                    self.update(&frame, acked).await?;
                }
                Some(step) = self.delivery.next_step() => {
                    self.take_delivery_step(step).await?;
                    if !self.delivery.is_busy() {
                        turns.request();
                    }
                }
                () = self.budget_share.changed(&*self.shared.env.clock) => {
                    // Its share could run out while the session waited for another turn.
                    let frame = frames.borrow().clone();
                    self.update(&frame, self.acked).await?;
                }
                _ = committed.changed() => turns.request(),
                Ok(()) = freshness.changed(), if self.is_withheld => turns.request(),
                Ok(()) = settled.changed(), if self.drains => {
                    let index = settled.borrow_and_update().0;
                    self.send(ToAgent::Settled(Settled { index })).await?;
                }
                () = &mut lease_timer => lease_timer = self.shared.env.clock.sleep(self.check_lease()?),
            }
        }
    }

    async fn receive(&mut self, message: AgentMessage) -> Result<(), Status> {
        let node = self.peer.node;
        self.last_seen = self.shared.env.clock.instant();
        match message.kind {
            Some(FromAgent::Heartbeat(beat)) => self.handle_heartbeat(beat).await?,
            Some(FromAgent::Report(report)) => {
                self.shared.reporter.renew(node, self.id, None);
                let mut changes = self.task_changes(report.tasks)?;
                changes.extend(self.description(&report.description_json, None)?);
                self.report(changes).await;
                self.trust.record_reported(report.trust);
                let view = self.shared.store.view();
                self.sync_trust(&view).await?;
            }
            Some(FromAgent::Received(to)) => self.budget_share.record_received(to.into()),
            Some(FromAgent::Usage(report)) => self.shared.usage.deliver(node, report).await,
            Some(FromAgent::Leaving(_)) => self.shared.reporter.leave(node, self.id),
            Some(FromAgent::Hello(_)) | None => {
                return Err(Status::invalid_argument("unexpected message from an agent"));
            }
        }
        Ok(())
    }

    /// Sends the agent everything that has changed since the last update.
    async fn update(&mut self, frame: &StateFeedSnapshot, acked: u64) -> Result<(), Status> {
        let node = self.peer.node;
        if frame.index.view().cluster.is_some() && frame.index.view().node(node).is_none() {
            // Frames lag behind the store: a node that has just joined is in the next frame.
            return match self.shared.store.view().node(node) {
                Some(_) => Ok(()),
                None => Err(Status::not_found("this node was removed from the swarm")),
            };
        }
        let timing = frame.index.view().timing(self.shared.timing);
        if std::mem::replace(&mut self.timing, timing) != timing {
            self.send_welcome().await?;
        }
        self.is_withheld = self.keeps_its_assignments()
            || !self.shared.store.freshness().try_send(node, frame.index.view().position);
        if self.is_withheld {
            self.budget_share.release_unused();
            return self.acknowledge_reports(frame, acked).await;
        }
        if frame.managers != self.managers {
            self.managers = Arc::clone(&frame.managers);
            self.send(ToAgent::Managers(Managers { managers: frame.managers.to_vec() })).await?;
        }
        self.assign(frame).await?;
        self.acknowledge_reports(frame, acked).await?;
        self.sync_role(frame.index.view()).await?;
        self.sync_trust(frame.index.view()).await
    }

    async fn acknowledge_reports(
        &mut self,
        frame: &StateFeedSnapshot,
        acked: u64,
    ) -> Result<(), Status> {
        if acked > self.acked {
            self.acked = acked;
            let format = frame.index.view().format().0;
            self.send(ToAgent::Ack(ReportAck { reports: acked, format })).await?;
        }
        Ok(())
    }

    async fn send(&self, kind: ToAgent) -> Result<(), Status> {
        let message = ManagerMessage { kind: Some(kind) };
        let limit = self.timing.lease;
        match self.shared.env.clock.timeout(limit, self.outbox.send(Ok(message))).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(Status::cancelled("the agent has disconnected")),
            Err(_) => Err(Status::deadline_exceeded("timed out sending a message to the agent")),
        }
    }
}

/// Refuses an agent that is too old, and any agent while the cluster is (`raft/outdated_format`).
fn check_release(hello: &Hello, state: &State) -> Result<(), Status> {
    let of_cluster = state.cluster.as_ref().map_or(Format::NEWEST, |it| it.format);
    let oldest = Format::reported(hello.format).min(of_cluster);
    oldest.check_supported().map_err(|error| Status::unavailable(error.to_string()))
}

#[cfg(test)]
mod tests;
