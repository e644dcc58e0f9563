//! Networks whose tasks have IPv6 addresses, too.

use super::*;

/// The same set with IPv6 addresses, and a service with a virtual IP.
fn dual() -> AssignmentSet {
    let mut set = set();
    let known = set.networks().next().unwrap();
    let network = Network { ipv6: "fd00:1::/64".parse().ok(), ..(**known).clone() };
    set.insert(AssignmentItem::Network(Arc::new(network)));
    let known = set.endpoints.values().next().unwrap();
    let vip = Some([10, 200, 0, 77].into());
    set.insert(AssignmentItem::Endpoints(Arc::new(EndpointSet { vip, ..(**known).clone() })));
    set
}

fn ndp_proxies(observed: &KernelNetworkState) -> Vec<String> {
    observed.ndp_proxies.iter().map(|(_, addr)| addr.to_string()).collect()
}

#[test]
fn all_addresses_get_proxy_ndp_and_remote_ones_get_neighbours() {
    let desired = desired(&dual(), node(1));
    let mut bare = fresh();
    for path in sysctl_paths(&desired) {
        bare.sysctls.insert(path, "7".to_owned());
    }
    let after = perform(bare.clone(), plan(&desired, &bare));
    // Both tasks, the service, and the gateway of the other node: all neighbour solicitations go to this host.
    assert_eq!(ndp_proxies(&after), ["fd00:1::b", "fd00:1::c", "fd00:1::4d", "fd00:1::ff02"]);
    let (mac, bridge) = ([0x02, 0x42, 10, 200, 255, 2], "ov4097".to_owned());
    for addr in ["10.200.0.12", "fd00:1::c", "10.200.255.2", "fd00:1::ff02"] {
        assert_eq!(after.neighbours.get(&(bridge.clone(), v4(addr))), Some(&mac), "{addr}");
    }
    assert_eq!(after.neighbours.len(), 6, "and the ways back of clients");
    assert_eq!(
        after.routing_rules.iter().map(|way| way.is_ipv6).collect::<Vec<_>>(),
        [false, true]
    );
    assert_eq!(after.sysctls["net/ipv6/conf/ov4097/disable_ipv6"], "0");
    assert_eq!(after.sysctls["net/ipv6/conf/ov4097/proxy_ndp"], "1");
    assert_eq!(after.sysctls["net/ipv6/conf/all/forwarding"], "1");
    assert_eq!(plan(&desired, &after), []);
    let left = perform(after.clone(), plan(&DesiredNetworkState::default(), &after));
    assert_eq!(ndp_proxies(&left), Vec::<String>::new());
}

#[test]
fn ipv4_only_network_gets_no_ipv6_entries() {
    let after = perform(fresh(), plan(&desired(&set(), node(1)), &fresh()));
    assert_eq!(after.sysctls["net/ipv6/conf/ov4097/disable_ipv6"], "1");
    assert!(after.ndp_proxies.is_empty());
    assert!(after.sysctls.keys().filter(|path| path.contains("ipv6")).count() == 1);
}

#[test]
fn incremental_plan_equals_a_plan_from_kernel_state() {
    let before = desired(&dual(), node(1));
    let mut bare = fresh();
    for path in sysctl_paths(&before) {
        bare.sysctls.insert(path, "7".to_owned());
    }
    let known = perform(bare.clone(), plan(&before, &bare));
    let mut set = dual();
    let web = set.endpoints.values().next().unwrap();
    let mut other = EndpointSet::clone(web);
    // A task moves from one service to another, with its address.
    let moved = other.endpoints.split_off(1);
    set.insert(AssignmentItem::Endpoints(Arc::new(other.clone())));
    (other.service, other.endpoints) = (ServiceId::from_bytes([2; 16]), moved);
    (other.name, other.vip) = ("db".to_owned(), None);
    set.insert(AssignmentItem::Endpoints(Arc::new(other)));
    let next = before.next(&set, node(1), facts());
    let after = perform(known, plan_incremental(&before, &next).unwrap());
    assert_eq!(plan(&next, &after), []);
}
