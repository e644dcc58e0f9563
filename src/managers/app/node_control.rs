//! The interface through which the API controls this node's membership in a cluster.
//!
//! The API serves before any cluster exists, on workers and while a manager is locked;
//! [`NodeControl`], which `node` implements, works in all of these cases.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use swarm_domain::access::AccountSuspensionAfterRestore;
use swarm_domain::cluster::{CertificateAuthority, ClusterSpec, RootRotation};
use swarm_domain::node::Availability;
use swarm_domain::node::usage::{ProxyTraffic, Usage};
use swarm_domain::secret::Sensitive;
use swarm_domain::task::attachment::{AttachmentAddress, AttachmentRequest};
use swarm_domain::text::advice::CommandHost::OtherManager;
use swarm_domain::{Cluster, ClusterId, Node, NodeId, Position, TaskState, Timestamp};
use tokio::io::DuplexStream;

/// This node's cluster membership state (Docker: `Info.Swarm.LocalNodeState`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum LocalNodeState {
    /// The node is in no cluster.
    #[default]
    Inactive,
    /// The daemon has just started, and has not yet read whether its node is in a cluster.
    Starting,
    /// The node is joining a cluster.
    Pending,
    /// The node is a member of a cluster.
    Active,
    /// The node has failed; [`LocalNodeInfo::error`] says why.
    Error,
    /// The node is a manager whose data is encrypted (autolock) and must be unlocked with the unlock key.
    Locked,
}

impl LocalNodeState {
    /// Returns Docker's name for the state.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Inactive => "inactive",
            Self::Starting | Self::Pending => "pending",
            Self::Active => "active",
            Self::Error => "error",
            Self::Locked => "locked",
        }
    }
}

/// The state of this node that is available without contacting other nodes.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct LocalNodeInfo {
    /// The node's cluster membership state.
    pub participation: LocalNodeState,
    /// This node's ID; `None` until the node has joined or created a cluster.
    pub node: Option<NodeId>,
    pub addr: Option<IpAddr>,
    /// Whether the node is a manager (its store may still be starting).
    pub is_manager: bool,
    /// The node's error message for users; empty if there is none.
    pub error: String,
    /// If this node's TLS certificate has expired, a message that tells users how to fix that; otherwise empty.
    pub expired: String,
    /// The IDs and addresses of the managers that are known to this node.
    pub managers: Vec<(NodeId, SocketAddr)>,
    /// This node's host name, which `GET /info` reports when the Docker Engine is unavailable.
    pub hostname: String,
    /// The state of scheduled backups; `None` if no schedule is configured.
    pub backups: Option<BackupStatus>,
}

/// The state of a manager's scheduled backups.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct BackupStatus {
    pub directory: PathBuf,
    /// The time from one backup to the next.
    pub every: Duration,
    /// When this daemon started to run the schedule of cluster backups.
    pub since: Timestamp,
    /// When the last backup was written and verified.
    pub last: Option<Timestamp>,
    /// The time and the error of the last scheduled cluster backup, if it failed; `None` if it succeeded.
    pub failure: Option<(Timestamp, String)>,
    pub next: Option<Timestamp>,
}

impl LocalNodeInfo {
    /// Converts the node's role and membership state to the type that the health checks use.
    pub const fn part(&self) -> swarm_health::NodeLifecyclePhase {
        match self.participation {
            LocalNodeState::Inactive => swarm_health::NodeLifecyclePhase::Outside,
            LocalNodeState::Starting => swarm_health::NodeLifecyclePhase::Starting,
            LocalNodeState::Pending => swarm_health::NodeLifecyclePhase::Joining,
            LocalNodeState::Error => swarm_health::NodeLifecyclePhase::Broken,
            LocalNodeState::Locked => swarm_health::NodeLifecyclePhase::Locked,
            LocalNodeState::Active if self.is_manager => swarm_health::NodeLifecyclePhase::Manager,
            LocalNodeState::Active => swarm_health::NodeLifecyclePhase::Worker,
        }
    }

    /// Returns the message about the node's error or expired certificate; empty if there is neither.
    pub fn problem(&self) -> &str {
        if self.error.is_empty() { &self.expired } else { &self.error }
    }
}

