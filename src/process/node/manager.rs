//! The manager components of a node: the Raft replica, the leader's control loops, agent sessions and certificates.

pub mod manager_services;
pub mod remote_api;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use swarm_api::LocalNodeInfo;
use swarm_dispatcher::Dispatcher;
use swarm_domain::cluster::timing::Timing;
use swarm_domain::{Autolock, RaftId};
use swarm_env::{AsyncTaskScope, Env, files};
use swarm_identity::TlsIdentityHandle;
use swarm_leader::{DialManager, GrpcLeaseTransport, LeaseRenewalGrpcService, LeaseTable};
use swarm_raft::Store;
use swarm_state::{Change, State};
use swarm_transport::{ManagerAddressOverride, ManagerChannelPool, TrafficClass};
use tokio::net::TcpListener;
use tokio::sync::watch;

use self::manager_services::ManagerServices;
use super::backups::BackupScheduler;
use super::keyring::Keyring;
use super::membership::record::MembershipRecord;
use super::settings::BackupSchedule;

/// How long a manager's async tasks may take to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// The delay between attempts to encrypt the data key with the cluster's new unlock key.
const AUTOLOCK_RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub(super) struct ManagerDependencies {
    pub(super) env: Env,
    pub(super) identity: TlsIdentityHandle,
    pub(super) channels: ManagerChannelPool,
    pub(super) state_dir: std::path::PathBuf,
    pub(super) keyring: Keyring,
    /// The schedule of the backups that this manager writes, if the settings have one.
    pub(super) backup: Option<BackupSchedule>,
    /// The delay before the leader upgrades the cluster to a newer version of the replicated data format. The delay
    /// starts once all managers support that version.
    pub(super) format_hold: Duration,
    /// This node's state as the API shows it; the backup schedule publishes its results here.
    pub(super) local: watch::Sender<LocalNodeInfo>,
}

#[derive(Debug)]
pub(super) struct RunningManager {
    raft: swarm_raft::RaftMemberHandle,
    dispatcher: Dispatcher,
    leases: LeaseTable,
    scope: AsyncTaskScope,
    /// An address override that makes this node's agent connect to the local manager over the loopback address instead of
    /// the node's advertised address.
    loopback_detour: Option<ManagerAddressOverride>,
}

/// How a manager gets its initial cluster state: by creating a cluster, by resuming its membership, or from a restore or
/// recovery.
#[derive(Debug)]
pub(super) enum ManagerStartMode {
    /// The manager creates a new cluster. Holds the state changes that create the cluster's first objects.
    NewCluster(Vec<Change>),
    /// The manager resumes from the Raft log on disk. If there is none, it joins the existing Raft group, whose leader
    /// sends it the state.
    Resume,
    /// The manager starts a new Raft group as its only member, with the state of a backup or of a Raft group that lost
    /// its quorum.
    Recover(Box<RecoveryInitialState>),
}

/// The initial state of a manager that starts a new single-member Raft group in a restore or recovery.
#[derive(Debug)]
pub(super) struct RecoveryInitialState {
    /// The Raft member ID that this manager gets in the new single-member Raft group. The same number is the group's
    /// first Raft term.
    pub(super) epoch: RaftId,
    /// The cluster state that the new Raft group starts with, taken from a backup or from a Raft group that lost its
    /// quorum.
    pub(super) state: State,
    /// The cluster state changes that make this node the only manager in the restored or recovered state.
    pub(super) changes: Vec<Change>,
}

impl RecoveryInitialState {
    /// Returns the name of the directory for the new Raft log. The name contains the new Raft ID, so that the old log
    /// stays untouched.
    pub(super) fn folder(&self) -> String {
        format!("raft-{}", self.epoch)
    }
}

impl ManagerDependencies {
    pub(super) fn raft(
        &self,
        record: &MembershipRecord,
        raft_id: RaftId,
    ) -> anyhow::Result<swarm_raft::RaftSettings> {
        Ok(swarm_raft::RaftSettings {
            dir: self.state_dir.join(&record.raft_folder),
            raft_id,
            node: record.node,
            addr: record.advertise,
            timing: Timing::DEFAULT,
            key: self.keyring.data_key(&Autolock::default())?,
            compaction: swarm_raft::CompactionPolicy::DEFAULT,
        })
    }

    /// Starts the scheduled backups, if the settings have a schedule. Every manager writes its own.
    fn start_scheduled_backups(
        &self,
        record: &MembershipRecord,
        store: &Store,
        scope: &AsyncTaskScope,
    ) {
        if let Some(schedule) = self.backup.clone() {
            let (env, store, scope) = (self.env.clone(), store.clone(), scope.clone());
            let local = self.local.clone();
            let scheduler =
                BackupScheduler { schedule, node: record.node, env, store, scope, local };
            scheduler.scope.clone().spawn("backups", scheduler.run());
        }
    }

    /// Writes the initial Raft log of a manager that starts a new single-member group in a restore or recovery.
    pub(super) async fn write_seed_log(
        &self,
        record: &MembershipRecord,
        seed: RecoveryInitialState,
        scope: &AsyncTaskScope,
    ) -> anyhow::Result<()> {
        let settings = self.raft(record, seed.epoch)?;
        swarm_raft::seed_new_group(&settings, &self.env, scope, &seed.state, seed.changes).await?;
        Ok(())
    }
}

