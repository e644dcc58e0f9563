//! The invariants that `apply` enforces on every state. Whether a change is sensible is decided
//! elsewhere.
//!
//! [`check`] validates one object as it is written. [`check_references`] validates the references between objects after
//! the whole command, so the order of changes within a command does not matter.

use std::net::IpAddr;

use swarm_domain::{
    Cluster, Config, ConfigId, Format, Network, NetworkId, NetworkNode, Node, Secret, SecretId,
    Service, ServiceSpec, SpecVersion, VolumeClaim,
};

use self::tasks::{
    check_task_monotonic, check_task_references, check_task_resources, check_task_state,
};
use super::rows::index_name;
use super::{Event, EventKind, Object, ObjectKey, Rejection, State};
use crate::network::addresses::IpAddressOwner;

/// Checks whether an object may be written over its current state.
pub(super) fn check(
    state: &State,
    object: &Object,
    current: Option<&Object>,
) -> Result<(), Rejection> {
    match (object, current) {
        (Object::Cluster(new), Some(Object::Cluster(old))) => cluster(new, old),
        (Object::Service(new), old) => {
            service_name(state, new).and_then(|()| check_virtual_ips(state, new, old))
        }
        (Object::SpecVersion(new), Some(Object::SpecVersion(old))) => {
            check_spec_immutable(state, new, old)
        }
        (Object::Task(new), Some(Object::Task(old))) => check_task_monotonic(new, old)
            .and_then(|()| check_task_state(new))
            .and_then(|()| check_task_resources(state, new, Some(old))),
        (Object::Task(new), _) => check_task_references(state, new)
            .and_then(|()| check_task_state(new))
            .and_then(|()| check_task_resources(state, new, None)),
        (Object::Network(new), Some(Object::Network(old))) => {
            check_network_immutable(new, old).and_then(|()| check_network_removal(state, new, old))
        }
        (Object::Network(new), _) => check_network_unique(state, new),
        (Object::NetworkNode(new), Some(Object::NetworkNode(old)))
            if new.gateway != old.gateway =>
        {
            broken("the gateway of a node in a network must not change")
        }
        (Object::NetworkNode(new), _) => network_node(state, new),
        (Object::Secret(new), Some(Object::Secret(old))) => check_secret_update(state, new, old),
        (Object::Secret(new), _) => secret_name(state, new),
        (Object::Config(new), Some(Object::Config(old))) => check_config_update(state, new, old),
        (Object::Config(new), _) => config_name(state, new),
        (Object::Node(new), Some(Object::Node(old))) => node(state, new, Some(old)),
        (Object::Node(new), _) => node(state, new, None),
        (Object::ClusterVolume(new), None) => state.check_new_cluster_volume(new),
        (Object::ClusterVolume(_), Some(_)) => Ok(()),
        (Object::Claim(new), old) => claim(state, new, old),
        (Object::Stack(_) | Object::StackContent(_) | Object::GitSource(_), _) => Ok(()),
        (Object::Audit(_), _) => broken("audit records cannot be written directly"),
        (Object::Cluster(_) | Object::SpecVersion(_) | Object::ClusterImage(_), _) => Ok(()),
    }
}

/// Checks that all references between objects hold after a command.
pub(super) fn check_references(state: &State, events: &[Event]) -> Result<(), Rejection> {
    events.iter().try_for_each(|event| match (&event.object, event.kind) {
        (Object::Service(it), EventKind::Created | EventKind::Updated) => {
            has_specs(state, it).and_then(|()| check_ports_free(state, it, event.before.as_ref()))
        }
        (Object::SpecVersion(it), EventKind::Created) => {
            check_spec_references(state, it).and_then(|()| state.check_cluster_images_exist(it))
        }
        (Object::ClusterImage(it), EventKind::Removed) => state.check_cluster_image_unused(it),
        (Object::SpecVersion(it), EventKind::Removed) => spec_unused(state, it),
        (Object::Secret(it), EventKind::Removed) => secret_unused(state, it),
        (Object::Config(it), EventKind::Removed) => config_unused(state, it),
        (Object::Network(it), EventKind::Removed) => network_unused(state, it),
        (Object::Cluster(_), EventKind::Removed) => broken("the cluster cannot be deleted"),
        (Object::Audit(_), _) => broken("audit records cannot be changed"),
        _ => Ok(()),
    })
}

