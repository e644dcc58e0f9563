//! The replicated state machine, as a pure value.
//!
//! [`State`] holds the data that all managers agree on. Only [`apply()`] and, for several commands, [`CommandSequence`] write
//! it. They handle every input, are deterministic, and make no policy decisions.
//! A [`View`] is an O(1) snapshot of the state for readers.
//!
//! Determinism: `apply` computes from the state, the command and its log position alone. No clock
//! (time is `Command::proposed_at`, made monotonic by `clock`), no randomness, no hash order.
//!
//! `apply` itself sets each object's `meta`, the state's `clock` and `position`, and the timestamps when the clock is set back.
//! Task status and trust only advance.
//!
//! Invariants of the rules in this crate, with their tests:
//!
//! - Volumes fail over together, after their writers have stopped, and within the maximum age
//!   (`volumes_fail_over_only_to_recent_copies_and_after_fencing`, `a_volume_fails_over_only_once_its_lease_has_expired`).
//! - A cluster image that a spec version names has a record, and its blobs are not swept
//!   (`no_image_that_a_service_or_a_rollback_needs_is_removed`).
//! - No node gets a retention that is shorter than an admin's
//!   (`an_earlier_retention_of_a_deployer_prunes_nothing_once_an_admin_has_set_a_longer_one`).
//! - No automatic rollback restores what the update's author may not deploy
//!   (`no_automatic_rollback_restores_what_the_updates_author_may_not_deploy`).
//! - No deployment or rollback gives a task a value that `secret set` has replaced
//!   (`no_deployment_or_rollback_revives_a_replaced_value`).

mod access;
mod apply;
pub mod assignment;
mod audit;
mod audit_events;
pub mod canary;
mod change;
pub mod clock;
pub mod cluster_volumes;
#[cfg(any(test, feature = "test-util"))]
pub mod fixtures;
pub mod images;
pub mod network;
mod object;
mod one_off;
pub mod references;
mod rows;
mod rules;
pub mod scheduling;
mod secrets;
pub mod spec_index;
pub mod stack_history;
mod stack_settings;
mod timing;
mod view;
pub mod volumes;

pub use crate::images::records::ClusterImagePlatforms;
pub use crate::network::addresses::IpAddressOwner;
pub use crate::network::policy::NetworkPolicyCheckResult;
pub use crate::one_off::one_off_change_refusal;
pub use crate::scheduling::builders::BuilderNode;
pub use access::VolumeOperation;
pub use apply::{CommandSequence, apply};
pub use audit_events::changed_spec_fields;
pub use change::{
    Change, Command, Event, EventKind, Object, ObjectKey, Outcome, Precondition, Rejection,
};
pub use secrets::secret_and_config_consumers::SecretOrConfigConsumer;
pub use secrets::secret_or_config::SecretOrConfig;
pub use stack_history::StackHistoryEdit;
pub use view::View;

pub use swarm_domain::Table;

use std::net::IpAddr;
use std::sync::Arc;

use swarm_domain::access::audit::AuditRecord;
use swarm_domain::cluster_image::ClusterImage;
use swarm_domain::cluster_volume::ClusterVolume;
use swarm_domain::git_source::GitSource;
use swarm_domain::service::{Protocol, VersionNumber};
use swarm_domain::stack::{Stack, StackContent};
use swarm_domain::{
    ClaimId, Cluster, ClusterImageId, ClusterVolumeId, Config, ConfigId, GitSourceId, Network,
    NetworkId, NetworkNode, Node, NodeId, Position, Secret, SecretId, Service, ServiceId,
    SpecVersion, StackContentId, StackId, Task, TaskId, Timestamp, VolumeClaim,
};

/// The replicated cluster state: the data that all managers agree on through Raft. Cloning is O(1), because the tables
/// share their structure.
#[derive(Clone, Debug, Default)]
pub struct State {
    /// The Raft log position of the last entry that was applied.
    pub position: Position,
    /// The replicated state's clock (cluster time): the latest timestamp of any applied proposal, so that it never goes
    /// backwards.
    pub clock: Timestamp,
    /// The cluster object, which holds the cluster-wide settings; absent until the first manager has written it.
    pub cluster: Option<Arc<Cluster>>,
    pub nodes: Table<NodeId, Node>,
    pub services: Table<ServiceId, Service>,
    /// All stored versions of service specs. Each version is stored once and shared by the tasks that use it.
    pub specs: Table<(ServiceId, VersionNumber), SpecVersion>,
    pub tasks: Table<TaskId, Task>,
    pub networks: Table<NetworkId, Network>,
    /// The nodes that take part in a network, each with its gateway address there.
    pub network_nodes: Table<(NetworkId, NodeId), NetworkNode>,
    /// The records of the stacks that follow a git repository.
    pub git_sources: Table<GitSourceId, GitSource>,
    pub secrets: Table<SecretId, Secret>,
    pub configs: Table<ConfigId, Config>,
    /// The volume claims, which record the nodes that hold the volumes of services.
    pub claims: Table<ClaimId, VolumeClaim>,
    pub cluster_images: Table<ClusterImageId, ClusterImage>,
    /// The volumes of CSI plugins, by ID.
    pub cluster_volumes: Table<ClusterVolumeId, ClusterVolume>,
    /// The stacks that have a history of deployments, by ID.
    pub stacks: Table<StackId, Stack>,
    /// The files and service specs in the histories of stacks.
    pub stack_contents: Table<(StackId, StackContentId), StackContent>,
    /// The newest records of the audit log, by number, without gaps.
    pub audit: Table<u64, AuditRecord>,
    manager_nodes: Table<NodeId, Node>,
    unreachable_nodes: Table<NodeId, ()>,
    /// An index of the services by name. Names are in lower case here and in the other name indexes.
    pub service_names: Table<String, ServiceId>,
    pub secret_names: Table<String, SecretId>,
    pub config_names: Table<String, ConfigId>,
    /// An index of the networks by name, without those that are being removed.
    pub network_names: Table<String, NetworkId>,
    /// An index of the spec versions of canaries, by the name of the primary service.
    canary_versions: Table<canary::CanaryVersionKey, SpecVersion>,
    /// An index of the spec versions that belong to one-off tasks. Each one-off task is represented by an internal
    /// service.
    one_off_versions: Table<(ServiceId, VersionNumber), SpecVersion>,
    spec_features: spec_index::SpecFeatureIndex,
    port_holders: network::ports::PortHolderIndex,
    pub tasks_by_service: Table<(ServiceId, TaskId), Task>,
    pub tasks_by_node: Table<(NodeId, TaskId), Task>,
    /// An index of the volume claims (records of which node holds a replica's volume) by replica and by volume.
    pub claim_table: volumes::VolumeClaimTable,
    /// An index of the IP addresses in use by gateways, services, and tasks that have not ended.
    pub addresses: Table<(NetworkId, IpAddr), IpAddressOwner>,
    /// An index of the fixed host ports in use by tasks that have a node and have not ended.
    pub host_ports: Table<(NodeId, Protocol, u16), TaskId>,
}
