//! The sockets of the API, with one task per connection. `router` handles the requests.

#[cfg(any(test, feature = "test-util"))]
mod fixtures;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::{FileTypeExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::body::Body;
use axum::response::IntoResponse;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use swarm_app::UseCases;
use swarm_app::access::audit::NodeSocketClient;
use swarm_app::stacks::git_sources::job::GitDeployJob;
use swarm_domain::access::AccessRole;
use swarm_domain::access::audit::CallingContainer;
use swarm_env::{AsyncTaskScope, ByteStream, Clock, LogThrottle};
use tokio::net::{TcpListener, UnixListener, UnixStream};
use tokio::sync::{Semaphore, oneshot};
use tokio_util::sync::CancellationToken;

use super::access::{RemoteConnection, RequestSource};
use super::router::ApiHttpService;
use crate::context::HandlerContext;
use crate::error::Error;
use crate::extensions::stack_job_runner::{StackJobCaller, StackJobRunner};
use crate::{ApiDependencies, ApiSettings};

/// The maximum number of concurrent API connections. A client that is attached to a container occupies one. Beyond the
/// limit, clients wait in the socket's backlog.
const MAX_CONNECTIONS: usize = 4096;

/// The delay after a failed accept (out of file descriptors), which prevents a busy loop.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The maximum number of concurrent monitoring connections over TCP: enough for a few Prometheus servers and load
/// balancers.
const MAX_MONITORING_CONNECTIONS: usize = 64;
/// The delay between two attempts to bind the monitoring address.
const BIND_RETRY_DELAY: Duration = Duration::from_secs(5);
/// How long a monitoring connection may stay open; a scraper that reuses its connection opens
/// another one.
const MONITORING_CONNECTION_TIMEOUT: Duration = Duration::from_secs(60);

/// The error for a Unix socket on which the API cannot listen.
#[derive(Debug, thiserror::Error)]
pub enum ApiListenError {
    /// Another process is listening on the socket.
    #[error(
        "{} is in use: another daemon serves it; stop that one first, or choose another socket",
        path.display()
    )]
    InUse { path: PathBuf },
    #[error("{} exists and is not a socket; remove it, or choose another path", path.display())]
    NotASocket { path: PathBuf },
    /// The Unix group that is configured to own the API socket does not exist.
    #[error("the group {name:?} for the API's socket does not exist; create it, or name another")]
    NoSuchGroup { name: String },
    /// The operating system refused to open the socket.
    #[error("cannot listen on {}", path.display())]
    Io {
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
}

/// The API as an in-process HTTP service, without a socket. Cheap to clone.
#[derive(Clone, Debug)]
pub struct LocalApi {
    api: ApiHttpService,
    use_cases: UseCases,
}

impl LocalApi {
    /// Creates the API. Its background tasks are cancelled when the given task scope ends.
    pub fn new(deps: ApiDependencies, scope: &AsyncTaskScope) -> Self {
        let ctx = HandlerContext::start(deps, scope.child("api"));
        Self { use_cases: use_cases(&ctx), api: ApiHttpService::new(ctx) }
    }

    /// Returns the application layer (the use cases) that this API's handlers call.
    pub fn use_cases(&self) -> UseCases {
        self.use_cases.clone()
    }

    /// Handles a request as if root had sent it on the Unix socket.
    pub async fn handle(&self, mut request: http::Request<Body>) -> http::Response<Body> {
        request.extensions_mut().insert(RequestSource::Socket(0));
        self.api.handle(request).await
    }
}

/// The API for remote clients, which must authenticate. Cheap to clone.
#[derive(Clone, Debug)]
pub struct RemoteApi {
    api: ApiHttpService,
    ctx: HandlerContext,
    scope: AsyncTaskScope,
}

impl RemoteApi {
    /// Serves an API connection from a container whose service was granted an API role, or from a worker node that has
    /// read access.
    pub fn serve_container(
        &self,
        stream: impl ByteStream,
        role: AccessRole,
        container: CallingContainer,
    ) {
        let (api, scope) = (self.api.clone(), self.scope.clone());
        let source = RequestSource::Container(role, Arc::new(container));
        self.scope.spawn("container", connection(Box::new(stream), api, scope, source));
    }

