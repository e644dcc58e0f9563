//! Plans for missing, correct and surplus links and entries.

use swarm_domain::network::Subnet;
use swarm_domain::network::endpoint::{BalanceAlgorithm, Endpoint, EndpointSet};
use swarm_domain::network::rule::ProtectedDestinations;
use swarm_domain::network::tunnel::TunnelKey;
use swarm_domain::node::assignment::{AssignmentItem, AssignmentItemKey, OverlayPeer};
use swarm_domain::service::{EndpointMode, VersionNumber};
use swarm_domain::task::{CrashLoopState, Slot};
use swarm_domain::{
    AssignmentSet, Labels, Meta, Network, NetworkId, NetworkNode, NodeId, ServiceId, Task, TaskId,
    TaskState, TaskStatus, Timestamp,
};

use super::*;
use crate::desired::LocalNetworkInputs;
use crate::desired::published::HostPort;
use crate::port_proxy::PortProxyListenPorts;
use crate::rules::RulesetFragmentKey;
use std::sync::{Arc, LazyLock};

mod ipv6;
mod wireguard;

fn node(number: u8) -> NodeId {
    NodeId::from_bytes([number; 16])
}

fn v4(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// A network of two nodes with a task on each; the first is "me".
fn set() -> AssignmentSet {
    let network = NetworkId::from_bytes([9; 16]);
    let mut set = AssignmentSet::default();
    set.insert(AssignmentItem::Network(Arc::new(Network::new(
        network,
        "net1",
        4097,
        Subnet { base: [10, 200, 0, 0].into(), prefix: 16 },
    ))));
    let mut endpoints = Vec::new();
    for number in [1, 2] {
        let gateway = [10, 200, 255, number].into();
        let (node, meta) = (node(number), Meta::default());
        set.insert(AssignmentItem::NetworkNode(Arc::new(NetworkNode {
            network,
            node,
            meta,
            gateway,
        })));
        let addr = IpAddr::V4([10, 99, 0, number].into());
        set.insert(AssignmentItem::Peer(Arc::new(OverlayPeer {
            node,
            hostname: String::new(),
            addr,
            port: 4789,
            others: Vec::new(),
            key: Some(TunnelKey([number; 32])),
            next_key: None,
            nat: None,
            local_addr: None,
            relay: None,
            guards: true,
            serves_ingress: true,
            mounts_node_socket: false,
            is_open_to_tasks: false,
        })));
        endpoints.push(Endpoint {
            unconfirmed: false,
            suspect: false,
            started: false,
            hostname: None,
            task: TaskId::from_bytes([number; 16]),
            slot: Slot::Number(u32::from(number)),
            node,
            addr: IpAddr::V4([10, 200, 0, number + 10].into()),
            serving: number == 1,
            port: None,
        });
    }
    set.insert(AssignmentItem::Endpoints(Arc::new(EndpointSet {
        network,
        service: ServiceId::from_bytes([3; 16]),
        name: "web".to_owned(),
        aliases: Vec::new(),
        mode: EndpointMode::Vip,
        ports: Vec::new(),
        endpoints,
        vip: None,
        balance: BalanceAlgorithm::default(),
        external_addrs: Vec::new(),
        routes: Labels::new(),
        port_mappings: std::collections::BTreeMap::new(),
        not_ready_names: Vec::new(),
        stack: None,
        hostname_pattern: None,
        is_secondary: false,
        is_at_most_once: false,
        traffic: None,
        rules: Vec::new(),
    })));
    set
}

/// The local facts of a node without a reverse proxy and without a port proxy.
fn facts() -> LocalNetworkInputs<'static> {
    static SERVING: BTreeMap<TaskId, bool> = BTreeMap::new();
    static TAKEN: BTreeSet<HostPort> = BTreeSet::new();
    static PROXIED: PortProxyListenPorts = PortProxyListenPorts::new();
    static GUARDED: LazyLock<ProtectedDestinations> = LazyLock::new(ProtectedDestinations::default);
    LocalNetworkInputs {
        serving: &SERVING,
        taken: &TAKEN,
        proxied: &PROXIED,
        reverse_proxy: None,
        guarded: &GUARDED,
    }
}

