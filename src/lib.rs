//! `swarm`: a Raft-replicated, swarm-mode cluster manager. One binary is command line, node daemon,
//! manager, agent and DNS server.
//!
//! The library's interface is [`client`] and the types of [`domain`] that it takes and returns. All other modules are
//! public only for the `swarm` binary, the integration tests and the benchmarks. They are hidden from the documentation,
//! and any release may change them.
//!
//! The folders, in reading order. A folder may import only from the folders above it, as
//! `tests/tidy.rs` enforces; docs/architecture.md gives the reasons.
//!
//! Pure (no async, clock, randomness or I/O):
//! - `domain`: services, tasks, nodes, networks, and the rules that concern only one of them
//! - `state`: the replicated state machine as a value: changes, `apply`, views
//! - `planner`: the changes that the cluster needs, from one pass of pure steps over a view
//! - `health`: the condition of the cluster, as alarms and a report
//! - `api_types`: the request and response bodies that the API and its client share
//! - `template`: Go's templates, as Docker's users write them
//! - `yaml`: the YAML parser and its syntax tree
//! - `ui`: the files of the dashboard
//!
//! Everything else:
//! - `chunk_channel`: blocking readers and writers for channels of chunks
//! - `env`: interfaces to clock, entropy, disk and async tasks, which tests replace
//! - `wire`: the protobuf messages and their conversions
//! - `identity`: a node's identity: certificates, join tokens, TLS
//! - `transport`: gRPC over mutual TLS
//! - `raft`: the replicated store
//! - `leader`: the async tasks that run while a manager is the leader
//! - `dispatcher`: a manager's side of the agent protocol
//! - `ca`: the certificate authority, which issues identities
//! - `acme`: the ACME client, which orders the reverse proxy's TLS certificates
//! - `alerts`: the evaluation of alert rules, and their webhooks
//! - `runtime`: the containers of a node, through its container engine
//! - `overlay`: the network between nodes
//! - `dns`: the DNS server for the names of services and tasks
//! - `reverse_proxy`: the reverse proxy, which routes clients' HTTP requests to services
//! - `agent`: the worker's side of the agent protocol, which runs a node's tasks
//! - `app`: the use cases behind the API
//! - `api`: the Docker Engine API for swarm mode
//! - `duties`: the list of the leader's background tasks, and their start
//! - `stack_job`: the sandboxed processes that deploy stacks for a manager
//! - `node`: this node's membership in a cluster, and the components that its role requires
//! - `values`: parsers for sizes, ports, mounts and other flag values
//! - `manifest`: stack files
//! - `client`: requests to that API, for programs and the command line
//! - `cli`: the command line
//! - `c`: that client for programs in C
//! - `daemon`: the process that starts all other parts

#![cfg_attr(
    not(feature = "daemon"),
    expect(dead_code, reason = "the daemon uses the rest of `domain`")
)]

#[cfg(feature = "daemon")]
#[doc(hidden)]
mod acme;
#[cfg(feature = "daemon")]
pub mod agent;
#[cfg(feature = "daemon")]
mod alerts;
#[cfg(feature = "daemon")]
#[doc(hidden)]
pub mod api;
mod api_types;
#[cfg(feature = "daemon")]
mod app;
#[cfg(unix)]
mod c;
#[cfg(feature = "daemon")]
#[doc(hidden)]
pub mod ca;
#[cfg(feature = "cli")]
mod chunk_channel;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod cli;
pub mod client;
#[cfg(feature = "daemon")]
#[doc(hidden)]
pub mod daemon;
#[cfg(feature = "daemon")]
#[doc(hidden)]
pub mod dispatcher;
#[cfg(feature = "daemon")]
#[doc(hidden)]
pub mod dns;
pub mod domain;
#[cfg(feature = "daemon")]
#[doc(hidden)]
pub mod duties;
#[cfg(feature = "daemon")]
pub mod env;
#[cfg(feature = "daemon")]
#[doc(hidden)]
pub mod health;
#[cfg(feature = "daemon")]
#[doc(hidden)]
pub mod identity;
#[cfg(feature = "daemon")]
#[doc(hidden)]
pub mod leader;
mod manifest;
#[cfg(feature = "daemon")]
#[doc(hidden)]
pub mod node;
#[cfg(feature = "daemon")]
pub mod overlay;
#[cfg(feature = "daemon")]
#[doc(hidden)]
pub mod planner;
#[cfg(feature = "daemon")]
#[doc(hidden)]
pub mod raft;
#[cfg(feature = "daemon")]
#[doc(hidden)]
pub mod reverse_proxy;
#[cfg(feature = "daemon")]
#[doc(hidden)]
pub mod runtime;
#[cfg(feature = "daemon")]
#[doc(hidden)]
pub mod stack_job;
#[cfg(feature = "daemon")]
#[doc(hidden)]
pub mod state;
#[cfg(feature = "cli")]
mod template;
#[cfg(feature = "daemon")]
#[doc(hidden)]
pub mod transport;
#[cfg(feature = "daemon")]
mod ui;
mod values;
#[cfg(feature = "daemon")]
#[doc(hidden)]
pub mod wire;
mod yaml;

#[cfg(test)]
#[cfg(feature = "daemon")]
mod tests;
