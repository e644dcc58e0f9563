//! Exposes the API inside containers (`domain/access/swarm_api`).
//!
//! ```text
//!   container ─▶ api/viewer.sock ─ swarm relay ─▶ api/viewer.here ─ this daemon ─▶ a manager's API
//!   container ─▶ api/node.sock   ─ swarm relay ─▶ api/node.here   ─ this daemon
//! ```
//!
//! A container keeps the socket inode that it was started with. So a small separate process (`relay`) holds that socket, and
//! keeps running while the daemon restarts. If the socket is replaced nevertheless, the new one is mounted in the running
//! containers.

mod connections;
mod relay;
mod relay_caller;

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use swarm_api::RemoteApi;
use swarm_dispatcher::ForwardedApiClient;
use swarm_domain::NodeId;
use swarm_domain::access::AccessRole;
use swarm_domain::access::swarm_api::{ROLES, node_socket, socket};
use swarm_domain::collections::CollectMap as _;
use swarm_domain::node::assignment::{AssignmentItem, AssignmentSet};
use swarm_env::helper_process::HelperSupervisor;
use swarm_env::{AsyncTaskScope, files};
use swarm_raft::Store;
use swarm_runtime::StaleSocketMounts;
use swarm_state::spec_index::SpecFeature;
use tokio::net::{UnixListener, UnixStream};

use self::connections::ContainerConnections;
pub use self::relay::relay;
use self::relay::{copy_permissions, daemon_socket_path};
use super::membership::NodeHandle;

/// The interval between checks that the relay processes, which hold the API sockets mounted into containers, are running.
/// It is also the retry delay after a failure.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The interval between checks whether the file of a socket was replaced.
const REPLACEMENT_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long the creation of a standalone container waits for the node's socket, and how often it checks.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
const OPEN_CHECK_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone, Debug)]
pub struct ContainerApiSockets {
    /// The node whose services and tasks determine which sockets are open.
    pub node: NodeHandle,
    /// The API that serves containers' connections on a manager.
    pub api: RemoteApi,
    /// The owner of the async tasks that serve the sockets.
    pub scope: AsyncTaskScope,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SocketKind {
    /// The cluster's API, with a role.
    Role(AccessRole),
    /// This node's own API, with full access.
    Node,
}

impl NodeHandle {
    /// Returns the socket that a new standalone container gets in place of the engine's, once it accepts connections; `None` if
    /// the cluster has another setting.
    pub(super) async fn open_node_socket(&self) -> Option<PathBuf> {
        let set = self.current_assignments();
        let own = set.as_ref().and_then(|it| it.peer(self.local().node?));
        // Outside a cluster there is no setting, and the container may be an installer that creates one.
        if own.is_some_and(|it| !it.mounts_node_socket) {
            return None;
        }
        self.inner.is_node_socket_requested.send_replace(true);
        let (path, clock) = (node_socket(&self.inner.settings.state_dir), &self.inner.env.clock);
        let until = clock.instant().after(OPEN_TIMEOUT);
        while UnixStream::connect(&path).await.is_err() && clock.instant() < until {
            clock.sleep(OPEN_CHECK_INTERVAL).await;
        }
        Some(path)
    }

