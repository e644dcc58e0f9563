//! Use cases for the cluster itself: this node's membership, the cluster settings, join tokens and the unlock key.

pub mod backups;
pub mod imported_ids;

use std::sync::Arc;
use std::time::Duration;

use swarm_domain::certificate::AcmeSpec;
use swarm_domain::cluster::unlock::UnlockKeyRotation;
use swarm_domain::cluster::{ClusterSpec, TrustBundle};
use swarm_domain::node::Availability;
use swarm_domain::{Cluster, NodeId, Revision, SpecPolicy, UnlockKey};
use swarm_state::{Change, Object, Precondition, View};

use super::error::{Error, GrpcStatusCode};
use super::node_control::{InitRequest, JoinRequest, LeaveMode, LocalNodeState};
use super::{App, ChangeOrigin, RequestStateSnapshot};

/// How long [`init`] waits for the daemon to open the replicated store of the new cluster.
const STORE_OPEN_TIMEOUT: Duration = Duration::from_secs(5);

/// Creates a cluster with this node as its first manager or, with `ForceNewCluster`, makes this node the only manager of
/// its existing cluster.
pub async fn init(app: &App, mut request: InitRequest) -> Result<NodeId, Error> {
    check_name(&request.spec)?;
    request.spec.access = None;
    request.spec.last_restore = None;
    request.spec.dashboard_host = None;
    request.spec.admission_webhooks.clear();
    request.spec.storage_classes.clear();
    request.spec.fencing_csi_plugins = None;
    check_data_path(request.data_path_port)?;
    self::imported_ids::check_init(&request)?;
    let availability = request.availability;
    let overrides = request.force_new_cluster.then(|| (request.spec.clone(), availability));
    request.spec.validate().map_err(invalid_argument)?;
    request.spec.dispatcher.validate().map_err(invalid_argument)?;
    let node = app.control.init(request).await?;
    let mut stores = app.store.clone();
    let opened = stores.wait_for(Option::is_some);
    if !matches!(app.env.clock.timeout(STORE_OPEN_TIMEOUT, opened).await, Ok(Ok(_))) {
        return Err(Error::no_leader());
    }
    if let Some((spec, availability)) = overrides {
        update_existing_cluster(app, node, &spec, availability).await?;
    }
    Ok(node)
}

/// Applies the settings of a `swarm init` request with `ForceNewCluster` to the existing cluster.
async fn update_existing_cluster(
    app: &App,
    node: NodeId,
    given: &ClusterSpec,
    availability: Availability,
) -> Result<(), Error> {
    let fresh = UnlockKey::new(app.env.entropy.key());
    let decide = |read: &RequestStateSnapshot| {
        let mut changes = Vec::new();
        let mut put = |object, expect| changes.push(Change::Put { object, expect });
        let cluster = read.view.cluster.as_ref().ok_or_else(Error::no_leader)?;
        let spec = merge_specs(&cluster.spec, given);
        if spec != cluster.spec {
            spec.validate().map_err(invalid_argument)?;
            let encryption = &spec.encryption_config;
            let autolock =
                cluster.autolock.with_spec(encryption, UnlockKeyRotation::Keep, fresh.clone());
            let changed = Cluster { spec, autolock, ..(**cluster).clone() };
            let expect = Precondition::SpecAt(cluster.meta.spec_revision);
            put(Object::Cluster(Arc::new(changed)), expect);
        }
        if let Some(node) = read.view.node(node).filter(|_| availability != Availability::Active)
            && node.spec.availability != availability
        {
            let mut changed = (**node).clone();
            changed.spec.availability = availability;
            put(Object::Node(Arc::new(changed)), Precondition::SpecAt(node.meta.spec_revision));
        }
        Ok(changes)
    };
    app.change(&ChangeOrigin::daemon(), decide).await?;
    Ok(app.control.apply_autolock().await?)
}

