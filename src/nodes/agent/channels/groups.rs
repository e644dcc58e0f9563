//! The channels of each subject.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use parking_lot::Mutex;
use swarm_domain::cluster_image::prefetch::ImagePrefetches;
use swarm_domain::cluster_volume::csi::{CsiPluginInfo, CsiService, MountedClusterVolumes};
use swarm_domain::node::connectivity::{ConnectivityFailures, ProxyStatus};
use swarm_domain::node::usage::{DirectoryDiskSpace, ProxyTraffic, Usage};
use swarm_domain::node::{Description, LocalImages, ReportedAlarm, Role};
use swarm_domain::volume::fault::VolumeFaultReport;
use swarm_domain::volume::image_volume::ImageVolumes;
use swarm_domain::{AssignmentSet, NodeId, Position, TaskId, Timestamp};
use swarm_env::Instant;
use tokio::sync::watch;

use super::networks::NetworkStatus;
use crate::connectivity::routing::{ProbeResults, Routing};
use crate::fencing::status::{DaemonStopProgress, LeaderContact, VolumeLeases};

/// Written by `session`.
#[derive(Debug, Default)]
pub(crate) struct AssignmentChannels {
    /// Written only by [`Self::publish`].
    pub(crate) set: watch::Sender<Arc<AssignmentSet>>,
    /// The assignments with the endpoints that this node uses, and the nodes that the managers have marked as suspect.
    pub(crate) routes: watch::Sender<Arc<AssignmentSet>>,
    pub(crate) suspects: watch::Sender<BTreeSet<NodeId>>,
    routing: Mutex<Routing>,
    /// Whether a manager has sent this node's task assignments since the agent process started; until then they come from
    /// the on-disk journal.
    pub(crate) confirmed: watch::Sender<bool>,
    /// Whether the reverse proxy's TLS certificates in the journal could not be decrypted, as after a reboot, and no
    /// manager has resent them yet.
    pub(crate) are_certificates_pending: watch::Sender<bool>,
}

impl AssignmentChannels {
    /// Publishes new assignments, together with the routes that follow from them.
    pub(crate) fn publish(&self, set: Arc<AssignmentSet>) {
        let mut routing = self.routing.lock();
        routing.set_assignments(&set);
        self.routes.send_replace(routing.routes());
        self.set.send_replace(set);
        publish_if_changed(&self.suspects, routing.suspects());
    }

    /// Publishes the routes that follow from new results of this node's probes.
    pub(crate) fn publish_liveness(&self, liveness: ProbeResults) {
        let mut routing = self.routing.lock();
        if routing.set_liveness(liveness) {
            self.routes.send_replace(routing.routes());
        }
    }
}

/// Written by the daemon; `committed` by `session`.
#[derive(Debug)]
pub(crate) struct AddressChannels {
    /// Address at which other nodes reach this node.
    pub(crate) advertised: watch::Sender<IpAddr>,
    /// The host's own address, if one-to-one NAT maps `advertised` to it.
    pub(crate) local: watch::Sender<Option<IpAddr>>,
    /// The value of `advertised` that the managers have committed; `None` until they have acknowledged it.
    pub(crate) committed: watch::Sender<Option<IpAddr>>,
}

/// Written by `session`; `trusted` and `leaving` by the daemon.
#[derive(Debug, Default)]
pub(crate) struct SessionChannels {
    pub(crate) managers: watch::Sender<Vec<(NodeId, SocketAddr)>>,
    pub(crate) role: watch::Sender<Option<Role>>,
    /// Digest of the root CA certificates that the managers require this node to trust.
    pub(crate) desired_trust: watch::Sender<Option<[u8; 32]>>,
    /// Digest of the root CA certificates that this node trusts; written by the daemon.
    pub(crate) trusted: watch::Sender<Option<[u8; 32]>>,
    pub(crate) connected: watch::Sender<Option<SocketAddr>>,
    /// Index of the Raft log up to which all nodes have applied their assignments; `None` if the
    /// manager does not report one.
    pub(crate) settled: watch::Sender<Option<u64>>,
    pub(crate) removed: watch::Sender<bool>,
    /// Whether a manager has refused this host because another one is connected as the same node.
    pub(crate) is_duplicate: watch::Sender<bool>,
    pub(crate) leaving: watch::Sender<ClusterLeaveProgress>,
}

/// What `fencing` decides, and what it must know of the session.
#[derive(Debug, Default)]
pub(crate) struct FencingChannels {
    /// Send time of the latest heartbeat that the leader has acknowledged.
    pub(crate) acked_heartbeat: watch::Sender<Instant>,
    /// Whether at-most-once tasks may run on this node; written by `fencing`.
    pub(crate) contact: watch::Sender<LeaderContact>,
    pub(crate) volume_leases: watch::Sender<Arc<VolumeLeases>>,
    pub(crate) committed_suspension: watch::Sender<Option<Timestamp>>,
    pub(crate) daemon_stop: watch::Sender<DaemonStopProgress>,
    /// Whether a write to the journal has hung for so long that the node sends no heartbeats; written by `session`.
    pub(crate) is_disk_hanging: watch::Sender<bool>,
    /// Its disks are written by `fencing/disk_probe`, the serials by `volumes/serial`, and the Raft log's fault by the node.
    pub(crate) volume_faults: watch::Sender<VolumeFaultReport>,
}

