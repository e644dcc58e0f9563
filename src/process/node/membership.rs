//! This node's membership in a cluster, and its changes: init, join, leave, a new role.
//!
//! Only one change runs at a time: [`NodeHandle`] points to state behind a lock that is held for the whole change. Data
//! that the API must return without waiting for that lock (`GET /info`) is published in watch channels.

pub mod bootstrap;
pub(crate) mod group;
mod join;
mod leave;
mod locked;
pub(crate) mod record;
pub(crate) mod resume;
mod role;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, MutexGuard, mpsc, watch};

pub(super) use self::leave::leave_result;
use swarm_api::{LeaveMode, LocalNodeInfo, LocalNodeState, NodeControlError};
use swarm_dispatcher::Dispatcher;
use swarm_domain::node::Role;
use swarm_domain::node::advice::REPLACE_NODE;
use swarm_domain::{Autolock, NodeId};
use swarm_env::{AsyncTaskScope, Env};
use swarm_identity::{Credentials, TlsIdentityHandle};
use swarm_raft::Store;
use swarm_runtime::{Runtime, docker};
use swarm_transport::{
    CertificateRenewal, GrpcManagerLink, ManagerAddressOverride, ManagerChannelPool, RenewalRequest,
};

use self::group::RaftMembershipClient;
use self::locked::{DeferredManagerConnection, LockedNode};
use self::record::MembershipRecord;
use self::resume::is_transient;
use super::keyring::Keyring;
use super::manager::remote_api::RemoteApiPortHandle;
use super::manager::{ManagerStartMode, RunningManager};
use super::settings::NodeSettings;
use super::vitals::NodeHealthSources;
use super::worker::{self, RunningWorker, ShutdownKind};

/// The delay between attempts to start this node or its manager, or to change its role.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(500);

/// A handle to this node's cluster membership and its running components. Clones share the same state.
#[derive(Clone, Debug)]
pub struct NodeHandle {
    pub(super) inner: Arc<NodeMembershipState>,
}

#[derive(Debug)]
pub(super) struct NodeMembershipState {
    pub(super) settings: NodeSettings,
    pub(super) env: Env,
    pub(super) scope: AsyncTaskScope,
    pub(super) local: watch::Sender<LocalNodeInfo>,
    pub(super) store: watch::Sender<Option<Store>>,
    pub(super) dispatcher: watch::Sender<Option<Dispatcher>>,
    pub(super) parts: watch::Sender<NodeHealthSources>,
    /// Whether a standalone container has needed the node's socket for containers.
    pub(super) is_node_socket_requested: watch::Sender<bool>,
    pub(super) keyring: Keyring,
    pub(super) remote_api_port: RemoteApiPortHandle,
    /// The worker components that keep running while this manager node is locked by autolock. Code that needs both this
    /// mutex and `running` takes `running` first.
    pub(super) locked: Mutex<Option<LockedNode>>,
    pub(super) running: Mutex<Option<RunningNode>>,
    /// Mutex that is held while this node creates or joins a cluster, so that only one request does so. It is taken
    /// before the mutex `running`.
    pub(super) admission: Mutex<()>,
}

/// The running worker and manager components of a node that is in a cluster.
#[derive(Debug)]
pub(super) struct RunningNode {
    pub(super) record: MembershipRecord,
    pub(super) identity: TlsIdentityHandle,
    pub(super) channels: ManagerChannelPool,
    pub(super) worker: Option<RunningWorker>,
    pub(super) manager: Option<RunningManager>,
    pub(super) scope: AsyncTaskScope,
    /// The reason why the worker or the manager is not running; empty if both are healthy.
    pub(super) start_error: String,
    /// New addresses that a user has supplied for managers that this node could no longer reach. Each is kept until the
    /// cluster state no longer has that manager's old address.
    pub(super) manager_overrides: Vec<(NodeId, ManagerAddressOverride)>,
}

impl RunningNode {
    pub(super) fn managers(&self) -> Vec<SocketAddr> {
        let record = || self.record.managers.clone();
        self.worker.as_ref().map_or_else(record, |worker| {
            worker.managers().into_iter().map(|(_, addr)| addr).collect()
        })
    }

    /// Whether the node's certificate is a manager's.
    pub(super) fn is_manager(&self) -> bool {
        self.identity.current().certificate.identity.role == Role::Manager
    }
}

