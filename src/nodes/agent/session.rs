//! One session with one manager: the messages in both directions.
//!
//! Assignments take effect once they are in the journal. Assignments older than the Raft log position that the node
//! already has are refused, whichever manager sent them.

mod assignments;
pub(crate) mod connector;
mod journal_writes;
pub(crate) mod logs;
mod old_cluster;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use swarm_domain::cluster::format::SkippedRelease;
use swarm_domain::node::{Description, Role};
use swarm_domain::{Format, Position, TaskId, TaskStatus};
use swarm_env::{InjectedBug, Instant};
use swarm_transport::{AgentSessionStreams, EchoTimer, LinkError};
use swarm_wire::assignment::shards::KnownShards;
use swarm_wire::assignment::slices::DiffAssembler;
use swarm_wire::node::agent_message::Kind as ToManager;
use swarm_wire::node::manager_message::Kind as FromManager;
use swarm_wire::node::{AgentMessage, Heartbeat, Hello, Leaving, ManagerMessage, Report, Welcome};

use self::connector::ManagerConnector;
use self::connector::migration::SessionMigrationBackoff;
use self::logs::LogSubscriptions;
use super::channels::{ClusterLeaveProgress, SessionInputs, publish_if_changed};
use super::journal::JournalEntry;
use super::reconnect::WELCOME_TIMEOUT;
use super::usage::PendingUsageQuery;
use super::{codec, fencing};

/// Maximum number of statuses in one report, which keeps the report well below the message size limit.
const MAX_STATUSES_PER_REPORT: usize = 1000;
/// How long task statuses with a state before `Running` are delayed so that they can be sent in one report. Batching
/// matters because each report causes a disk write on every manager, in addition to the engine's own writes.
const STATUS_BATCH_DELAY: Duration = Duration::from_millis(200);

#[derive(Debug, thiserror::Error)]
pub(super) enum SessionEndReason {
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error("the manager closed the session without giving a reason")]
    Closed,
    #[error("the manager did not respond within {} s", WELCOME_TIMEOUT.as_secs())]
    HandshakeTimeout,
    #[error("the cluster is too old: {0}")]
    OldCluster(SkippedRelease),
    #[error("the cluster is new enough now; connecting again")]
    ClusterUpgraded,
    #[error("the manager has stopped responding")]
    EchoTimeout,
    #[error("timed out sending a message to the manager")]
    SendTimeout,
    #[error("the manager sent an invalid message: {0}")]
    InvalidMessage(String),
    #[error(transparent)]
    OutOfSequence(#[from] swarm_domain::node::assignment::DiffOutOfSequence),
    #[error("this node is leaving the swarm")]
    Leaving,
    #[error("the address of this node has changed")]
    AddressChanged,
    #[error("the manager's address has changed, or it is no longer a manager")]
    ManagerDelisted,
    #[error("assignments were missed while the journal could not be written")]
    MissedAssignments,
}

/// The agent's session with a manager, over which it receives assignments and sends heartbeats and task statuses.
#[derive(Debug)]
pub(super) struct ManagerSession<'a> {
    connector: &'a ManagerConnector,
    addr: SocketAddr,
    link: AgentSessionStreams,
    logs: LogSubscriptions,
    /// The address of this node that the agent sent to the manager in the Hello message, which opens the session.
    own: IpAddr,
    described: Option<Description>,
    trusted: Option<[u8; 32]>,
    /// The task statuses that the agent sent to the manager in the Hello message, which opens the session.
    hello_statuses: BTreeMap<TaskId, TaskStatus>,
    /// The shared items that the Hello message named, until the first assignments arrive.
    known_shards: KnownShards,
    slices: DiffAssembler,
    /// Number of task status reports that the agent has sent in this session with a manager. The field `committed` counts
    /// how many of them the managers have committed to the Raft log.
    sent: u64,
    committed: u64,
    /// Whether a task on this node is waiting to be removed from load balancing before it stops; sent with each
    /// heartbeat.
    drains: bool,
    echo: EchoTimer,
    heartbeat_interval: Duration,
    next_heartbeat: Instant,
    /// When the queued task statuses are due to be sent.
    report_at: Option<Instant>,
    /// Whether the journal has failed or hung, so that the session takes no more assignments. It goes on for the reports and
    /// the tunnels, by which volumes leave the node, and is replaced once the journal works.
    has_missed_assignments: bool,
}