/// Merges the settings of a request into those of an existing cluster. Clients send defaults for omitted options, so a
/// default value changes nothing.
fn merge_specs(existing: &ClusterSpec, given: &ClusterSpec) -> ClusterSpec {
    let (mut spec, defaults) = (existing.clone(), ClusterSpec::default());
    if given.orchestration != defaults.orchestration {
        spec.orchestration.clone_from(&given.orchestration);
    }
    if given.dispatcher != defaults.dispatcher {
        spec.dispatcher.clone_from(&given.dispatcher);
    }
    if given.ca.node_cert_expiry != defaults.ca.node_cert_expiry {
        spec.ca.node_cert_expiry = given.ca.node_cert_expiry;
    }
    spec.ca.renewal_grace = given.ca.renewal_grace.or(spec.ca.renewal_grace);
    if let Some(acme) = &given.acme {
        spec.acme = Some(acme.clone().or(&existing.acme.clone().unwrap_or_default()));
    }
    spec.front = given.front.clone().or(spec.front);
    spec.encrypt_networks = given.encrypt_networks.or(spec.encrypt_networks);
    spec.guard_hosts = given.guard_hosts.or(spec.guard_hosts);
    spec.guard_own_host = given.guard_own_host.or(spec.guard_own_host);
    spec.ingress_constraints = given.ingress_constraints.clone().or(spec.ingress_constraints);
    spec.worker_reads = given.worker_reads.or(spec.worker_reads);
    spec.node_socket = given.node_socket.or(spec.node_socket);
    spec.labels.extend(given.labels.clone());
    spec.clean_above = given.clean_above.or(spec.clean_above);
    spec.raft.extend(given.raft.clone());
    spec.encryption_config.auto_lock_managers |= given.encryption_config.auto_lock_managers;
    // A policy with exceptions is not replaced by one without.
    if existing.policy == Some(SpecPolicy::everything())
        && given.policy == Some(SpecPolicy::default())
    {
        spec.policy.clone_from(&given.policy);
    }
    spec
}

/// Checks that the VXLAN data path port is in the range that Docker permits.
fn check_data_path(port: u16) -> Result<(), Error> {
    if port == 0 || (1024..=49151).contains(&port) {
        return Ok(());
    }
    let text = format!("invalid data path port {port}: it must be between 1024 and 49151");
    Err(Error::invalid(text))
}

fn check_name(spec: &ClusterSpec) -> Result<(), Error> {
    if matches!(spec.name.as_str(), "" | "default") {
        return Ok(());
    }
    Err(Error::invalid("swarm spec must be named \"default\""))
}

pub async fn join(app: &App, request: JoinRequest) -> Result<(), Error> {
    if request.remote_addrs.is_empty() {
        return Err(Error::invalid("at least 1 RemoteAddr is required to join"));
    }
    Ok(app.control.join(request).await?)
}

pub async fn leave(app: &App, leave: LeaveMode) -> Result<(), Error> {
    let locked = app.control.state().participation == LocalNodeState::Locked;
    if locked && leave == LeaveMode::Gracefully {
        let text = "Swarm is encrypted and locked. Please unlock it first or use `--force` to ignore this message.";
        return Err(Error::unavailable(text));
    }
    Ok(app.control.leave(leave).await?)
}

/// Unlocks this manager's encrypted data with the unlock key.
pub async fn unlock(app: &App, key: &str) -> Result<(), Error> {
    Ok(app.control.unlock(key).await?)
}

