//! The agent: keeps a session with a manager, and keeps the tasks running that the manager assigned
//! to this node.
//!
//! ```text
//!   manager ══ session ─▶ journal ▶ assignments (watch) ─┬▶ worker ─▶ runner per task ─▶ engine
//!                 ▲                                       ├▶ network ─▶ bridges, tunnels, rules
//!                 └──────── statuses, description ◀───────┤
//!                                                         └▶ dns (by the daemon)
//! ```
//!
//! The node works from its assignment journal, so tasks keep running while no manager is reachable or the agent restarts.
//! `step` decides, `runner` acts, `session` communicates; these modules share data only through `channels`. The agent
//! does not schedule tasks, does not restart them (a manager replaces a dead task), and does not serve DNS queries.

mod blobs;
mod channels;
mod codec;
mod connectivity;
mod csi;
mod describe;
pub mod fencing;
#[cfg(any(test, feature = "test-util"))]
pub mod fuzz;
mod handle;
mod journal;
mod leaving;
mod mounts;
mod network;
mod node_policy;
pub mod reconnect;
mod runner;
mod session;
mod step;
mod stop_order;
mod task_assignment;
mod tunnels;
mod usage;
mod volume_host;
mod worker;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use describe::images;
use mounts::image_mounts;
use parking_lot::Mutex;
use session::connector;
use tokio::sync::{Semaphore, mpsc};

pub use blobs::remove_data_except_held_blobs;
pub use journal::JournalError;
pub use leaving::{ClusterLeaveMode, remove_leftovers};
pub use network::driver::{OverlayDriver, ProbeOutcome};
pub use node_policy::NodeAdmissionPolicyEnforcer;

use swarm_domain::NodeId;
use swarm_domain::cluster::timing::Timing;
use swarm_domain::cluster_volume::csi::CsiSockets;
use swarm_env::{AsyncTaskScope, Env};
use swarm_runtime::Runtime;
use swarm_transport::ManagerLink;

use channels::{
    AgentChannels, BlobInputs, CsiInputs, DescriptionInputs, ImageInputs, LogInputs, NetworkInputs,
    RunnerInputs, SessionInputs, TunnelInputs, UsageInputs,
};
use journal::AssignmentJournal;
use mounts::files::TaskFiles;
use runner::TaskRunnerContext;

/// Number of containers per CPU core that are created or started concurrently. The engine spends about as long waiting
/// for disks and namespaces as it spends computing (measured with `scripts/bench.sh`), so a higher number only slows each
/// container down.
const STARTS_PER_CORE: usize = 2;
/// Maximum number of containers that are inspected or removed concurrently.
const MAX_CONCURRENT_OPERATIONS: usize = 32;
const UNPAUSE_TIMEOUT: Duration = Duration::from_secs(5);
/// File name of the assignment journal in the data directory.
const JOURNAL_FILE: &str = "ledger";
/// File name of the journal's encryption key in the run directory.
const JOURNAL_KEY_FILE: &str = "ledger.key";

/// Identity, addresses and directories of this node.
#[derive(Clone, Debug)]
pub struct AgentSettings {
    /// Directory of the assignment journal, which must survive a reboot.
    pub data_dir: PathBuf,
    /// Directory of the task files, which include secrets and must not survive a reboot. It must be on an in-memory file
    /// system that the engine can access.
    pub run_dir: PathBuf,
    /// The socket that containers may get in place of the engine's.
    pub node_socket: PathBuf,
    pub node: NodeId,
    /// Address at which other nodes reach this node when the agent starts.
    pub addr: IpAddr,
    /// The host's own address, if one-to-one NAT maps `addr` to it.
    pub local_addr: Option<IpAddr>,
    /// The local IP address of the overlay network tunnels (Docker's `--data-path-addr`), if it differs from the node's
    /// advertised address.
    pub data_path: Option<IpAddr>,
    /// Whether the node is configured to accept no inbound connections; the managers also detect NAT on their own.
    pub is_behind_nat: bool,
    /// Addresses of the managers to contact at first. Once a manager has sent the manager list, the assignment journal
    /// stores that list.
    pub managers: Vec<SocketAddr>,
    /// Timeouts and intervals of the cluster.
    pub timing: Timing,
    /// Policy of this node for mounts and privileges of containers.
    pub node_policy: NodeAdmissionPolicyEnforcer,
    /// The sockets of the CSI plugins on this node, by the plugins' names.
    pub csi_plugins: BTreeMap<String, CsiSockets>,
}