/// Creates the handle of a node that is not in a cluster yet; `NodeHandle::resume` then starts the components that the
/// stored membership record requires.
pub fn start(settings: NodeSettings, env: Env, scope: &AsyncTaskScope) -> NodeHandle {
    let hostname = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let local = LocalNodeInfo {
        hostname: hostname.trim().to_owned(),
        participation: LocalNodeState::Starting,
        ..LocalNodeInfo::default()
    };
    let inner = NodeMembershipState {
        keyring: Keyring::new(&settings.state_dir, &env),
        locked: Mutex::new(None),
        remote_api_port: RemoteApiPortHandle::default(),
        settings,
        env,
        scope: scope.clone(),
        local: watch::Sender::new(local),
        store: watch::Sender::new(None),
        dispatcher: watch::Sender::new(None),
        parts: watch::Sender::default(),
        is_node_socket_requested: watch::Sender::default(),
        running: Mutex::new(None),
        admission: Mutex::default(),
    };
    NodeHandle { inner: Arc::new(inner) }
}

impl NodeHandle {
    /// The replicated state, while this node is a manager.
    pub fn store(&self) -> watch::Receiver<Option<Store>> {
        self.inner.store.subscribe()
    }

    /// The service for agents' sessions, while this node is a manager.
    pub fn dispatcher(&self) -> watch::Receiver<Option<Dispatcher>> {
        self.inner.dispatcher.subscribe()
    }

    /// This node's state as the API shows it, with the current addresses of the managers.
    pub(super) fn local(&self) -> LocalNodeInfo {
        let mut local = self.inner.local.borrow().clone();
        if let Ok(running) = self.inner.running.try_lock()
            && let Some(worker) = running.as_ref().and_then(|running| running.worker.as_ref())
        {
            let managers = worker.managers();
            if !managers.is_empty() {
                local.managers = managers;
            }
        }
        local
    }

