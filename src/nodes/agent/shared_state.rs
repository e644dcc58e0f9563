//! The agent's shared state: values that its async tasks watch, and task statuses that wait to be sent.
//!
//! Each value has one writer: `session` writes the assignments, managers, role and connection; `network` the networks;
//! the runners the statuses; `describe` the description; `volumes` the volumes; `usage` the CPU and memory readings. This
//! module makes no decisions.

mod mtu;
mod networks;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use swarm_domain::cluster_image::prefetch::ImagePrefetches;
use swarm_domain::cluster_volume::csi::{CsiPluginInfo, CsiService, MountedClusterVolumes};
use swarm_domain::collections::CollectMap as _;
use swarm_domain::node::connectivity::{ConnectivityFailures, ProxyStatus};
use swarm_domain::node::usage::{DirectoryDiskSpace, ProxyTraffic, Usage};
use swarm_domain::node::{Description, LocalImages, ReportedAlarm, Role};
use swarm_domain::task::ContainerStatus;
use swarm_domain::volume::fault::VolumeFaultReport;
use swarm_domain::volume::image_volume::ImageVolumes;
use swarm_domain::volume::{BackupState, ReportedVolume};
use swarm_domain::{AssignmentSet, NodeId, Position, TaskId, TaskState, TaskStatus, Timestamp};
use swarm_env::{AsyncTaskScope, Instant};
use tokio::sync::{Notify, mpsc, oneshot, watch};

pub(super) use self::mtu::MtuLimits;
pub(super) use self::networks::{NetworkStatus, UnusableNetwork};
use super::fencing::status::{DaemonStopProgress, LeaderContact, VolumeLeases};
use super::journal::{AssignmentJournal, JournalContent, JournalEntry};
use super::journal_writer::{self, PendingJournalEntry};
use super::routing::{ProbeResults, Routing};
use super::volume::digest_cache::DigestCaches;
use super::volume::lost_engine::SentVolumes;
use super::volume::pause::ContainerPauses;
use super::volume::restore_attempts::RestorePassphrases;
use super::volume::restore_test::RestoreTests;

/// What a node reports about its CSI plugins and cluster volumes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct CsiReport {
    /// The report on each socket, by the plugin's name and the first service that the socket is for.
    pub(super) plugins: BTreeMap<(String, CsiService), CsiPluginInfo>,
    /// The mounts that tasks may use.
    pub(super) mounted: MountedClusterVolumes,
}

/// The node's progress in leaving the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ClusterLeaveProgress {
    /// The node stays in the cluster.
    #[default]
    NotLeaving,
    /// The node stops its tasks and takes no new ones.
    StoppingTasks,
    /// No task of the node runs any more.
    TasksStopped,
}