    /// Serves an API connection from a container that has the node's socket in place of the engine's.
    pub fn serve_node_socket(&self, stream: UnixStream, client: NodeSocketClient) {
        let (api, scope) = (self.api.clone(), self.scope.clone());
        let source = RequestSource::NodeSocket(Arc::new(client));
        self.scope.spawn("container", connection(Box::new(stream), api, scope, source));
    }

    /// Asks the local engine for the name of the container with this ID.
    pub async fn container_name(&self, id: &str) -> Option<String> {
        let found = self.ctx.engine.query(&format!("/containers/{id}/json"), None).await?;
        Some(found["Name"].as_str()?.trim_start_matches('/').to_owned())
    }

    /// Serves an API connection from the process that deploys a commit. It has a deployer's rights for the job's stack.
    pub fn serve_git_job(&self, stream: UnixStream, job: Arc<GitDeployJob>) {
        let (api, scope) = (self.api.clone(), self.scope.clone());
        self.scope
            .spawn("git job", connection(Box::new(stream), api, scope, RequestSource::GitJob(job)));
    }

    /// Serves an API connection from a stack job, with the rights and the name of the caller who has started the job.
    pub fn serve_stack_job(&self, stream: UnixStream, caller: &StackJobCaller) {
        let source = match caller.clone() {
            StackJobCaller::Socket(user) => RequestSource::Socket(user),
            StackJobCaller::Container(role, container) => RequestSource::Container(role, container),
            StackJobCaller::NodeSocket(client) => RequestSource::NodeSocket(client),
            StackJobCaller::Remote { credential, actor } => {
                RequestSource::StackJob { credential, actor }
            }
        };
        let (api, scope) = (self.api.clone(), self.scope.clone());
        self.scope.spawn("stack job connection", connection(Box::new(stream), api, scope, source));
    }

    /// Serves a connection from a remote client. `certificate` is the client's verified certificate, in DER. `token` is
    /// cancelled when the connection has ended, and cancelling it ends the connection.
    pub fn serve(
        &self,
        stream: impl ByteStream,
        addr: SocketAddr,
        certificate: Option<&[u8]>,
        token: CancellationToken,
    ) {
        self.serve_remote(stream, RemoteConnection::new(addr, certificate, token));
    }

    /// Serves a connection that a node's reverse proxy has forwarded from the dashboard's host name. Its client must
    /// authenticate like a remote client, and reaches only the dashboard's paths. `token` is as in [`Self::serve`].
    pub fn serve_dashboard(
        &self,
        stream: impl ByteStream,
        client: IpAddr,
        token: CancellationToken,
    ) {
        self.serve_remote(stream, RemoteConnection::at_dashboard_host(client, token));
    }

    fn serve_remote(&self, stream: impl ByteStream, remote: RemoteConnection) {
        let remote = Arc::new(remote);
        let (watched, ctx) = (Arc::clone(&remote), self.ctx.clone());
        self.scope.spawn("review", async move { watched.watch_authorization(&ctx).await });
        let (api, scope) = (self.api.clone(), self.scope.clone());
        self.scope.spawn(
            "remote connection",
            connection(Box::new(stream), api, scope, RequestSource::Remote(remote)),
        );
    }
}

/// A handle to the running API server. Shutting the server down removes its socket file.
#[derive(Debug)]
pub struct ApiServerHandle {
    scope: AsyncTaskScope,
    socket: PathBuf,
    remote: RemoteApi,
}

impl ApiServerHandle {
    /// Returns a handle that serves this API to remote clients, which must authenticate.
    pub fn remote(&self) -> RemoteApi {
        self.remote.clone()
    }

    /// Returns the application layer (the use cases) that this API's handlers call.
    pub fn use_cases(&self) -> UseCases {
        use_cases(&self.remote.ctx)
    }

    pub fn set_stack_job_runner(&self, runner: Weak<dyn StackJobRunner>) {
        self.remote.ctx.stack_jobs.set_runner(runner);
    }

    /// Prepares the daemon's stop: finishes the changes of local clients, refuses new ones, and disconnects containers.
    pub async fn drain(&self, timeout: Duration) {
        self.remote.api.lifecycle.drain(timeout).await;
    }

