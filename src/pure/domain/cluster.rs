//! The cluster object: its spec, CA, join tokens and data format version.
//!
//! Each field has one writer:
//!
//! | field | writer |
//! |---|---|
//! | `spec`, `autolock` | `app` |
//! | `spec.access` | `app/access/accounts` |
//! | `spec.admission_webhooks` | `app/admission_webhooks` |
//! | `spec.last_restore` | `node/recover`; shortened by `planner/nodes/rejoin` and `app/nodes` |
//! | `format` | `planner/format`, and for an outdated one `raft/outdated_format` |
//! | `trust`, `authority` | `app` starts a rotation, and `planner/rotation` finishes it |
//! | `firing`, `notifications` | `controllers/alerts`; the outcome of a test: `app/alerts` |
//! | `volume_restores` | `app/volumes/pending_restores` |

pub mod admission_webhook;
pub mod alert;
pub mod alert_address;
mod dispatcher;
pub mod format;
pub mod ingress;
pub mod notification;
pub mod stack_limits;
pub mod timing;
pub mod unlock;

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use self::admission_webhook::AdmissionWebhook;
use self::alert::{Alert, FiringAlert};
pub use self::dispatcher::DispatcherSpec;
use self::stack_limits::StackLimits;
use super::access::AccessSpec;
use super::certificate::AcmeSpec;
use super::cluster_volume::storage_class::StorageClass;
use super::container::null_default;
use super::node::NodeSpec;
use super::route::ProxySpec;
use super::secret::Sensitive;
use super::{
    Autolock, ClusterId, Extra, Format, Labels, Meta, Nanos, NetworkId, SpecPolicy, Timestamp,
};

/// The largest number of managers: more managers make writes slower, not safer (Raft §5.3).
pub const MAX_MANAGERS: usize = 7;
#[doc(hidden)]
#[deprecated(note = "use `MAX_MANAGERS`")]
pub const MANAGERS_MAX: usize = MAX_MANAGERS;

/// The cluster object; there is exactly one.
#[derive(Clone, Debug, PartialEq)]
pub struct Cluster {
    pub id: ClusterId,
    /// The timestamps and revisions of the cluster object's creation and last changes.
    pub meta: Meta,
    /// The settings of the cluster, as the user wrote them.
    pub spec: ClusterSpec,
    pub authority: CertificateAuthority,
    /// Key of the join tokens: a token's secret is HMAC(key, role, generation).
    pub token_key: Sensitive,
    /// The generation of the worker join token, which increases with each token rotation.
    pub worker_token: u64,
    /// The generation of the manager join token, which increases with each token rotation.
    pub manager_token: u64,
    /// The address pool from which networks get their subnets.
    pub pool: AddressPool,
    /// Further address pools for networks, used when the first pool has no free subnet.
    pub more_pools: Vec<AddressPool>,
    /// The network of every task whose spec names no network.
    pub default_network: NetworkId,
    /// UDP port on which nodes exchange VXLAN packets.
    pub data_path_port: u16,
    /// The data format version of the replicated state. Every manager supports this version.
    pub format: Format,
    /// The unlock key with which restarting managers decrypt their data.
    pub autolock: Autolock,
    /// The root certificates that nodes must trust.
    pub trust: TrustBundle,
    pub firing: Vec<FiringAlert>,
    /// The incidents that alerts report, and the outcomes of their deliveries.
    pub notifications: notification::NotificationLog,
    /// The restores of volumes that have begun and have not ended.
    pub volume_restores: Vec<crate::volume::restore::PendingRestore>,
}

impl Cluster {
    /// The CA that currently signs certificates; during a root rotation, the new one.
    pub fn issuer(&self) -> &CertificateAuthority {
        self.trust.rotation.as_ref().map_or(&self.authority, |rotation| &rotation.next)
    }

    /// The address pools from which networks get their subnets, in order of use.
    pub fn pools(&self) -> impl Iterator<Item = AddressPool> {
        std::iter::once(self.pool).chain(self.more_pools.iter().copied())
    }