fn desired(set: &AssignmentSet, me: NodeId) -> DesiredNetworkState {
    let local = facts();
    DesiredNetworkState::default().next(set, me, local)
}

fn bridge(index: u32) -> KernelNetworkInterface {
    KernelNetworkInterface {
        index,
        mac: Some([1; 6]),
        mtu: 1500,
        kind: NetworkInterfaceKind::Bridge,
        ..KernelNetworkInterface::default()
    }
}

/// The kernel's state after the steps of a plan.
fn perform(mut observed: KernelNetworkState, ops: Vec<LinkOp>) -> KernelNetworkState {
    for op in ops {
        match op {
            LinkOp::DeleteLink { name } => {
                observed.links.remove(&name);
                observed.fdb.retain(|(dev, _, _)| *dev != name);
            }
            LinkOp::SetMac { name, mac } => observed.links.get_mut(&name).unwrap().mac = Some(mac),
            LinkOp::SetMtu { name, mtu } => observed.links.get_mut(&name).unwrap().mtu = mtu,
            LinkOp::AddVxlan { name, vni, local, port, mtu } => {
                let (local, learning) = (Some(local).filter(|it| !it.is_unspecified()), false);
                let kind = NetworkInterfaceKind::Vxlan { vni, local, port, learning };
                let (group, rest) = (LINK_GROUP, KernelNetworkInterface::default());
                let link = KernelNetworkInterface { index: 100 + vni, mtu, kind, group, ..rest };
                assert_eq!(observed.links.insert(name, link), None);
            }
            LinkOp::SetGroup { name } => observed.links.get_mut(&name).unwrap().group = LINK_GROUP,
            LinkOp::Enslave { name, bridge } => {
                let index = observed.links[&bridge].index;
                let link = observed.links.get_mut(&name).unwrap();
                (link.controller, link.quiet_port) = (Some(index), false);
            }
            LinkOp::DisableFlooding { name } => {
                observed.links.get_mut(&name).unwrap().quiet_port = true
            }
            LinkOp::Up { name } => observed.links.get_mut(&name).unwrap().up = true,
            LinkOp::DeleteFdb { name, mac, target } => {
                assert!(observed.fdb.remove(&(name, mac, target)));
            }
            LinkOp::AddFdb { name, mac, target } => {
                assert!(
                    observed.links.contains_key(&name) && observed.fdb.insert((name, mac, target))
                );
            }
            LinkOp::DeleteNeighbour { name, addr } => {
                assert!(observed.neighbours.remove(&(name, addr)).is_some());
            }
            LinkOp::AddNeighbour { name, addr, mac } => {
                observed.neighbours.insert((name, addr), mac);
            }
            LinkOp::DeleteNdpProxy { name, addr } => {
                assert!(observed.ndp_proxies.remove(&(name, addr)));
            }
            LinkOp::AddNdpProxy { name, addr } => {
                assert!(observed.ndp_proxies.insert((name, addr)));
            }
            LinkOp::SetSysctl { path, value } => drop(observed.sysctls.insert(path, value)),
            LinkOp::DeleteRule { rule } => assert!(observed.routing_rules.remove(&rule)),
            LinkOp::AddRule { rule } => {
                let leads =
                    |back: &ReturnRoute| (back.table, back.is_ipv6) == (rule.table, rule.is_ipv6);
                assert!(observed.return_routes.iter().any(leads));
                assert!(observed.routing_rules.insert(rule));
            }
            LinkOp::AddReturnRoute { route } => {
                assert!(observed.links.contains_key(&route.bridge));
                observed.return_routes.insert(route);
            }
            LinkOp::DeleteReturnRoute { route } => assert!(observed.return_routes.remove(&route)),
            LinkOp::AddTunnelRule { rule } => {
                assert!(observed.links[WIREGUARD_INTERFACE].up);
                observed.tunnel_rules.insert(rule, true);
            }
            LinkOp::AddAddress { addr, .. } => assert!(observed.tunnel_addresses.insert(addr)),
            LinkOp::DeleteAddress { addr, .. } => assert!(observed.tunnel_addresses.remove(&addr)),
            LinkOp::DeleteTunnelRule { rule } => {
                assert!(observed.tunnel_rules.remove(&rule).is_some())
            }
        }
    }
    observed
}

