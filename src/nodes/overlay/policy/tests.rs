//! Tests of the nftables chains that network policy rules are compiled to.

use super::*;

const DB: &str = "db";

fn rules(text: &str) -> Vec<NetworkRule> {
    text.split(", ").map(|rule| rule.parse().unwrap()).collect()
}

/// A node with a task of `web` and one of `shop`; another host; a guarded address.
fn policy_context() -> NetworkPolicyInputs {
    let addr = |last| Ipv4Addr::new(10, 0, 0, last);
    NetworkPolicyInputs {
        callers: [(addr(5), "web".to_owned()), (addr(6), "shop".to_owned())].into(),
        own: Some([10, 99, 0, 1].into()),
        machines: [[10, 99, 0, 1].into(), [10, 99, 0, 2].into()].into(),
        machines6: BTreeSet::new(),
        guarded: ProtectedDestinations {
            addresses: vec!["198.51.100.7/32".parse().unwrap()],
            addresses6: vec!["2001:db8::7".parse::<Ipv6Addr>().unwrap().into()],
            ports: vec![(Protocol::Tcp, 2376)],
        },
    }
}

fn calls(text: &str) -> String {
    ingress_filter(text).text()
}

fn ingress_filter(text: &str) -> AddressFilter {
    let (ground, rules) = (policy_context(), rules(text));
    let to = ConnectionPeer::Service(DB);
    let mut filter =
        AddressFilter::new("ip saddr", ground.port_policy(&rules, ConnectionPeer::Service(""), to));
    for (addr, name) in &ground.callers {
        filter.add((*addr, *addr), ground.port_policy(&rules, ConnectionPeer::Service(name), to));
    }
    filter
}

#[test]
fn ingress_rules_compile_to_map_lookups() {
    assert_eq!(
        calls("allow web --to db:5432"),
        "ip saddr . meta l4proto . th dport vmap { 10.0.0.5 . tcp . 5432 : return }\n\
         ip saddr vmap { 10.0.0.5 : goto refuse }\n\
         goto refuse\n"
    );
    let (ipv4, ipv6) = ("10.0.0.0/24".parse().unwrap(), "fd00:1::/64".parse().unwrap());
    let filter = ingress_filter("allow web --to db:5432");
    assert_eq!(
        filter.text_by_ipv6(DualStackSubnets { ipv4, ipv6 }),
        "ip6 saddr . meta l4proto . th dport vmap { fd00:1::5 . tcp . 5432 : return }\n\
         ip6 saddr vmap { fd00:1::5 : goto refuse }\n\
         goto refuse\n"
    );
    assert_eq!(calls("deny web --to db"), "ip saddr vmap { 10.0.0.5 : goto refuse }\n");
    let by_port = calls("deny any --to db:22");
    assert_eq!(by_port, "meta l4proto . th dport vmap { tcp . 22 : goto refuse }\n");
    // However many rules there are, a packet passes three look-ups.
    let many: Vec<String> = (1..800).map(|port| format!("allow web --to db:{port}")).collect();
    assert_eq!(calls(&many.join(", ")).lines().count(), 3);
}

#[test]
fn egress_rules_compile_to_address_ranges() {
    let ground = policy_context();
    let none = ground.egress_filter(&[], "").text();
    assert_eq!(
        none,
        "ip daddr . meta l4proto . th dport vmap { 10.99.0.1 . tcp . 2376 : goto refuse, 10.99.0.2 . tcp . 2376 : goto refuse }\n\
         ip daddr vmap { 10.99.0.1-10.99.0.2 : return, 198.51.100.7 : goto refuse }\n"
    );
    let only = ground.egress_filter(&rules("allow web --to outside:443"), "web").text();
    assert!(only.contains("meta l4proto . th dport vmap { tcp . 443 : return }"), "{only}");
    assert!(
        only.ends_with("goto refuse\n") && only.contains("198.51.100.7 : goto refuse"),
        "{only}"
    );
    let excused = ground.egress_filter(&rules("allow web --to 198.51.100.7"), "web").text();
    assert!(!excused.contains("198.51.100.7"), "{excused}");
}

#[test]
fn ipv6_rule_about_hosts_also_applies_to_the_outside() {
    let ground = policy_context();
    let leaves = |text: &str| {
        let rules = if text.is_empty() { Vec::new() } else { rules(text) };
        ground.egress_filter_ipv6(&rules, "web").text()
    };
    let guard = "meta l4proto . th dport vmap { tcp . 2376 : goto refuse }\n";
    assert_eq!(leaves(""), guard);
    assert_eq!(leaves("deny web --to hosts"), "goto refuse\n");
    assert_eq!(leaves("deny web --to outside"), "goto refuse\n");
    assert_eq!(leaves("allow web --to 192.0.2.7"), "goto refuse\n", "and nothing else outside");
    let one = leaves("allow web --to outside:443");
    assert!(one.starts_with("meta l4proto . th dport vmap { tcp . 443 : return }"), "{one}");
}

#[test]
fn own_host_is_reachable_only_with_a_rule() {
    let text = policy_context().own_host_rules(&rules("allow web --to hosts:9100"), "web").unwrap();
    assert!(
        text.contains("tcp . 9100 : accept") && text.contains("tcp . 2376 : goto refuse"),
        "{text}"
    );
    assert!(text.ends_with("\ngoto refuse\n"), "{text}");
    let text = policy_context().own_host_rules(&rules("deny web --to outside"), "web").unwrap();
    assert!(text.ends_with("\nreturn\n"), "{text}");
}

#[test]
fn rejected_flows_are_parsed() {
    let key = [10, 0, 0, 5, 10, 0, 0, 7, 6, 0, 0, 0, 0x15, 0x38, 0, 0];
    let call = refused(&key).unwrap();
    assert_eq!((call.from, call.to), (IpAddr::from([10, 0, 0, 5]), IpAddr::from([10, 0, 0, 7])));
    assert_eq!(call.port, Some((Protocol::Tcp, 5432)));
    assert_eq!(refused(&key[..9]), None);
    let (ipv4, ipv6) = ("10.0.0.0/24".parse().unwrap(), "fd00:1::/64".parse().unwrap());
    let at = |last: u16| Ipv6Addr::new(0xfd00, 1, 0, 0, 0, 0, 0, last).octets();
    let key = [&at(5)[..], &at(7), &key[8..]].concat();
    assert_eq!(refused_by_ipv6(&key, &[DualStackSubnets { ipv4, ipv6 }]), Some(call));
    let stranger = refused_by_ipv6(&key, &[]).unwrap();
    assert_eq!(stranger.to, IpAddr::from(at(7)));
}
