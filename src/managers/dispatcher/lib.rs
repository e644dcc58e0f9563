//! The manager's side of the agent protocol. It runs on every manager and reads that manager's local copy of the cluster
//! state.
//!
//! One `session` per connected agent streams assignments; `status` batches the agents' reports into proposals;
//! `lease_reporter` reports to the leader which agents send heartbeats to this manager; `tunnels` connects to any node's
//! agent; `logs` brokers the logs of tasks, `usage` the resource usage of nodes; `audit` keeps this manager's copy of the
//! audit log; `volumes` coordinates transfers between two nodes; `blobs` those of cluster images; `attachments` allocates
//! addresses for standalone containers.
//!
//! The dispatcher makes no decisions, so a change of leader drops no session. A manager without contact to a
//! leader closes its sessions, so that its agents switch to other managers before their leases expire.
//!
//! A manager that lags behind an agent catches up before it accepts the session.

mod attachments;
mod audit;
mod blobs;
mod confirmations;
mod csi;
mod feed;
#[cfg(any(test, feature = "test-util"))]
pub mod fuzz;
mod lease_reporter;
mod logs;
mod node_report;
mod pulled_images;
mod session;
mod shared_diffs;
mod status;
mod transfer_budget;
mod trust;
mod tunnel_port;
mod tunnels;
mod update_turns;
mod usage;
mod volume_operations;
mod volumes;

pub use attachments::{AttachError, NetworkAttachments};
pub use audit::{AuditLog, AuditStorage, AuditVerification};
pub use logs::{AgentLogStreamItem, LogBroker, TaskLogSelection};
pub use tunnels::{ForwardedApiClient, NodeTunnels, PortForwardAddressScope};
pub use usage::ClusterUsageCollector;
pub use volume_operations::VolumeOperationRegistry;
pub use volumes::backups::{
    BackupLocationListing, DatabaseRestoreCommand, DumpOutputChunk, ListedBackupFile,
    RestoreTestStream,
};
pub use volumes::staged::{ContainerResumption, StandbyVersion};
pub use volumes::{
    BackupOptions, RestoreOptions, StagedRestore, TransferProgress, TransferRequest, TransferStart,
    VolumeCopyPassKind, VolumeCopyRole, VolumeDiskUsage, VolumeTransfer,
};

pub use swarm_transport::TunnelError;

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;

use swarm_domain::cluster::timing::Timing;
use swarm_domain::{NodeId, Revision};
use swarm_env::{AsyncTaskScope, Env};
use swarm_identity::NodeIdentity;
use swarm_leader::{DialManager, LeaseSender};
use swarm_raft::Store;
use swarm_transport::{KeyedConnectionLimiter, MAX_GRPC_MESSAGE_BYTES, PeerIdentity, peer};
use swarm_wire::manager::audit_server::AuditServer;
use swarm_wire::manager::usage_server::UsageServer;
use swarm_wire::manager::volume_operations_server::VolumeOperationsServer;
use swarm_wire::node::attachments_server::AttachmentsServer;
use swarm_wire::node::dispatcher_server::{self, DispatcherServer};
use swarm_wire::node::lines_server::LinesServer;
use swarm_wire::node::logs_server::LogsServer;
use swarm_wire::node::{AgentMessage, ManagerMessage};
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

/// Capacity of the message queue for one agent. Large diffs are sliced, so this bounds its bytes too.
const OUTBOX_CAPACITY: usize = 16;

/// Maximum size of a message from an agent, in bytes. The Hello message is the largest: it contains the statuses of all
/// of the node's tasks, at most several thousand. A decoded message can take a hundred times as much memory.
const MAX_AGENT_MESSAGE_BYTES: usize = 4 << 20;

/// Maximum size of a network attachment request, in bytes.
const MAX_ATTACH_MESSAGE_BYTES: usize = 1 << 20;

/// Maximum number of agent sessions of one node that may be in their handshake at once, because the opening Hello message
/// can take much memory. A further session replaces the oldest one.
const MAX_HANDSHAKES_PER_NODE: usize = 4;
const MAX_ENCODERS: usize = 2;