impl<'a> ManagerSession<'a> {
    /// Opens a session with a manager, and waits for its Welcome message, which accepts the session.
    pub(super) async fn open(
        connector: &'a ManagerConnector,
        addr: SocketAddr,
    ) -> Result<Self, SessionEndReason> {
        let link = connector.link.open(addr).await?;
        let logs = LogSubscriptions {
            env: connector.env.clone(),
            node: connector.node,
            channels: Arc::clone(&connector.log_inputs),
            runtime: Arc::clone(&connector.runtime),
            link: Arc::clone(&connector.link),
            addr,
            scope: connector.scope.child("subscriptions"),
            open: BTreeMap::new(),
        };
        let mut session = Self {
            connector,
            addr,
            link,
            logs,
            own: *connector.channels.address.advertised.borrow(),
            described: None,
            trusted: None,
            hello_statuses: BTreeMap::new(),
            known_shards: KnownShards::default(),
            slices: DiffAssembler::default(),
            sent: 0,
            committed: 0,
            drains: false,
            echo: EchoTimer::new(connector.env.clock.instant()),
            heartbeat_interval: connector.timing.agent_heartbeat,
            next_heartbeat: connector.env.clock.instant(),
            report_at: None,
            has_missed_assignments: false,
        };
        session.send_hello().await?;
        session.receive_welcome().await?;
        session.refuse_known_old_cluster().await?;
        Ok(session)
    }

    pub(super) const fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Handles the session's messages until it ends. If the agent switches to a manager in another process, returns the
    /// new session.
    pub(super) async fn run(
        mut self,
        migration: &mut SessionMigrationBackoff,
    ) -> Result<Self, SessionEndReason> {
        let channels = Arc::clone(&self.connector.channels);
        let env = self.connector.env.clone();
        tracing::info!(manager = %self.addr, "session established");
        channels.session.connected.send_replace(Some(self.addr));
        channels.session.settled.send_replace(None);
        channels.tasks.requeue_changed_since_hello(&std::mem::take(&mut self.hello_statuses));
        let mut descriptions = channels.reports.description.subscribe();
        let mut trusted = channels.session.trusted.subscribe();
        let mut leaving = channels.session.leaving.subscribe();
        let (mut own, hello_addr) = (channels.address.advertised.subscribe(), self.own);
        let mut draining = channels.tasks.draining.subscribe();
        let mut journal_error = channels.tasks.journal_error.subscribe();
        let mut told = ClusterLeaveProgress::NotLeaving;
        self.report(&channels, &mut descriptions).await?;
        let elsewhere = migration.connect_to_remote_manager(self.connector, self.addr);
        tokio::pin!(elsewhere);
        loop {
            let now = env.clock.instant();
            let report_in = self.report_at.unwrap_or(now).since(now);
            let (drains, echo_due) = (self.drains, self.echo.deadline());
            tokio::select! {
                biased;
                () = env.clock.sleep(self.next_heartbeat.since(now)) => self.heartbeat().await?,
                Ok(()) = async { journal_error.wait_for(Option::is_none).await.map(drop) }, if self.has_missed_assignments => {
                    return Err(SessionEndReason::MissedAssignments);
                }
                message = self.link.incoming.recv() => {
                    let message = message.ok_or(SessionEndReason::Closed)??;
                    self.receive(message).await?;
                }
                () = env.clock.sleep(echo_due.unwrap_or(now).since(now)), if echo_due.is_some() => {
                    return Err(SessionEndReason::EchoTimeout);
                }
                () = channels.tasks.to_send.notified() => {
                    let due = if channels.tasks.has_urgent() { now } else { now.after(STATUS_BATCH_DELAY) };
                    self.report_at = Some(self.report_at.map_or(due, |at| at.min(due)));
                }
                // Only one report is in flight at a time; statuses that queue meanwhile go into the
                // next one.
                () = env.clock.sleep(report_in), if self.report_at.is_some() && self.sent == self.committed => {
                    self.report(&channels, &mut descriptions).await?;
                }
                changed = descriptions.changed(), if self.sent == self.committed => {
                    changed.map_err(|_| SessionEndReason::Closed)?;
                    self.report(&channels, &mut descriptions).await?;
                }
                changed = trusted.changed(), if self.sent == self.committed => {
                    changed.map_err(|_| SessionEndReason::Closed)?;
                    self.report(&channels, &mut descriptions).await?;
                }
                Ok(leave) = async { leaving.wait_for(|it| *it > told).await.map(|it| *it) } => {
                    told = leave;
                    self.send_leaving(leave).await?;
                }
                Ok(()) = async { own.wait_for(|it| *it != hello_addr).await.map(drop) } => {
                    return Err(SessionEndReason::AddressChanged);
                }
                // The manager is notified at once when the first task starts to drain, and when the last one has
                // finished.
                Ok(()) = async { draining.wait_for(|it| (*it > 0) != drains).await.map(drop) } => {
                    self.drains = !drains;
                    self.next_heartbeat = env.clock.instant();
                }
                next = &mut elsewhere => return Ok(next),
            }
        }
    }