    /// Stops accepting, ends open connections and removes the socket file.
    pub async fn shutdown(self, timeout: Duration) {
        if let Err(error) = tokio::fs::remove_file(&self.socket).await {
            tracing::debug!(%error, socket = %self.socket.display(), "socket file not removed");
        }
        if !self.scope.shutdown(timeout).await {
            tracing::warn!("API connections did not close before the shutdown timeout");
        }
    }
}

/// Serves the API on a Unix socket until the given async task scope is cancelled.
pub async fn serve(
    settings: ApiSettings,
    deps: ApiDependencies,
    scope: &AsyncTaskScope,
) -> Result<ApiServerHandle, ApiListenError> {
    let listener = listen(&settings).await?;
    let scope = scope.child("api");
    let clock = Arc::clone(&deps.env.clock);
    let ctx = HandlerContext::start(deps, scope.clone());
    if let Some(addr) = settings.metrics {
        let api = ApiHttpService::monitoring(ctx.clone());
        let first = TcpListener::bind(addr).await;
        let serving = serve_monitoring(addr, first, api, Arc::clone(&clock), scope.clone());
        scope.spawn("metrics", serving);
    }
    let api = ApiHttpService::new(ctx.clone());
    let remote = RemoteApi { api: api.clone(), ctx, scope: scope.clone() };
    scope.spawn("accept", accept(listener, api, clock, scope.clone()));
    tracing::info!(socket = %settings.socket.display(), "the API listens");
    Ok(ApiServerHandle { scope, socket: settings.socket, remote })
}

fn use_cases(ctx: &HandlerContext) -> UseCases {
    UseCases { app: ctx.app.clone(), usage: Arc::clone(&ctx.deps.usage) }
}

async fn listen(settings: &ApiSettings) -> Result<UnixListener, ApiListenError> {
    let path = &settings.socket;
    let io_error = |source| ApiListenError::Io { path: path.clone(), source };
    refuse_if_taken(path).await?;
    if let Some(folder) = path.parent() {
        tokio::fs::create_dir_all(folder).await.map_err(io_error)?;
    }
    // The socket is created under another name with its final permissions and then renamed, so that nobody can connect
    // earlier and a stale file is replaced atomically.
    let mut temp_path = path.clone().into_os_string();
    temp_path.push(".new");
    let temp_path = PathBuf::from(temp_path);
    remove_if_there(&temp_path).map_err(io_error)?;
    let listener = UnixListener::bind(&temp_path).map_err(io_error)?;
    std::fs::set_permissions(&temp_path, std::fs::Permissions::from_mode(0o660))
        .map_err(io_error)?;
    if let Some(name) = &settings.group {
        let group = nix::unistd::Group::from_name(name)
            .map_err(|errno| io_error(errno.into()))?
            .ok_or_else(|| ApiListenError::NoSuchGroup { name: name.clone() })?;
        chown(&temp_path, None, Some(group.gid.as_raw())).map_err(io_error)?;
    }
    std::fs::rename(&temp_path, path).map_err(io_error)?;
    Ok(listener)
}

async fn refuse_if_taken(path: &Path) -> Result<(), ApiListenError> {
    let found = match std::fs::symlink_metadata(path) {
        Ok(found) => found,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(source) => return Err(ApiListenError::Io { path: path.to_owned(), source }),
    };
    // The engine creates a directory if a container mounts the socket while it does not exist, as at boot.
    if found.is_dir() && std::fs::remove_dir(path).is_ok() {
        return Ok(());
    }
    if !found.file_type().is_socket() {
        return Err(ApiListenError::NotASocket { path: path.to_owned() });
    }
    match UnixStream::connect(path).await {
        Ok(_) => Err(ApiListenError::InUse { path: path.to_owned() }),
        Err(_) => Ok(()),
    }
}

