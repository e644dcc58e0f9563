//! Exposes the swarm's API inside containers (`domain/access/swarm_api`).
//!
//! ```text
//!   container ─▶ api/viewer.sock ─ swarm relay ─▶ api/viewer.here ─ this daemon ─▶ a manager's API
//! ```
//!
//! A container keeps the socket inode that it was started with. So a small separate process holds that socket, and keeps
//! running while the daemon restarts.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::sync::Arc;
use std::time::Duration;

use nix::fcntl::{Flock, FlockArg};
use swarm_api::RemoteApi;
use swarm_dispatcher::ForwardedApiClient;
use swarm_domain::access::AccessRole;
use swarm_domain::access::swarm_api::socket;
use swarm_domain::node::assignment::{AssignmentItem, AssignmentSet};
use swarm_env::{AsyncTaskScope, Env, files};
use swarm_raft::Store;
use swarm_state::spec_index::SpecFeature;
use tokio::net::{UnixListener, UnixStream};

use super::membership::NodeHandle;

/// The interval between checks that the relay processes, which hold the API sockets mounted into containers, are running.
/// It is also the retry delay after a failure.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How long the relay process waits after it has failed to accept a connection.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Serves the API sockets that are mounted into containers on this node.
#[derive(Debug)]
pub struct ContainerApiSockets {
    /// The node whose services and tasks determine which sockets are open.
    pub node: NodeHandle,
    /// The API that serves containers' connections on a manager.
    pub api: RemoteApi,
    /// The owner of the async tasks that serve the sockets.
    pub scope: AsyncTaskScope,
}

/// Returns the path of the daemon's own socket, to which the relay process forwards connections from an API socket that
/// is mounted into containers.
fn daemon_socket_path(socket: &Path) -> PathBuf {
    socket.with_extension("here")
}