    /// The root certificates that nodes must currently trust, in PEM. During a root rotation, these are the old and the
    /// new root.
    pub fn roots_pem(&self) -> String {
        let old = self.authority.root_pem.trim_end();
        match &self.trust.rotation {
            Some(rotation) => format!("{old}\n{}", rotation.next.root_pem),
            None => self.authority.root_pem.clone(),
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct CertificateAuthority {
    pub root_pem: String,
    /// Private key of the root, PEM.
    pub key_pem: Sensitive,
}

/// The root certificates that nodes must trust (docs/contributing/decisions.md#root-rotation).
#[derive(Clone, Debug, PartialEq, Default)]
pub struct TrustBundle {
    /// A counter that increases whenever the trusted roots change: when a rotation begins, is replaced by another, or
    /// completes.
    pub generation: u64,
    /// The root rotation in progress, while nodes are adding the new root to their trust stores.
    pub rotation: Option<RootRotation>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct RootRotation {
    /// The new root CA, which already signs certificates.
    pub next: CertificateAuthority,
    /// The new root cross-signed by the old root, in PEM, so that clients that trust only the old root can build a chain.
    pub cross_pem: String,
}

/// A range of addresses, and the size of the subnets that networks get from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
#[display("{base}/{prefix}")]
pub struct AddressPool {
    /// First address of the pool.
    pub base: Ipv4Addr,
    pub prefix: u8,
    /// Prefix length of each network.
    pub subnet_size: u8,
}

/// The settings of the cluster, as the user wrote them (Docker: `SwarmSpec`).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ClusterSpec {
    /// Name of the cluster; always `default` in Docker.
    pub name: String,
    #[serde(deserialize_with = "null_default")]
    pub labels: Labels,
    /// The task history settings.
    pub orchestration: Orchestration,
    /// Settings of Docker's Raft implementation; stored and returned, but without effect here.
    #[serde(deserialize_with = "null_default")]
    pub raft: Extra,
    /// Heartbeat settings of agents.
    pub dispatcher: DispatcherSpec,
    /// Settings of the certificate authority.
    #[serde(rename = "CAConfig")]
    pub ca: CaSpec,
    /// Docker's default settings for tasks. They are stored and returned, but have no effect.
    #[serde(deserialize_with = "null_default")]
    pub task_defaults: Extra,
    /// Whether managers are locked, so that they need an unlock key when they start.
    pub encryption_config: EncryptionSpec,
    /// The service policy, which limits the host privileges of services and is chosen when the cluster is created.
    /// Clusters of older releases have none and use the restricted policy. Releases that do not know this field preserve
    /// it as an unknown JSON field.
    #[serde(rename = "Policy", skip_serializing_if = "Option::is_none")]
    pub policy: Option<SpecPolicy>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alerts: Option<Vec<Alert>>,
    /// The ACME settings for the reverse proxy's certificates; Let's Encrypt if absent. Releases that do not know this
    /// field preserve it as an unknown JSON field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acme: Option<AcmeSpec>,
    /// The cluster-wide settings of the reverse proxy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub front: Option<ProxySpec>,
    /// The host name at which the reverse proxy serves the dashboard (`swarm dashboard publish`). The API changes this field
    /// only through a dedicated endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dashboard_host: Option<String>,
    /// Whether the traffic between nodes is encrypted for all overlay networks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encrypt_networks: Option<bool>,
    /// Whether tasks need a network policy rule to reach cloud metadata services and the hosts' administration ports.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub guard_hosts: Option<bool>,
    /// Whether tasks need a network policy rule to reach the programs of their own host; they do if this is absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub guard_own_host: Option<bool>,
    /// The constraints that a node must meet to serve published ports and routes; read them with [`Self::ingress_nodes`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ingress_constraints: Option<Vec<String>>,
    /// Whether the API sockets of workers serve read requests, with a viewer's permissions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub worker_reads: Option<bool>,
    /// Whether a mount of the engine's socket gets the API of its node; read it with [`Self::mounts_node_socket`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_socket: Option<bool>,
    /// The accounts and identity providers for remote API access. The API never returns this field, and changes it
    /// through dedicated endpoints. Releases that do not know this field preserve it as an unknown JSON field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access: Option<AccessSpec>,
    /// The admission webhooks, sorted by name. The API never returns this field, and changes it through dedicated endpoints.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub admission_webhooks: Vec<AdmissionWebhook>,
    /// The storage classes, sorted by name. The API shows and changes them through dedicated endpoints.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub storage_classes: Vec<StorageClass>,
    /// The CSI plugins of which an admin has declared that detaching a volume ends a node's access to it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fencing_csi_plugins: Option<BTreeSet<String>>,
    /// The limits that admins have set for stacks (`swarm stack limit`); read them with [`Self::limits_of_stack`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stacks: Option<Vec<StackLimits>>,
    /// The disk usage in percent above which nodes remove unused images and anonymous volumes; disabled if absent or 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clean_above: Option<u32>,
    /// The managers that were removed when the cluster was restored or recovered, listed until their hosts join again.
    /// Releases that do not know this field preserve it as an unknown JSON field.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub former_managers: Vec<FormerManager>,
    /// The last restore or recovery, by which the state may have lost changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_restore: Option<ClusterRestore>,
    /// Unknown JSON fields, preserved for forward compatibility.
    #[serde(flatten)]
    pub extra: Extra,
}

/// A restore from a backup, or a recovery from one of several managers.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ClusterRestore {
    /// When it happened; later than every time in the restored state.
    pub at: Timestamp,
    /// The host names of the managers that it removed, until they have joined again and reported their volumes.
    pub awaited_managers: BTreeSet<String>,
}

/// The saved node spec of a manager that a restore or recovery removed.
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FormerManager {
    /// The manager's host name.
    pub hostname: String,
    /// The manager's name, labels and availability.
    pub spec: NodeSpec,
    /// When the manager was removed, in seconds since the Unix epoch.
    pub removed_at: u64,
}

impl ClusterSpec {
    /// The cluster's service policy; the restricted policy if the spec has none.
    pub fn spec_policy(&self) -> SpecPolicy {
        self.policy.clone().unwrap_or_default()
    }
}

impl Default for ClusterSpec {
    fn default() -> Self {
        Self {
            name: "default".to_owned(),
            labels: Labels::new(),
            orchestration: Orchestration::default(),
            raft: Extra::new(),
            dispatcher: DispatcherSpec::default(),
            ca: CaSpec::default(),
            task_defaults: Extra::new(),
            encryption_config: EncryptionSpec::default(),
            policy: None,
            alerts: None,
            acme: None,
            front: None,
            dashboard_host: None,
            encrypt_networks: None,
            guard_hosts: None,
            guard_own_host: None,
            ingress_constraints: None,
            worker_reads: None,
            node_socket: None,
            access: None,
            admission_webhooks: Vec::new(),
            storage_classes: Vec::new(),
            fencing_csi_plugins: None,
            stacks: None,
            clean_above: None,
            former_managers: Vec::new(),
            last_restore: None,
            extra: Extra::new(),
        }
    }
}

/// The task history settings (Docker: `Orchestration`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Orchestration {
    /// The number of ended tasks that are kept for each replica slot; Docker's default is 5.
    pub task_history_retention_limit: i64,
}

impl Default for Orchestration {
    fn default() -> Self {
        Self { task_history_retention_limit: 5 }
    }
}

/// UDP port of the tunnels between nodes (IANA: VXLAN).
pub const DATA_PATH_PORT: u16 = 4789;

/// The Raft settings that Docker reports unless a user has changed them.
pub const RAFT_DEFAULTS: [(&str, u64); 5] = [
    ("SnapshotInterval", 10_000),
    ("KeepOldSnapshots", 0),
    ("LogEntriesForSlowFollowers", 500),
    ("ElectionTick", 10),
    ("HeartbeatTick", 1),
];

/// Settings of the certificate authority.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CaSpec {
    /// Validity of a node's certificate; Docker's default is 90 days.
    pub node_cert_expiry: Nanos,
    /// For how long after its expiry a certificate can still be renewed; 90 days if absent. Docker
    /// has no such setting.
    #[serde(rename = "RenewalGrace", skip_serializing_if = "Option::is_none")]
    pub renewal_grace: Option<Nanos>,
    /// Unknown JSON fields, preserved for forward compatibility.
    #[serde(flatten)]
    pub extra: Extra,
}

