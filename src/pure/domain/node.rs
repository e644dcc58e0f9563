//! A node: a machine enrolled in the cluster.
//!
//! Each field has one writer:
//!
//! | field | writer |
//! |---|---|
//! | `spec` | `app`; the role of a leaving manager: `ca/members`; labels after a restore: `planner/nodes/rejoin` |
//! | `description`, `status.addr` | the dispatcher |
//! | `status.reachability` | `planner/nodes/liveness` |
//! | `status.hold` | `planner/nodes/holds` |
//! | `manager.raft_id` | `apply` |
//! | `manager.membership`, `manager.silent` | `planner/nodes/membership` |
//! | `certified` | `ca` |
//! | `trust` | `apply`, from what the agent confirms |

pub mod advice;
pub mod assignment;
pub mod builder;
pub mod connectivity;
pub mod degradation;
pub mod device;
pub mod drain;
pub mod outage;
pub mod port_check;
pub mod pulled_images;
pub mod stored_image;
mod unreachable_reason;
pub mod usage;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

use self::connectivity::ConnectivityFailures;
use self::degradation::DegradationKind;
use self::device::Device;
use self::outage::ReplacementHold;
pub use self::unreachable_reason::UnreachableReason;
use super::cluster_volume::csi::{CsiPluginInfo, MountedClusterVolumes};
use super::container::resources::Resources;
use super::container::{is_false, null_default};
use super::network::tunnel::TunnelEndpoint;
use super::volume::ReportedVolume;
use super::volume::fault::VolumeFaultReport;
use super::volume::image_volume::ImageVolumes;
use super::volume::lease::VolumeLeaseReport;
use super::{Extra, Labels, Meta, NodeId, RaftId, Revision, Timestamp};

/// A machine enrolled in the cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct Node {
    /// The id of the node, proven by the node's certificate.
    pub id: NodeId,
    /// The timestamps and revisions of the node object's creation and last changes.
    pub meta: Meta,
    /// The node's desired role, availability and labels, as set by the user.
    pub spec: NodeSpec,
    /// The machine's report about itself; absent until the node's agent has connected once.
    pub description: Option<Description>,
    /// The node's status, as the leader observes it.
    pub status: NodeStatus,
    /// The node's membership in the Raft group; absent for workers.
    pub manager: Option<ManagerStatus>,
    /// The role in the most recent certificate that was issued to the node.
    pub certified: Role,
    /// The generation of root certificates that the node has confirmed to trust (`Cluster::trust`).
    pub trust: u64,
    /// When the node last renewed a certificate that had expired; 0 if never.
    pub returned: Timestamp,
}

impl Node {
    /// Whether a manager is responsive: the leader has contact with both its agent and its Raft instance. A new manager
    /// that has not reported yet counts as responsive.
    pub fn is_heard_as_manager(&self) -> bool {
        let is_silent = self.manager.is_some_and(|part| part.silent);
        !is_silent && self.status.reachability != Reachability::Unreachable
    }

    /// Whether the node has a vote in the Raft group.
    pub fn is_voter(&self) -> bool {
        self.manager.is_some_and(|part| part.membership == Membership::Voter)
    }

    /// Whether the node helps to form a quorum now: it has a vote, and responds.
    pub fn counts_for_quorum(&self) -> bool {
        self.is_voter() && self.is_heard_as_manager()
    }

    /// Whether the node is a worker as which no host has connected yet.
    pub fn awaits_host(&self) -> bool {
        self.description.is_none() && [self.spec.role, self.certified] == [Role::Worker; 2]
    }

    /// The node's display name: the name in its spec, or else its host name, or else its ID.
    pub fn title(&self) -> String {
        let hostname = self.description.as_ref().map_or("", |it| it.hostname.as_str());
        let mut names = [self.spec.name.as_str(), hostname].into_iter();
        names.find(|name| !name.is_empty()).map_or_else(|| self.id.to_string(), str::to_owned)
    }

    /// The node's volumes, according to its latest report.
    pub fn volumes(&self) -> &[ReportedVolume] {
        self.description.as_ref().map_or(&[], |it| it.volumes.as_slice())
    }

