//! The TLS port for remote API clients. It is open only while this node is a manager and at least one account can sign
//! in or a git webhook is enabled.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::OnceLock;
use std::time::Duration;

use swarm_api::RemoteApi;
use swarm_domain::Timestamp;
use swarm_domain::cluster::CertificateAuthority;
use swarm_domain::collections::DynSort as _;
use swarm_env::{AsyncTaskScope, Env, Instant};
use swarm_identity::{ServerTls, remote_api_tls};
use swarm_raft::Store;
use swarm_state::View;
use swarm_transport::serve_clients;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot, watch};

use crate::membership::NodeHandle;

/// The minimum interval between two checks of whether the remote API port must be opened, closed or reconfigured, while
/// the cluster state keeps changing.
const MIN_RECONCILE_INTERVAL: Duration = Duration::from_millis(250);
/// The maximum interval between two checks of the remote API port. Checks are needed even without a state change, because
/// credentials expire and a port in use may become free.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How long the remote API port stays open after the last account has lost its access, so that clients get an error that
/// explains why.
const CLOSE_DELAY: Duration = Duration::from_secs(5);
/// How long the remote API's server certificate is used before a new one is issued. The certificate is valid for three
/// times as long.
const CERTIFICATE_RENEWAL_INTERVAL: Duration = Duration::from_secs(30 * 24 * 3600);

/// The number of queued requests to reconcile the remote API port. Further callers wait for a free place.
const REQUEST_QUEUE_SIZE: usize = 16;

/// A request to reconcile the remote API port at once. The response says why the port cannot be opened.
type ReconcileRequest = oneshot::Sender<Result<(), String>>;

/// The handle through which API requests reach the async task of the remote API port. It stays unconnected if the port is
/// disabled.
#[derive(Debug, Default)]
pub(crate) struct RemoteApiPortHandle(OnceLock<mpsc::Sender<ReconcileRequest>>);

impl RemoteApiPortHandle {
    /// Returns once the remote API port matches the cluster state that this manager has applied so far.
    pub(crate) async fn reconcile(&self) -> Result<(), String> {
        const STOPPING: &str = "the daemon is stopping";
        let Some(requests) = self.0.get() else { return Ok(()) };
        let (request, response) = oneshot::channel();
        requests.send(request).await.map_err(|_| STOPPING)?;
        response.await.map_err(|_| STOPPING)?
    }
}

/// The desired TLS configuration of the remote API port: its CA, and the names in its server certificate.
#[derive(Clone, Debug, PartialEq)]
struct RemoteApiTlsSpec {
    root: CertificateAuthority,
    /// All host names and addresses by which clients reach managers.
    names: Vec<String>,
}

/// The remote API port while it is listening.
struct RemoteApiListener {
    spec: RemoteApiTlsSpec,
    tls: watch::Sender<ServerTls>,
    made_at: Instant,
    /// The time since which no user account has been able to sign in through the remote API port.
    unused_since: Option<Instant>,
    scope: AsyncTaskScope,
}

/// The async task that opens, serves and closes the remote API port.
#[derive(Debug)]
pub struct RemoteApiPort {
    /// The TCP port to listen on (the setting `api-port`).
    pub port: u16,
    /// The node's current store; `None` while it is not a manager.
    pub stores: watch::Receiver<Option<Store>>,
    /// The API that serves the accepted connections.
    pub api: RemoteApi,
    /// The clock and the node's other access to its machine.
    pub env: Env,
    /// The owner of the listener's async tasks.
    pub scope: AsyncTaskScope,
}

fn desired_spec(view: &View, now: Timestamp) -> Option<RemoteApiTlsSpec> {
    let access = view.cluster.as_ref()?.spec.access.as_ref()?;
    let has_webhook = view.git_sources.values().any(|it| it.webhook_secret.is_some());
    if !(access.is_used(now) || has_webhook) || access.root_pem.is_empty() {
        return None;
    }
    let managers = view.managers().map(|(node, _)| node);
    let of = |node: &swarm_domain::Node| {
        let host = node.description.as_ref().map(|it| it.hostname.clone());
        host.into_iter().chain(node.status.addr.map(|addr| addr.to_string())).collect::<Vec<_>>()
    };
    let local = ["localhost", "127.0.0.1", "::1"].map(str::to_owned);
    let names = managers.flat_map(|node| of(node)).chain(access.names.iter().cloned());
    let mut names: Vec<_> =
        names.chain(local).filter(|it| !it.is_empty() && it.is_ascii()).collect();
    names.dyn_sort();
    names.dedup();
    let (root_pem, key_pem) = (access.root_pem.clone(), access.root_key.clone());
    Some(RemoteApiTlsSpec { root: CertificateAuthority { root_pem, key_pem }, names })
}