    /// Notifies the manager that the node is leaving the cluster. The manager closes the session once it has received the
    /// agent's last message.
    async fn send_leaving(&mut self, leave: ClusterLeaveProgress) -> Result<(), SessionEndReason> {
        let ended = leave == ClusterLeaveProgress::TasksStopped;
        self.send(ToManager::Leaving(Leaving { ended })).await?;
        if !ended {
            return Ok(());
        }
        while let Some(Ok(_)) = self.link.incoming.recv().await {}
        Err(SessionEndReason::Leaving)
    }

    async fn send(&self, kind: ToManager) -> Result<(), SessionEndReason> {
        let message = AgentMessage { kind: Some(kind) };
        let limit = self.connector.timing.lease;
        match self.connector.env.clock.timeout(limit, self.link.outgoing.send(message)).await {
            Ok(Ok(())) => Ok(()),
            // The reason of the failure is in the incoming messages, which are read next.
            Ok(Err(_)) | Err(_) if !self.link.incoming.is_empty() => Ok(()),
            Ok(Err(_)) => Err(SessionEndReason::Closed),
            Err(_) => Err(SessionEndReason::SendTimeout),
        }
    }

    /// Sends the Hello message with the node's description, the Raft log position of its assignments, and its task
    /// statuses.
    async fn send_hello(&mut self) -> Result<(), SessionEndReason> {
        let channels = &self.connector.channels;
        let known = channels.reports.description.borrow().clone();
        let description = known.unwrap_or_else(|| Description {
            degraded: "the container engine has not responded yet".to_owned(),
            are_volumes_pending: true,
            volume_leases: channels.fencing.volume_leases.borrow().report(),
            ..super::describe::machine(&self.connector.env)
        });
        self.trusted = *channels.session.trusted.borrow();
        self.hello_statuses = channels.tasks.statuses();
        let assignments = Arc::clone(&channels.assignments.set.borrow());
        self.known_shards = KnownShards::of(&assignments);
        let addr = match self.own {
            IpAddr::V4(addr) => Bytes::copy_from_slice(&addr.octets()),
            IpAddr::V6(addr) => Bytes::copy_from_slice(&addr.octets()),
        };
        let hello = Hello {
            trust: digest_bytes(self.trusted),
            description_json: json(&description)?,
            // The clone of a running virtual machine has the same memory, but another address.
            instance: addr
                .iter()
                .fold(self.connector.instance, |it, byte| it.rotate_left(8) ^ u64::from(*byte)),
            addr,
            position: Some(codec::position(self.known_position())),
            reports: self
                .hello_statuses
                .iter()
                .map(|(task, status)| codec::report(*task, status))
                .collect(),
            format: Format::NEWEST.0,
            shared: true,
            lines: true,
            slices: true,
            shards: self.known_shards.digests(),
            first: !*channels.assignments.confirmed.borrow()
                && channels.session.connected.borrow().is_none(),
        };
        self.described = Some(description);
        self.send(ToManager::Hello(hello)).await
    }

