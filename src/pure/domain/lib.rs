//! The cluster's domain model: plain value types and their invariants.
//!
//! This crate is pure: no async, no clock, no randomness, no I/O, no hash maps. Spec types have the JSON shape of the
//! Docker Engine API, so one definition serves requests, responses, the Raft log and the agent's assignment journal
//! (docs/contributing/decisions.md#specs). Unknown fields of a spec are kept in its `extra` and returned on read.

pub mod access;
pub mod admission;
pub mod backup;
pub mod certificate;
pub mod cluster;
pub mod cluster_image;
pub mod cluster_volume;
pub mod collections;
pub mod container;
#[cfg(any(test, feature = "test-util"))]
pub mod fixtures;
pub mod git_source;
pub mod id;
pub mod labels;
pub mod meta;
pub mod network;
pub mod node;
mod released;
pub mod route;
pub mod secret;
pub mod service;
pub mod stack;
pub mod task;
pub mod text;
pub mod validate;
pub mod volume;

pub use admission::SpecPolicy;
pub use cluster::Cluster;
pub use cluster::format::Format;
pub use cluster::unlock::{Autolock, UnlockKey};
pub use collections::table::Table;
pub use id::{
    ClaimId, ClusterId, ClusterImageId, ClusterVolumeId, ConfigId, GitSourceId, NetworkId, NodeId,
    RaftId, RequestId, SecretId, ServiceId, SessionId, StackContentId, StackId, TaskId,
};
pub use meta::{Extra, Labels, Meta, Nanos, Position, Revision, Timestamp};
pub use network::{Network, NetworkNode};
pub use node::Node;
pub use node::assignment::AssignmentSet;
pub use released::paths::*;
pub use secret::{Config, Secret};
pub use service::{Service, ServiceSpec, SpecVersion};
pub use task::condition::TaskCondition;
pub use task::{Task, TaskState, TaskStatus};
pub use volume::claim::VolumeClaim;