impl RunningManager {
    /// Starts the listeners, the Raft replica and all services on top of it. `initial_changes` create a new cluster.
    pub(super) async fn start(
        parts: &ManagerDependencies,
        record: &MembershipRecord,
        raft_id: RaftId,
        initial_changes: Option<Vec<Change>>,
        scope: &AsyncTaskScope,
    ) -> anyhow::Result<Self> {
        let scope = scope.child("manager");
        let started = Self::assemble(parts, record, raft_id, initial_changes, &scope).await;
        if started.is_err() && !scope.shutdown(STOP_TIMEOUT).await {
            tracing::warn!("timed out stopping the manager after its start failed");
        }
        started
    }

    async fn assemble(
        parts: &ManagerDependencies,
        record: &MembershipRecord,
        raft_id: RaftId,
        initial_changes: Option<Vec<Change>>,
        scope: &AsyncTaskScope,
    ) -> anyhow::Result<Self> {
        let settings = parts.raft(record, raft_id)?;
        let ManagerDependencies { env, identity, channels, keyring, .. } = parts.clone();
        let timing = Timing { format_hold: parts.format_hold, ..Timing::DEFAULT };
        let listener = TcpListener::bind(listen_address(record)).await.with_context(|| {
            format!(
                "cannot listen on {}: is another manager or swarm mode of the engine running?",
                record.listen
            )
        })?;
        let mut listeners = vec![listener];
        let inner = loopback_listener(record, &mut listeners).await;
        let loopback_detour = inner.map(|inner| channels.override_address(record.advertise, inner));
        let dial = |lane: TrafficClass| -> DialManager {
            let channels = channels.clone();
            Arc::new(move |addr: SocketAddr| channels.channel_for(addr, lane))
        };
        let link = swarm_raft::grpc_transport(env.clone(), channels.clone());
        let raft = swarm_raft::start(settings, env.clone(), link, scope).await?;
        if let Some(changes) = initial_changes {
            raft.bootstrap(changes)
                .await
                .context("cannot write the initial state of the cluster")?;
        }
        let store = raft.store();
        let locking = watch_autolock(store.clone(), keyring, env.clone(), scope.clone());
        scope.spawn("unlock-key", locking);
        let leases = Arc::new(GrpcLeaseTransport::new(dial(TrafficClass::Control)));
        // Task output may wait for a slow reader; leases and proposals must not wait behind it, so
        // it has its own connection.
        let dial = dial(TrafficClass::Bulk);
        let links = manager_services::ManagerPeerConnections { timing, leases, dial };
        let ManagerServices { dispatcher, leases } =
            manager_services::start(&env, record.node, &raft, links, scope);
        let manager = swarm_controllers::ControllerDependencies {
            env: &env,
            store: &store,
            dispatcher: &dispatcher,
            leases: &leases,
            scope,
        };
        swarm_controllers::start_alerts_and_certificates(&manager);
        parts.start_scheduled_backups(record, &store, scope);
        let (raft_rpc, proposals) = raft.services();
        let routes = tonic::service::Routes::new(raft_rpc)
            .add_service(proposals)
            .add_service(LeaseRenewalGrpcService::server(env.clone(), leases.clone()))
            .add_service(dispatcher.server())
            .add_service(dispatcher.tunnels_server())
            .add_service(dispatcher.logs_server())
            .add_service(dispatcher.usage_server())
            .add_service(dispatcher.audit_server())
            .add_service(dispatcher.volume_operations_server())
            .add_service(dispatcher.attachments_server())
            .add_service(swarm_ca::CertificateIssuer::service(store.clone(), env.clone()))
            .add_service(swarm_ca::MembershipService::service(store.clone(), env.clone()));
        let serving = swarm_transport::ServerConfig {
            identity,
            directory: Arc::new(swarm_ca::StateBackedNodeDirectory::new(store)),
            routes,
            env,
            limits: swarm_transport::ConnectionLimits::default(),
        };
        let server = scope.clone();
        scope.spawn("port", async move {
            if let Err(error) = swarm_transport::serve(listeners, serving, &server).await {
                tracing::error!(%error, "the cluster management port stopped accepting connections");
            }
        });
        Ok(Self { raft, dispatcher, leases, scope: scope.clone(), loopback_detour })
    }

    /// Updates the address override after this node's advertised address has changed, so that the node's own agent still
    /// reaches the local manager over the loopback address.
    pub(super) fn on_address_changed(
        &mut self,
        channels: &ManagerChannelPool,
        record: &MembershipRecord,
    ) {
        if let Some(inner) = &mut self.loopback_detour {
            *inner = channels.override_address(record.advertise, inner.real());
        }
    }

    /// The replicated state of the cluster.
    pub(super) fn store(&self) -> Store {
        self.raft.store()
    }

    pub(super) fn raft(&self) -> swarm_raft::RaftMemberHandle {
        self.raft.clone()
    }