    /// Returns the devices that the node can give to tasks, according to its latest report.
    pub fn devices(&self) -> &[Device] {
        self.description.as_ref().map_or(&[], |it| it.devices.as_slice())
    }

    /// Whether the node can take part in encrypted networks.
    pub fn has_tunnel(&self) -> bool {
        self.description.as_ref().is_some_and(|it| it.tunnel.is_some())
    }

    pub fn agent_supports(&self, feature: super::Format) -> bool {
        let reported = self.description.as_ref().and_then(|it| it.agent_format);
        reported.is_some_and(|format| super::Format(format).has(feature))
    }

    /// Creates the record of a node that has just joined with the given role and has not reported anything yet.
    pub fn new(id: NodeId, role: Role) -> Self {
        Self {
            id,
            meta: Meta::default(),
            spec: NodeSpec { role, ..NodeSpec::default() },
            description: None,
            status: NodeStatus::default(),
            manager: None,
            certified: role,
            trust: 0,
            returned: Timestamp::default(),
        }
    }
}

/// The desired state of a node, as the user wrote it (Docker: `NodeSpec`).
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodeSpec {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Labels that placement constraints can refer to.
    #[serde(deserialize_with = "null_default")]
    pub labels: Labels,
    /// Whether the node is a worker or a manager.
    pub role: Role,
    /// Whether the node takes tasks.
    pub availability: Availability,
    /// Unknown JSON fields, preserved for forward compatibility.
    #[serde(flatten)]
    pub extra: Extra,
}

/// Role of a node. A manager runs tasks as well, unless it is drained.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// The node runs tasks.
    #[default]
    Worker,
    /// The node also stores the cluster's state.
    Manager,
}

impl Role {
    /// Docker's word for the role.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Worker => "worker",
            Self::Manager => "manager",
        }
    }
}

/// The user's setting for whether a node accepts tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Availability {
    /// The node takes tasks.
    #[default]
    Active,
    /// The node keeps its tasks and takes no new ones.
    Pause,
    /// The node's tasks move to other nodes.
    Drain,
}

impl Availability {
    /// Docker's word for the availability.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Pause => "pause",
            Self::Drain => "drain",
        }
    }
}