/// Returns the unlock key, or "" if autolock is disabled.
pub async fn unlock_key(app: &App) -> Result<String, Error> {
    let read = app.read_to_change().await?;
    let cluster = read.view.cluster.as_ref().ok_or_else(Error::no_leader)?;
    Ok(cluster.autolock.key.as_ref().map(UnlockKey::text).unwrap_or_default())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RotatableCredential {
    WorkerToken,
    ManagerToken,
    UnlockKey,
}

/// Updates the cluster settings and rotates the given credentials. Fails if the settings have changed since revision
/// `at`, which the client last read.
pub async fn update(
    app: &App,
    by: &ChangeOrigin,
    mut spec: ClusterSpec,
    at: Revision,
    replaced: &[RotatableCredential],
) -> Result<(), Error> {
    if spec.encrypt_networks == Some(true) {
        super::networks::encryption::check_nodes_can_encrypt(app).await?;
    }
    let read = app.read_to_change().await?;
    let cluster = read.view.cluster.as_ref().ok_or_else(Error::no_leader)?;
    keep_read_only_settings(&mut spec, &cluster.spec);
    spec.restore_alert_addresses(&cluster.spec);
    super::cluster_volumes::normalize_fencing_plugins(&mut spec);
    check_name(&spec)?;
    "default".clone_into(&mut spec.name);
    let (period, nodes) = (spec.dispatcher.heartbeat_period, read.view.nodes.len());
    spec.dispatcher = cluster.spec.dispatcher.updated(period, nodes).map_err(invalid_argument)?;
    spec.validate().map_err(invalid_argument)?;
    self::check_changed_alerts(&spec, &cluster.spec)?;
    super::cluster_volumes::check_fencing_plugins(&read.view, &spec, &cluster.spec)?;
    if spec.ingress_nodes() != cluster.spec.ingress_nodes() {
        check_ingress_nodes(&read.view, &spec)?;
    }
    if spec.acme != cluster.spec.acme {
        check_acme_secrets(&read.view, &spec)?;
    }
    let trust = match spec.ca.asks_another_root_than(&cluster.spec.ca) {
        true => start_root_rotation(app, cluster)?,
        false => cluster.trust.clone(),
    };
    let is_new = |key| replaced.contains(&key);
    let rotation = if is_new(RotatableCredential::UnlockKey) {
        UnlockKeyRotation::Rotate
    } else {
        UnlockKeyRotation::Keep
    };
    let fresh = UnlockKey::new(app.env.entropy.key());
    let autolock = cluster.autolock.with_spec(&spec.encryption_config, rotation, fresh);
    let mut changed = Cluster { spec, autolock, trust, ..(**cluster).clone() };
    changed.worker_token += u64::from(is_new(RotatableCredential::WorkerToken));
    changed.manager_token += u64::from(is_new(RotatableCredential::ManagerToken));
    let object = Object::Cluster(Arc::new(changed));
    let change = Change::Put { object, expect: Precondition::SpecAt(at) };
    app.propose(&read.store, by, vec![change]).await?;
    // Apply the autolock setting before responding: the client may stop this manager right afterwards.
    Ok(app.control.apply_autolock().await?)
}

/// Keeps the settings that have use cases of their own, or that the cluster records itself.
fn keep_read_only_settings(spec: &mut ClusterSpec, known: &ClusterSpec) {
    spec.former_managers.clone_from(&known.former_managers);
    spec.last_restore.clone_from(&known.last_restore);
    spec.access.clone_from(&known.access);
    spec.admission_webhooks.clone_from(&known.admission_webhooks);
    spec.storage_classes.clone_from(&known.storage_classes);
    spec.dashboard_host.clone_from(&known.dashboard_host);
}

/// Checks that some node would still serve published ports and routes.
fn check_ingress_nodes(view: &View, spec: &ClusterSpec) -> Result<(), Error> {
    let ingress = spec.ingress_nodes();
    if view.nodes.values().any(|node| ingress.contains(node)) {
        return Ok(());
    }
    let text = "no node meets the ingress constraints, so that no published port or route would work: \
         label the nodes first (`swarm node update --label-add KEY=VALUE NODE`)";
    Err(Error::control(GrpcStatusCode::FailedPrecondition, text))
}

/// Checks that the secrets that the ACME settings refer to exist and have valid content.
fn check_acme_secrets(view: &View, spec: &ClusterSpec) -> Result<(), Error> {
    for (name, kind) in spec.acme.iter().flat_map(AcmeSpec::secrets) {
        let Some(secret) = view.secrets_named(name) else {
            let text = format!("there is no secret {name}: create it first (swarm secret create)");
            return Err(Error::control(GrpcStatusCode::InvalidArgument, text));
        };
        let wrong = |reason| {
            Error::control(GrpcStatusCode::InvalidArgument, format!("secret {name}: {reason}"))
        };
        kind.check(secret.data.expose()).map_err(wrong)?;
    }
    Ok(())
}

pub(super) fn invalid_argument(text: impl std::fmt::Display) -> Error {
    Error::control(GrpcStatusCode::InvalidArgument, text)
}

/// Starts the rotation to a new root certificate; a rotation under way is replaced.
fn start_root_rotation(app: &App, cluster: &Cluster) -> Result<TrustBundle, Error> {
    let rotation = Some(app.control.next_root(cluster)?);
    Ok(TrustBundle { generation: cluster.trust.generation + 1, rotation })
}

pub(super) fn check_changed_alerts(spec: &ClusterSpec, stored: &ClusterSpec) -> Result<(), Error> {
    for alert in spec.alerts.iter().flatten().filter(|it| stored.alert_named(&it.name) != Some(it))
    {
        alert.check_new().map_err(Error::invalid)?;
    }
    Ok(())
}