/// The kernel of a node on which the engine has made the bridge.
fn fresh() -> KernelNetworkState {
    let mut observed = KernelNetworkState::default();
    observed.links.insert("ov4097".to_owned(), bridge(7));
    observed.links.insert("docker0".to_owned(), bridge(3));
    observed.links.insert("vxlan0".to_owned(), KernelNetworkInterface::default());
    observed.addresses.insert(v4("10.99.0.1"), 1400);
    for path in sysctl_paths(&desired(&set(), node(1))) {
        observed.sysctls.insert(path, "7".to_owned());
    }
    observed
}

#[test]
fn plan_from_scratch_converges_in_one_pass() {
    let desired = desired(&set(), node(1));
    let ops = plan(&desired, &fresh());
    let after = perform(fresh(), ops);
    let (mac, vx) = ([0x02, 0x42, 10, 200, 255, 2], "vx4097".to_owned());
    assert_eq!(after.links["ov4097"].mac, Some([0x02, 0x42, 10, 200, 255, 1]));
    assert_eq!((after.links["ov4097"].mtu, after.links["vx4097"].mtu), (1350, 1350));
    assert!(after.links["vx4097"].quiet_port && after.links["vx4097"].up);
    let back = (vx.clone(), mac_of(RETURN_NEXT_HOP.into()), FdbEntryTarget::Port);
    let fdb = [
        (vx.clone(), mac, FdbEntryTarget::Tunnel(v4("10.99.0.2"))),
        (vx, mac, FdbEntryTarget::Port),
        back,
    ];
    assert_eq!(after.fdb, fdb.into());
    // The neighbours are the other node's gateway and its task, even if the task does not serve.
    let remote: Vec<_> = after.neighbours.keys().map(|(_, addr)| *addr).collect();
    assert_eq!(remote, [v4("10.200.0.12"), v4("10.200.255.2"), RETURN_NEXT_HOP.into()]);
    let (table, mark, mask) = (FIRST_ROUTING_TABLE + 4097, 0x0ac8_0000, 0xffff_0000);
    let way = RoutingRule { table, mark, mask, is_ipv6: false };
    assert_eq!(after.routing_rules, [way].into());
    assert_eq!(after.sysctls["net/ipv4/conf/ov4097/proxy_arp_pvlan"], "1");
    assert_eq!(plan(&desired, &after), []);
    let mut larger = after;
    larger.sysctls.insert("net/ipv4/neigh/default/gc_thresh3".to_owned(), "262144".to_owned());
    assert_eq!(plan(&desired, &larger), [], "what somebody has raised stays");
}

#[test]
fn learning_is_disabled_before_the_tunnel_is_up() {
    let ops = plan(&desired(&set(), node(1)), &fresh());
    let at = |wanted: fn(&LinkOp) -> bool| ops.iter().position(wanted).unwrap();
    let add = at(|op| matches!(op, LinkOp::AddVxlan { .. }));
    let enslave = at(|op| matches!(op, LinkOp::Enslave { .. }));
    let quiet = at(|op| matches!(op, LinkOp::DisableFlooding { .. }));
    let up = at(|op| matches!(op, LinkOp::Up { name } if name == "vx4097"));
    assert!(add < enslave && enslave < quiet && quiet < up, "{ops:?}");
}

