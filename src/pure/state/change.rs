//! The commands of the Raft log and their outcomes: changes to the replicated state, rejections and
//! events.

use std::net::SocketAddr;
use std::sync::Arc;

use swarm_domain::access::audit::AuditRecord;
use swarm_domain::cluster_image::ClusterImage;
use swarm_domain::cluster_volume::ClusterVolume;
use swarm_domain::git_source::GitSource;
use swarm_domain::node::Description;
use swarm_domain::service::VersionNumber;
use swarm_domain::stack::{Stack, StackContent};
use swarm_domain::{
    ClaimId, Cluster, ClusterImageId, ClusterVolumeId, Config, ConfigId, GitSourceId, Network,
    NetworkId, NetworkNode, Node, NodeId, RequestId, Revision, Secret, SecretId, Service,
    ServiceId, SpecVersion, StackContentId, StackId, Task, TaskId, TaskStatus, Timestamp,
    VolumeClaim,
};

/// A command in the Raft log: a list of changes that are applied atomically. The leader sets the command's timestamp when
/// it batches commands into a log entry; followers propose without a time.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct Command {
    /// The time of the proposal, as assigned by the leader.
    pub proposed_at: Timestamp,
    /// The id of the client's request, by which logs and traces recognise a retry.
    pub request: Option<RequestId>,
    pub changes: Vec<Change>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    /// Creates or replaces an object. `meta` of the object is ignored: `apply` sets it.
    Put {
        object: Object,
        /// The condition that the stored object must meet for the write to be applied.
        expect: Precondition,
    },
    /// Removes an object. Removing an object that does not exist succeeds.
    Delete {
        key: ObjectKey,
        /// The condition that the stored object must meet for the deletion to be applied.
        expect: Precondition,
    },
    /// An agent's report on a task. The reported status is merged with the stored one, so that the task's state only
    /// advances. The report is ignored if the task no longer exists or is on another node.
    ReportTask {
        /// The task whose status the agent reports.
        task: TaskId,
        /// The node whose agent reports the task's status.
        node: NodeId,
        status: Box<TaskStatus>,
    },
    /// A node's description of itself at the start of a session.
    ReportNode {
        node: NodeId,
        description: Box<Description>,
        /// The IP address at which the other nodes reach the reporting node.
        addr: std::net::IpAddr,
    },
    /// A node confirms that it has stored and trusts a generation (numbered version) of the cluster's set of root CA
    /// certificates. A node's confirmed generation only increases, and a generation above the cluster's current one is
    /// ignored.
    ReportTrust {
        /// The node that confirms that it trusts the cluster's root CA certificates.
        node: NodeId,
        /// The generation (version number) of the set of root CA certificates that the node trusts; compare
        /// `Cluster::trust`.
        trust: u64,
    },
    /// Adds a node to the Raft group. Its Raft ID is the log index of this entry (1 for the first manager). The change is
    /// rejected beyond [`swarm_domain::cluster::MAX_MANAGERS`] managers.
    JoinManager {
        /// The node that joins the Raft group as a manager.
        node: NodeId,
        /// The address of the joining manager's cluster management port, 2377.
        addr: SocketAddr,
    },
    /// Sets cluster time back, together with the timestamps that were taken while it was ahead.
    SetClockBack(crate::clock::ClockCorrection),
    /// Adds a record to the audit log. The record is skipped if it follows other changes in the same command and those
    /// had no effect, as when a request is retried.
    Note {
        /// An [`AuditEvent`](swarm_domain::access::audit::AuditEvent) as JSON.
        text: String,
    },
}