impl FencingChannels {
    /// Records the send time of a heartbeat that the leader has acknowledged.
    pub(crate) fn record_acked_heartbeat(&self, sent: Instant) {
        self.acked_heartbeat.send_if_modified(|known| {
            let is_news = sent > *known;
            *known = sent.max(*known);
            is_news
        });
    }

    pub(crate) fn edit_volume_leases(&self, edit: impl FnOnce(&mut VolumeLeases)) {
        self.volume_leases.send_if_modified(|known| {
            let before = Arc::clone(known);
            edit(Arc::make_mut(known));
            before != *known
        });
    }
}

#[derive(Debug, Default)]
pub(crate) struct NetworkChannels {
    pub(crate) status: watch::Sender<NetworkStatus>,
    /// The network namespaces of the standalone containers that query this node's DNS server instead of the engine's, by address.
    pub(crate) engine_resolvers: watch::Sender<BTreeMap<IpAddr, std::path::PathBuf>>,
    /// The current failures of this node's connectivity checks: unreachable nodes and reverse proxy backends.
    pub(crate) connectivity: watch::Sender<ConnectivityFailures>,
    /// Number of times that a task found one of its networks missing in the engine.
    pub(crate) lost_networks: watch::Sender<u64>,
    /// The tasks whose network interface has disappeared.
    pub(crate) disconnected_tasks: watch::Sender<BTreeSet<TaskId>>,
}

/// What the reverse proxy reports; written by the daemon.
#[derive(Debug, Default)]
pub(crate) struct ProxyChannels {
    /// The Raft log position that the reverse proxy has applied: it sends no more requests to tasks that were removed
    /// from load balancing up to this position. `None` without a reverse proxy.
    pub(crate) position: watch::Sender<Option<Position>>,
    pub(crate) status: watch::Sender<ProxyStatus>,
    /// Request counters of the reverse proxy.
    pub(crate) traffic: watch::Sender<Arc<ProxyTraffic>>,
    /// The responses of the reverse proxy that the leader has not fetched yet.
    pub(crate) responses: watch::Sender<crate::usage::responses::ResponseLog>,
}

/// The node's description, and the findings that `describe` and `usage` put into it and into their reports.
#[derive(Debug, Default)]
pub(crate) struct ReportChannels {
    pub(crate) description: watch::Sender<Option<Description>>,
    /// Why this node cannot run tasks although its engine and network work.
    pub(crate) node_problem: watch::Sender<Option<String>>,
    /// The resource that the host has run out of, as text for users.
    pub(crate) shortage: watch::Sender<String>,
    /// The alarms that this node detects locally and reports to the managers.
    pub(crate) alarms: watch::Sender<Vec<ReportedAlarm>>,
    /// Image IDs of the tasks whose images are specified by a tag only; written by `images`.
    pub(crate) images: watch::Sender<LocalImages>,
    /// The `VOLUME`s of the images of tasks; written by `images`.
    pub(crate) image_volumes: watch::Sender<ImageVolumes>,
    /// The outcomes of fetching the cluster images of running updates; written by `blobs`.
    pub(crate) image_prefetches: watch::Sender<ImagePrefetches>,
    /// Resources that the tasks of each service have used on this node.
    pub(crate) usage: watch::Sender<Arc<BTreeMap<String, Usage>>>,
    /// The last measurement of the file systems that hold the data directories of the node.
    pub(crate) directories: watch::Sender<Vec<DirectoryDiskSpace>>,
    /// The state of the CSI plugins, and the cluster volumes that they have mounted.
    pub(crate) csi: watch::Sender<CsiReport>,
}

/// What a node reports about its CSI plugins and cluster volumes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CsiReport {
    /// The report on each socket, by the plugin's name and the first service that the socket is for.
    pub(crate) plugins: BTreeMap<(String, CsiService), CsiPluginInfo>,
    /// The mounts that tasks may use.
    pub(crate) mounted: MountedClusterVolumes,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ClusterLeaveProgress {
    /// The node stays in the cluster.
    #[default]
    NotLeaving,
    /// The node stops its tasks and takes no new ones.
    StoppingTasks,
    /// No task of the node runs any more.
    TasksStopped,
}

/// Sets a watched value, and wakes its watchers only if it differs from the previous one.
pub(crate) fn publish_if_changed<T: PartialEq>(watched: &watch::Sender<T>, value: T) {
    watched.send_if_modified(|known| {
        let is_news = *known != value;
        *known = value;
        is_news
    });
}