    /// Whether fault injection is enabled that makes this node accept outdated assignments, by ignoring their Raft log
    /// position. Only tests use it.
    fn accepts_stale_assignments(&self) -> bool {
        self.connector.env.faults.has(InjectedBug::StaleAssignments)
    }

    fn known_position(&self) -> Position {
        let known = self.connector.channels.assignments.set.borrow().position;
        if self.accepts_stale_assignments() { Position::default() } else { known }
    }

    async fn receive_welcome(&mut self) -> Result<(), SessionEndReason> {
        let first = self
            .connector
            .env
            .clock
            .timeout(WELCOME_TIMEOUT, self.link.incoming.recv())
            .await
            .map_err(|_| SessionEndReason::HandshakeTimeout)?
            .ok_or(SessionEndReason::Closed)??;
        let Some(FromManager::Welcome(welcome)) = first.kind else {
            return Err(SessionEndReason::InvalidMessage(
                "expected Welcome as the first message".to_owned(),
            ));
        };
        self.apply_welcome(&welcome);
        Ok(())
    }

    fn apply_welcome(&mut self, welcome: &Welcome) {
        if welcome.heartbeat_ms > 0 {
            self.heartbeat_interval = Duration::from_millis(welcome.heartbeat_ms.into());
        }
        self.connector.reconnect_ms.store(welcome.reconnect_ms, Ordering::Relaxed);
        self.next_heartbeat = self.connector.env.clock.instant();
        self.echo = EchoTimer::new(self.next_heartbeat);
    }

    async fn heartbeat(&mut self) -> Result<(), SessionEndReason> {
        let channels = &self.connector.channels;
        let applied = channels.network.status.borrow().applied;
        let applied = channels.proxy.position.borrow().map_or(applied, |front| front.min(applied));
        let (applied, drains) = (Some(codec::position(applied)), self.drains);
        let clock = &self.connector.env.clock;
        let sent = clock.instant();
        let asks = fencing::has_at_most_once_task(&channels.assignments.set.borrow());
        let sent_ms = if asks { fencing::millis(sent) } else { 0 };
        let multiplier = self.connector.slow_sessions.multiplier(sent);
        let echo = self.echo.request(sent, self.heartbeat_interval, multiplier);
        self.send(ToManager::Heartbeat(Heartbeat { applied, drains, echo, sent_ms })).await?;
        self.next_heartbeat =
            clock.instant().after(clock.aligned_interval(self.heartbeat_interval));
        Ok(())
    }

    /// Sends the manager any unsent task statuses, and the node's description and the digest of its trusted root CAs if
    /// they have changed.
    async fn report(
        &mut self,
        channels: &SessionInputs,
        descriptions: &mut tokio::sync::watch::Receiver<Option<Description>>,
    ) -> Result<(), SessionEndReason> {
        let tasks: Vec<_> = channels
            .tasks
            .take_unsent(MAX_STATUSES_PER_REPORT)
            .iter()
            .map(|(task, status)| codec::report(*task, status))
            .collect();
        // A full report means that more statuses may wait.
        self.report_at =
            (tasks.len() == MAX_STATUSES_PER_REPORT).then(|| self.connector.env.clock.instant());
        let description = descriptions.borrow_and_update().clone();
        let news = description.filter(|known| Some(known) != self.described.as_ref());
        let trusted = Some(*channels.session.trusted.borrow()).filter(|now| *now != self.trusted);
        if tasks.is_empty() && news.is_none() && trusted.is_none() {
            return Ok(());
        }
        let description_json = match &news {
            Some(description) => json(description)?,
            None => Bytes::new(),
        };
        self.sent += 1;
        self.described = news.or_else(|| self.described.take());
        let trust = digest_bytes(trusted.flatten());
        self.trusted = trusted.unwrap_or(self.trusted);
        self.send(ToManager::Report(Report { tasks, description_json, trust })).await
    }

