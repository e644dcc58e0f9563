//! Small objects for the tests of pure code.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use swarm_domain::cluster::{AddressPool, CertificateAuthority, ClusterSpec};
use swarm_domain::cluster_image::{ClusterImage, ContentDigest, ImageContent};
pub use swarm_domain::fixtures::*;
use swarm_domain::network::Subnet;
use swarm_domain::node::{Description, NodeStatus, Reachability, Role};
use swarm_domain::secret::{SecretOrConfigSpec, Sensitive};
use swarm_domain::service::VersionNumber;
use swarm_domain::task::TaskAddress;
use swarm_domain::{
    Cluster, ClusterId, Config, Meta, Network, NetworkNode, Node, Position, Secret, Service,
    ServiceSpec, SpecVersion, Task, TaskState, TaskStatus, Timestamp,
};

use super::{Change, Command, Event, Object, Outcome, Precondition, State, apply};

/// Builds a test cluster with the default spec and placeholder keys.
pub fn cluster() -> Cluster {
    Cluster {
        id: ClusterId::from_bytes([7; 16]),
        meta: Meta::default(),
        spec: ClusterSpec::default(),
        authority: CertificateAuthority {
            root_pem: "root".into(),
            key_pem: Sensitive::new(b"key"),
        },
        token_key: Sensitive::new(b"tokens"),
        worker_token: 1,
        manager_token: 1,
        pool: AddressPool { base: Ipv4Addr::new(10, 0, 0, 0), prefix: 8, subnet_size: 16 },
        more_pools: Vec::new(),
        firing: Vec::new(),
        notifications: Default::default(),
        volume_restores: Vec::new(),
        default_network: network_id(1),
        data_path_port: 4789,
        format: swarm_domain::Format::OLDEST,
        autolock: swarm_domain::Autolock::default(),
        trust: swarm_domain::cluster::TrustBundle::default(),
    }
}

/// Builds the network `net<number>` with the subnet `10.<number>.0.0/16`.
pub fn network(number: u8) -> Network {
    Network::new(
        network_id(number),
        &format!("net{number}"),
        4096 + u32::from(number),
        Subnet { base: Ipv4Addr::new(10, number, 0, 0), prefix: 16 },
    )
}

/// Builds the record of a node's gateway in a test network.
pub fn part(network: u8, node: u8) -> NetworkNode {
    NetworkNode {
        network: network_id(network),
        node: node_id(node),
        meta: Meta::default(),
        gateway: Ipv4Addr::new(10, network, 255, node),
    }
}

/// Builds the reachable worker `n<number>` with the address `192.0.2.<number>`.
pub fn node(number: u8) -> Node {
    Node {
        description: Some(Description { hostname: format!("n{number}"), ..Description::default() }),
        status: NodeStatus {
            reachability: Reachability::Reachable,
            addr: Some(IpAddr::V4(Ipv4Addr::new(192, 0, 2, number))),
            ..NodeStatus::default()
        },
        ..Node::new(node_id(number), Role::Worker)
    }
}

/// Returns a state with nodes that can store cluster images.
pub fn image_nodes(count: u8) -> State {
    let mut state = State::default();
    for number in 1..=count {
        let mut node = node(number);
        node.description.as_mut().unwrap().agent_format = Some(swarm_domain::Format::NEWEST.0);
        state.nodes.insert(node.id, Arc::new(node));
    }
    state
}

/// Returns the record of an image for `linux/amd64` that has only a config.
pub fn cluster_image(repository: &str, config: &str, holders: &[u8]) -> ClusterImage {
    let config =
        serde_json::json!({"Digest": ContentDigest::of(config.as_bytes()), "Size": config.len()});
    let platform = serde_json::json!({"OS": "linux", "Architecture": "amd64"});
    let content =
        serde_json::json!({"Platforms": [{"Platform": platform, "Config": config, "Layers": []}]});
    let content: ImageContent = serde_json::from_value(content).unwrap();
    ClusterImage {
        meta: Meta::default(),
        repository: repository.parse().unwrap(),
        digest: content.digest(),
        tags: std::collections::BTreeSet::new(),
        content,
        holders: holders.iter().copied().map(node_id).collect(),
        pushed_at: swarm_domain::Timestamp(0),
    }
}

/// Builds the service `web<number>`, whose current spec version is `current`.
pub fn service(number: u8, current: VersionNumber) -> Service {
    Service::new(service_id(number), &format!("web{number}"), current)
}

/// Builds a test task in the given state that is assigned to a node and has an IP address.
pub fn placed(number: u8, service: u8, node: u8, state: TaskState) -> Task {
    Task {
        node: Some(node_id(node)),
        addresses: vec![address(number)],
        status: TaskStatus { state, ..TaskStatus::default() },
        ..task(number, service)
    }
}

pub(crate) fn address(number: u8) -> TaskAddress {
    let addr = IpAddr::V4(Ipv4Addr::new(10, 1, 0, number));
    TaskAddress { network: network_id(1), addr }
}

/// Builds the secret `secret<number>` with the data `hidden`.
pub fn secret(number: u8) -> Secret {
    Secret {
        id: secret_id(number),
        meta: Meta::default(),
        spec: SecretOrConfigSpec {
            name: format!("secret{number}"),
            ..SecretOrConfigSpec::default()
        },
        data: Sensitive::new(b"hidden"),
        set_value: None,
        is_unconfirmed: false,
        protected_for: [].into(),
    }
}

/// Builds the config `config<number>` with the data `shown`.
pub fn config(number: u8) -> Config {
    Config {
        id: config_id(number),
        meta: Meta::default(),
        spec: SecretOrConfigSpec {
            name: format!("config{number}"),
            ..SecretOrConfigSpec::default()
        },
        data: b"shown".as_slice().into(),
        set_value: None,
        is_unconfirmed: false,
    }
}

macro_rules! objects {
    ($($kind:ident),*) => {$(
        impl From<$kind> for Object {
            fn from(it: $kind) -> Self {
                Self::$kind(Arc::new(it))
            }
        }
    )*};
}

objects!(Cluster, Node, Service, SpecVersion, Task, Network, NetworkNode, Secret, Config);

/// Returns the change that stores an object if the precondition holds.
pub fn put(object: impl Into<Object>, expect: Precondition) -> Change {
    Change::Put { object: object.into(), expect }
}

/// Returns the change that stores an object that must not exist yet.
pub fn create(object: impl Into<Object>) -> Change {
    put(object, Precondition::Absent)
}

/// Applies changes to the test's cluster state as the next Raft log entry.
pub fn commit(state: &mut State, changes: Vec<Change>) -> (Outcome, Vec<Event>) {
    let position = Position { term: 1, index: state.position.index + 1 };
    let proposed_at = Timestamp(state.clock.0 + 1_000);
    apply(state, &Command { proposed_at, request: None, changes }, position)
}

/// A cluster with its default network, nodes 1 to 3 in that network, and service 1.
pub fn small() -> State {
    let mut state = State::default();
    let mut changes = vec![create(cluster()), create(network(1))];
    for number in 1..=3 {
        changes.push(create(node(number)));
        changes.push(create(part(1, number)));
    }
    changes.push(create(service(1, 1)));
    changes.push(create(version(1, 1, ServiceSpec::default())));
    commit(&mut state, changes).0.unwrap();
    state
}