    pub(super) fn current_assignments(&self) -> Option<Arc<AssignmentSet>> {
        Some(Arc::clone(&self.inner.parts.borrow().agent.as_ref()?.assignments().borrow()))
    }
}

impl ContainerApiSockets {
    /// Opens each socket as soon as a container needs it.
    pub async fn run(self) {
        self.scope.spawn("socket mounts", self.clone().renew_mounts());
        let clock = Arc::clone(&self.node.inner.env.clock);
        let (mut stores, mut dispatchers) = (self.node.store(), self.node.dispatcher());
        let mut parts = self.node.inner.parts.subscribe();
        let mut requested = self.node.inner.is_node_socket_requested.subscribe();
        let mut open = BTreeSet::new();
        loop {
            if let Some(dispatcher) = &*dispatchers.borrow_and_update() {
                let api = self.api.clone();
                let serve = move |stream, client| match client {
                    ForwardedApiClient::Role(role, container) => {
                        api.serve_container(stream, role, container)
                    }
                    ForwardedApiClient::Dashboard { addr, closed } => {
                        api.serve_dashboard(stream, addr, closed);
                    }
                };
                dispatcher.tunnels().serve_api(serve);
            }
            let store = stores.borrow_and_update().clone();
            let mut views = store.as_ref().map(Store::watch);
            let agent = parts.borrow_and_update().agent.clone();
            let mut assignments = agent.as_ref().map(swarm_agent::AgentHandle::assignments);
            let mut wanted = store.as_ref().map(sockets_of_services).unwrap_or_default();
            if let (Some(assignments), Some(node)) = (&mut assignments, self.node.local().node) {
                wanted.extend(sockets_of_local_tasks(&assignments.borrow_and_update(), node));
            }
            // The cluster does not know the standalone containers that mount the node's socket, so it stays open once it exists.
            if *requested.borrow_and_update() || self.path(SocketKind::Node).exists() {
                wanted.insert(SocketKind::Node);
            }
            for kind in wanted {
                if let Err(error) = self.ensure_served(kind, &mut open).await {
                    tracing::warn!(%error, "cannot open the API socket for containers; retrying");
                }
            }
            let changed = async {
                tokio::select! {
                    Some(_) = async { Some(views.as_mut()?.changed().await) } => {}
                    Some(_) = async { Some(assignments.as_mut()?.changed().await) } => {}
                    else => std::future::pending().await,
                }
            };
            tokio::select! {
                changed = stores.changed() => if changed.is_err() { return },
                changed = dispatchers.changed() => if changed.is_err() { return },
                changed = parts.changed() => if changed.is_err() { return },
                Ok(()) = requested.changed() => {}
                () = changed => clock.sleep(Duration::from_millis(250)).await,
                () = clock.tick(POLL_INTERVAL) => {}
            }
        }
    }

    /// Makes the relay processes keep new requests for the next daemon, and waits for the changes that they have sent.
    pub async fn drain(&self, timeout: Duration) {
        let clock = &self.node.inner.env.clock;
        let drained = self.paths().map(|path| async move {
            files::remove(&daemon_socket_path(&path)).ok();
            swarm_api::ChangeLock::of(&path).wait_until_free(&**clock).await;
        });
        clock.timeout(timeout, futures::future::join_all(drained)).await.ok();
    }

    fn paths(&self) -> impl Iterator<Item = PathBuf> {
        ROLES.map(SocketKind::Role).into_iter().chain([SocketKind::Node]).map(|it| self.path(it))
    }

    /// Makes sure that this daemon and a relay process serve a socket. `open` has the sockets for which the daemon listens.
    async fn ensure_served(
        &self,
        kind: SocketKind,
        open: &mut BTreeSet<SocketKind>,
    ) -> std::io::Result<()> {
        let (path, engine) = (self.path(kind), &self.node.inner.settings.engine);
        let is_first = !open.contains(&kind);
        if is_first {
            self.listen(kind)?;
            open.insert(kind);
        }
        if kind == SocketKind::Node {
            // Only the users of a container who may use the engine's socket may use its replacement. Either file may be absent.
            for own in [&daemon_socket_path(&path), &path] {
                copy_permissions(engine, own).ok();
            }
        }
        // The new process exits at once, unless the one that holds the socket is of a release that names no containers.
        let relay = HelperSupervisor::new("relay", path);
        if is_first || relay.connect().await.is_err() {
            let clock = &*self.node.inner.env.clock;
            let started = clock.timeout(POLL_INTERVAL, relay.start_listener(clock, |it| it)).await;
            started.map_err(std::io::Error::other)??;
        }
        Ok(())
    }

