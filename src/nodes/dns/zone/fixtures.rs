//! A set of assignments for tests.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::Arc;

use swarm_domain::network::endpoint::BalanceAlgorithm;
use swarm_domain::node::assignment::{AssignmentItem, OverlayPeer};
use swarm_domain::service::{EndpointMode, PortConfig, PublishMode, VersionNumber};
use swarm_domain::task::{CrashLoopState, Slot, TaskAddress};
use swarm_domain::{Meta, Network, NetworkNode, ServiceId, Task, TaskState, TaskStatus, Timestamp};

use super::*;

pub(crate) const ME: NodeId = NodeId::from_bytes([1; 16]);

pub(crate) fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

pub(crate) fn task(number: u8) -> TaskId {
    TaskId::from_bytes([number; 16])
}

fn network(set: &mut AssignmentSet, number: u8, name: &str) -> NetworkId {
    let id = NetworkId::from_bytes([number; 16]);
    let subnet = Subnet { base: [10, number, 0, 0].into(), prefix: 16 };
    let vni = 4096 + u32::from(number);
    set.insert(AssignmentItem::Network(Arc::new(Network::new(id, name, vni, subnet))));
    let (node, gateway) = (ME, [10, number, 255, 1].into());
    set.insert(AssignmentItem::NetworkNode(Arc::new(NetworkNode {
        network: id,
        node,
        meta: Meta::default(),
        gateway,
    })));
    id
}

pub(crate) fn local_task(set: &mut AssignmentSet, number: u8, addresses: &[(NetworkId, &str)]) {
    let addresses = addresses
        .iter()
        .map(|(network, addr)| TaskAddress { network: *network, addr: ip(addr) })
        .collect();
    set.insert(AssignmentItem::Task(Arc::new(Task {
        id: task(number),
        meta: Meta::default(),
        service: ServiceId::from_bytes([7; 16]),
        spec: VersionNumber::from(1u8),
        slot: Slot::Number(1),
        node: Some(ME),
        addresses,
        desired: TaskState::Running,
        not_before: Timestamp(0),
        paused: false,
        eviction: None,
        devices: Vec::new(),
        cluster_volumes: Vec::new(),
        is_fencing_exempt: false,
        is_retained: false,
        run: 0,
        volumes: Vec::new(),
        restarts: CrashLoopState::default(),
        status: TaskStatus::default(),
    })));
}

fn endpoint(number: u8, slot: Slot, addr: &str) -> Endpoint {
    let (task, node, addr) = (task(number), ME, ip(addr));
    Endpoint {
        unconfirmed: false,
        suspect: false,
        started: false,
        hostname: None,
        task,
        slot,
        node,
        addr,
        serving: true,
        port: None,
    }
}

/// Two networks: in `Net1` the service Web (three tasks, the third does not serve) and the service
/// `idle` (none serves), in `net2` the global service `db`. Tasks of this node: 20 in net1, 21 in net2,
/// 22 in both.
pub(crate) fn set() -> AssignmentSet {
    let mut set = AssignmentSet::default();
    let (one, two) = (network(&mut set, 1, "Net1"), network(&mut set, 2, "net2"));
    let (hostname, addr, others) = ("host".to_owned(), ip("192.0.2.1"), Vec::new());
    let peer = OverlayPeer {
        node: ME,
        hostname,
        addr,
        port: 4789,
        others,
        key: None,
        next_key: None,
        nat: None,
        local_addr: None,
        relay: None,
        guards: false,
        serves_ingress: true,
        mounts_node_socket: false,
        is_open_to_tasks: false,
    };
    set.insert(AssignmentItem::Peer(Arc::new(peer)));
    let port = |name: &str, target_port| PortConfig {
        name: name.to_owned(),
        target_port,
        publish_mode: PublishMode::Host,
        ..PortConfig::default()
    };
    let mut service = |network, number: u8, name: &str, endpoints: Vec<Endpoint>| {
        let (aliases, ports) = match name {
            "Web" => (vec!["WWW".to_owned()], vec![port("http", 8080), port("", 9000)]),
            _ => (Vec::new(), Vec::new()),
        };
        let (service, name) = (ServiceId::from_bytes([number; 16]), name.to_owned());
        set.insert(AssignmentItem::Endpoints(Arc::new(EndpointSet {
            network,
            service,
            name,
            aliases,
            mode: EndpointMode::Vip,
            ports,
            endpoints,
            vip: None,
            balance: BalanceAlgorithm::default(),
            external_addrs: Vec::new(),
            routes: swarm_domain::Labels::new(),
            port_mappings: std::collections::BTreeMap::new(),
            not_ready_names: Vec::new(),
            stack: None,
            hostname_pattern: None,
            is_secondary: false,
            is_at_most_once: false,
            traffic: None,
            rules: Vec::new(),
        })));
    };
    let web = vec![
        endpoint(11, Slot::Number(1), "10.1.0.11"),
        endpoint(12, Slot::Number(2), "10.1.0.12"),
        Endpoint { serving: false, ..endpoint(13, Slot::Number(3), "10.1.0.13") },
    ];
    service(one, 1, "Web", web);
    let idle = Endpoint { serving: false, ..endpoint(14, Slot::Number(1), "10.1.0.14") };
    service(one, 2, "idle", vec![idle]);
    service(two, 3, "db", vec![endpoint(15, Slot::Node(ME), "10.2.0.15")]);
    local_task(&mut set, 20, &[(one, "10.1.0.20")]);
    local_task(&mut set, 21, &[(two, "10.2.0.21")]);
    local_task(&mut set, 22, &[(one, "10.1.0.22"), (two, "10.2.0.22")]);
    set
}
