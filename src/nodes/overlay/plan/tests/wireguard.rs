//! Encrypted networks, and nodes behind NAT.

use std::net::SocketAddr;

use swarm_domain::network::nat::{self, NatEndpoint};

use super::*;

fn at(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

#[test]
fn encrypted_network_requires_the_wireguard_tunnel() {
    let mut set = set();
    let mut network = Network::clone(set.networks().next().unwrap());
    network.options.insert("encrypted".to_owned(), String::new());
    set.insert(AssignmentItem::Network(Arc::new(network)));
    let sealed = desired(&set, node(1));
    let peer = DesiredWireGuardPeer {
        node: node(2),
        addr: Some(v4("10.99.0.2")),
        endpoints: vec![at("10.99.0.2:4790")],
        relay: None,
        is_next: false,
        keeps_open: false,
    };
    let wanted = DesiredWireGuardTunnel {
        at: at("10.99.0.1:4790"),
        outer: v4("10.99.0.1"),
        inside: None,
        max_mtu: u32::MAX,
        peers: [(TunnelKey([2; 32]), peer)].into(),
        announced: None,
        relay: None,
    };
    assert_eq!(sealed.tunnel.as_deref(), Some(&wanted));
    let is_vxlan = |op: &LinkOp| matches!(op, LinkOp::AddVxlan { .. } | LinkOp::AddFdb { .. });
    assert!(!plan(&sealed, &fresh()).iter().any(is_vxlan), "nothing encrypts yet");

    let mut observed = fresh();
    let kind = NetworkInterfaceKind::Tunnel(WireGuardBackend::Process);
    observed.links.insert(
        WIREGUARD_INTERFACE.to_owned(),
        KernelNetworkInterface { kind, mtu: 1500, ..KernelNetworkInterface::default() },
    );
    let ops = plan(&sealed, &observed);
    let place = |wanted: fn(&LinkOp) -> bool| ops.iter().position(wanted).unwrap();
    assert!(
        place(|op| matches!(op, LinkOp::AddTunnelRule { .. }))
            < place(|op| matches!(op, LinkOp::AddVxlan { .. }))
    );
    let after = perform(observed, ops);
    assert_eq!(plan(&sealed, &after), []);
    assert_eq!((after.links[WIREGUARD_INTERFACE].mtu, after.links["vx4097"].mtu), (1340, 1290));
    let mut gone = after.clone();
    gone.links.remove(WIREGUARD_INTERFACE);
    assert_eq!(plan(&sealed, &gone)[0], LinkOp::DeleteLink { name: "vx4097".to_owned() });

    // Without a key, the other node gets nothing.
    let peer = OverlayPeer { key: None, ..(**set.peer(node(2)).unwrap()).clone() };
    set.insert(AssignmentItem::Peer(Arc::new(peer)));
    assert_eq!(desired(&set, node(1)).segments[&4097].peers, BTreeMap::new());

    let open = desired(&self::set(), node(1));
    let after = perform(after.clone(), plan(&open, &after));
    assert!(after.tunnel_rules.is_empty() && !after.links.contains_key(WIREGUARD_INTERFACE));
    assert_eq!((plan(&open, &after), after.links["vx4097"].mtu), (vec![], 1350));
}

/// Two nodes as in [`set`], the second behind NAT at 10.0.0.7, where the first sees it as 192.0.2.9.
fn behind_nat(seen: Option<SocketAddr>) -> AssignmentSet {
    let mut set = set();
    let nat = NatEndpoint { lan: v4("10.0.0.7"), seen, relay: Some(node(1)) };
    let home = OverlayPeer {
        addr: nat::tunnel_address(node(2), nat.lan),
        nat: Some(nat),
        ..(**set.peer(node(2)).unwrap()).clone()
    };
    set.insert(AssignmentItem::Peer(Arc::new(home)));
    let relay = Some(TunnelKey([7; 32]));
    let own = OverlayPeer { relay, ..(**set.peer(node(1)).unwrap()).clone() };
    set.insert(AssignmentItem::Peer(Arc::new(own)));
    set
}

/// The kernel with a tunnel's interface, on a node with an address.
fn with_tunnel(addr: &str) -> KernelNetworkState {
    let mut observed = fresh();
    observed.addresses = [(v4(addr), 1500)].into();
    let kind = NetworkInterfaceKind::Tunnel(WireGuardBackend::Process);
    observed.links.insert(
        WIREGUARD_INTERFACE.to_owned(),
        KernelNetworkInterface { kind, mtu: 1500, ..KernelNetworkInterface::default() },
    );
    observed
}

#[test]
fn only_traffic_to_a_node_behind_nat_uses_the_tunnel() {
    let home = nat::tunnel_address(node(2), v4("10.0.0.7"));
    let desired = desired(&behind_nat(None), node(1));
    let plan_of = |desired: &DesiredNetworkState| {
        DesiredWireGuardTunnel::clone(desired.tunnel.as_ref().unwrap())
    };
    let tunnel = plan_of(&desired);
    let peer = &tunnel.peers[&TunnelKey([2; 32])];
    assert_eq!((&*peer.endpoints, peer.addr, peer.keeps_open), (&[][..], Some(home), true));
    let relay = tunnel.relay.unwrap();
    assert_eq!(relay.at, at("10.99.0.1:4793"));
    assert_eq!(relay.nodes[&TunnelKey([1; 32])], Some(at("10.99.0.1:4790")));
    assert_eq!(relay.nodes[&TunnelKey([2; 32])], None);

    let observed = with_tunnel("10.99.0.1");
    let after = perform(observed.clone(), plan(&desired, &observed));
    assert_eq!(plan(&desired, &after), []);
    let way = WireGuardRoutingRule { port: 4789, is_ipv4: true, is_for_nat: true };
    assert_eq!(after.tunnel_rules, [(way, true)].into());
    assert_eq!(after.links["vx4097"].mtu, 1450, "the others lose nothing");

    // Once the relay has observed the node's endpoint, that endpoint is tried first, and the relay second.
    let seen = at("192.0.2.9:40000");
    let next = self::desired(&behind_nat(Some(seen)), node(1));
    assert!(plan_incremental(&desired, &next).is_none(), "the tunnel must follow");
    let ways = [seen, at("10.99.0.1:4793")];
    assert_eq!(plan_of(&next).peers[&TunnelKey([2; 32])].endpoints, ways);
}

#[test]
fn a_node_behind_nat_sends_all_through_the_tunnel() {
    let inside = nat::tunnel_address(node(2), v4("10.0.0.7"));
    let desired = desired(&behind_nat(None), node(2));
    let tunnel = desired.tunnel.as_deref().unwrap();
    assert_eq!((tunnel.at, tunnel.inside), (at("0.0.0.0:4790"), Some(inside)));
    assert_eq!(tunnel.peers[&TunnelKey([1; 32])].endpoints, [at("10.99.0.1:4790")]);
    assert_eq!(tunnel.peers[&TunnelKey([7; 32])].endpoints, [at("10.99.0.1:4793")], "it registers");

    let observed = with_tunnel("10.0.0.7");
    let after = perform(observed.clone(), plan(&desired, &observed));
    assert_eq!(plan(&desired, &after), []);
    assert!(after.tunnel_addresses.contains(&inside));
    assert_eq!((after.links[WIREGUARD_INTERFACE].mtu, after.links["vx4097"].mtu), (1420, 1370));
    let way = WireGuardRoutingRule { port: 4789, is_ipv4: true, is_for_nat: false };
    assert_eq!(after.tunnel_rules, [(way, true)].into());
    let mut closed = after;
    closed.links.remove(WIREGUARD_INTERFACE);
    assert_eq!(plan(&desired, &closed)[0], LinkOp::DeleteLink { name: "vx4097".to_owned() });
}

#[test]
fn node_behind_one_to_one_nat_uses_its_public_address_only_inside_the_tunnel() {
    let (public, local) = (v4("10.99.0.1"), v4("172.31.0.5"));
    let translated = |mut set: AssignmentSet| {
        let own = OverlayPeer { local_addr: Some(local), ..(**set.peer(node(1)).unwrap()).clone() };
        set.insert(AssignmentItem::Peer(Arc::new(own)));
        desired(&set, node(1))
    };
    let source = |observed: &KernelNetworkState| match observed.links["vx4097"].kind {
        NetworkInterfaceKind::Vxlan { local, .. } => local,
        other => panic!("{other:?}"),
    };
    let mut observed = with_tunnel("172.31.0.5");
    observed.addresses.insert(local, 9001);
    let plain = perform(observed.clone(), plan(&translated(set()), &observed));
    assert_eq!((source(&plain), plain.links["vx4097"].mtu), (Some(local), 1450));

    observed.tunnel_addresses.insert(v4("192.0.2.77"));
    let mixed = translated(behind_nat(None));
    let after = perform(observed.clone(), plan(&mixed, &observed));
    assert_eq!((source(&after), &after.tunnel_addresses), (None, &[public].into()));
    assert_eq!(plan(&mixed, &after), []);
    let tunnel = mixed.tunnel.as_ref().unwrap();
    let listens = [tunnel.at, tunnel.relay.as_ref().unwrap().at];
    assert_eq!(listens, [at("172.31.0.5:4790"), at("172.31.0.5:4793")]);
}
