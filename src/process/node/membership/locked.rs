//! A manager that is locked by autolock. Its containers and DNS server keep running from the assignments that the agent
//! has stored on disk, and the API responds with an explanation. Everything else waits for `swarm unlock`.
//!
//! Without its private key such a node has no sessions. After the unlock, the same agent gets its
//! connection to the managers; running containers are not touched.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use swarm_api::{LeaveMode, LocalNodeState, NodeControlError};
use swarm_domain::UnlockKey;
use swarm_domain::node::Role;
use swarm_env::AsyncTaskScope;
use swarm_health::CertificateValidity;
use swarm_transport::{
    AgentSessionStreams, DirectTunnelConnector, GrpcManagerLink, LinkError, ManagerLink, Tunnel,
};
use swarm_wire::node::{LineFrame, LogMessage};
use tokio::sync::mpsc;

use super::record::MembershipRecord;
use super::{NodeHandle, internal, leave_result};
use crate::keyring::UnlockError;
use crate::manager::ManagerStartMode;
use crate::worker::RunningWorker;

/// The components that run on a manager node while autolock keeps it locked, until `swarm unlock`.
#[derive(Debug)]
pub(crate) struct LockedNode {
    pub(crate) record: MembershipRecord,
    pub(crate) worker: RunningWorker,
    pub(crate) link: DeferredManagerConnection,
    pub(crate) scope: AsyncTaskScope,
}

/// A connection to the managers that is set later, once the node is unlocked and has its private key. Clones share the
/// connection.
#[derive(Clone, Debug, Default)]
pub(crate) struct DeferredManagerConnection {
    link: Arc<OnceLock<GrpcManagerLink>>,
}

impl DeferredManagerConnection {
    /// Creates a `DeferredManagerConnection` that is already set to the given connection to the managers.
    pub(crate) fn of(link: GrpcManagerLink) -> Self {
        Self { link: Arc::new(OnceLock::from(link)) }
    }

    /// Sets the connection to the managers. Later calls have no effect.
    pub(crate) fn set(&self, link: GrpcManagerLink) {
        self.link.get_or_init(|| link);
    }

    fn get(&self, addr: SocketAddr) -> Result<&GrpcManagerLink, LinkError> {
        let reason = "this manager is locked: run `swarm unlock`";
        self.link.get().ok_or_else(|| LinkError::Unreachable { addr, reason: reason.to_owned() })
    }
}

#[async_trait]
impl ManagerLink for DeferredManagerConnection {
    async fn open(&self, addr: SocketAddr) -> Result<AgentSessionStreams, LinkError> {
        self.get(addr)?.open(addr).await
    }

    async fn publish_logs(&self, addr: SocketAddr) -> Result<mpsc::Sender<LogMessage>, LinkError> {
        self.get(addr)?.publish_logs(addr).await
    }

    async fn accept_tunnel(&self, addr: SocketAddr, first: LineFrame) -> Result<Tunnel, LinkError> {
        self.get(addr)?.accept_tunnel(addr, first).await
    }

    async fn fetch_image(&self, addr: SocketAddr, first: LineFrame) -> Result<Tunnel, LinkError> {
        self.get(addr)?.fetch_image(addr, first).await
    }

    fn direct(&self) -> Option<DirectTunnelConnector> {
        self.link.get()?.direct()
    }
}

impl NodeHandle {
    /// Starts a locked manager node. Only the worker components start, since they need no key; `swarm unlock` starts the
    /// rest.
    pub(crate) async fn start_locked(&self, record: MembershipRecord) -> anyhow::Result<()> {
        tracing::warn!(
            "this manager is locked: run `swarm unlock`; containers keep running, but at-most-once tasks stop without a leader"
        );
        self.inner.local.send_modify(|local| {
            local.participation = LocalNodeState::Locked;
            local.node = Some(record.node);
            local.addr = Some(record.advertise.ip());
            local.is_manager = true;
        });
        // A locked node cannot renew its certificate, so the API must show when that expires.
        let sealed = self.inner.keyring.certificates().certificate().ok().flatten();
        self.inner.parts.send_modify(|parts| {
            parts.locked_certificate =
                sealed.map(|it| CertificateValidity { from: it.not_before, until: it.not_after });
        });
        let scope = self.inner.scope.child("membership");
        let link = DeferredManagerConnection::default();
        let worker = self.start_worker(&record, link.clone(), &scope).await?;
        *self.inner.locked.lock().await = Some(LockedNode { record, worker, link, scope });
        Ok(())
    }

    /// Unlocks a locked manager and starts the whole node. A wrong key changes nothing.
    pub(crate) async fn unlock_manager(&self, text: &str) -> Result<(), NodeControlError> {
        let mut slot = self.lock_running().await;
        let mut locked = self.inner.locked.lock().await;
        if locked.is_none() {
            return Err(match self.local().participation {
                LocalNodeState::Inactive => NodeControlError::NotInSwarm,
                _ => NodeControlError::NotLocked,
            });
        }
        let key: UnlockKey = text.parse().map_err(NodeControlError::MalformedKey)?;
        self.inner.keyring.unlock(&key).map_err(|error| match error {
            UnlockError::WrongKey => NodeControlError::InvalidKey,
            UnlockError::Failed(error) => internal(format!("{error:#}")),
        })?;
        let (credentials, role) =
            self.load_credentials().map_err(|error| internal(format!("{error:#}")))?;
        credentials.identity(&self.inner.env.clock).map_err(internal)?;
        let Some(kept) = locked.take() else { return Err(NodeControlError::NotLocked) };
        drop(locked);
        tracing::info!("unlocked this manager");
        let mut record = kept.record.clone();
        if role == Role::Worker {
            // The demotion of this node was interrupted, so the manager's data is removed and needs
            // no unlock key again.
            let retired = self.discard_manager_state(&mut record);
            retired.map_err(|error| internal(format!("{error:#}")))?;
        }
        match self.run(record, &credentials, ManagerStartMode::Resume, Some(kept)).await {
            Ok(running) => {
                *slot = Some(running);
                Ok(())
            }
            Err(error) => {
                self.report_and_retry_start(&error);
                Err(internal(format!("{error:#}")))
            }
        }
    }

    /// Forces a locked manager out of the cluster; `None` if this node is not locked.
    pub(crate) async fn leave_locked(&self) -> Option<Result<(), NodeControlError>> {
        let locked = self.inner.locked.lock().await.take()?;
        let left = locked.worker.tear_down(LeaveMode::Force).await;
        locked.scope.cancel();
        self.remove_membership_files();
        self.publish_inactive();
        Some(leave_result(locked.record.node, &left))
    }
}
