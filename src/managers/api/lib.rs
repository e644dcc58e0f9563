//! The Docker Engine API for swarm mode, so that stock clients work. Requests for the rest of that
//! API are forwarded to this node's engine.
//!
//! A request passes through `server` (listener, router, access checks) to a handler in `docker`, `extensions`, `dashboard`,
//! `monitoring` or `rest`. The handler decodes it (`protocol`), calls a use case (`app`) and encodes the result. `docker/engine`
//! gets the requests that do not concern the cluster.
//!
//! Imports between modules point one way, which `tests/tidy.rs` checks. From the bottom: `protocol`, the state that `context`
//! holds, `context`, the handlers and the middleware, and then the server's `table`, `router` and `listeners`. Code below the
//! table that needs the routes gets an `ApiRouteTable` from the router.
//!
//! The API runs before any cluster exists and on workers: the store is optional, and actions on
//! this node itself are behind [`NodeControl`].
//!
//! Every route has a permission (`who_may_make_which_call`), and a request without an entry in the table needs an admin. The
//! API's description has all routes under `/api` (`all_routes_below_api_are_described_and_no_others`).

mod context;
mod dashboard;
mod docker;
mod error;
mod extensions;
#[cfg(any(test, feature = "test-util"))]
pub mod fuzz;
mod instances;
mod logs;
mod monitoring;
mod outbound;
mod protocol;
mod relay;
mod rest;
mod server;

pub use crate::logs::source::{LogError, LogItem, LogSource, LogStream, ServiceLogOptions};
pub use swarm_app::UseCases;
pub use swarm_app::usage::UsageSource;
use swarm_app::{lookup, node_control};

pub use crate::extensions::stack_job_runner::{StackJobCaller, StackJobRunner};
pub use crate::outbound::oidc_client::NodeControlWithHttp;
pub use crate::relay::{ChangeLock, DaemonConnector, RelayProxy};
pub use crate::server::listeners::{ApiListenError, ApiServerHandle, LocalApi, RemoteApi, serve};
pub use node_control::{
    AdvertiseRequest, BackupStatus, ClientCertificate, ExecuteOrDryRun, InitRequest, JoinRequest,
    JoinTokens, LeaveMode, LocalNodeInfo, LocalNodeState, NodeAddresses, NodeControl,
    NodeControlError, NodeDiagnostics, QuorumRecoveryResult, RecoverRequest, RestoreRequest,
};
pub use swarm_app::access::audit::NodeSocketClient;
pub use swarm_app::node_control::NetworkChange;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use swarm_dispatcher::Dispatcher;
use swarm_domain::network::rule::ProtectedDestinations;
use swarm_env::Env;
use swarm_raft::Store;
use tokio::sync::watch;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiSettings {
    /// The path of the API's Unix socket; a stale socket file is replaced.
    pub socket: PathBuf,
    /// The Unix group that may use the API socket in addition to root; only root if absent.
    pub group: Option<String>,
    /// The TCP address that also serves metrics and health; none if absent.
    pub metrics: Option<SocketAddr>,
}

/// The parts of the daemon that the API uses.
#[derive(Clone, Debug)]
pub struct ApiDependencies {
    /// The runtime environment: the clock, the source of randomness and the metrics.
    pub env: Env,
    /// The interface that controls this node's cluster membership, such as init, join and leave.
    pub control: Arc<dyn NodeControlWithHttp>,
    /// The store of the replicated state; present while this node is a manager and the store is
    /// open.
    pub store: watch::Receiver<Option<Store>>,
    pub logs: Arc<dyn LogSource>,
    /// The source of resource usage of nodes and tasks.
    pub usage: Arc<dyn UsageSource>,
    /// The dispatcher, through which all nodes can be reached; present while this node is a manager.
    pub dispatcher: watch::Receiver<Option<Dispatcher>>,
    pub engine: PathBuf,
    /// The protected network destinations, which tasks can reach only if a network policy rule names them explicitly.
    pub guarded: ProtectedDestinations,
}

#[cfg(test)]
mod tests;