fn remove_if_there(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

async fn accept(
    listener: UnixListener,
    api: ApiHttpService,
    clock: Arc<dyn Clock>,
    scope: AsyncTaskScope,
) {
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let mut failures = LogThrottle::default();
    loop {
        let Ok(permit) = Arc::clone(&permits).acquire_owned().await else { return };
        match listener.accept().await {
            Ok((stream, _)) => {
                let (api, owner) = (api.clone(), scope.clone());
                // A peer whose credentials cannot be read gets a placeholder user ID; the socket's file permissions have
                // already admitted it.
                let user = stream.peer_cred().map_or(u32::MAX, |peer| peer.uid());
                scope.spawn("connection", async move {
                    connection(Box::new(stream), api, owner, RequestSource::Socket(user)).await;
                    drop(permit);
                });
            }
            Err(error) => {
                if let Some(times) = failures.record(clock.instant()) {
                    tracing::warn!(%error, times, "connections to the API could not be accepted");
                }
                clock.sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

/// Serves the metrics and health routes over TCP. Anybody who reaches the address may connect, so the number and duration
/// of connections are tightly limited. If the address cannot be bound yet, binding is retried in the background without
/// blocking the rest of the daemon.
async fn serve_monitoring(
    addr: SocketAddr,
    mut bound: io::Result<TcpListener>,
    api: ApiHttpService,
    clock: Arc<dyn Clock>,
    scope: AsyncTaskScope,
) {
    let mut has_warned = false;
    let listener = loop {
        match bound {
            Ok(listener) => break listener,
            Err(error) if !std::mem::replace(&mut has_warned, true) => tracing::warn!(
                %addr, %error,
                "cannot serve metrics: metrics-addr must be an address of this host with a free \
                 port; retrying"
            ),
            Err(_) => {}
        }
        clock.sleep(BIND_RETRY_DELAY).await;
        bound = TcpListener::bind(addr).await;
    };
    tracing::info!(%addr, "serving the metrics and health endpoints");
    accept_monitoring(listener, api, clock, scope).await;
}

async fn accept_monitoring(
    listener: TcpListener,
    api: ApiHttpService,
    clock: Arc<dyn Clock>,
    scope: AsyncTaskScope,
) {
    let permits = Arc::new(Semaphore::new(MAX_MONITORING_CONNECTIONS));
    loop {
        let Ok(permit) = Arc::clone(&permits).acquire_owned().await else { return };
        match listener.accept().await {
            Ok((stream, _)) => {
                let (api, clock, owner) = (api.clone(), Arc::clone(&clock), scope.clone());
                scope.spawn("watcher", async move {
                    let served = connection(Box::new(stream), api, owner, RequestSource::Monitor);
                    let served = clock.timeout(MONITORING_CONNECTION_TIMEOUT, served).await;
                    if served.is_err() {
                        tracing::debug!(
                            "closing a connection to the metrics endpoint that was open for too \
                             long"
                        );
                    }
                    drop(permit);
                });
            }
            Err(error) => {
                tracing::debug!(%error, "failed to accept a connection to the metrics endpoint");
                clock.sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

async fn connection(
    stream: Box<dyn ByteStream>,
    api: ApiHttpService,
    scope: AsyncTaskScope,
    source: RequestSource,
) {
    let disconnection = api.lifecycle.disconnection(&source);
    let service = service_fn(move |mut request: hyper::Request<Incoming>| {
        let (api, scope) = (api.clone(), scope.clone());
        request.extensions_mut().insert(source.clone());
        async move { Ok::<_, !>(handle_request(api, &scope, request).await) }
    });
    let served = hyper::server::conn::http1::Builder::new()
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();
    let served = tokio::select! {
        biased;
        () = disconnection.cancelled() => return,
        served = served => served,
    };
    if let Err(error) = served {
        tracing::debug!(%error, "a connection of the API ended");
    }
}

/// Handles an API request. A request that changes something runs to completion even if its client disconnects. Otherwise
/// hyper would drop the handler with the closed connection, which could leave an operation such as `swarm leave` half
/// done.
async fn handle_request(
    api: ApiHttpService,
    scope: &AsyncTaskScope,
    request: http::Request<Incoming>,
) -> http::Response<Body> {
    let (head, body) = request.into_parts();
    let _change = match api.lifecycle.admit(&head).await {
        Ok(change) => change,
        Err(refusal) => return refusal,
    };
    let request = http::Request::from_parts(head, Body::new(body));
    if !api.is_write(&request) {
        return api.handle(request).await;
    }
    let (done, response) = oneshot::channel();
    scope.spawn("change", async move {
        // The send fails if the client has disconnected.
        drop(done.send(api.handle(request).await));
    });
    let stopping = |_| Error::unavailable("the daemon is stopping").into_response();
    response.await.unwrap_or_else(stopping)
}