/// A machine's report about itself (Docker: `NodeDescription`).
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Description {
    /// Host name.
    pub hostname: String,
    /// Architecture and operating system.
    pub platform: Platform,
    /// The CPUs and memory that the node has.
    pub resources: Resources,
    pub engine: EngineDescription,
    #[serde(rename = "AgentVersion")]
    pub agent_version: String,
    /// The newest data format version that the node's agent supports; absent if the agent is older than data format
    /// version 5.
    #[serde(rename = "AgentFormat", skip_serializing_if = "Option::is_none")]
    pub agent_format: Option<u32>,
    /// The reason why the node is degraded, such as an unavailable engine or a full disk; empty if it is not.
    #[serde(rename = "Degraded", skip_serializing_if = "String::is_empty")]
    pub degraded: String,
    /// The kind of that fault; absent before data format version 8. Decisions use [`Self::degradation`].
    #[serde(rename = "DegradedKind", skip_serializing_if = "Option::is_none")]
    pub degraded_kind: Option<DegradationKind>,
    /// Published ports that are not open on the node, since other programs listen on them.
    #[serde(rename = "TakenPorts", skip_serializing_if = "TakenPorts::is_empty")]
    pub taken_ports: TakenPorts,
    /// The address at which the node receives VXLAN packets; the node's own address if absent.
    #[serde(rename = "DataPathAddr", skip_serializing_if = "Option::is_none")]
    pub data_path_addr: Option<IpAddr>,
    #[serde(rename = "Volumes", skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<ReportedVolume>,
    /// Whether the agent has yet to list the volumes. Managers do not store this: they keep the previous list.
    #[serde(rename = "VolumesPending", skip_serializing_if = "is_false")]
    pub are_volumes_pending: bool,
    /// The time of the cluster's last restore, if the node has reported its volumes since. Managers set it.
    #[serde(rename = "VolumesAfterRestore", skip_serializing_if = "Option::is_none")]
    pub volumes_after_restore: Option<Timestamp>,
    /// The local images of services whose image is referenced by tag only.
    #[serde(rename = "LocalImages", skip_serializing_if = "LocalImages::is_empty")]
    pub local_images: LocalImages,
    /// The addresses of the node's interfaces, without those of containers' networks.
    #[serde(rename = "Addresses", skip_serializing_if = "BTreeSet::is_empty")]
    pub addresses: BTreeSet<IpAddr>,
    /// Describes a firewall that blocks clients of published ports, with advice; empty if there is none.
    #[serde(rename = "Shut", skip_serializing_if = "String::is_empty")]
    pub shut: String,
    /// The networks that the node's engine refuses to create, by name, each with the reason.
    #[serde(rename = "UnusableNetworks", skip_serializing_if = "BTreeMap::is_empty")]
    pub unusable_networks: BTreeMap<String, String>,
    /// The node's WireGuard endpoint for encrypted networks; absent in releases without encryption.
    #[serde(rename = "Tunnel", skip_serializing_if = "Option::is_none")]
    pub tunnel: Option<TunnelEndpoint>,
    /// The source address of the node's outbound connections, if NAT or a firewall blocks inbound ones.
    #[serde(rename = "NatAddr", skip_serializing_if = "Option::is_none")]
    pub nat_addr: Option<IpAddr>,
    /// The host's own address, if one-to-one NAT maps the advertised address to it.
    #[serde(rename = "LocalAddr", skip_serializing_if = "Option::is_none")]
    pub local_addr: Option<IpAddr>,
    /// The alarms that can only be detected on this node, such as a full disk.
    #[serde(rename = "Alarms", skip_serializing_if = "Vec::is_empty")]
    pub alarms: Vec<ReportedAlarm>,
    /// The `VOLUME` paths that images declare, reported for those containers on this node that have a persistent mount.
    #[serde(rename = "ImageVolumes", skip_serializing_if = "ImageVolumes::is_empty")]
    pub image_volumes: ImageVolumes,
    /// The node's failed connectivity checks: its tasks that cannot accept the reverse proxy's requests, and the other
    /// nodes that it cannot reach.
    #[serde(rename = "Connectivity", skip_serializing_if = "ConnectivityFailures::is_empty")]
    pub connectivity: ConnectivityFailures,
    /// The outcomes of fetching the cluster images of running updates; absent in releases without cluster images.
    #[serde(rename = "ImagePrefetches", skip_serializing_if = "Option::is_none")]
    pub image_prefetches: Option<super::cluster_image::prefetch::ImagePrefetches>,
    /// The CDI devices and named generic resources that the node can give to tasks.
    #[serde(rename = "Devices", skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<Device>,
    #[serde(rename = "CSIInfo", skip_serializing_if = "Vec::is_empty")]
    pub csi_plugins: Vec<CsiPluginInfo>,
    /// The cluster volumes that are mounted on the node.
    #[serde(
        rename = "MountedClusterVolumes",
        skip_serializing_if = "MountedClusterVolumes::is_empty"
    )]
    pub mounted_cluster_volumes: MountedClusterVolumes,
    /// How the node fences the writers of its volumes, and which of its standby copies may take over.
    #[serde(rename = "VolumeLeases", skip_serializing_if = "VolumeLeaseReport::is_empty")]
    pub volume_leases: VolumeLeaseReport,
    /// What keeps the node's volumes from being used.
    #[serde(rename = "VolumeFaults", skip_serializing_if = "VolumeFaultReport::is_empty")]
    pub volume_faults: VolumeFaultReport,
}

#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ReportedAlarm {
    /// The alarm's name, such as `disk-full`; managers ignore names that they do not know.
    pub name: String,
    /// The name of the node that the alarm is about; empty if the alarm is about the node that reports it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub subject: String,
    /// A description of the problem, with advice.
    pub text: String,
}

impl Description {
    /// Returns the node description without the fields that only placement and alarms use. Docker clients do not know
    /// these fields and should not get events when they change.
    #[must_use]
    pub fn for_clients(&self) -> Self {
        let engine = EngineDescription { id: String::new(), ..self.engine.clone() };
        Self {
            engine,
            agent_format: None,
            volumes: Vec::new(),
            are_volumes_pending: false,
            volumes_after_restore: None,
            local_images: LocalImages::new(),
            alarms: Vec::new(),
            image_volumes: ImageVolumes::new(),
            connectivity: ConnectivityFailures::default(),
            image_prefetches: None,
            mounted_cluster_volumes: MountedClusterVolumes::new(),
            volume_leases: VolumeLeaseReport::default(),
            volume_faults: VolumeFaultReport::default(),
            ..self.clone()
        }
    }
}