impl Default for CaSpec {
    fn default() -> Self {
        let node_cert_expiry = Nanos::from_secs(90 * 24 * 3600);
        Self { node_cert_expiry, renewal_grace: None, extra: Extra::new() }
    }
}

impl CaSpec {
    /// The default period after its expiry in which a node certificate can still be renewed. It equals the default
    /// validity period.
    const DEFAULT_RENEWAL_GRACE: Nanos = Nanos::from_secs(90 * 24 * 3600);

    /// For how long after its expiry a certificate can still be renewed.
    pub fn grace(&self) -> Duration {
        self.renewal_grace.unwrap_or(Self::DEFAULT_RENEWAL_GRACE).duration()
    }

    /// The counter that users increase to request a new root certificate (Docker's `ForceRotate`).
    pub fn force_rotate(&self) -> u64 {
        let count = self.extra.get("ForceRotate").and_then(serde_json::Value::as_u64);
        count.unwrap_or_default()
    }

    /// Whether this spec requests a root rotation, compared with an earlier spec.
    pub fn asks_another_root_than(&self, earlier: &Self) -> bool {
        self.force_rotate() != earlier.force_rotate()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct EncryptionSpec {
    /// Whether managers need the unlock key when they start.
    pub auto_lock_managers: bool,
}