fn broken(rule: impl Into<String>) -> Result<(), Rejection> {
    Err(Rejection::Broken { rule: rule.into() })
}

macro_rules! ensure {
    ($holds:expr, $rule:expr) => {
        if !$holds {
            return broken($rule);
        }
    };
}

// Declared after the macro, which it uses.
mod tasks;

fn missing(key: &ObjectKey) -> Rejection {
    Rejection::NotFound { kind: key.kind(), id: key.id_text() }
}

fn name_in_use(kind: &'static str, name: &str) -> Result<(), Rejection> {
    Err(Rejection::NameInUse { kind, name: name.to_owned() })
}

fn cluster(new: &Cluster, old: &Cluster) -> Result<(), Rejection> {
    ensure!(new.id == old.id, "the ID of the cluster must not change");
    ensure!(new.format >= old.format, "the data format version of the cluster must not decrease");
    let rises = new.worker_token >= old.worker_token && new.manager_token >= old.manager_token;
    ensure!(rises, "the generation of a join token must not decrease");
    roots(new, old)?;
    let (new, old) = (&new.autolock, &old.autolock);
    let counts = new.generation > old.generation || new == old;
    ensure!(counts, "a change of the unlock key must increase its generation");
    Ok(())
}

/// Validates a change of the cluster's root CA certificates. Each step of a rotation must increase the version number of
/// the set of trusted roots (trust generation) by one. Only the new root of a rotation may replace the root.
fn roots(new: &Cluster, old: &Cluster) -> Result<(), Rejection> {
    let awaited = old.trust.rotation.as_ref().map(|rotation| &rotation.next);
    let switched = new.authority != old.authority;
    let expected = awaited == Some(&new.authority) && new.trust.rotation.is_none();
    ensure!(
        !switched || expected,
        "the root certificate may only change to the new root of the current rotation"
    );
    let changed = switched || new.trust.rotation != old.trust.rotation;
    let counted = new.trust.generation == old.trust.generation + u64::from(changed);
    ensure!(counted, "the root certificate was changed at the same moment: try again");
    Ok(())
}

/// Checks the version number (generation) of the set of root CA certificates that a node has confirmed it trusts: the
/// number must not decrease or exceed the cluster's current one.
fn node(state: &State, new: &Node, old: Option<&Node>) -> Result<(), Rejection> {
    let known = state.cluster.as_ref().map_or(0, |cluster| cluster.trust.generation);
    ensure!(
        new.trust <= known,
        "a node cannot trust root certificates that the cluster does not have"
    );
    let kept = old.is_none_or(|old| new.trust >= old.trust);
    ensure!(kept, "the generation of root certificates that a node trusts must not decrease");
    Ok(())
}

/// Validates a volume claim, the record of which node holds a service replica's volume. A replica (slot) may have at most
/// one claim per volume, and a claim's service, slot and mount source never change.
fn claim(state: &State, new: &VolumeClaim, old: Option<&Object>) -> Result<(), Rejection> {
    let is_same = |it: &VolumeClaim| {
        (&it.service, it.slot, &it.source) == (&new.service, new.slot, &new.source)
    };
    match old {
        Some(Object::Claim(old)) => {
            ensure!(
                is_same(old),
                "the service, slot and volume source of a volume claim must not change"
            );
            ensure!(
                new.generation >= old.generation,
                "the generation of a volume claim must not decrease"
            );
            Ok(())
        }
        _ if state.claim_table.of_slot(&new.service, new.slot).any(|it| is_same(it)) => {
            name_in_use("claim", &format!("{}.{} {}", new.service, new.slot, new.source))
        }
        _ => Ok(()),
    }
}