/// The local images of a node, keyed by the name of the service that uses each image.
pub type LocalImages = BTreeMap<String, LocalImage>;

#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LocalImage {
    #[serde(rename = "ID")]
    pub id: String,
    /// Whether a task of the service still runs an earlier image of that name.
    #[serde(rename = "Outdated", skip_serializing_if = "is_false")]
    pub is_outdated: bool,
    /// When the newest of those tasks was created; absent before data format version 9.
    #[serde(rename = "OutdatedUntil", skip_serializing_if = "Option::is_none")]
    pub outdated_until: Option<Timestamp>,
}

/// Published ports (`22/tcp`, `127.0.0.1:5432/tcp`) that another program already uses on a node, keyed by the name of the
/// service that publishes them.
pub type TakenPorts = BTreeMap<String, BTreeSet<String>>;

/// A CPU architecture and operating system, named as in Go (`amd64`, `linux`).
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Platform {
    /// Processor architecture, such as `x86_64` (as the engine reports it) or `amd64` (as images
    /// name it).
    #[serde(rename = "Architecture")]
    pub architecture: String,
    /// Operating system, such as `linux`.
    #[serde(rename = "OS")]
    pub os: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct EngineDescription {
    pub engine_version: String,
    /// The Docker Engine's own ID, which it stores in its data directory.
    #[serde(rename = "EngineID", skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// Labels of the engine (`dockerd --label`).
    #[serde(skip_serializing_if = "Labels::is_empty", deserialize_with = "null_default")]
    pub labels: Labels,
    /// Volume, network and log plugins.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub plugins: Vec<Plugin>,
}

#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Plugin {
    /// `Volume`, `Network` or `Log`.
    #[serde(rename = "Type")]
    pub kind: String,
    pub name: String,
}

/// The status of a node, as the leader observes it.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct NodeStatus {
    /// Whether the node is reachable, which means that its heartbeats renew its lease in time.
    pub reachability: Reachability,
    /// When the reachability last changed.
    pub since: Timestamp,
    /// A human-readable reason for the reachability. Decisions use [`Self::reason`].
    pub message: String,
    /// The address at which other nodes reach this node (advertise address).
    pub addr: Option<IpAddr>,
    /// The revision of the cluster state up to which the node's agent has applied its assignments.
    pub applied: Revision,
    /// Set while the node is down, if it was lost together with others.
    pub hold: Option<ReplacementHold>,
    /// Set while the node is down, if it has not come back from an outage of the managers: the latest time at which a leader
    /// can have heard it.
    pub unheard_since: Option<Timestamp>,
}

/// Whether a node renews its lease (Docker shows `unknown`, `down`, `ready`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Reachability {
    /// The node is enrolled and has never connected.
    #[default]
    Unknown,
    /// The node renews its lease.
    Reachable,
    /// The node's lease has run out.
    Unreachable,
}

impl Reachability {
    /// Docker's word for the state of a node.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Reachable => "ready",
            Self::Unreachable => "down",
        }
    }
}

/// A node's membership in the Raft group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ManagerStatus {
    /// The node's id in the Raft group; never used for another member.
    pub raft_id: RaftId,
    /// The address of the manager's port 2377.
    pub addr: SocketAddr,
    /// The manager's membership state in the Raft group, such as learner or voter.
    pub membership: Membership,
    /// Whether the leader has lost Raft contact with this voter or learner, although its agent may still be connected.
    pub silent: bool,
}

/// A manager's membership state in the Raft group: not yet a member, learner, voter or removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Membership {
    /// The manager has joined the cluster, but is not yet a member of the Raft group.
    #[default]
    None,
    /// The manager receives the Raft log and does not vote.
    Learner,
    /// The manager is a voting member of the Raft group.
    Voter,
    /// The manager was removed from the Raft group; its Raft ID is never reused.
    Removed,
}