/// State that the async tasks of an agent share.
#[derive(Debug)]
pub(super) struct SharedState {
    /// Written only by [`Self::publish_assignments`].
    pub(super) assignments: watch::Sender<Arc<AssignmentSet>>,
    /// The assignments with the endpoints that this node uses, and the nodes that the managers have marked as suspect.
    pub(super) routes: watch::Sender<Arc<AssignmentSet>>,
    pub(super) suspects: watch::Sender<BTreeSet<NodeId>>,
    routing: Mutex<Routing>,
    /// Whether a manager has sent this node's task assignments since the agent process started; until then they come from
    /// the on-disk journal.
    pub(super) confirmed: watch::Sender<bool>,
    /// Whether the reverse proxy's TLS certificates in the journal could not be decrypted, as after a reboot, and no
    /// manager has resent them yet.
    pub(super) are_certificates_pending: watch::Sender<bool>,
    pub(super) networks: watch::Sender<NetworkStatus>,
    pub(super) local: watch::Sender<Arc<BTreeMap<TaskId, bool>>>,
    /// The network namespaces of the standalone containers that query this node's DNS server instead of the engine's, by address.
    pub(super) engine_resolvers: watch::Sender<BTreeMap<IpAddr, std::path::PathBuf>>,
    pub(super) managers: watch::Sender<Vec<(NodeId, SocketAddr)>>,
    /// Address at which other nodes reach this node; written through the agent's `Handle`.
    pub(super) addr: watch::Sender<IpAddr>,
    /// The host's own address, if one-to-one NAT maps `addr` to it.
    pub(super) local_addr: watch::Sender<Option<IpAddr>>,
    /// The value of `addr` that the managers have committed; `None` until they have acknowledged it.
    pub(super) committed_addr: watch::Sender<Option<IpAddr>>,
    pub(super) role: watch::Sender<Option<Role>>,
    /// Digest of the root CA certificates that the managers require this node to trust.
    pub(super) desired_trust: watch::Sender<Option<[u8; 32]>>,
    /// Digest of the root CA certificates that this node trusts; written by the daemon.
    pub(super) trusted: watch::Sender<Option<[u8; 32]>>,
    pub(super) connected: watch::Sender<Option<SocketAddr>>,
    /// Index of the Raft log up to which all nodes have applied their assignments; `None` if the
    /// manager does not report one.
    pub(super) settled: watch::Sender<Option<u64>>,
    /// Send time of the latest heartbeat that the leader has acknowledged.
    pub(super) acked_heartbeat: watch::Sender<Instant>,
    /// Whether at-most-once tasks may run on this node; written by `fencing`.
    pub(super) contact: watch::Sender<LeaderContact>,
    pub(super) volume_leases: watch::Sender<Arc<VolumeLeases>>,
    pub(super) committed_suspension: watch::Sender<Option<Timestamp>>,
    pub(super) daemon_stop: watch::Sender<DaemonStopProgress>,
    /// Whether a write to the journal has hung for so long that the node sends no heartbeats; written by `session`.
    pub(super) is_disk_hanging: watch::Sender<bool>,
    /// Its disks are written by `fencing/disk_probe`, the serials by `volume/serial`, and the Raft log's fault by the node.
    pub(super) volume_faults: watch::Sender<VolumeFaultReport>,
    /// Number of tasks that are waiting to stop until all nodes have removed them from load balancing. Written by the
    /// task runners.
    pub(super) draining: watch::Sender<usize>,
    pub(super) removed: watch::Sender<bool>,
    /// Whether a manager has refused this host because another one is connected as the same node.
    pub(super) is_duplicate: watch::Sender<bool>,
    /// The Raft log position that the reverse proxy has applied: it sends no more requests to tasks that were removed
    /// from load balancing up to this position. `None` without a reverse proxy. Written through the agent's `Handle`.
    pub(super) proxy_position: watch::Sender<Option<Position>>,
    /// The status of the reverse proxy; written through the agent's `Handle`.
    pub(super) proxy_status: watch::Sender<ProxyStatus>,
    /// The current failures of this node's connectivity checks: unreachable nodes and reverse proxy backends.
    pub(super) connectivity: watch::Sender<ConnectivityFailures>,
    /// Request counters of the reverse proxy; written through the agent's `Handle`.
    pub(super) traffic: watch::Sender<Arc<ProxyTraffic>>,
    /// The responses of the reverse proxy that the leader has not fetched yet; written through the agent's `Handle`.
    pub(super) responses: watch::Sender<crate::usage::responses::ResponseLog>,
    /// Why this node cannot run tasks although its engine and network work; empty if there is no such problem. Written
    /// through the agent's `Handle`.
    pub(super) node_problem: watch::Sender<String>,
    /// The resource that the host has run out of, as text for users; written through the agent's `Handle`.
    pub(super) shortage: watch::Sender<String>,
    /// The node's progress in leaving the cluster; written through the agent's `Handle`.
    pub(super) leaving: watch::Sender<ClusterLeaveProgress>,
    pub(super) description: watch::Sender<Option<Description>>,
    /// The named volumes in this node's Docker Engine, as they are reported to the managers; `None` until they are listed.
    pub(super) volumes: watch::Sender<Option<Arc<Vec<ReportedVolume>>>>,
    /// State of the scheduled backups, by volume; written by `volume/schedule`.
    pub(super) backups: watch::Sender<BTreeMap<String, BackupState>>,
    pub(super) restore_passphrases: watch::Sender<RestorePassphrases>,
    pub(super) restore_tests: Arc<RestoreTests>,
    /// Image IDs of the tasks whose images are specified by a tag only; written by `images`.
    pub(super) images: watch::Sender<LocalImages>,
    /// The `VOLUME`s of the images of tasks; written by `images`.
    pub(super) image_volumes: watch::Sender<ImageVolumes>,
    /// The outcomes of fetching the cluster images of running updates; written by `blobs`.
    pub(super) image_prefetches: watch::Sender<ImagePrefetches>,
    /// The alarms that this node detects locally and reports to the managers; written through the agent's `Handle`.
    pub(super) alarms: watch::Sender<Vec<ReportedAlarm>>,
    /// Number of times that the connection to the engine was made or lost.
    pub(super) engine: watch::Sender<u64>,
    /// Number of times that a task found one of its networks missing in the engine.
    pub(super) lost_networks: watch::Sender<u64>,
    /// The tasks whose network interface has disappeared.
    pub(super) disconnected_tasks: watch::Sender<BTreeSet<TaskId>>,
    /// Number of containers started so far.
    pub(super) started: watch::Sender<u64>,
    /// Number of volumes that were copied, restored or removed so far.
    pub(super) volume_changes: watch::Sender<u64>,
    /// Counter that triggers a new listing of the volumes; incremented when a task creates a volume or finds one
    /// unusable.
    pub(super) volume_checks: watch::Sender<u64>,
    /// The volumes that are currently locked, because a copy, backup or restore is in progress.
    pub(super) locked_volumes: watch::Sender<BTreeSet<String>>,
    /// The containers that are paused for volume copies.
    pub(super) container_pauses: Arc<ContainerPauses>,
    /// The block digests of the volumes that this node sends or receives for failover.
    pub(super) volume_digests: DigestCaches,
    pub(super) sent_volumes: SentVolumes,
    /// Counter that is incremented whenever a task on this node reports a status, starts or ends, to wake up watchers.
    pub(super) task_changes: watch::Sender<u64>,
    /// Resources that the tasks of each service have used on this node.
    pub(super) usage: watch::Sender<Arc<BTreeMap<String, Usage>>>,
    /// The last measurement of the file systems that hold the data directories of the node.
    pub(super) directories: watch::Sender<Vec<DirectoryDiskSpace>>,
    /// The state of the CSI plugins, and the cluster volumes that they have mounted.
    pub(super) csi: watch::Sender<CsiReport>,
    /// Why the journal cannot be written; empty if it can be written.
    pub(super) journal_error: watch::Sender<String>,
    /// Wakes the session with the manager when a task status is waiting to be sent.
    pub(super) to_send: Notify,
    statuses: Mutex<TaskStatuses>,
    entries: mpsc::Sender<PendingJournalEntry>,
}