/// Checks that a stored spec version changes in nothing but its registry credentials.
fn check_spec_immutable(
    state: &State,
    new: &SpecVersion,
    old: &SpecVersion,
) -> Result<(), Rejection> {
    // Releases with an older data format version allow no change at all, and all managers must decide alike.
    ensure!(
        state.format().has(Format::CREDENTIALS),
        "a stored version of a service spec must not change"
    );
    let mut like = ServiceSpec::clone(&new.spec);
    let known = &old.spec.task_template.container_spec.pull_options;
    like.task_template.container_spec.pull_options.clone_from(known);
    let is_same = like == *old.spec
        && new.mount_scope == old.mount_scope
        && new.route_claims == old.route_claims
        && new.restricted_images == old.restricted_images
        && new.unmounted == old.unmounted
        && new.volume_limits == old.volume_limits;
    ensure!(is_same, "only the registry credentials of a stored spec version may change");
    Ok(())
}

fn service_name(state: &State, new: &Service) -> Result<(), Rejection> {
    match state.service_names.get(index_name(&new.name).as_str()) {
        Some(id) if **id != new.id => name_in_use("service", &new.name),
        _ => Ok(()),
    }
}

fn secret_name(state: &State, new: &Secret) -> Result<(), Rejection> {
    match state.secret_names.get(index_name(&new.spec.name).as_str()) {
        Some(id) if **id != new.id => name_in_use("secret", &new.spec.name),
        _ => Ok(()),
    }
}

fn config_name(state: &State, new: &Config) -> Result<(), Rejection> {
    match state.config_names.get(index_name(&new.spec.name).as_str()) {
        Some(id) if **id != new.id => name_in_use("config", &new.spec.name),
        _ => Ok(()),
    }
}

fn check_secret_update(state: &State, new: &Secret, old: &Secret) -> Result<(), Rejection> {
    let is_set = new.set_value.is_some() && state.format().has(Format::SET_VALUES);
    let same = new.spec.name == old.spec.name && (new.data == old.data || is_set);
    ensure!(same, "only updates to Labels are allowed");
    Ok(())
}

fn check_config_update(state: &State, new: &Config, old: &Config) -> Result<(), Rejection> {
    let is_set = new.set_value.is_some() && state.format().has(Format::SET_VALUES);
    let same = new.spec.name == old.spec.name && (new.data == old.data || is_set);
    ensure!(same, "only updates to Labels are allowed");
    Ok(())
}

fn has_specs(state: &State, service: &Service) -> Result<(), Rejection> {
    // A later change of the same command may have deleted the service again.
    if state.service(service.id).is_none() {
        return Ok(());
    }
    for number in std::iter::once(service.current).chain(service.previous) {
        let key = ObjectKey::SpecVersion(service.id, number);
        state.spec(service.id, number).ok_or_else(|| missing(&key))?;
    }
    Ok(())
}

fn check_spec_references(state: &State, version: &SpecVersion) -> Result<(), Rejection> {
    let key = ObjectKey::Service(version.service);
    state.service(version.service).ok_or_else(|| missing(&key))?;
    let containers = || version.spec.task_template.containers();
    for it in containers().flat_map(|it| &it.secrets) {
        let known = state.secrets.get(&it.secret_id).map(|secret| secret.spec.name.as_str());
        reference("secret", &it.secret_name, &it.secret_id.to_string(), known)?;
    }
    for it in containers().flat_map(|it| &it.configs) {
        let known = state.configs.get(&it.config_id).map(|config| config.spec.name.as_str());
        reference("config", &it.config_name, &it.config_id.to_string(), known)?;
    }
    // Releases that support only the default network do not check this, and all managers must
    // decide alike.
    let asks = state.format().has(Format::NETWORKS);
    match version.spec.cluster_networks().find(|it| asks && !state.has_network(it)) {
        Some(target) => Err(Rejection::NotFound { kind: "network", id: target.to_owned() }),
        None => Ok(()),
    }
}