/// Resources that all sessions of this manager share.
#[derive(Clone, Debug)]
pub(crate) struct SessionContext {
    pub(crate) env: Env,
    pub(crate) timing: Timing,
    pub(crate) store: Store,
    pub(crate) scope: AsyncTaskScope,
    pub(crate) feed: feed::ClusterStateFeed,
    pub(crate) reporter: lease_reporter::LeaseReporter,
    pub(crate) reports: status::StatusReportQueue,
    /// The agent sessions, by node, that have not sent their opening Hello message yet.
    pub(crate) handshakes: Arc<KeyedConnectionLimiter<NodeId>>,
    pub(crate) transfers: transfer_budget::TransferBudget,
    /// Limits the threads that encode large diffs.
    pub(crate) encoders: Arc<Semaphore>,
    pub(crate) updates: update_turns::UpdateQueue,
    pub(crate) tunnels: NodeTunnels,
    pub(crate) logs: LogBroker,
    pub(crate) usage: ClusterUsageCollector,
    pub(crate) audit: AuditLog,
    pub(crate) volume_operations: VolumeOperationRegistry,
    pub(crate) node: NodeId,
}

/// The dispatcher, which serves the agents that are connected to this manager: it sends them task assignments and
/// receives their status reports. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Dispatcher {
    shared: Arc<SessionContext>,
}

#[derive(Clone, derive_more::Debug)]
#[debug("DispatcherSettings({node:?})")]
pub struct DispatcherSettings {
    pub node: NodeId,
    /// Timeouts and intervals of the cluster.
    pub timing: Timing,
    /// Opens connections to other managers, to fetch task logs and resource usage from the agents that are connected to
    /// them.
    pub dial: DialManager,
    /// The directory and key for this manager's audit log files. With `None`, no files are written, and only the newest
    /// records, which the cluster state holds, are available.
    pub audit: Option<AuditStorage>,
}

pub fn start(
    settings: DispatcherSettings,
    env: &Env,
    store: &Store,
    leases: LeaseSender,
    scope: &AsyncTaskScope,
) -> Dispatcher {
    let DispatcherSettings { node, timing, dial, audit } = settings;
    let scope = scope.child("dispatcher");
    let tunnels = NodeTunnels::new(node, env.clone(), store.clone(), Arc::clone(&dial), &scope);
    let usage =
        ClusterUsageCollector::new(env.clone(), store.clone(), Arc::clone(&dial), tunnels.clone());
    let audit =
        AuditLog::start(audit, node, env, store, &scope, Arc::clone(&dial), tunnels.clone());
    let updates = update_turns::UpdateQueue::new(scope.clone());
    let shared = SessionContext {
        env: env.clone(),
        timing,
        store: store.clone(),
        feed: feed::start(store, env, updates.clone(), &scope),
        reporter: lease_reporter::start(env, timing, store.clone(), leases, &scope),
        reports: status::start(env, store, &scope),
        handshakes: Arc::new(KeyedConnectionLimiter::new(
            usize::MAX,
            MAX_HANDSHAKES_PER_NODE,
            &CancellationToken::new(),
        )),
        transfers: transfer_budget::TransferBudget::default(),
        encoders: Arc::new(Semaphore::new(MAX_ENCODERS)),
        updates,
        node,
        usage,
        audit,
        volume_operations: VolumeOperationRegistry::new(
            env.clone(),
            Arc::clone(&dial),
            tunnels.clone(),
        ),
        logs: LogBroker::new(env.clone(), store.clone(), dial, &scope, tunnels.clone()),
        tunnels,
        scope,
    };
    Dispatcher { shared: Arc::new(shared) }
}

impl Dispatcher {
    pub fn tunnels(&self) -> NodeTunnels {
        self.shared.tunnels.clone()
    }

    /// Waits until all nodes that are up have applied the changes up to a revision.
    pub async fn wait_until_applied(&self, revision: Revision) {
        let mut settled = self.shared.reporter.settled();
        // The sender lives as long as this dispatcher.
        drop(settled.wait_for(|applied| *applied >= revision).await);
    }

    pub fn logs(&self) -> LogBroker {
        self.shared.logs.clone()
    }