#[derive(Debug, Default)]
struct TaskStatuses {
    latest: BTreeMap<TaskId, TaskStatus>,
    /// The engine's IDs of each task's sidecar and init containers.
    auxiliary_containers: BTreeMap<TaskId, Vec<String>>,
    unsent: BTreeSet<TaskId>,
}

impl SharedState {
    /// Creates the shared state from the content of the journal, and starts the journal writer.
    pub(super) fn new(
        journal: AssignmentJournal,
        addr: IpAddr,
        managers: &[SocketAddr],
        scope: &AsyncTaskScope,
    ) -> Arc<Self> {
        let JournalContent { set, statuses, managers: known } = journal.content().clone();
        let are_certificates_pending = watch::Sender::new(journal.has_lost_certificates());
        let (entries, journal_error) = journal_writer::start(journal, scope);
        let shared = Arc::new(Self {
            assignments: watch::Sender::default(),
            routes: watch::Sender::default(),
            suspects: watch::Sender::default(),
            routing: Mutex::default(),
            confirmed: watch::Sender::new(false),
            are_certificates_pending,
            networks: watch::Sender::default(),
            local: watch::Sender::default(),
            engine_resolvers: watch::Sender::default(),
            managers: watch::Sender::new(with_configured_managers(&known, managers)),
            addr: watch::Sender::new(addr),
            local_addr: watch::Sender::default(),
            committed_addr: watch::Sender::default(),
            role: watch::Sender::default(),
            desired_trust: watch::Sender::default(),
            trusted: watch::Sender::default(),
            connected: watch::Sender::default(),
            settled: watch::Sender::default(),
            acked_heartbeat: watch::Sender::default(),
            contact: watch::Sender::default(),
            volume_leases: watch::Sender::default(),
            committed_suspension: watch::Sender::default(),
            daemon_stop: watch::Sender::default(),
            is_disk_hanging: watch::Sender::default(),
            volume_faults: watch::Sender::default(),
            draining: watch::Sender::default(),
            removed: watch::Sender::default(),
            is_duplicate: watch::Sender::default(),
            proxy_position: watch::Sender::default(),
            proxy_status: watch::Sender::default(),
            connectivity: watch::Sender::default(),
            traffic: watch::Sender::default(),
            responses: watch::Sender::default(),
            node_problem: watch::Sender::default(),
            shortage: watch::Sender::default(),
            leaving: watch::Sender::default(),
            description: watch::Sender::default(),
            volumes: watch::Sender::default(),
            backups: watch::Sender::default(),
            restore_passphrases: watch::Sender::default(),
            restore_tests: Arc::default(),
            images: watch::Sender::default(),
            image_volumes: watch::Sender::default(),
            image_prefetches: watch::Sender::default(),
            alarms: watch::Sender::default(),
            engine: watch::Sender::default(),
            lost_networks: watch::Sender::default(),
            disconnected_tasks: watch::Sender::default(),
            started: watch::Sender::default(),
            volume_changes: watch::Sender::default(),
            volume_checks: watch::Sender::default(),
            container_pauses: Arc::default(),
            locked_volumes: watch::Sender::default(),
            volume_digests: DigestCaches::default(),
            sent_volumes: SentVolumes::default(),
            task_changes: watch::Sender::default(),
            usage: watch::Sender::default(),
            directories: watch::Sender::default(),
            csi: watch::Sender::default(),
            journal_error,
            to_send: Notify::new(),
            statuses: Mutex::new(TaskStatuses { latest: statuses, ..TaskStatuses::default() }),
            entries,
        });
        shared.publish_assignments(Arc::new(set));
        shared
    }