    /// Takes the mutex of the node's running components, after daemon startup has determined whether the node is in a
    /// cluster.
    pub(super) async fn lock_running(&self) -> MutexGuard<'_, Option<RunningNode>> {
        let mut local = self.inner.local.subscribe();
        // Waiting cannot fail: the sender lives as long as this node.
        drop(local.wait_for(|it| it.participation != LocalNodeState::Starting).await);
        self.inner.running.lock().await
    }

    /// Loads the node's certificate and private key, and the role that the certificate names.
    pub(super) fn load_credentials(&self) -> anyhow::Result<(Credentials, Role)> {
        let state_dir = &self.inner.settings.state_dir;
        let loaded = self.inner.keyring.certificates().load()?;
        let credentials = loaded.ok_or_else(|| {
            anyhow::anyhow!(
                "the node's certificate is missing from {}; restore it from a backup, or {REPLACE_NODE}",
                state_dir.display()
            )
        })?;
        let role = credentials.certificate()?.identity.role;
        Ok((credentials, role))
    }

    /// Starts the node's worker and, if its stored membership (`node.json`) requires one, its manager. If the manager
    /// cannot start, the worker keeps running, because containers and DNS do not depend on the manager. `kept` is a
    /// worker that was already running while autolock kept the manager locked.
    pub(super) async fn run(
        &self,
        record: MembershipRecord,
        credentials: &Credentials,
        start_mode: ManagerStartMode,
        kept: Option<LockedNode>,
    ) -> anyhow::Result<RunningNode> {
        let env = &self.inner.env;
        let identity = credentials.identity(&env.clock)?;
        let role = identity.certificate.identity.role;
        let identity = TlsIdentityHandle::new(identity);
        let scope = match &kept {
            Some(kept) => kept.scope.clone(),
            None => self.inner.scope.child("membership"),
        };
        let channels = ManagerChannelPool::new(identity.clone(), env.clone(), scope.clone());
        self.inner.parts.send_modify(|parts| parts.identity = Some(identity.clone()));
        let is_new = !matches!(start_mode, ManagerStartMode::Resume);
        let mut running = RunningNode {
            record,
            identity: identity.clone(),
            channels: channels.clone(),
            worker: None,
            manager: None,
            scope: scope.clone(),
            start_error: String::new(),
            manager_overrides: Vec::new(),
        };
        let link = GrpcManagerLink::new(channels, env.clone(), scope.clone());
        // The worker starts first: running containers need DNS, however long the log takes to open. A new node has no
        // containers yet, so its manager starts first.
        if let Some(kept) = kept {
            kept.link.set(link.clone());
            running.worker = Some(kept.worker);
        } else if !is_new {
            self.start_worker_or_stop(&mut running, &link).await?;
        }
        if role == Role::Manager
            && let Err(error) = self.start_manager(&mut running, start_mode).await
        {
            if is_new {
                scope.cancel();
                return Err(error);
            }
            running.start_error = format!("{error:#}");
            tracing::error!(error = running.start_error, "cannot start the manager");
            if is_transient(&error) {
                self.retry_manager_start(&scope);
            }
        }
        if running.worker.is_none() {
            self.start_worker_or_stop(&mut running, &link).await?;
        }
        self.start_certificate_renewal(&running);
        self.watch_address(&running.scope);
        self.publish(&running);
        Ok(running)
    }

    /// Starts a node's worker. If that fails, all components of the node are stopped.
    async fn start_worker_or_stop(
        &self,
        running: &mut RunningNode,
        link: &GrpcManagerLink,
    ) -> anyhow::Result<()> {
        let link = DeferredManagerConnection::of(link.clone());
        let started = self.start_worker(&running.record, link, &running.scope).await;
        match started {
            Ok(worker) => running.worker = Some(worker),
            Err(error) => {
                self.stop_manager(running).await;
                running.scope.cancel();
                return Err(error);
            }
        }
        Ok(())
    }

    pub(super) async fn start_worker(
        &self,
        record: &MembershipRecord,
        link: DeferredManagerConnection,
        scope: &AsyncTaskScope,
    ) -> anyhow::Result<RunningWorker> {
        let NodeMembershipState { env, settings, .. } = &*self.inner;
        let parts = worker::WorkerDependencies {
            env: env.clone(),
            settings: settings.clone(),
            runtime: self.engine(record.node, scope),
            link: Arc::new(link),
            dashboard_connections: self.forward_dashboard_connections(scope),
        };
        let worker = RunningWorker::start(&parts, record, record.managers.clone(), scope).await?;
        self.inner.parts.send_modify(|parts| parts.agent = Some(worker.agent()));
        Ok(worker)
    }

    /// The connection to this host's container engine, for the tasks of the given node.
    pub(super) fn engine(&self, node: NodeId, scope: &AsyncTaskScope) -> Arc<dyn Runtime> {
        let pull_record = Some(self.inner.settings.state_dir.join("pulled-images.json"));
        let socket = self.inner.settings.engine.clone();
        let settings = docker::DockerRuntimeSettings { socket, node, pull_record };
        docker::start(settings, self.inner.env.clone(), scope)
    }

    /// Publishes the node's membership, role and start error for the API.
    pub(super) fn publish(&self, running: &RunningNode) {
        let role = running.identity.current().certificate.identity.role;
        let MembershipRecord { node, advertise, managers, .. } = &running.record;
        self.inner.local.send_modify(|local| {
            local.participation = match running.start_error.is_empty() {
                true => LocalNodeState::Active,
                false => LocalNodeState::Error,
            };
            local.node = Some(*node);
            local.addr = Some(advertise.ip());
            local.is_manager = role == Role::Manager;
            local.error.clone_from(&running.start_error);
            local.managers = managers.iter().map(|addr| (NodeId::default(), *addr)).collect();
        });
    }

    /// Publishes that the node is in no cluster.
    pub(super) fn publish_inactive(&self) {
        self.inner.store.send_replace(None);
        self.inner.dispatcher.send_replace(None);
        self.inner.parts.send_replace(NodeHealthSources::default());
        self.inner.local.send_modify(|local| {
            *local = LocalNodeInfo {
                hostname: std::mem::take(&mut local.hostname),
                ..Default::default()
            };
        });
    }

    pub(super) fn publish_pending(&self) {
        self.inner.local.send_modify(|local| local.participation = LocalNodeState::Pending);
    }

    /// Renews the certificate before it expires, and whenever the managers give this node another role.
    fn start_certificate_renewal(&self, running: &RunningNode) {
        let Some(worker) = &running.worker else { return };
        let NodeMembershipState { env, keyring, .. } = &*self.inner;
        let renewal = CertificateRenewal {
            identity: running.identity.clone(),
            dir: keyring.certificates(),
            channels: running.channels.clone(),
            managers: worker.addresses(&running.record.managers, &running.scope),
            env: env.clone(),
        };
        let (requests, queue) = mpsc::channel(1);
        // The watch begins before any renewal, so that no new certificate is missed.
        let mut identity = running.identity.watch();
        running.scope.spawn("renewal", renewal.run(running.scope.clone(), queue));
        super::trust::sync_trusted_roots(running, requests.clone());
        self.watch_certificate_expiry(running);
        let mut wanted = worker.role();
        // The managers send the desired role once per session, possibly before this async task started.
        wanted.mark_changed();
        running.scope.spawn("wanted-role", async move {
            while wanted.changed().await.is_ok() {
                // The managers send a role only while a renewal is due; the new certificate has that role.
                let is_due = wanted.borrow_and_update().is_some();
                if is_due && requests.send(RenewalRequest).await.is_err() {
                    return;
                }
            }
        });
        let node = self.clone();
        running.scope.spawn("role", async move {
            while identity.changed().await.is_ok() {
                let role = identity.borrow_and_update().certificate.identity.role;
                while let Err(error) = node.become_role(role).await {
                    let error = format!("{error:#}");
                    tracing::warn!(
                        error,
                        role = role.as_str(),
                        "cannot change this node's role; retrying"
                    );
                    let env = &node.inner.env;
                    env.clock.sleep(env.entropy.jitter(RETRY_DELAY)).await;
                    if identity.has_changed().unwrap_or(true) {
                        break;
                    }
                }
            }
        });
    }

    /// Writes the node's credentials and membership record to disk, and starts the node. Both are removed again if the
    /// start fails.
    pub(super) async fn persist_and_start(
        &self,
        record: MembershipRecord,
        credentials: &Credentials,
        start_mode: ManagerStartMode,
        lock: Autolock,
    ) -> Result<(), NodeControlError> {
        // After a crash, the next start resumes a join but discards a new swarm, because its user never got a response.
        let record = MembershipRecord {
            is_remnant: !matches!(start_mode, ManagerStartMode::Resume),
            ..record
        };
        if let Err(error) = self.persist_membership(&record, credentials, &lock) {
            self.remove_membership_files();
            return Err(internal(format!("{error:#}")));
        }
        let started = self.run(record, credentials, start_mode, None).await;
        let started = match started {
            Ok(running) if running.start_error.is_empty() => Ok(running),
            Ok(mut running) => {
                let start_error = std::mem::take(&mut running.start_error);
                // The other managers may already have added this node to their Raft group, so it leaves that group.
                let RunningNode { record, channels, .. } = &running;
                RaftMembershipClient { channels, env: &self.inner.env }
                    .leave(&record.managers, record.node)
                    .await;
                drop(self.take_down(running, LeaveMode::Gracefully).await);
                Err(anyhow::anyhow!(start_error))
            }
            Err(error) => Err(error),
        };
        match started {
            Ok(running) => {
                *self.inner.running.lock().await = Some(running);
                Ok(())
            }
            Err(error) => {
                self.remove_membership_files();
                self.publish_inactive();
                Err(NodeControlError::Unavailable(format!("{error:#}")))
            }
        }
    }

    fn persist_membership(
        &self,
        record: &MembershipRecord,
        credentials: &Credentials,
        lock: &Autolock,
    ) -> anyhow::Result<()> {
        let NodeMembershipState { settings, keyring, .. } = &*self.inner;
        if lock.key.is_some() {
            // The data key must exist first: it encrypts the private key that is written next.
            keyring.data_key(lock)?;
        }
        keyring.certificates().save(credentials)?;
        Ok(record.save(&settings.state_dir)?)
    }

    /// Stops the node's async tasks; containers keep running. If the host is shutting down, the managers are notified.
    pub async fn stop(&self, host: ShutdownKind) {
        let running = self.inner.running.lock().await.take();
        if let Some(mut running) = running {
            // This needs commits, and so perhaps this node's own manager.
            if let Some(worker) = &running.worker {
                worker.prepare_stop(host).await;
            }
            if host == ShutdownKind::WholeHost {
                self.await_failovers(running.record.node).await;
            }
            self.stop_manager(&mut running).await;
            if let Some(worker) = running.worker.take() {
                worker.shut_down(host).await;
            }
            running.scope.cancel();
        }
        let locked = self.inner.locked.lock().await.take();
        if let Some(locked) = locked {
            if host == ShutdownKind::WholeHost {
                locked.worker.prepare_stop(host).await;
            }
            locked.worker.shut_down(host).await;
            locked.scope.cancel();
        }
    }
}

pub(super) fn internal(error: impl std::fmt::Display) -> NodeControlError {
    NodeControlError::Internal(error.to_string())
}