#[derive(Clone, Debug, PartialEq)]
pub enum Object {
    /// The cluster object, which holds the cluster-wide settings.
    Cluster(Arc<Cluster>),
    Node(Arc<Node>),
    Service(Arc<Service>),
    SpecVersion(Arc<SpecVersion>),
    Task(Arc<Task>),
    Network(Arc<Network>),
    /// A node's membership in an overlay network, with its gateway address there.
    NetworkNode(Arc<NetworkNode>),
    /// The record that a stack follows a git repository.
    GitSource(Arc<GitSource>),
    Secret(Arc<Secret>),
    Config(Arc<Config>),
    /// A volume claim, which records the node that holds a service's volume.
    Claim(Arc<VolumeClaim>),
    ClusterImage(Arc<ClusterImage>),
    ClusterVolume(Arc<ClusterVolume>),
    Stack(Arc<Stack>),
    /// An immutable part of the history of a stack.
    StackContent(Arc<StackContent>),
    /// A record of the audit log. Only the change [`Change::Note`] creates one.
    Audit(Arc<AuditRecord>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ObjectKey {
    /// The key of the single cluster object, which holds the cluster-wide settings.
    Cluster,
    Node(NodeId),
    Service(ServiceId),
    SpecVersion(ServiceId, VersionNumber),
    Task(TaskId),
    Network(NetworkId),
    NetworkNode(NetworkId, NodeId),
    /// The key of the record that a stack follows a git repository.
    GitSource(GitSourceId),
    Secret(SecretId),
    Config(ConfigId),
    /// A volume claim, which records the node that holds a service's volume.
    Claim(ClaimId),
    ClusterImage(ClusterImageId),
    ClusterVolume(ClusterVolumeId),
    Stack(StackId),
    /// The key of an immutable part of the history of a stack.
    StackContent(StackId, StackContentId),
    /// A record of the audit log, by its number.
    Audit(u64),
}

impl Object {
    pub fn key(&self) -> ObjectKey {
        match self {
            Self::Cluster(_) => ObjectKey::Cluster,
            Self::Node(node) => ObjectKey::Node(node.id),
            Self::Service(service) => ObjectKey::Service(service.id),
            Self::SpecVersion(version) => ObjectKey::SpecVersion(version.service, version.number),
            Self::Task(task) => ObjectKey::Task(task.id),
            Self::Network(network) => ObjectKey::Network(network.id),
            Self::NetworkNode(part) => ObjectKey::NetworkNode(part.network, part.node),
            Self::GitSource(source) => ObjectKey::GitSource(source.id),
            Self::Secret(secret) => ObjectKey::Secret(secret.id),
            Self::Config(config) => ObjectKey::Config(config.id),
            Self::Claim(claim) => ObjectKey::Claim(claim.id),
            Self::ClusterImage(image) => ObjectKey::ClusterImage(image.id()),
            Self::ClusterVolume(volume) => ObjectKey::ClusterVolume(volume.id),
            Self::Stack(stack) => ObjectKey::Stack(stack.id),
            Self::StackContent(it) => ObjectKey::StackContent(it.stack, it.id),
            Self::Audit(record) => ObjectKey::Audit(record.number),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Precondition {
    /// The object must not exist. If an identical object exists, the change counts as a successful retry.
    Absent,
    /// The object's spec must have last changed at the given revision. Users' updates have this precondition (`?version=`
    /// in the API). Such a write changes only the fields that users set, and keeps those that the system has recorded
    /// since the user read the object. A service's rolling update status is overwritten only if the write also changes
    /// which spec version is current.
    SpecAt(Revision),
    /// The object must have last changed at this revision. This is the precondition of the system's own writes.
    At(Revision),
    /// The object must exist. A task's desired state and status are merged so that they only advance; such a write
    /// therefore never fails because an agent has reported in the meantime.
    Present,
    /// No precondition. Only for derived objects that the system maintains.
    Any,
}

/// The result of a command: the log index at which it took effect, or the reason for its rejection.
pub type Outcome = Result<Revision, Rejection>;

/// The reason why `apply` rejects a command. Part of the protocol; users see the text unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// Another object of the same kind already has the requested name.
    #[error("name conflicts with an existing object: {kind} {name} already exists")]
    NameInUse { kind: &'static str, name: String },
    /// The object changed since the caller read it. The text is Docker's, which clients look for.
    #[error("update out of sequence")]
    Stale { expected: Revision, actual: Revision },
    /// There is no such object.
    #[error("{kind} {id} not found")]
    NotFound { kind: &'static str, id: String },
    #[error("{kind} {id} already exists")]
    Exists { kind: &'static str, id: String },
    /// The object cannot be removed because services still use it.
    #[error("{kind} '{name}' is in use by the following service{}: {by}", plural(by))]
    Referenced { kind: &'static str, name: String, by: String },
    /// The cluster already has the maximum number of managers.
    #[error(
        "the cluster has {max} managers already, which is the most it may have: more would make it slower, not safer; join as a worker, or demote a manager first"
    )]
    TooManyManagers { max: usize },
    #[error("{rule}")]
    Broken { rule: String },
}

/// The plural suffix for Docker's message, which says "services" if several are listed.
fn plural(by: &str) -> &'static str {
    if by.contains(", ") { "s" } else { "" }
}

/// A notification that an object was created, updated or removed at a revision.
#[derive(Clone, Debug, PartialEq)]
pub struct Event {
    pub kind: EventKind,
    /// The object after the change; for a removal, its last state.
    pub object: Object,
    /// The object before the change, for `Updated` only.
    pub before: Option<Object>,
    /// The Raft log index of the command that made the change.
    pub revision: Revision,
    /// The time of the change, as assigned by the leader.
    pub at: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    Created,
    Updated,
    Removed,
}