/// The agent's dependencies: the host environment, the container engine, the manager connections and the overlay network.
#[derive(Clone, Debug)]
pub struct AgentDependencies {
    /// Access to the host's clock, disk, random numbers and machine information, which tests can simulate.
    pub env: Env,
    pub runtime: Arc<dyn Runtime>,
    pub link: Arc<dyn ManagerLink>,
    /// The driver that sets up the overlay network between nodes.
    pub overlay: Arc<dyn OverlayDriver>,
    pub watchdog: Arc<dyn fencing::watchdog::WatchdogLink>,
}

/// Why an agent cannot start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The assignment journal cannot be opened.
    #[error(transparent)]
    Journal(#[from] JournalError),
    #[error("cannot create the directory {path}: {reason}")]
    Directory { path: PathBuf, reason: String },
}

/// Handle of a running agent. Cloning is cheap; the agent ends with the scope in which it was started.
#[derive(Clone, Debug)]
pub struct AgentHandle {
    channels: Arc<AgentChannels>,
    settings: Arc<AgentSettings>,
    deps: AgentDependencies,
    images: blobs::ClusterImageFetcher,
    csi: Arc<csi::CsiPlugins>,
    scope: AsyncTaskScope,
    /// Cancellation scope of the async tasks that manage this node's containers, networks and volumes; a child of the
    /// agent's overall scope. The session with the manager runs outside of it.
    work: AsyncTaskScope,
}

/// Starts an agent, which applies the assignments in its journal at once, whether or not a manager is reachable.
pub async fn start(
    settings: AgentSettings,
    deps: AgentDependencies,
    scope: &AsyncTaskScope,
) -> Result<AgentHandle, Error> {
    let scope = scope.child("agent");
    let fail = |path: &PathBuf, error: std::io::Error| Error::Directory {
        path: path.clone(),
        reason: error.to_string(),
    };
    let (data, run) = (&settings.data_dir, &settings.run_dir);
    deps.env.device.private_dir(data).map_err(|error| fail(data, error))?;
    // The run directory is not private: it has the API's socket, which a group may use. Secrets in
    // it are in private directories and files.
    std::fs::create_dir_all(run).map_err(|error| fail(run, error))?;
    let path = settings.data_dir.join(JOURNAL_FILE);
    let key = settings.run_dir.join(JOURNAL_KEY_FILE);
    let journal = AssignmentJournal::open(settings.node, &path, &key, &deps.env)?;
    warn_unless_in_memory(&settings);
    let channels = Arc::new(AgentChannels::new(journal, &settings, &scope));
    let blobs =
        blobs::BlobService::start(&deps, &BlobInputs::of(&channels), &settings.data_dir, &scope);
    let handle = AgentHandle {
        images: blobs::ClusterImageFetcher::start(blobs),
        csi: csi::CsiPlugins::start(&deps, &CsiInputs::of(&channels), &settings, &scope),
        channels,
        settings: Arc::new(settings),
        deps,
        work: scope.child("work"),
        scope,
    };
    handle.spawn_fencing().await;
    handle.spawn_background_tasks();
    handle.spawn_connectivity_checks();
    Ok(handle)
}

/// Warns if the run directory is not on tmpfs: secrets should never reach a disk, not even through
/// the page cache.
fn warn_unless_in_memory(settings: &AgentSettings) {
    use nix::sys::statfs::{TMPFS_MAGIC, statfs};
    let kind = statfs(&settings.run_dir).map(|stat| stat.filesystem_type());
    if !matches!(kind, Ok(TMPFS_MAGIC)) {
        tracing::warn!(
            path = %settings.run_dir.display(),
            "task files, including secrets, are stored on disk: use a run directory on tmpfs"
        );
    }
}

