//! Transactions from one set of rules to another.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddrV4};
use std::sync::Arc;

use swarm_domain::network::DualStackSubnets;
use swarm_domain::network::endpoint::BalanceAlgorithm;
use swarm_domain::service::Protocol;

use super::*;
use crate::desired::published::{PortDestination, PublishedPorts};

fn only(key: RulesetFragmentKey, fragment: RulesetFragment) -> RulesetFragments {
    let mut fragments = RulesetFragments::default();
    fragments.insert(key, Arc::new(fragment));
    fragments
}

fn web(tasks: &[u8]) -> RulesetFragments {
    web_at(tasks.iter().map(|last| SocketAddrV4::new([10, 0, 0, *last].into(), 0)).collect())
}

fn web_at(backends: BTreeSet<SocketAddrV4>) -> RulesetFragments {
    let id = ServiceId::from_bytes([1; 16]);
    let fragment = service(&LoadBalancedService {
        vni: 4097,
        id,
        vip: Some([10, 0, 0, 77].into()),
        balance: BalanceAlgorithm::RoundRobin,
        targets: [(Protocol::Tcp, 80)].into(),
        port_mappings: std::collections::BTreeMap::new(),
        backends,
        dual: None,
    });
    only(RulesetFragmentKey::Service(NetworkId::from_bytes([2; 16]), id), fragment)
}

#[test]
fn only_changes_are_loaded() {
    let id = ServiceId::from_bytes([1; 16]);
    let text = transaction(&web(&[11]), &web(&[11, 12]));
    let wanted = format!(
        "add chain inet swarm port_4097_{id}_tcp_80\n\
         flush chain inet swarm port_4097_{id}_tcp_80\n\
         add rule inet swarm port_4097_{id}_tcp_80 meta l4proto tcp \
         counter name opened_4097_{id} dnat ip to numgen inc mod 2 map \
         {{ 0 : 10.0.0.11 . 80, 1 : 10.0.0.12 . 80 }}\n\
         add chain inet swarm service_4097_{id}\n\
         flush chain inet swarm service_4097_{id}\n\
         add rule inet swarm service_4097_{id} \
         counter name opened_4097_{id} dnat ip to numgen inc mod 2 map \
         {{ 0 : 10.0.0.11, 1 : 10.0.0.12 }}\n"
    );
    assert_eq!(text, wanted);
    assert_eq!(transaction(&web(&[11]), &web(&[11])), "");
}

#[test]
fn external_endpoints_are_reached_on_their_own_port() {
    let ends: [SocketAddrV4; 2] =
        ["192.0.2.5:5432", "192.0.2.6:6432"].map(|it| it.parse().unwrap());
    let text = transaction(&RulesetFragments::default(), &web_at(ends.into()));
    let choice = "dnat ip to numgen inc mod 2 map { 0 : 192.0.2.5 . 5432, 1 : 192.0.2.6 . 6432 }";
    for protocol in ["tcp", "udp"] {
        let id = ServiceId::from_bytes([1; 16]);
        let counter = format!("counter name opened_4097_{id}");
        let rule = format!("service_4097_{id} meta l4proto {protocol} {counter} {choice}\n");
        assert!(text.contains(&rule), "{text}");
    }
}

#[test]
fn task_changes_use_netlink_instead_of_nft() {
    let fragment = |last: u8| {
        let addr = [10, 0, 0, last].into();
        let task = crate::desired::RemovedTask { addr, is_at_most_once: false };
        only(RulesetFragmentKey::RemovedTask(addr), removed_task(task, "fd00:1::7".parse().ok()))
    };
    let is_batch =
        |old: &RulesetFragments, new: &RulesetFragments| steps(old, new).batch().is_some();
    assert!(is_batch(&web(&[11]), &web(&[11, 12])) && is_batch(&web(&[11]), &web(&[])));
    assert!(
        is_batch(&fragment(11), &fragment(12))
            && is_batch(&RulesetFragments::default(), &fragment(11))
    );
    assert!(!is_batch(&RulesetFragments::default(), &web(&[11])), "a service comes");
    let many: BTreeSet<_> = (1..5_000u32).map(|it| SocketAddrV4::new(it.into(), 0)).collect();
    assert!(!is_batch(&web(&[11]), &web_at(many)), "more than fits an attribute");
}

#[test]
fn references_are_removed_before_their_chain() {
    let text = transaction(&web(&[11]), &RulesetFragments::default());
    let at = |part: &str| text.find(part).unwrap_or_else(|| panic!("{part} is not in\n{text}"));
    assert!(at("delete element inet swarm services { 10.0.0.77 }") < at("delete chain"));
    assert!(at("delete chain") < at("delete counter"));
    let text = transaction(&RulesetFragments::default(), &web(&[11]));
    let at = |part: &str| text.find(part).unwrap_or_else(|| panic!("{part} is not in\n{text}"));
    assert!(at("add counter") < at("add chain"), "{text}");
    // No task is serving: the virtual IP stays, and refuses connections.
    let idle = transaction(&web(&[11]), &web(&[]));
    assert!(idle.contains("flush chain") && !idle.contains("element"), "{idle}");
}