    /// Listens for the connections that the relay process of a socket forwards.
    fn listen(&self, kind: SocketKind) -> std::io::Result<()> {
        let path = daemon_socket_path(&self.path(kind));
        path.parent().map_or(Ok(()), files::private_dir)?;
        files::remove(&path)?;
        let listener = UnixListener::bind(&path)?;
        // Containers with a role may run as any user. Only root can access the directory.
        let mode = if kind == SocketKind::Node { 0o660 } else { 0o666 };
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode))?;
        let Self { node, api, scope } = self.clone();
        let connections = Arc::new(ContainerConnections::new(node.clone(), api, &scope));
        self.scope.spawn("containers", async move {
            loop {
                match listener.accept().await {
                    Ok((stream, _)) => {
                        let connections = Arc::clone(&connections);
                        scope.spawn(
                            "container",
                            async move { connections.serve(stream, kind).await },
                        );
                    }
                    Err(error) => {
                        tracing::debug!(%error, "cannot accept an API connection from a container");
                        node.inner.env.clock.sleep(POLL_INTERVAL).await;
                    }
                }
            }
        });
        Ok(())
    }

    fn path(&self, kind: SocketKind) -> PathBuf {
        let settings = &self.node.inner.settings;
        match kind {
            SocketKind::Role(role) => socket(&settings.run_dir, role),
            SocketKind::Node => node_socket(&settings.state_dir),
        }
    }

    /// Mounts each new file of these sockets, of the daemon's own and of the engine's in the containers that have an earlier
    /// one. Where that fails, it is tried again until the container ends, and the alarm `socket-stale` reports it.
    async fn renew_mounts(self) {
        let settings = &self.node.inner.settings;
        let others = [settings.socket.clone(), settings.engine.clone()];
        let paths: Vec<PathBuf> = self.paths().chain(others).collect();
        let mut stale: BTreeMap<&PathBuf, StaleSocketMounts> = BTreeMap::new();
        let engine = self.node.engine(NodeId::default(), &self.scope);
        // The inode of each socket, and how often it was mounted. A second round finds the containers that were just starting.
        let mut renewed: BTreeMap<&PathBuf, (u64, u8)> = BTreeMap::new();
        loop {
            for path in &paths {
                let Ok(inode) = path.metadata().map(|it| it.ino()) else { continue };
                let rounds = renewed.get(path).filter(|it| it.0 == inode).map_or(0, |it| it.1);
                let is_due = rounds < 2 || stale.get(path).is_some_and(|it| !it.is_empty());
                if is_due && let Ok(failed) = engine.renew_socket_mounts(path).await {
                    renewed.insert(path, (inode, rounds.saturating_add(1)));
                    stale.insert(path, failed);
                }
            }
            // Nothing waits for this value, so the watchers of `parts` are not woken.
            self.node.inner.parts.send_if_modified(|parts| {
                parts.stale_socket_mounts = stale.values().flat_map(Clone::clone).collect_map();
                false
            });
            self.node.inner.env.clock.tick(REPLACEMENT_CHECK_INTERVAL).await;
        }
    }
}

fn sockets_of_services(store: &Store) -> BTreeSet<SocketKind> {
    let view = store.view();
    let roles = view.services_with(SpecFeature::ApiSocket).filter_map(|(_, it)| it.spec.api_role());
    roles.map(SocketKind::Role).collect()
}

/// Returns the sockets that this node's tasks mount.
fn sockets_of_local_tasks(set: &AssignmentSet, node: NodeId) -> BTreeSet<SocketKind> {
    let mounts_node_socket = set.peer(node).is_some_and(|it| it.mounts_node_socket);
    let socket = |item: &AssignmentItem| {
        let AssignmentItem::SpecVersion(version) = item else { return None };
        let of_node = mounts_node_socket && version.spec.accepts_node_socket();
        version
            .spec
            .api_role()
            .map(SocketKind::Role)
            .or_else(|| of_node.then_some(SocketKind::Node))
    };
    set.items.values().filter_map(socket).collect()
}
