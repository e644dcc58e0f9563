//! The Docker Engine API for swarm mode, so that stock clients work. Requests for the rest of that
//! API are forwarded to this node's engine.
//!
//! A request passes through `server` (socket) → `router` (version prefix, the paths of `table`) → a handler, which
//! decodes the request (`member_names`, serde into the domain's specs), calls a use case (`app`) and encodes the result
//! (`convert`). `engine` gets requests that do not concern the cluster.
//!
//! Imports point one way, which `tests/tidy.rs` checks. From the bottom: decoding and encoding, the state that `context`
//! holds, `context`, the handlers and the middleware, `table`, `router`, `server`. Code below `table` that needs the routes
//! gets a `RouteTable` from the router.
//!
//! The API runs before any cluster exists and on workers: the store is optional, and actions on
//! this node itself are behind [`NodeControl`].

mod access;
mod account_exec;
mod admission_client;
mod admission_webhooks;
mod alarms;
mod attachments;
mod audit;
mod autoscale;
mod backups;
mod capacity;
mod cluster_images;
mod cluster_volumes;
mod container_list;
mod context;
mod convert;
mod dashboard;
mod deploy_check;
mod engine;
mod engines;
mod error;
mod event_hub;
mod events;
mod exec_sessions;
mod explain;
mod extract;
mod filter;
#[cfg(any(test, feature = "test-util"))]
pub mod fuzz;
mod git_builds;
mod git_sources;
mod images;
mod instances;
mod json_response;
mod local_node;
mod log_merge;
mod log_selection;
mod log_source;
mod log_stream;
mod map;
mod member_names;
mod metrics;
mod network_rules;
mod network_spec;
mod networks;
mod nodes;
mod oidc_client;
mod one_off;
mod payload_reports;
mod payloads;
mod ports;
mod preserved_fields;
mod rate_limit;
mod raw_stream;
mod rebalance;
mod recent_events;
mod recovery;
mod registry_auth;
mod remote;
mod rest;
mod route_entry;
mod router;
mod routes;
mod schemas;
mod secret_masking;
mod server;
mod service_actions;
mod service_detail;
mod service_logs;
mod service_spec;
mod services;
mod stack_changes;
mod stack_history;
mod stack_job_runner;
mod status;
mod stream_body;
mod swarm;
mod system;
mod table;
mod task_containers;
mod task_details;
mod tasks;
mod terminal;
mod translation;
mod usage;
mod usage_series;
mod version;
mod view_history;
mod volumes;
mod websocket;

pub use log_source::{LogError, LogItem, LogSource, LogStream, ServiceLogOptions};
pub use swarm_app::UseCases;
pub use swarm_app::usage::UsageSource;
use swarm_app::{lookup, node_control};

pub use node_control::{
    AdvertiseRequest, BackupStatus, ClientCertificate, ExecuteOrDryRun, InitRequest, JoinRequest,
    JoinTokens, LeaveMode, LocalNodeInfo, LocalNodeState, NodeAddresses, NodeControl,
    NodeControlError, NodeDiagnostics, QuorumRecoveryResult, RecoverRequest, RestoreRequest,
};
pub use oidc_client::NodeControlWithHttp;
pub use server::{ApiListenError, ApiServerHandle, LocalApi, RemoteApi, serve};
pub use stack_job_runner::{StackJobCaller, StackJobRunner};
pub use swarm_app::attachments::NetworkChange;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use swarm_dispatcher::Dispatcher;
use swarm_domain::network::rule::ProtectedDestinations;
use swarm_env::Env;
use swarm_raft::Store;
use tokio::sync::watch;

/// The addresses that the API listens on.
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
    /// The source of tasks' logs.
    pub logs: Arc<dyn LogSource>,
    /// The source of resource usage of nodes and tasks.
    pub usage: Arc<dyn UsageSource>,
    /// The dispatcher, through which all nodes can be reached; present while this node is a manager.
    pub dispatcher: watch::Receiver<Option<Dispatcher>>,
    /// The path of the Docker Engine's socket.
    pub engine: PathBuf,
    /// The protected network destinations, which tasks can reach only if a network policy rule names them explicitly.
    pub guarded: ProtectedDestinations,
}

#[cfg(test)]
mod tests;