/// New virtual IPs of a service must be inside their networks' subnets and not in use.
fn check_virtual_ips(state: &State, new: &Service, old: Option<&Object>) -> Result<(), Rejection> {
    let known: &[_] = match old {
        Some(Object::Service(old)) => &old.virtual_ips,
        _ => &[],
    };
    new.virtual_ips.iter().filter(|it| !known.contains(it)).try_for_each(|it| {
        check_address_free(state, it.network, it.addr, IpAddressOwner::Service(new.id))
    })
}

/// A port that is published on every node belongs to one service only.
fn check_ports_free(
    state: &State,
    service: &Service,
    before: Option<&Object>,
) -> Result<(), Rejection> {
    let holds_the_same = matches!(before, Some(Object::Service(before))
        if before.current == service.current && before.ports == service.ports);
    if holds_the_same || service.removing {
        return Ok(());
    }
    let Some(spec) = state.current_spec(service) else { return Ok(()) };
    state.ports_of_are_free(service, spec).or_else(broken)
}

/// A reference to a secret or config holds an id and a name; both must match the existing object.
fn reference(
    kind: &'static str,
    name: &str,
    id: &str,
    known: Option<&str>,
) -> Result<(), Rejection> {
    if known.is_some_and(|known| name.is_empty() || known == name) {
        return Ok(());
    }
    let id = if name.is_empty() { id } else { name };
    Err(Rejection::NotFound { kind, id: id.to_owned() })
}

fn spec_unused(state: &State, version: &SpecVersion) -> Result<(), Rejection> {
    let number = version.number;
    let wanted = state
        .service(version.service)
        .is_some_and(|it| it.current == number || it.previous == Some(number));
    ensure!(!wanted, "a spec version that its service refers to cannot be deleted");
    let runs = state.all_tasks_of(version.service).any(|task| task.spec == number);
    ensure!(!runs, "a spec version that a task refers to cannot be deleted");
    Ok(())
}

/// The names of the services, except those being removed, whose current spec meets a condition.
fn users(state: &State, uses: impl Fn(&SpecVersion) -> bool) -> Option<String> {
    let names: Vec<_> = state
        .services
        .values()
        .filter(|service| !service.removing)
        .filter(|service| state.spec(service.id, service.current).is_some_and(|it| uses(it)))
        .map(|service| service.name.as_str())
        .collect();
    (!names.is_empty()).then(|| names.join(", "))
}

fn uses_secret(version: &SpecVersion, id: SecretId) -> bool {
    let mut all = version.spec.task_template.containers().flat_map(|it| &it.secrets);
    all.any(|it| it.secret_id == id)
}

fn uses_config(version: &SpecVersion, id: ConfigId) -> bool {
    let mut all = version.spec.task_template.containers().flat_map(|it| &it.configs);
    all.any(|it| it.config_id == id)
}

fn secret_unused(state: &State, secret: &Secret) -> Result<(), Rejection> {
    users(state, |version| !version.spec.is_one_off() && uses_secret(version, secret.id))
        .map_or(Ok(()), |by| {
            Err(Rejection::Referenced { kind: "secret", name: secret.spec.name.clone(), by })
        })
}

fn config_unused(state: &State, config: &Config) -> Result<(), Rejection> {
    users(state, |version| !version.spec.is_one_off() && uses_config(version, config.id))
        .map_or(Ok(()), |by| {
            Err(Rejection::Referenced { kind: "config", name: config.spec.name.clone(), by })
        })
}