/// The parameters of `POST /swarm/init`. Addresses are as the user wrote them: empty, an address or an interface, with or
/// without a port.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct InitRequest {
    /// The address to listen on; Docker's default is `0.0.0.0:2377`.
    pub listen_addr: String,
    /// The address that is advertised to other nodes; detected if empty.
    pub advertise_addr: String,
    /// The address for overlay (data path) traffic; the advertised address if empty.
    pub data_path_addr: String,
    /// The UDP port for overlay (VXLAN) traffic; Docker's default if 0.
    pub data_path_port: u16,
    /// Whether to create a new cluster from this manager's existing state, with this node as its only manager
    /// (`--force-new-cluster`).
    pub force_new_cluster: bool,
    /// The cluster's settings.
    pub spec: ClusterSpec,
    /// The node's initial availability, which determines whether tasks are scheduled on it.
    pub availability: Availability,
    /// The pools that networks take their subnets from, in CIDR form; the default if empty.
    pub address_pools: Vec<String>,
    /// The prefix length of each network; the default if 0.
    pub subnet_size: u8,
    /// The lowest VXLAN identifier that the cluster chooses; 0 for the default.
    pub first_vni: u32,
    /// The ID that the cluster gets instead of a new one.
    pub cluster_id: Option<ClusterId>,
    /// The ID that this node gets instead of a new one.
    pub node_id: Option<NodeId>,
}

/// The parameters of `POST /swarm/join`. Addresses are as in [`InitRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct JoinRequest {
    /// The managers to contact, in order.
    pub remote_addrs: Vec<String>,
    pub token: String,
    /// The address to listen on if this node becomes a manager.
    pub listen_addr: String,
    /// The address that is advertised to other nodes; detected if empty.
    pub advertise_addr: String,
    /// The address for overlay (data path) traffic; the advertised address if empty.
    pub data_path_addr: String,
    /// The joining node's initial availability, which determines whether tasks are scheduled on it.
    pub availability: Availability,
    /// Whether to treat this node as unreachable for inbound connections. Managers also detect NAT on their own.
    pub behind_nat: bool,
}

/// A node's listen and advertise addresses, as the user wrote them. An empty address keeps its previous value or is
/// detected automatically.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct NodeAddresses {
    pub listen: String,
    pub advertise: String,
}

/// The parameters of `POST /x/v1/restore`, which creates a cluster from a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreRequest {
    /// The backup file's content.
    pub archive: Bytes,
    pub passphrase: Sensitive,
    pub addresses: NodeAddresses,
    /// Whether tasks are scheduled on this node after the cluster is restored. They should not be if the backup is
    /// restored as a test while the original cluster still runs.
    pub availability: Availability,
    /// What happens to the accounts and identity providers in the backup.
    pub access: AccountSuspensionAfterRestore,
}

/// Whether an action is carried out or only described.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExecuteOrDryRun {
    /// Only describe the action.
    Dry,
    /// Carry out the action.
    Real,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdvertiseRequest {
    /// An IP address or an interface, with or without a port.
    pub address: String,
    /// Whether any address that the host lacks is taken for one-to-one NAT, and not only a public one on a private host.
    pub is_forced: bool,
}

/// The parameters of `POST /x/v1/recover`, and of `POST /swarm/init` with `ForceNewCluster`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoverRequest {
    pub addresses: NodeAddresses,
    /// Whether to carry out the recovery or only describe it.
    pub run: ExecuteOrDryRun,
    /// How the recovery from a loss of quorum treats accounts and identity providers, if the removed managers may have
    /// had newer changes to them than this manager.
    pub access: AccountSuspensionAfterRestore,
}

/// The result of recovering a cluster from a loss of quorum: the remaining manager, the Raft state that it starts from,
/// and the removed managers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumRecoveryResult {
    /// The ID of the only manager that remains after the recovery from a loss of quorum.
    pub node: NodeId,
    pub addr: SocketAddr,
    /// The new recovery epoch: a number that distinguishes the cluster after this recovery from a loss of quorum from the
    /// cluster before it. The same number is used as the first Raft term after the recovery and as this manager's Raft
    /// ID.
    pub epoch: u64,
    /// The highest Raft term that this manager has seen.
    pub term: u64,
    /// The position of this manager's last Raft log entry. The recovery keeps all entries of the log.
    pub last: Position,
    /// The index of the last Raft log entry that this manager had recorded as committed.
    pub committed: u64,
    /// The timestamp of the newest change in this manager's copy of the cluster state.
    pub newest: Timestamp,
    /// The managers that the recovery removes from the cluster, with their host names.
    pub removed: Vec<(NodeId, String)>,
    /// Whether nodes have seen a later state, which the recovery gives up.
    pub is_outdated: bool,
    /// The number of nodes before the recovery.
    pub nodes: usize,
    /// The number of services in the recovered cluster state.
    pub services: usize,
    /// The number of tasks in the recovered cluster state.
    pub tasks: usize,
}

/// Whether a node leaves the cluster only if that is safe, or is forced to leave even if that harms the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum LeaveMode {
    /// The node leaves only if the cluster loses neither its quorum nor its state.
    #[default]
    Gracefully,
    /// The node leaves in any case, and kills the tasks that do not stop at once.
    Force,
    /// The node leaves in any case, and its tasks get their stop grace periods.
    ForceWithGrace,
}