    async fn receive(&mut self, message: ManagerMessage) -> Result<(), SessionEndReason> {
        let channels = &self.connector.channels;
        if self.has_missed_assignments {
            return self.receive_without_journal(message);
        }
        self.echo = EchoTimer::new(self.connector.env.clock.instant());
        match message.kind {
            Some(FromManager::Assignments(diff)) => self.assign(diff).await,
            Some(FromManager::Slice(slice)) => self.receive_slice(&slice).await,
            Some(FromManager::Managers(managers)) => {
                let managers = codec::managers(&managers);
                let news = !managers.is_empty() && *channels.session.managers.borrow() != managers;
                if news {
                    let has = |known: &[(_, SocketAddr)]| known.iter().any(|it| it.1 == self.addr);
                    let is_renamed = has(&channels.session.managers.borrow()) && !has(&managers);
                    channels.session.managers.send_replace(managers.clone());
                    self.write(JournalEntry::Managers(managers)).await;
                    // This connection may still work, but new connections to the old address fail, and log streams need
                    // one.
                    if is_renamed {
                        return Err(SessionEndReason::ManagerDelisted);
                    }
                }
                Ok(())
            }
            Some(FromManager::Heard(heard)) => {
                let sent = Instant(Duration::from_millis(heard.sent_ms));
                channels
                    .fencing
                    .record_acked_heartbeat(sent.min(self.connector.env.clock.instant()));
                Ok(())
            }
            _ => self.receive_without_journal(message),
        }
    }

    /// Handles a message as far as that is possible without the journal.
    fn receive_without_journal(&mut self, message: ManagerMessage) -> Result<(), SessionEndReason> {
        let channels = &self.connector.channels;
        self.echo = EchoTimer::new(self.connector.env.clock.instant());
        match message.kind {
            Some(
                FromManager::Assignments(_) | FromManager::Slice(_) | FromManager::Managers(_),
            ) => {
                self.has_missed_assignments = true;
            }
            // An acknowledgement renews leases, and so counts only together with the assignments that came before it.
            Some(FromManager::Heard(_)) => {}
            Some(FromManager::Line(call)) => self.connector.tunnels.accept(self.addr, call),
            Some(FromManager::Logs(request)) => self.logs.request(request),
            Some(FromManager::Usage(request)) => {
                let to = self.link.outgoing.downgrade();
                if self.connector.usage.try_send(PendingUsageQuery { request, to }).is_err() {
                    tracing::debug!("dropped a usage query: the queue is full");
                }
            }
            Some(FromManager::Role(change)) => {
                let role = if change.role == 1 { Role::Manager } else { Role::Worker };
                channels.session.role.send_replace(Some(role));
            }
            Some(FromManager::Trust(trust)) => {
                let digest = <[u8; 32]>::try_from(&*trust.digest);
                let wrong = |_| {
                    SessionEndReason::InvalidMessage(
                        "the digest of the root CA certificates is not 32 bytes long".to_owned(),
                    )
                };
                channels.session.desired_trust.send_replace(Some(digest.map_err(wrong)?));
            }
            Some(FromManager::Settled(settled)) => {
                // Zero means that the leader does not know the index.
                channels
                    .session
                    .settled
                    .send_replace(Some(settled.index).filter(|index| *index > 0));
            }
            Some(FromManager::Ack(ack)) => {
                self.check_cluster_version(&ack)?;
                self.committed = ack.reports.min(self.sent);
                // The manager counts the Hello message as the first report.
                publish_if_changed(&channels.address.committed, Some(self.own));
                if let Some(described) = self.described.as_ref().filter(|_| ack.reports > self.sent)
                {
                    let at = described.volume_leases.suspended_at;
                    publish_if_changed(&channels.fencing.committed_suspension, at);
                }
            }
            Some(FromManager::Welcome(welcome)) => self.apply_welcome(&welcome),
            Some(FromManager::Echo(_)) | None => {}
        }
        Ok(())
    }
}

fn digest_bytes(digest: Option<[u8; 32]>) -> Bytes {
    digest.map(|digest| Bytes::copy_from_slice(&digest)).unwrap_or_default()
}

fn json(description: &Description) -> Result<Bytes, SessionEndReason> {
    serde_json::to_vec(description)
        .map(Bytes::from)
        .map_err(|error| SessionEndReason::InvalidMessage(error.to_string()))
}