impl RemoteApiPort {
    /// Opens the remote API port while a user account can sign in through it, and closes the port otherwise.
    pub async fn run(mut self, node: NodeHandle) {
        let (sender, mut requests) = mpsc::channel(REQUEST_QUEUE_SIZE);
        node.inner.remote_api_port.0.get_or_init(|| sender);
        let mut open = None;
        let mut is_logged = false;
        let mut request: Option<ReconcileRequest> = None;
        loop {
            let store = self.stores.borrow_and_update().clone();
            // The watch starts before the state is read, so that no change is missed.
            let views = store.as_ref().map(Store::watch);
            let now = self.env.clock.now();
            let spec = store.as_ref().and_then(|store| desired_spec(&store.view(), now));
            let outcome = self.reconcile(&mut open, spec).await.map_err(|it| format!("{it:#}"));
            let was_logged = std::mem::replace(&mut is_logged, outcome.is_err());
            if let (Err(error), false) = (&outcome, was_logged) {
                tracing::warn!(
                    error,
                    port = self.port,
                    "cannot open the remote API port: set api-port to a free port, or to 0; \
                     retrying"
                );
            }
            if let Some(request) = request.take() {
                // The caller may have timed out.
                drop(request.send(outcome));
            }
            tokio::select! {
                Some(next) = requests.recv() => request = Some(next),
                due = self.next_check(views) => if due.is_err() { return },
            }
        }
    }

    /// Waits until the remote API port should be checked again. Fails when the node has stopped.
    async fn next_check(
        &mut self,
        views: Option<watch::Receiver<View>>,
    ) -> Result<(), watch::error::RecvError> {
        let changed = async {
            match views {
                // An error means that the store is closing, which `stores` also signals.
                Some(mut views) => drop(views.changed().await),
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            changed = self.stores.changed() => changed?,
            () = changed => {}
            () = self.env.clock.tick(POLL_INTERVAL) => {}
        }
        self.env.clock.sleep(MIN_RECONCILE_INTERVAL).await;
        Ok(())
    }

    async fn reconcile(
        &self,
        open: &mut Option<RemoteApiListener>,
        spec: Option<RemoteApiTlsSpec>,
    ) -> anyhow::Result<()> {
        let clock = &self.env.clock;
        let Some(spec) = spec else {
            let now = clock.instant();
            let is_due = |port: &mut RemoteApiListener| {
                now.since(*port.unused_since.get_or_insert(now)) >= CLOSE_DELAY
            };
            if let Some(port) = open.take_if(is_due) {
                port.scope.cancel();
                tracing::info!(
                    port = self.port,
                    "closed the remote API port: no account has valid credentials"
                );
            }
            return Ok(());
        };
        if let Some(port) = open {
            port.unused_since = None;
            let is_old = clock.instant().since(port.made_at) > CERTIFICATE_RENEWAL_INTERVAL;
            if port.spec != spec || is_old {
                port.tls.send_replace(remote_api_tls(&spec.root, &spec.names, clock)?);
                (port.spec, port.made_at) = (spec, clock.instant());
            }
            return Ok(());
        }
        let (tls, config) = watch::channel(remote_api_tls(&spec.root, &spec.names, clock)?);
        let listener = match TcpListener::bind((Ipv6Addr::UNSPECIFIED, self.port)).await {
            Ok(listener) => listener,
            // A host without IPv6.
            Err(_) => TcpListener::bind((Ipv4Addr::UNSPECIFIED, self.port)).await?,
        };
        let scope = self.scope.child("client port");
        let api = self.api.clone();
        let serve = move |stream: swarm_transport::RemoteApiConnection| {
            let (addr, certificate, token) =
                (stream.addr, stream.certificate.clone(), stream.token());
            api.serve(stream, addr, certificate.as_deref(), token);
        };
        let serving = serve_clients(listener, config, self.env.clone(), scope.clone(), serve);
        scope.spawn("clients", serving);
        tracing::info!(port = self.port, "serving the remote API");
        *open = Some(RemoteApiListener {
            spec,
            tls,
            made_at: clock.instant(),
            unused_since: None,
            scope,
        });
        Ok(())
    }
}