#[derive(Clone, Debug)]
pub struct ClientCertificate {
    pub certificate_pem: String,
    pub der: Vec<u8>,
    /// The private key, PEM.
    pub key_pem: Sensitive,
}

/// The two join tokens, in Docker's format.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct JoinTokens {
    pub worker: String,
    pub manager: String,
}

/// The error for a request to control this node, such as init, join or leave, that could not be carried out. The messages
/// are Docker's where Docker has one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeControlError {
    /// The request was to init or join, but the node is already in a cluster.
    #[error(
        "This node is already part of a swarm. Use \"docker swarm leave\" to leave this swarm and join another one."
    )]
    AlreadyInSwarm,
    /// The request was to leave or unlock, but the node is in no cluster.
    #[error("This node is not part of a swarm")]
    NotInSwarm,
    /// The join token is malformed, belongs to another cluster, or was rotated.
    #[error("invalid join token")]
    InvalidToken,
    /// The managers could not be reached in time; the node keeps trying.
    #[error(
        "Timeout was reached before node joined. The attempt to join the swarm will continue in the background. Use the \"docker info\" command to see the current swarm status of your node."
    )]
    JoinTimeout,
    /// The last manager may leave only by force.
    #[error(
        "You are attempting to leave the swarm on a node that is participating as a manager. Removing the last manager erases all current state of the swarm. Use `--force` to ignore this message. "
    )]
    LastManager,
    /// A manager may not leave without `--force`, because the remaining managers would have no quorum.
    #[error(
        "You are attempting to leave the swarm on a node that is participating as a manager. Removing this node leaves {left} managers out of {of}. Without a Raft quorum your swarm will be inaccessible. Bring the other managers back, then demote this node first with `swarm node demote`. Use `--force` to suppress this message."
    )]
    QuorumLoss { left: usize, of: usize },
    /// A manager that is still the Raft leader or a voter must be demoted before it leaves, unless it leaves with
    /// `--force`.
    #[error(
        "You are attempting to leave the swarm on a node that is participating as a manager. Demote it first with `swarm node demote` {OtherManager}; it may leave as soon as it is a worker. Use `--force` to suppress this message."
    )]
    ManagerLeave,
    /// The manager's data is encrypted (autolock) and must be unlocked with the unlock key first.
    #[error(
        "Swarm is encrypted and needs to be unlocked before it can be used. Please use \"docker swarm unlock\" to unlock it."
    )]
    Locked,
    /// The request was to unlock, but the manager is not locked.
    #[error("swarm is not locked")]
    NotLocked,
    #[error("swarm could not be unlocked: invalid key provided")]
    InvalidKey,
    /// The text is no unlock key at all.
    #[error("{invalid}; {0}", invalid = Self::InvalidKey)]
    MalformedKey(swarm_domain::cluster::unlock::InvalidUnlockKey),
    #[error("{0}")]
    Invalid(String),
    /// The request is not permitted.
    #[error("{0}")]
    Refused(String),
    /// This release does not support the request.
    #[error("{0}")]
    Unsupported(String),
    /// The request cannot be carried out now.
    #[error("{0}")]
    Unavailable(String),
    #[error("{0}")]
    Internal(String),
}

/// The runtime status of this node's components, for health checks and metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeDiagnostics {
    /// The status of this node's own components, which the health checks evaluate.
    pub local: swarm_health::LocalNodeStatus,
    pub raft: Option<swarm_raft::RaftMemberHealth>,
    /// The number of this node's tasks in each task state, according to its agent.
    pub tasks: BTreeMap<TaskState, usize>,
    /// The resources that the tasks of each service have used on this node.
    pub usage: Arc<BTreeMap<String, Usage>>,
    /// The request metrics of this node's reverse proxy.
    pub traffic: Arc<ProxyTraffic>,
}

/// Controls this node's membership in a cluster.
///
/// The methods return boxed futures instead of using `async_trait`: with its bounds rustc proves
/// `Send` anew for each of these large futures, which takes a fifth of the time to check this
/// package.
pub trait NodeControl: Send + Sync + Debug {
    /// Returns the node's local state without waiting.
    fn state(&self) -> LocalNodeInfo;

    /// Returns the status of this node's components without waiting.
    fn diagnostics(&self) -> NodeDiagnostics;

    /// Creates a cluster with this node as its first manager. Returns when the replicated store is available to the API
    /// and contains the cluster object and this node.
    fn init(&self, request: InitRequest) -> BoxFuture<'_, Result<NodeId, NodeControlError>>;

    /// Enrols this node in a cluster. Returns when the node is a member.
    fn join(&self, request: JoinRequest) -> BoxFuture<'_, Result<(), NodeControlError>>;