#[test]
fn virtual_ip_port_is_mapped_as_the_label_specifies() {
    let id = ServiceId::from_bytes([1; 16]);
    let fragment = service(&LoadBalancedService {
        vni: 4097,
        id,
        vip: Some([10, 0, 0, 77].into()),
        balance: BalanceAlgorithm::RoundRobin,
        targets: BTreeSet::new(),
        port_mappings: [((Protocol::Tcp, 80), 8080)].into(),
        backends: [SocketAddrV4::new([10, 0, 0, 11].into(), 0)].into(),
        dual: None,
    });
    let text = transaction(
        &RulesetFragments::default(),
        &only(RulesetFragmentKey::Service(NetworkId::from_bytes([2; 16]), id), fragment),
    );
    let leads = format!("10.0.0.77 . tcp . 80 : goto port_4097_{id}_tcp_8080");
    assert!(text.contains(&leads) && text.contains("0 : 10.0.0.11 . 8080"), "{text}");
}

#[test]
fn ipv6_is_balanced_across_the_same_tasks() {
    let id = ServiceId::from_bytes([1; 16]);
    let (ipv4, ipv6) = ("10.0.0.0/24".parse().unwrap(), "fd00:1::/64".parse().unwrap());
    let web = |ends: &[&str]| {
        let fragment = service(&LoadBalancedService {
            vni: 4097,
            id,
            vip: Some([10, 0, 0, 77].into()),
            balance: BalanceAlgorithm::SourceAddress,
            targets: BTreeSet::new(),
            port_mappings: [((Protocol::Tcp, 80), 8080)].into(),
            backends: ends.iter().map(|end| end.parse().unwrap()).collect(),
            dual: Some(DualStackSubnets { ipv4, ipv6 }),
        });
        only(RulesetFragmentKey::Service(NetworkId::from_bytes([2; 16]), id), fragment)
    };
    let text = transaction(&RulesetFragments::default(), &web(&["10.0.0.11:0"]));
    for part in [
        &format!("services6 {{ fd00:1::4d : goto ipv6_service_4097_{id} }}"),
        &format!("leads6 {{ fd00:1::4d . tcp . 80 : goto ipv6_port_4097_{id}_tcp_8080 }}"),
        "dnat ip6 to jhash ip6 saddr mod 256 seed 0x7377 map { 0 : fd00:1::b . 8080, 1 : fd00:1::b",
    ] {
        assert!(text.contains(part), "{part} is not in\n{text}");
    }
    // The change needs no `nft`, and omits backends without an IPv6 address.
    let (one, other) = (web(&["10.0.0.11:0"]), web(&["10.0.0.12:0", "192.0.2.7:80"]));
    assert!(steps(&one, &other).batch().is_some());
    let text = transaction(&one, &other);
    let of_ipv6 = text.lines().filter(|line| line.contains("dnat ip6")).collect::<String>();
    assert!(of_ipv6.contains("fd00:1::c") && !of_ipv6.contains("192.0.2.7"), "{text}");
}

#[test]
fn ipv6_clients_are_redirected_to_local_proxies() {
    let key = (NetworkId::from_bytes([2; 16]), ServiceId::from_bytes([1; 16]));
    let web = PortDestination::Service(key, "port_web".to_owned());
    let on = |addr: &str, port| (addr.parse::<IpAddr>().ok(), Protocol::Tcp, port);
    let ports = [
        (on("", 8080), web.clone()),
        (on("", 8081), web.clone()),
        (on("10.0.0.1", 8082), web),
        (on("::1", 8080), PortDestination::Host),
        (on("", 80), PortDestination::ReverseProxy(5000)),
    ];
    let proxied = [((Protocol::Tcp, 8080), 41000), ((Protocol::Tcp, 8082), 41001)].into();
    let mut fragment = RulesetFragment::default();
    let open = PublishedPorts { ports: ports.into(), proxied, ..PublishedPorts::default() };
    ipv6::open(&mut fragment, &open, |_, port| port == (Protocol::Tcp, 8081));
    let text = transaction(&RulesetFragments::default(), &only(RulesetFragmentKey::Node, fragment));
    for line in [
        "add rule inet swarm visitors_tcp_41000 meta l4proto tcp redirect to :41000",
        "add element inet swarm ports6 { tcp . 80 : goto visitors_tcp_5000, tcp . 8080 : goto visitors_tcp_41000 }",
        "add element inet swarm ports6_at { ::1 . tcp . 8080 : accept }",
        "add element inet swarm direct6 { tcp . 8081 : goto ipv6_port_web }",
    ] {
        assert!(text.lines().any(|it| it == line), "{line} is not in\n{text}");
    }
    // A port on an IPv4 address, or without a proxy, gets no IPv6 rule.
    let others = text.replace("direct6 { tcp . 8081", "");
    assert!(["8081", "8082", "41001"].iter().all(|port| !others.contains(port)), "{text}");
}