#[test]
fn only_drifted_state_is_repaired() {
    let desired = desired(&set(), node(1));
    let good = perform(fresh(), plan(&desired, &fresh()));
    let mut bad = good.clone();
    let key = ("ov4097".to_owned(), v4("10.200.0.12"));
    bad.neighbours.insert(key, [9; 6]);
    bad.neighbours.insert(("ov4097".to_owned(), v4("10.200.0.99")), [9; 6]);
    bad.fdb.insert(("vx4097".to_owned(), [9; 6], FdbEntryTarget::Port));
    bad.links.get_mut("ov4097").unwrap().mac = Some([3; 6]);
    bad.sysctls.insert("net/ipv4/ip_forward".to_owned(), "0".to_owned());
    let ops = plan(&desired, &bad);
    assert_eq!(ops.len(), 5, "{ops:?}");
    assert_eq!(perform(bad, ops), good);
}

#[test]
fn recreated_bridge_is_configured_again() {
    let desired = desired(&set(), node(1));
    let good = perform(fresh(), plan(&desired, &fresh()));
    // The engine created the bridge again: the tunnel is no port of it, and the neighbours are
    // gone.
    let mut bare = good.clone();
    bare.links.insert("ov4097".to_owned(), bridge(8));
    bare.neighbours.clear();
    let after = perform(bare.clone(), plan(&desired, &bare));
    assert_eq!((&after.neighbours, &after.fdb), (&good.neighbours, &good.fdb));
    assert_eq!(after.links["vx4097"].controller, Some(8));
    assert_eq!(plan(&desired, &after), []);
}

#[test]
fn a_node_that_moved_gets_another_tunnel() {
    let first = desired(&set(), node(1));
    let good = perform(fresh(), plan(&first, &fresh()));
    let mut moved = set();
    let own = OverlayPeer { addr: v4("10.99.0.77"), ..(**moved.peer(node(1)).unwrap()).clone() };
    moved.insert(AssignmentItem::Peer(Arc::new(own)));
    let desired = desired(&moved, node(1));
    let ops = plan(&desired, &good);
    assert_eq!(ops[0], LinkOp::DeleteLink { name: "vx4097".to_owned() });
    let after = perform(good, ops);
    assert_eq!(plan(&desired, &after), []);
    assert_eq!(after.fdb.len(), 3);
}

#[test]
fn externally_modified_tunnel_is_recreated() {
    let desired = desired(&set(), node(1));
    let mut changed = perform(fresh(), plan(&desired, &fresh()));
    let link = changed.links.get_mut("vx4097").unwrap();
    let NetworkInterfaceKind::Vxlan { learning, .. } = &mut link.kind else {
        panic!("it is a tunnel")
    };
    *learning = true;
    let ops = plan(&desired, &changed);
    assert_eq!(ops[0], LinkOp::DeleteLink { name: "vx4097".to_owned() });
    assert_eq!(plan(&desired, &perform(changed, ops)), []);
}

#[test]
fn without_networks_only_overlay_objects_are_removed() {
    let good = perform(fresh(), plan(&desired(&set(), node(1)), &fresh()));
    let mut other = good;
    other.neighbours.insert(("docker0".to_owned(), v4("172.17.0.2")), [5; 6]);
    let after = perform(other.clone(), plan(&DesiredNetworkState::default(), &other));
    assert_eq!(after.links.keys().collect::<Vec<_>>(), ["docker0", "ov4097", "vxlan0"]);
    assert_eq!(after.neighbours.len(), 1);
    assert!(
        after.fdb.is_empty() && after.routing_rules.is_empty() && after.return_routes.is_empty()
    );
}