impl AgentHandle {
    fn spawn_background_tasks(&self) {
        let AgentDependencies { env, runtime, link, overlay, .. } = self.deps.clone();
        let (work, channels) = (&self.work, &self.channels);
        let settings = &self.settings;
        let context = self.runner_context();
        // The other nodes already have the tunnel key, and keep using it. The addresses show whether the node is behind
        // NAT.
        channels.network.status.send_modify(|networks| {
            networks.tunnel = overlay.tunnel();
            networks.addresses = overlay.addresses();
        });
        let reconciler = network::NetworkReconciler {
            env: env.clone(),
            channels: NetworkInputs::of(channels),
            runtime: Arc::clone(&runtime),
            overlay_driver: Arc::clone(&overlay),
            node: settings.node,
            data_path: settings.data_path,
        };
        let (usage, queries) = mpsc::channel(usage::QUEUE_CAPACITY);
        let connector = connector::ManagerConnector {
            env: env.clone(),
            channels: SessionInputs::of(channels),
            runtime: Arc::clone(&runtime),
            tunnels: tunnels::TunnelServer {
                node: settings.node,
                channels: TunnelInputs::of(channels),
                node_policy: settings.node_policy.clone(),
                blobs: self.images.blobs.clone(),
                volumes: self.volume_manager(),
                link: Arc::clone(&link),
                scope: self.scope.child("tunnels"),
                permits: tunnels::permits(),
                csi: Arc::clone(&self.csi),
            },
            log_inputs: LogInputs::of(channels),
            link,
            node: settings.node,
            timing: settings.timing,
            scope: self.scope.clone(),
            failures: Mutex::default(),
            slow_sessions: reconnect::SlowSessions::default(),
            reconnect_ms: 0.into(),
            is_cluster_old: false.into(),
            instance: env.entropy.number(),
            usage,
        };
        let meter = usage::UsageCollector::new(
            env.clone(),
            UsageInputs::of(channels),
            settings.node,
            settings.data_dir.clone(),
            overlay,
        );
        let images = images::run(env.clone(), ImageInputs::of(channels), Arc::clone(&runtime));
        work.spawn("images", images);
        let unpause = self.container_pauser().unpause_leftovers_with_retries(UNPAUSE_TIMEOUT);
        work.spawn("unpause", unpause);
        work.spawn("volume-backups", self.volume_manager().run_scheduled_backups());
        let nat_addr = settings.is_behind_nat.then_some(settings.addr);
        let inputs = DescriptionInputs::of(channels);
        work.spawn("describe", describe::run(env, inputs, runtime, settings.data_path, nat_addr));
        work.spawn("network", reconciler.run());
        work.spawn("volumes", self.volume_monitor().run());
        work.spawn("usage", meter.run(queries, work.clone()));
        work.spawn("worker", worker::run(Arc::new(context)));
        self.scope.spawn("session", connector.run());
    }

    fn runner_context(&self) -> TaskRunnerContext {
        let AgentDependencies { env, runtime, .. } = &self.deps;
        let (work, channels, settings) = (&self.work, &self.channels, &self.settings);
        TaskRunnerContext {
            env: env.clone(),
            channels: RunnerInputs::of(channels),
            runtime: Arc::clone(runtime),
            images: self.images.clone(),
            files: TaskFiles::new(&settings.run_dir),
            image_mounts: image_mounts::ImageMountStore::new(&settings.data_dir),
            node: settings.node,
            node_policy: settings.node_policy.clone(),
            node_socket: settings.node_socket.clone(),
            timing: settings.timing,
            start_permits: Semaphore::new(env.machine.cores() * STARTS_PER_CORE),
            operation_permits: Semaphore::new(MAX_CONCURRENT_OPERATIONS),
            scope: work.clone(),
        }
    }

    /// Unpauses the containers that are paused for a volume copy; called when the agent stops.
    pub async fn unpause_containers(&self) {
        let pauser = self.container_pauser();
        if self.deps.env.clock.timeout(UNPAUSE_TIMEOUT, pauser.unpause_leftovers()).await.is_err() {
            tracing::warn!(
                "containers may still be paused: the container engine is not responding"
            );
        }
    }
}