    /// Returns the table of the agents' leases (heartbeats) that are reported to the leader.
    pub(super) fn leases(&self) -> LeaseTable {
        self.leases.clone()
    }

    /// Watches for the error that says why this release can no longer read the Raft log. The error is set when the other
    /// managers write a newer data format version.
    pub(super) fn unsupported_format(&self) -> watch::Receiver<Option<String>> {
        self.raft.newer_format_error()
    }

    /// The dispatcher, which serves the agents' sessions.
    pub(super) fn dispatcher(&self) -> Dispatcher {
        self.dispatcher.clone()
    }

    /// Stops the manager components; their data stays on disk.
    pub(super) async fn stop(self) {
        self.raft.shutdown().await;
        if !self.scope.shutdown(STOP_TIMEOUT).await {
            tracing::warn!("timed out stopping the manager");
        }
    }
}

/// Keeps this manager's data key encrypted or unencrypted, according to the cluster's autolock setting.
async fn watch_autolock(store: Store, keyring: Keyring, env: Env, scope: AsyncTaskScope) {
    let mut views = store.watch();
    let mut followed = None;
    loop {
        let wanted = views.borrow_and_update().cluster.as_ref().map(|it| it.autolock.clone());
        if let Some(lock) = wanted.filter(|wanted| followed.as_ref() != Some(wanted)) {
            let (keys, next) = (keyring.clone(), lock.clone());
            match scope.blocking(move || keys.apply_autolock(&next)).await {
                Some(Ok(())) => followed = Some(lock),
                Some(Err(error)) => {
                    let error = format!("{error:#}");
                    tracing::error!(
                        error,
                        "cannot apply the new unlock key on this manager; retrying"
                    );
                    env.clock.sleep(AUTOLOCK_RETRY_DELAY).await;
                    continue;
                }
                None => return,
            }
        }
        if views.changed().await.is_err() {
            return;
        }
    }
}

/// Returns the folders with Raft logs in a state directory, even if no `node.json` says which cluster they belong to.
pub(super) fn existing_raft_folders(state_dir: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut all = files::list(state_dir, "raft")?;
    // A folder without a log may have been created for a log that was never written.
    all.retain(|path| path.join("log").exists() || path.join("floor").exists());
    Ok(all)
}

/// Returns the directory for the Raft log of a manager that is joining the Raft group. A directory that already has the
/// log for the same Raft ID is reused, which can happen after an older `node.json` was restored. Otherwise, the logs of
/// other Raft IDs are removed first.
pub(super) fn prepare_raft_folder(
    state_dir: &Path,
    keyring: &Keyring,
    env: &Env,
    raft_id: RaftId,
) -> anyhow::Result<String> {
    for folder in existing_raft_folders(state_dir)? {
        let owner = swarm_raft::owner(&*env.device, &folder).with_context(|| {
            format!("cannot determine the owner of the Raft log in {}", folder.display())
        })?;
        if let Some(name) = folder.file_name().filter(|_| owner == Some(raft_id)) {
            return Ok(name.to_string_lossy().into_owned());
        }
    }
    remove_manager_data(state_dir, keyring)?;
    Ok(MembershipRecord::first_folder())
}

/// Removes all Raft folders of a former manager, those of earlier recoveries included, and the data
/// key.
pub(super) fn remove_manager_data(state_dir: &Path, keyring: &Keyring) -> anyhow::Result<()> {
    let mut folders = files::list(state_dir, "raft")?;
    folders.retain(|path| path.is_dir());
    let remove = |folder: &PathBuf| {
        std::fs::remove_dir_all(folder)
            .with_context(|| format!("cannot remove {}", folder.display()))
    };
    let removed = folders.iter().try_for_each(remove);
    // The key is removed even if a folder remains: that folder is then unreadable, and the next log gets a new key.
    keyring.delete_data_key().and(removed)
}

/// Returns the loopback address of the management port, which this node's agent can reach even if the advertised address
/// is lost. Adds a listener on that address if the existing listeners do not cover it.
async fn loopback_listener(
    record: &MembershipRecord,
    listeners: &mut Vec<TcpListener>,
) -> Option<SocketAddr> {
    let loopback: IpAddr = match record.advertise {
        SocketAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
        SocketAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
    };
    let inner = SocketAddr::new(loopback, record.listen.port());
    if record.listen.ip().is_unspecified() || record.listen == inner {
        return Some(inner);
    }
    match TcpListener::bind(inner).await {
        Ok(listener) => listeners.push(listener),
        Err(error) => {
            tracing::warn!(%error, %inner, "cannot listen on the loopback address; this node's agent will reach its \
                 manager over the network");
            return None;
        }
    }
    Some(inner)
}

/// The address that the managers' port listens on. The default, 0.0.0.0, includes IPv6 if the node
/// advertises an IPv6 address.
fn listen_address(record: &MembershipRecord) -> SocketAddr {
    let MembershipRecord { listen, advertise, .. } = record;
    if listen.ip() == Ipv4Addr::UNSPECIFIED && advertise.is_ipv6() {
        // An IPv6 socket on `::` accepts IPv4 connections as well (ipv6(7)).
        return SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), listen.port());
    }
    *listen
}
