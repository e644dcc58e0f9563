//! Serves the managers' requests to this node. Each request gets its own tunnel, which is separate from the session and
//! outlives it.

mod ports;

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use swarm_domain::NodeId;
use swarm_domain::admission::MountAccess;
use swarm_env::AsyncTaskScope;
use swarm_transport::{ManagerLink, Tunnel, TunnelError};
use swarm_volumes::VolumeManager;
use swarm_wire::node::tunnel_request::Kind;
use swarm_wire::node::{LineCall, LineFrame, LineHead, TunnelRequest};
use tokio::sync::Semaphore;

use super::blobs::BlobService;
use super::channels::TunnelInputs;
use super::connectivity::tunnel_port;
use super::csi::CsiPlugins;
use super::describe::images;
use super::fencing::writer_stop;
use super::node_policy::NodeAdmissionPolicyEnforcer;

/// Maximum number of concurrent tunnels: many users may exec into the containers of one node.
const MAX_TUNNELS: usize = 256;

/// Serves the tunnel requests of managers: engine API, task ports and volume operations.
#[derive(Clone, Debug)]
pub(super) struct TunnelServer {
    pub(super) node: NodeId,
    pub(super) channels: Arc<TunnelInputs>,
    pub(super) node_policy: NodeAdmissionPolicyEnforcer,
    pub(super) blobs: BlobService,
    pub(super) volumes: VolumeManager,
    pub(super) link: Arc<dyn ManagerLink>,
    pub(super) scope: AsyncTaskScope,
    pub(super) permits: Arc<Semaphore>,
    pub(super) csi: Arc<CsiPlugins>,
}

/// Creates the semaphore that limits the number of concurrent tunnels.
pub(super) fn permits() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(MAX_TUNNELS))
}

impl TunnelServer {
    /// Opens a tunnel that a manager has requested, and serves the engine API, task port or volume request that it
    /// carries.
    pub(super) fn accept(&self, manager: SocketAddr, accept: LineCall) {
        let server = self.clone();
        self.scope.spawn("tunnel", async move {
            let permit = Arc::clone(&server.permits).try_acquire_owned();
            let head = Some(LineHead { line: accept.line, ..LineHead::default() });
            let first = LineFrame { head, ..LineFrame::default() };
            let tunnel = match server.link.accept_tunnel(manager, first).await {
                Ok(tunnel) => tunnel,
                Err(error) => return tracing::debug!(%error, "cannot open the tunnel that a manager requested"),
            };
            let to = tunnel.to.clone();
            let ended = match permit {
                Ok(_) => server.serve(accept.request.unwrap_or_default(), tunnel).await,
                Err(_) => Err(TunnelError::Refused(
                    "too many concurrent requests to this node: try again later".to_owned(),
                )),
            };
            match ended {
                Ok(()) => {}
                // The manager may have gone meanwhile.
                Err(TunnelError::Refused(text)) => drop(to.fail(text).await),
                Err(error) => tracing::debug!(%error, "a tunnel closed early"),
            }
        });
    }

    /// Serves a manager's request over a tunnel. An empty first message tells the manager that the request is accepted.
    async fn serve(&self, request: TunnelRequest, tunnel: Tunnel) -> Result<(), TunnelError> {
        let (VolumeManager { env, runtime, .. }, channels) = (&self.volumes, &self.channels);
        match request.kind {
            Some(Kind::Engine(_)) => {
                self.node_policy.permits_engine().map_err(TunnelError::Refused)?;
                let engine = self.volumes.runtime.connect().await;
                let engine = engine.map_err(|error| TunnelError::Refused(error.to_string()))?;
                tunnel.to.send(Bytes::new()).await?;
                tunnel.join(engine).await
            }
            Some(Kind::TaskPort(options)) => {
                let port = ports::open(channels, env, &self.scope, &**runtime, &options).await;
                let port = port.map_err(TunnelError::Refused)?;
                tunnel.to.send(Bytes::new()).await?;
                ports::relay(tunnel, port).await
            }
            Some(Kind::TunnelPortCheck(check)) => {
                tunnel_port::serve(env, channels, self.node, &check, tunnel).await
            }
            Some(Kind::PulledImages(_)) => {
                images::send_pulled(&*self.volumes.runtime, tunnel).await
            }
            Some(Kind::CsiPlugin(request)) => self.csi.serve(request, tunnel).await,
            Some(Kind::Blobs(_)) => self.blobs.serve(tunnel).await,
            Some(Kind::VolumeSource(options)) => self.volumes.send_volume(options, tunnel).await,
            Some(Kind::VolumeTarget(options)) => self.volumes.receive_volume(options, tunnel).await,
            Some(Kind::VolumeBackup(options) | Kind::StrictVolumeBackup(options)) => {
                if !options.command.is_empty() {
                    self.node_policy.permits_engine().map_err(TunnelError::Refused)?;
                }
                self.volumes.check_location(&options.directory, MountAccess::Write).await?;
                self.volumes.back_up(options, tunnel).await
            }
            Some(Kind::BackupListing(options)) => self.volumes.list_backups(options, tunnel).await,
            Some(Kind::DumpRestore(options)) => self.volumes.restore_dump(options, tunnel).await,
            Some(Kind::BackupVerification(options)) => {
                self.volumes.verify_backup(options, tunnel).await
            }
            Some(Kind::VolumeSnapshot(options)) => self.volumes.snapshot(options, tunnel).await,
            Some(Kind::VolumeRestore(options)) => {
                self.volumes.check_location(&options.file, MountAccess::Read).await?;
                self.volumes.restore(options, tunnel).await
            }
            Some(Kind::VolumeCount(options)) => {
                self.volumes.report_disk_usage(options, tunnel).await
            }
            Some(Kind::VolumeRemoval(options)) => self.volumes.remove_volume(options, tunnel).await,
            Some(Kind::VolumeAdoption(options)) => self.volumes.adopt(options, tunnel).await,
            Some(Kind::VolumeSupersession(options)) => {
                self.volumes.supersede(options, tunnel).await
            }
            Some(Kind::WriterStop(request)) => {
                writer_stop::begin(channels, &request, env.clock.now()).await;
                tunnel.to.send(Bytes::new()).await?;
                tunnel.to.end().await
            }
            None => Err(TunnelError::Refused(
                "this node runs an older release of swarm, which cannot do this: upgrade it first"
                    .to_owned(),
            )),
        }
    }
}