impl ContainerApiSockets {
    /// Opens the API socket that is mounted into containers, one for each RBAC role, as soon as a service needs that
    /// role.
    pub async fn run(self) {
        let clock = Arc::clone(&self.node.inner.env.clock);
        let (mut stores, mut dispatchers) = (self.node.store(), self.node.dispatcher());
        let mut parts = self.node.inner.parts.subscribe();
        let mut open = Vec::new();
        loop {
            if let Some(dispatcher) = &*dispatchers.borrow_and_update() {
                let api = self.api.clone();
                let serve = move |stream, client| match client {
                    ForwardedApiClient::Role(role) => api.serve_container(stream, role),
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
            let wanted = match (&store, &mut assignments) {
                (Some(store), _) => roles_of_services(store),
                (None, Some(assignments)) => roles_of_local_tasks(&assignments.borrow_and_update()),
                (None, None) => Vec::new(),
            };
            for role in wanted {
                if !open.contains(&role) {
                    match self.open(role) {
                        Ok(()) => open.push(role),
                        Err(error) => {
                            tracing::warn!(%error, "cannot open the API socket for containers; retrying");
                        }
                    }
                }
                self.ensure_relay(role).await;
            }
            let changed = async {
                match (&mut views, &mut assignments) {
                    (Some(views), _) => drop(views.changed().await),
                    (None, Some(assignments)) => drop(assignments.changed().await),
                    (None, None) => std::future::pending().await,
                }
            };
            tokio::select! {
                changed = stores.changed() => if changed.is_err() { return },
                changed = dispatchers.changed() => if changed.is_err() { return },
                changed = parts.changed() => if changed.is_err() { return },
                () = changed => clock.sleep(Duration::from_millis(250)).await,
                () = clock.sleep(POLL_INTERVAL) => {}
            }
        }
    }

    /// Listens for API connections from the containers that have the given access role.
    fn open(&self, role: AccessRole) -> std::io::Result<()> {
        let path = daemon_socket_path(&self.socket(role));
        path.parent().map_or(Ok(()), files::private_dir)?;
        files::remove(&path)?;
        let listener = UnixListener::bind(&path)?;
        let (api, node, scope) = (self.api.clone(), self.node.clone(), self.scope.clone());
        self.scope.spawn("containers", async move {
            loop {
                match listener.accept().await {
                    Ok((stream, _)) if node.store().borrow().is_some() => {
                        api.serve_container(stream, role);
                    }
                    Ok((stream, _)) => {
                        scope.spawn(
                            "container",
                            forward_to_manager(node.clone(), api.clone(), stream, role),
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

    fn socket(&self, role: AccessRole) -> PathBuf {
        socket(&self.node.inner.settings.run_dir, role)
    }

    /// Starts the relay process for an RBAC role, unless it is already running. That process listens on the API socket
    /// that is mounted into containers with this role, and forwards connections to the daemon.
    async fn ensure_relay(&self, role: AccessRole) {
        let path = self.socket(role);
        if UnixStream::connect(&path).await.is_ok() {
            return;
        }
        let mut command = tokio::process::Command::new("/proc/self/exe");
        command.arg("relay").arg(&path).env_clear().current_dir("/").process_group(0);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        if let Err(error) = command.spawn() {
            tracing::warn!(%error, "cannot start the API relay for containers; retrying");
        }
        // Give the process a moment to start listening.
        self.node.inner.env.clock.sleep(Duration::from_millis(200)).await;
    }
}

/// Forwards a container's API connection from a worker to a manager.
async fn forward_to_manager(
    node: NodeHandle,
    api: RemoteApi,
    mut stream: UnixStream,
    role: AccessRole,
) {
    match node.connect_to_manager_api(Some(role)).await {
        Ok(mut manager) => {
            tokio::io::copy_bidirectional(&mut stream, &mut manager).await.ok();
        }
        Err(error) => {
            tracing::debug!(error, "cannot forward a container's API connection to any manager");
            // The local API responds that this node is not a manager.
            api.serve_container(stream, role);
        }
    }
}

/// Returns the access roles that services request for the API socket in their containers.
fn roles_of_services(store: &Store) -> Vec<AccessRole> {
    let view = store.view();
    distinct(view.services_with(SpecFeature::ApiSocket).filter_map(|(_, it)| it.spec.api_role()))
}

/// Returns the access roles that this node's tasks have for the API socket in their containers.
fn roles_of_local_tasks(set: &AssignmentSet) -> Vec<AccessRole> {
    distinct(set.items.values().filter_map(|item| match item {
        AssignmentItem::SpecVersion(version) => version.spec.api_role(),
        _ => None,
    }))
}

fn distinct(roles: impl Iterator<Item = AccessRole>) -> Vec<AccessRole> {
    roles.collect::<BTreeSet<_>>().into_iter().collect()
}

/// Runs `swarm relay SOCKET`, a helper process that listens on an API socket mounted into containers. It forwards each
/// connection to the daemon that is running at that time, so the socket survives daemon restarts.
#[must_use]
pub fn relay(path: &OsString) -> ExitCode {
    let path = PathBuf::from(path);
    let executor = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let served = executor.and_then(|executor| executor.block_on(run_relay(&path)));
    if served.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

async fn run_relay(path: &Path) -> std::io::Result<()> {
    // A busy host may take so long to start this process that the daemon starts another one.
    let lock = std::fs::File::create(path.with_extension("lock"))?;
    let Ok(_lock) = Flock::lock(lock, FlockArg::LockExclusiveNonblock) else { return Ok(()) };
    files::remove(path)?;
    let listener = UnixListener::bind(path)?;
    // Containers may run as any user. Only root can access the directory.
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o666))?;
    let (scope, clock) = (AsyncTaskScope::root("relay"), Env::system().clock);
    let to = daemon_socket_path(path);
    loop {
        // Containers keep this socket's inode, so the listener must outlast errors such as too many open files.
        let Ok((mut stream, _)) = listener.accept().await else {
            clock.sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        let to = to.clone();
        scope.spawn("connection", async move {
            if let Ok(mut daemon) = UnixStream::connect(&to).await {
                tokio::io::copy_bidirectional(&mut stream, &mut daemon).await.ok();
            }
        });
        // Once the socket file is removed, this process is unreachable.
        if !path.exists() {
            return Ok(());
        }
    }
}