/// The engine's bridges are removed first when a node leaves, and the daemon may die before it removes the tunnels.
#[test]
fn own_tunnels_are_recognised_without_their_bridge_and_foreign_ones_are_kept() {
    let mut moved = set();
    let own = OverlayPeer { port: 4790, ..(**moved.peer(node(1)).unwrap()).clone() };
    let addr = own.addr;
    moved.insert(AssignmentItem::Peer(Arc::new(own)));
    let mut left = perform(fresh(), plan(&desired(&moved, node(1)), &fresh()));
    left.links.remove("ov4097");
    left.links.get_mut("vx4097").unwrap().controller = None;
    // A tunnel of a routing daemon, such as one for EVPN.
    let kind =
        NetworkInterfaceKind::Vxlan { vni: 10, local: Some(addr), port: 4789, learning: false };
    left.links.insert(
        "vx10".to_owned(),
        KernelNetworkInterface { index: 50, kind, ..KernelNetworkInterface::default() },
    );
    let after = perform(left.clone(), plan(&DesiredNetworkState::default(), &left));
    assert_eq!(after.links.keys().collect::<Vec<_>>(), ["docker0", "vx10", "vxlan0"]);
}

#[test]
fn a_tunnel_of_an_earlier_release_is_put_into_the_group() {
    let desired = desired(&set(), node(1));
    let mut old = perform(fresh(), plan(&desired, &fresh()));
    old.links.get_mut("vx4097").unwrap().group = 0;
    assert_eq!(plan(&desired, &old), [LinkOp::SetGroup { name: "vx4097".to_owned() }]);
}

#[test]
fn assignments_without_this_node_give_an_empty_network() {
    assert!(desired(&set(), node(3)).segments.is_empty());
    let mut gone = fresh();
    gone.links.remove("ov4097");
    let ops = plan(&desired(&set(), node(1)), &gone);
    assert!(ops.iter().all(|op| matches!(op, LinkOp::SetSysctl { .. })), "{ops:?}");
}

#[test]
fn tasks_of_unknown_nodes_are_left_out() {
    let mut set = set();
    Arc::make_mut(&mut set.items).remove(&AssignmentItemKey::Peer(node(2)));
    let desired = desired(&set, node(1));
    assert!(desired.services.values().all(|local_service| local_service.neighbours.is_empty()));
    assert_eq!(*desired.members, [v4("10.99.0.1")].into());
}