    /// Publishes new assignments, together with the routes that follow from them.
    pub(super) fn publish_assignments(&self, set: Arc<AssignmentSet>) {
        let mut routing = self.routing.lock();
        routing.set_assignments(&set);
        self.routes.send_replace(routing.routes());
        self.assignments.send_replace(set);
        publish_if_changed(&self.suspects, routing.suspects());
    }

    /// Publishes the routes that follow from new results of this node's probes.
    pub(super) fn publish_liveness(&self, liveness: ProbeResults) {
        let mut routing = self.routing.lock();
        if routing.set_liveness(liveness) {
            self.routes.send_replace(routing.routes());
        }
    }

    fn lock(&self) -> MutexGuard<'_, TaskStatuses> {
        self.statuses.lock()
    }

    /// The latest status of a task.
    pub(super) fn status(&self, task: TaskId) -> Option<TaskStatus> {
        self.lock().latest.get(&task).cloned()
    }

    /// The number of tasks in each state.
    pub(super) fn task_counts(&self) -> BTreeMap<TaskState, usize> {
        let mut task_counts = BTreeMap::new();
        for status in self.lock().latest.values() {
            *task_counts.entry(status.state).or_default() += 1;
        }
        task_counts
    }

    pub(super) fn running_tasks(&self) -> BTreeSet<TaskId> {
        let statuses = self.lock();
        let running = statuses.latest.iter().filter(|(_, it)| it.state == TaskState::Running);
        running.map(|(task, _)| *task).collect()
    }

    /// The containers of the tasks that run.
    pub(super) fn containers(&self) -> BTreeMap<TaskId, ContainerStatus> {
        let statuses = self.lock();
        let running = statuses.latest.iter().filter(|(_, it)| it.state == TaskState::Running);
        running.filter_map(|(task, it)| Some((*task, it.container.clone()?))).collect_map()
    }

    /// The engine's IDs of each task's sidecar and init containers.
    pub(super) fn auxiliary_containers(&self) -> BTreeMap<TaskId, Vec<String>> {
        self.lock().auxiliary_containers.clone()
    }

    /// Records the sidecar and init containers of a task.
    pub(super) fn set_auxiliary_containers(&self, task: TaskId, ids: Vec<String>) {
        let auxiliary_containers = &mut self.lock().auxiliary_containers;
        match ids.is_empty() {
            true => auxiliary_containers.remove(&task),
            false => auxiliary_containers.insert(task, ids),
        };
    }

    /// Records a task's status, queues it for the manager and writes it to the journal.
    pub(super) async fn report(&self, task: TaskId, status: TaskStatus) {
        {
            let mut statuses = self.lock();
            statuses.latest.insert(task, status.clone());
            statuses.unsent.insert(task);
        }
        self.to_send.notify_one();
        self.notify_task_changed();
        // The journal writer ends only together with the agent, so a failed send needs no handling.
        drop(self.entries.send((JournalEntry::Status(task, status), None)).await);
    }

    /// Whether an unsent task status must be sent at once, because its task is running, has ended or has an error.
    /// Statuses with a state before `Running` may be delayed.
    pub(super) fn has_urgent(&self) -> bool {
        let TaskStatuses { latest, unsent, .. } = &*self.lock();
        let mut statuses = unsent.iter().filter_map(|task| latest.get(task));
        statuses.any(|it| it.state >= TaskState::Running || !it.error.is_empty())
    }

    /// Takes at most `max` unsent statuses, oldest task first, and marks them as sent.
    pub(super) fn take_unsent(&self, max: usize) -> Vec<(TaskId, TaskStatus)> {
        let mut statuses = self.lock();
        let tasks: Vec<_> = statuses.unsent.iter().take(max).copied().collect();
        tasks
            .into_iter()
            .filter_map(|task| {
                statuses.unsent.remove(&task);
                Some((task, statuses.latest.get(&task)?.clone()))
            })
            .collect()
    }

    /// The statuses of all tasks on this node, for the Hello message that opens a session with a manager.
    pub(super) fn statuses(&self) -> BTreeMap<TaskId, TaskStatus> {
        self.lock().latest.clone()
    }

    /// Queues for sending every task status that has changed since the Hello message that opened the new session. This
    /// includes statuses that were sent through the previous session meanwhile.
    pub(super) fn requeue_changed_since_hello(
        &self,
        requeue_changed_since_hello: &BTreeMap<TaskId, TaskStatus>,
    ) {
        let TaskStatuses { latest, unsent, .. } = &mut *self.lock();
        let news = latest
            .iter()
            .filter(|(task, status)| requeue_changed_since_hello.get(task) != Some(status));
        *unsent = news.map(|(task, _)| *task).collect();
    }

    /// Removes a finished task from the shared state.
    pub(super) fn forget(&self, task: TaskId) {
        let mut statuses = self.lock();
        statuses.latest.remove(&task);
        statuses.auxiliary_containers.remove(&task);
        statuses.unsent.remove(&task);
        drop(statuses);
        self.set_local(task, None);
        self.notify_task_changed();
    }

    /// Records the send time of a heartbeat that the leader has acknowledged.
    pub(super) fn record_acked_heartbeat(&self, sent: Instant) {
        self.acked_heartbeat.send_if_modified(|known| {
            let is_news = sent > *known;
            *known = sent.max(*known);
            is_news
        });
    }

    /// Signals that the state of a task may have changed.
    pub(super) fn notify_task_changed(&self) {
        self.task_changes.send_modify(|count| *count += 1);
    }

    /// Signals that a container was started.
    pub(super) fn container_started(&self) {
        self.started.send_modify(|count| *count += 1);
        self.notify_task_changed();
    }

    /// Publishes to this node's load balancing whether a local task can serve requests; `None` removes the task's entry.
    pub(super) fn set_local(&self, task: TaskId, serving: Option<bool>) {
        self.local.send_if_modified(|local| {
            if local.get(&task).copied() == serving {
                return false;
            }
            let local = Arc::make_mut(local);
            match serving {
                Some(serving) => local.insert(task, serving),
                None => local.remove(&task),
            };
            true
        });
    }

    /// Writes a journal entry and waits until it is on disk.
    pub(super) async fn write(&self, entry: JournalEntry) -> Result<(), String> {
        let (done, written) = oneshot::channel();
        let ended = || "the agent is stopping".to_owned();
        self.entries.send((entry, Some(done))).await.map_err(|_| ended())?;
        written.await.map_err(|_| ended())?
    }

    /// Signals that the connection to the engine was made or lost.
    pub(super) fn engine_changed(&self) {
        self.engine.send_modify(|count| *count += 1);
    }
}

/// Adds the managers' addresses from the settings. They have no node ID yet; the first manager list that arrives replaces them.
fn with_configured_managers(
    known: &[(NodeId, SocketAddr)],
    configured: &[SocketAddr],
) -> Vec<(NodeId, SocketAddr)> {
    let new = configured.iter().filter(|addr| known.iter().all(|(_, known)| known != *addr));
    known.iter().copied().chain(new.map(|addr| (NodeId::default(), *addr))).collect()
}

/// Sets a watched value, and wakes its watchers only if it differs from the previous one.
pub(super) fn publish_if_changed<T: PartialEq>(watched: &watch::Sender<T>, value: T) {
    watched.send_if_modified(|known| {
        let is_news = *known != value;
        *known = value;
        is_news
    });
}