    /// The broker for resource usage of all nodes and tasks.
    pub fn usage(&self) -> ClusterUsageCollector {
        self.shared.usage.clone()
    }

    pub fn audit(&self) -> AuditLog {
        self.shared.audit.clone()
    }

    /// The gRPC service through which other managers read this manager's copy of the audit log.
    pub fn audit_server(&self) -> AuditServer<AuditLog> {
        AuditServer::new(self.shared.audit.clone())
    }

    pub fn volume_operations(&self) -> VolumeOperationRegistry {
        self.shared.volume_operations.clone()
    }

    /// The gRPC service through which other managers read the volume operations of this one.
    pub fn volume_operations_server(&self) -> VolumeOperationsServer<VolumeOperationRegistry> {
        VolumeOperationsServer::new(self.volume_operations())
    }

    /// Attaches standalone containers to cluster networks.
    pub fn attachments(&self) -> NetworkAttachments {
        NetworkAttachments::new(self.shared.env.clone(), self.shared.store.clone())
    }

    /// The gRPC service through which nodes request addresses for standalone containers.
    pub fn attachments_server(&self) -> AttachmentsServer<NetworkAttachments> {
        AttachmentsServer::new(self.attachments())
            .max_decoding_message_size(MAX_ATTACH_MESSAGE_BYTES)
    }

    /// Begins a session with an authenticated agent, over any transport. The session ends when one
    /// of the two streams does; an error is the last item.
    pub fn accept<S>(
        &self,
        peer: NodeIdentity,
        inbox: S,
    ) -> mpsc::Receiver<Result<ManagerMessage, Status>>
    where
        S: Stream<Item = Result<AgentMessage, Status>> + Send + Unpin + 'static,
    {
        self.accept_from(None, peer, inbox)
    }

    fn accept_from<S>(
        &self,
        from: Option<IpAddr>,
        peer: NodeIdentity,
        inbox: S,
    ) -> mpsc::Receiver<Result<ManagerMessage, Status>>
    where
        S: Stream<Item = Result<AgentMessage, Status>> + Send + Unpin + 'static,
    {
        let (outbox, messages) = mpsc::channel(OUTBOX_CAPACITY);
        let mut session = session::AgentSession::new(Arc::clone(&self.shared), peer, outbox);
        session.from = from;
        self.shared.scope.spawn("session", session.run(inbox));
        messages
    }

    /// The gRPC service of the agent protocol.
    pub fn server(&self) -> DispatcherServer<Self> {
        DispatcherServer::new(self.clone())
            .max_decoding_message_size(MAX_AGENT_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_GRPC_MESSAGE_BYTES)
    }

    /// The gRPC service for the logs of tasks.
    pub fn logs_server(&self) -> LogsServer<LogBroker> {
        LogsServer::new(self.shared.logs.clone())
            .max_decoding_message_size(logs::MAX_LOG_MESSAGE_BYTES)
    }

    /// The gRPC service for tunnels, which agents and other managers call.
    pub fn tunnels_server(&self) -> LinesServer<NodeTunnels> {
        LinesServer::new(self.shared.tunnels.clone())
            .max_decoding_message_size(MAX_GRPC_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_GRPC_MESSAGE_BYTES)
    }

    /// The gRPC service through which other managers query the usage of nodes.
    pub fn usage_server(&self) -> UsageServer<ClusterUsageCollector> {
        UsageServer::new(self.shared.usage.clone())
            .max_encoding_message_size(usage::MAX_REPLY_BYTES)
    }
}

#[tonic::async_trait]
impl dispatcher_server::Dispatcher for Dispatcher {
    type SessionStream = Pin<Box<dyn Stream<Item = Result<ManagerMessage, Status>> + Send>>;

    async fn session(
        &self,
        request: Request<Streaming<AgentMessage>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let peer = peer(&request)?;
        let from = request.extensions().get::<PeerIdentity>().map(|who| who.addr.ip());
        let messages = self.accept_from(from, peer, request.into_inner());
        Ok(Response::new(Box::pin(ReceiverStream::new(messages))))
    }
}

#[cfg(any(test, feature = "test-util"))]
pub use tunnels::simulated::SimulatedSession;