#[test]
fn incremental_state_equals_a_full_rebuild() {
    let whole = set();
    let task = TaskId::from_bytes([1; 16]);
    let mut with_task = whole.clone();
    with_task.insert(AssignmentItem::Task(Arc::new(Task {
        id: task,
        meta: Meta::default(),
        service: ServiceId::from_bytes([3; 16]),
        spec: VersionNumber::from(1u8),
        slot: Slot::Number(1),
        node: Some(node(1)),
        addresses: Vec::new(),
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
    let network = NetworkId::from_bytes([9; 16]);
    let without = |key: AssignmentItemKey| {
        let mut set = whole.clone();
        Arc::make_mut(&mut set.items).remove(&key);
        set
    };
    let sets = [
        without(AssignmentItemKey::Peer(node(1))),
        without(AssignmentItemKey::Peer(node(2))),
        without(AssignmentItemKey::Network(network)),
        without(AssignmentItemKey::NetworkNode(network, node(1))),
        AssignmentSet::default(),
        with_task,
        whole.clone(),
    ];
    let serving = [BTreeMap::new(), BTreeMap::from([(task, false)])];
    let (taken, mut before) = (BTreeSet::new(), DesiredNetworkState::default());
    for (first, second) in (0..sets.len()).flat_map(|at| (0..sets.len()).map(move |to| (at, to))) {
        for (at, serving) in
            [first, second].into_iter().flat_map(|at| serving.iter().map(move |it| (at, it)))
        {
            let local = LocalNetworkInputs { serving, taken: &taken, ..facts() };
            before = before.next(&sets[at], node(1), local);
            let anew = DesiredNetworkState::default().next(&sets[at], node(1), local);
            let services = |it: &DesiredNetworkState| -> Vec<_> {
                it.services.values().map(|it| (it.neighbours.clone(), it.serving.clone())).collect()
            };
            assert_eq!(services(&before), services(&anew), "{first} {second}");
            assert_eq!((&before.segments, before.neighbours), (&anew.segments, anew.neighbours));
        }
    }
}

#[test]
fn the_inner_packet_is_smaller_by_the_tunnels_headers() {
    assert_eq!(inner_mtu(1500, v4("10.0.0.1")), 1450);
    assert_eq!(inner_mtu(1500, "fd00::1".parse().unwrap()), 1430);
}

/// Tasks of one service start, end, move and stop serving; each step is planned without reading the
/// kernel's state.
#[test]
fn incremental_plan_equals_a_plan_from_kernel_state() {
    let mut seed = 0x2545_f491_4f6c_dd1du64;
    let mut draw = |below: u64| {
        seed ^= seed << 13;
        seed ^= seed >> 7;
        seed ^= seed << 17;
        seed % below
    };
    let mut set = set();
    let mut before = desired(&set, node(1));
    let mut kernel = perform(fresh(), plan(&before, &fresh()));
    for step in 0..300 {
        let mut endpoints = (**set.endpoints.values().next().unwrap()).clone();
        let number = u8::try_from(draw(20)).unwrap() + 10;
        let known =
            endpoints.endpoints.iter().position(|it| it.addr == v4(&format!("10.200.0.{number}")));
        match known {
            Some(place) if draw(2) == 0 => drop(endpoints.endpoints.remove(place)),
            Some(place) => endpoints.endpoints[place].serving ^= true,
            None => endpoints.endpoints.push(Endpoint {
                unconfirmed: false,
                suspect: false,
                started: false,
                hostname: None,
                task: TaskId::from_bytes([number; 16]),
                slot: Slot::Number(u32::from(number)),
                node: node(1 + u8::try_from(draw(2)).unwrap()),
                addr: IpAddr::V4([10, 200, 0, number].into()),
                serving: draw(2) == 0,
                port: None,
            }),
        }
        set.insert(AssignmentItem::Endpoints(Arc::new(endpoints)));
        let local = facts();
        let next = before.next(&set, node(1), local);
        kernel =
            perform(kernel, plan_incremental(&before, &next).expect("only tasks have changed"));
        assert_eq!(plan(&next, &kernel), [], "step {step}");
        let (anew, mut fragments) = (desired(&set, node(1)), next.fragments.clone());
        // A node that has just started remembers no ended tasks.
        for task in &next.gone {
            fragments.remove(&RulesetFragmentKey::RemovedTask(task.addr));
        }
        assert_eq!(crate::rules::transaction(&anew.fragments, &fragments), "");
        before = next;
    }
}

#[test]
fn removed_address_is_remembered_until_it_is_reassigned() {
    let both = set();
    let local = facts();
    let of = |tasks: &[usize]| {
        let mut set = both.clone();
        let web = Arc::clone(set.endpoints.values().next().unwrap());
        let endpoints = tasks.iter().map(|task| web.endpoints[*task].clone()).collect();
        set.insert(AssignmentItem::Endpoints(Arc::new(EndpointSet {
            endpoints,
            ..(*web).clone()
        })));
        set
    };
    let before = desired(&both, node(1));
    assert!(before.gone.is_empty());
    let lost = before.next(&of(&[0]), node(1), local);
    let addr = std::net::Ipv4Addr::new(10, 200, 0, 12);
    assert_eq!(lost.gone, [crate::desired::RemovedTask { addr, is_at_most_once: false }]);
    assert_eq!(lost.next(&of(&[0]), node(1), local).gone, lost.gone);
    let (mut once, web) = (both.clone(), both.endpoints.values().next().unwrap());
    let web = EndpointSet { is_at_most_once: true, ..EndpointSet::clone(web) };
    once.insert(AssignmentItem::Endpoints(Arc::new(web)));
    assert!(desired(&once, node(1)).next(&of(&[0]), node(1), local).gone[0].is_at_most_once);
    assert!(lost.next(&both, node(1), local).gone.is_empty(), "it is back");
    let mut without = of(&[0]);
    Arc::make_mut(&mut without.items).retain(|_, item| !matches!(item, AssignmentItem::Network(_)));
    assert!(lost.next(&without, node(1), local).gone.is_empty(), "the network is gone");
}