    /// Takes this node out of its cluster.
    fn leave(&self, leave: LeaveMode) -> BoxFuture<'_, Result<(), NodeControlError>>;

    /// Restores a cluster from a backup, with this node as its only member. Returns when the node's replicated store is
    /// available.
    fn restore(&self, request: RestoreRequest) -> BoxFuture<'_, Result<NodeId, NodeControlError>>;

    /// Recovers from a loss of quorum by making this manager the only manager of its cluster, keeping its state. A dry
    /// run only describes the effects.
    fn recover(
        &self,
        request: RecoverRequest,
    ) -> BoxFuture<'_, Result<QuorumRecoveryResult, NodeControlError>>;

    fn set_manager_addresses(
        &self,
        managers: Vec<String>,
    ) -> BoxFuture<'_, Result<(), NodeControlError>>;

    /// Makes this node advertise another address. Returns whether the cluster has recorded it, which needs a leader.
    fn set_advertised_address(
        &self,
        request: AdvertiseRequest,
    ) -> BoxFuture<'_, Result<bool, NodeControlError>>;

    /// Probes nodes through the overlay network, and returns those that respond.
    fn probe_nodes(
        &self,
        nodes: BTreeSet<NodeId>,
    ) -> BoxFuture<'_, Result<BTreeSet<NodeId>, NodeControlError>>;

    /// Unlocks a locked manager's data with the unlock key.
    fn unlock<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), NodeControlError>>;

    /// Applies the cluster's autolock setting on this manager. With autolock, the manager's data encryption key is stored
    /// encrypted with the unlock key; without autolock, it is stored unencrypted. The other managers apply the setting on
    /// their own.
    fn apply_autolock(&self) -> BoxFuture<'_, Result<(), NodeControlError>>;

    /// Allocates an address for a standalone container in each requested cluster network. Returns when the node is ready
    /// for the container.
    fn attach<'a>(
        &'a self,
        container: &'a str,
        wanted: &'a [AttachmentRequest],
    ) -> BoxFuture<'a, Result<Vec<AttachmentAddress>, NodeControlError>>;

    /// Releases the addresses of standalone containers on this node. Failures are retried later.
    fn detach<'a>(&'a self, addrs: &'a [Ipv4Addr]) -> BoxFuture<'a, ()>;

    /// Returns the node's assignments, from which a worker knows its networks.
    fn assignments(&self) -> Option<std::sync::Arc<swarm_domain::AssignmentSet>> {
        None
    }

    /// Makes a standalone container use the DNS server of a cluster network that it has joined, or stop using it.
    fn set_name_server<'a>(
        &'a self,
        _container: &'a str,
        _change: self::NetworkChange,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }

    /// Returns the socket that a new standalone container gets in place of the engine's, if the cluster says so.
    fn node_socket(&self) -> BoxFuture<'_, Option<std::path::PathBuf>> {
        Box::pin(async { None })
    }

    /// Creates the next root CA certificate for a root rotation, cross-signed by the cluster's current root.
    fn next_root(&self, cluster: &Cluster) -> Result<RootRotation, NodeControlError>;

    /// Creates the root CA that signs the certificates of the TLS API port for remote clients.
    fn create_access_ca(&self, cluster: &Cluster)
    -> Result<CertificateAuthority, NodeControlError>;

    fn issue_client_certificate(
        &self,
        root: &CertificateAuthority,
        account: &str,
        until: Timestamp,
    ) -> Result<ClientCertificate, NodeControlError>;

    /// Returns the TLS API port for remote clients; 0 if this node does not open one.
    fn access_port(&self) -> u16;

    /// Brings the TLS API port in line with this manager's cluster state now: opens the port if a client can sign in, and
    /// renews its certificate if the managers have a new name. The error says why the port cannot be opened.
    fn reconcile_access_port(&self) -> BoxFuture<'_, Result<(), String>>;

    /// Connects this worker to a manager's API in order to forward read requests. The manager serves them only if the
    /// cluster allows workers to read.
    fn connect_to_manager(&self) -> BoxFuture<'_, Result<DuplexStream, String>>;

    /// Computes a cluster's worker and manager join tokens from the cluster's keys and from the counters that record each
    /// token's rotations.
    fn join_tokens(&self, cluster: &Cluster) -> Result<JoinTokens, NodeControlError>;

    /// Returns the token with which a host joins as an imported node.
    fn node_join_token(&self, cluster: &Cluster, node: &Node) -> Result<String, NodeControlError>;
}

/// A change of a standalone container's cluster networks, with its address and gateway in that network.
#[derive(Clone, Copy, Debug)]
pub enum NetworkChange {
    Joined { addr: Ipv4Addr, gateway: Ipv4Addr },
    Left { addr: Ipv4Addr, gateway: Ipv4Addr },
}