fn check_network_immutable(new: &Network, old: &Network) -> Result<(), Rejection> {
    let same = new.name == old.name && new.vni == old.vni && new.subnet == old.subnet;
    ensure!(same, "the name, VNI and subnet of a network must not change");
    let like = |it: &Network| Network {
        meta: old.meta,
        labels: old.labels.clone(),
        cursor: old.cursor,
        removing: old.removing,
        ..it.clone()
    };
    ensure!(like(new) == *old, "the settings of a network must not change after it is created");
    ensure!(new.removing >= old.removing, "the removal of a network cannot be undone");
    Ok(())
}

/// A network can be removed when no service uses it, apart from services that are being removed.
fn check_network_removal(state: &State, new: &Network, old: &Network) -> Result<(), Rejection> {
    if !new.removing || old.removing {
        return Ok(());
    }
    let default = state.cluster.as_ref().is_some_and(|it| it.default_network == new.id);
    ensure!(!default, "the cluster's default network cannot be removed");
    let names = |version: &SpecVersion| state.networks_of(&version.spec).contains(&new.id);
    let runs_there = || {
        let mut tasks = state.addresses_taken(new.id).filter_map(|(_, owner)| match owner {
            IpAddressOwner::Task(id) => state.task(id),
            IpAddressOwner::Gateway(_) | IpAddressOwner::Service(_) => None,
        });
        let wanted = tasks.find(|task| {
            let service = state.service(task.service);
            task.is_live() && service.is_some_and(|service| !service.removing)
        });
        state.service(wanted?.service).map(|service| service.name.clone())
    };
    users(state, names).or_else(runs_there).map_or(Ok(()), |by| {
        Err(Rejection::Referenced { kind: "network", name: new.name.clone(), by })
    })
}

fn check_network_unique(state: &State, new: &Network) -> Result<(), Rejection> {
    if state.network_names.get(index_name(&new.name).as_str()).is_some() {
        return name_in_use("network", &new.name);
    }
    for other in state.networks.values() {
        ensure!(other.vni != new.vni, "the VNI of a network must be unique");
        if other.subnet.overlaps(new.subnet) {
            return broken(format!(
                "the subnet {} of network {} overlaps with {} of network {}",
                new.subnet, new.name, other.subnet, other.name
            ));
        }
        if let Some((ours, theirs)) =
            new.ipv6.zip(other.ipv6).filter(|(ours, it)| ours.overlaps(*it))
        {
            return broken(format!(
                "the subnet {ours} of network {} overlaps with {theirs} of network {}",
                new.name, other.name
            ));
        }
    }
    Ok(())
}

fn network_unused(state: &State, network: &Network) -> Result<(), Rejection> {
    let default = state.cluster.as_ref().is_some_and(|it| it.default_network == network.id);
    ensure!(!default, "the cluster's default network cannot be deleted");
    let stands = |(_, owner)| matches!(owner, IpAddressOwner::Task(_) | IpAddressOwner::Service(_));
    let is_used = state.addresses_taken(network.id).any(stands);
    ensure!(!is_used, "a network that has tasks cannot be deleted");
    Ok(())
}

fn network_node(state: &State, new: &NetworkNode) -> Result<(), Rejection> {
    let node = ObjectKey::Node(new.node);
    state.node(new.node).ok_or_else(|| missing(&node))?;
    let addr = IpAddr::V4(new.gateway);
    check_address_free(state, new.network, addr, IpAddressOwner::Gateway(new.node))
}

fn check_address_free(
    state: &State,
    network: NetworkId,
    addr: IpAddr,
    owner: IpAddressOwner,
) -> Result<(), Rejection> {
    let key = ObjectKey::Network(network);
    let subnet = state.networks.get(&network).ok_or_else(|| missing(&key))?.subnet;
    let inside = match addr {
        IpAddr::V4(addr) => subnet.offset(addr).is_some(),
        IpAddr::V6(_) => false,
    };
    if !inside {
        return broken(format!("address {addr} is not in the network's subnet {subnet}"));
    }
    match state.address_owner(network, addr) {
        Some(other) if other != owner => broken(format!("address {addr} is taken")),
        _ => Ok(()),
    }
}
