//! Tests with listings in the formats of ufw and firewalld.

use swarm_domain::node::Role;

use crate::facts::{FactLines, HostFacts, LoginPrivilege};
use crate::plan::NodeGoal;

const GOAL: NodeGoal =
    NodeGoal { role: Role::Manager, listen_port: 2377, data_path_port: 4789, is_behind_nat: false };
/// A host whose default route is public, and whose node advertises the private address.
const HOST: &str = "address=eth0 198.51.100.7/24\naddress=eth1 10.0.0.7/24\nroute_source=198.51.100.7\n\
    ssh_client=203.0.113.9\nssh_address=198.51.100.7\nssh_port=22\n";

fn facts(key: &str, listing: &[&str], more: &str) -> HostFacts {
    let listing: Vec<_> = listing.iter().map(|line| format!("{key}={line}")).collect();
    let lines = format!("{HOST}{}\n{more}", listing.join("\n"));
    let mut facts = HostFacts::parse(FactLines(&lines), LoginPrivilege::Root, 0, 0);
    facts.network.node_address = Some([10, 0, 0, 7].into());
    facts
}

fn ufw(rules: &[&str]) -> HostFacts {
    facts("ufw", rules, "ufw=Default: deny (incoming), allow (outgoing), deny (routed)")
}

fn firewalld(zones: &[&str]) -> HostFacts {
    let more = "firewalld_default_zone=public\nfirewalld_service=ssh 22/tcp\n\
                firewalld_service=docker-swarm 2377/tcp 7946/tcp 7946/udp 4789/udp";
    let trusted =
        ["trusted (active)", "  target: ACCEPT", "  interfaces: swarm-wg", "  sources: ", ""];
    facts("firewalld", &[zones, &trusted].concat(), more)
}

fn commands(facts: &HostFacts, goal: NodeGoal) -> Vec<String> {
    let missing = facts.firewall.as_ref().and_then(|it| it.missing(&facts.network, goal));
    missing.into_iter().flat_map(|it| it.commands).map(|it| it.join(" ")).collect()
}

#[test]
fn ufw_gets_commands_only_for_what_no_rule_opens() {
    let some = [
        "22/tcp (OpenSSH)           ALLOW IN    Anywhere",
        "22,2377                    ALLOW IN    10.0.0.0/24                # nodes on eth1",
        "10.0.0.7 4789:4790/udp     ALLOW IN    Anywhere",
        "4793/tcp                   ALLOW IN    Anywhere",
    ];
    assert_eq!(commands(&ufw(&some), GOAL), ["ufw allow 4793/udp"]);
    let udp = ["Anywhere                   ALLOW IN    10.0.0.0/24/udp"];
    assert_eq!(commands(&ufw(&udp), GOAL), ["ufw allow 2377/tcp"]);
    for all in ["Anywhere on eth1  ALLOW IN  Anywhere", "Anywhere  ALLOW IN  10.0.0.0/24"] {
        assert!(commands(&ufw(&[all]), GOAL).is_empty(), "{all}");
    }
    for listing in ["Status: inactive", "Default: allow (incoming), allow (outgoing)"] {
        assert!(commands(&facts("ufw", &[listing], ""), GOAL).is_empty(), "{listing}");
    }
}

#[test]
fn ufw_rules_for_other_interfaces_addresses_and_families_open_nothing() {
    let others = [
        "Anywhere on tailscale0     ALLOW IN    Anywhere",
        "Anywhere (v6) on tailscale0 ALLOW IN    Anywhere (v6)",
        "2377/tcp (v6)              ALLOW IN    Anywhere (v6)",
        "4789/udp                   ALLOW IN    2001:db8::/32",
        "198.51.100.7 4790/udp      ALLOW IN    Anywhere",
        "4793/udp                   ALLOW FWD   Anywhere",
    ];
    assert_eq!(commands(&ufw(&others), GOAL).len(), 4);
}

#[test]
fn login_limit_applies_unless_an_earlier_rule_admits_this_machine() {
    let remedy = |rules: &[&str]| {
        let facts = ufw(rules);
        facts.firewall.unwrap().login_limit_remedy(&facts.network)
    };
    let (limit, exempt) = ("22/tcp  LIMIT IN  Anywhere", "22/tcp  ALLOW IN  203.0.113.9");
    assert_eq!(
        remedy(&[limit, exempt]).unwrap(),
        "ufw prepend allow from 203.0.113.9 to any port 22 proto tcp"
    );
    assert!(remedy(&["22/tcp  ALLOW IN  10.0.0.0/8", limit]).is_some());
    assert_eq!(remedy(&[exempt, limit]), None);
    assert_eq!(remedy(&["2222/tcp  LIMIT IN  Anywhere"]), None);
}

#[test]
fn firewalld_is_opened_in_the_zone_of_the_advertised_address() {
    let public = ["public (default, active)", "  interfaces: eth0", "  ports: 2377/tcp", ""];
    let internal = ["internal (active)", "  interfaces: eth1", "  ports: 4789-4793/udp"];
    assert_eq!(
        commands(&firewalld(&[&public[..], &internal].concat()), GOAL),
        [
            "firewall-cmd --permanent --zone=internal --add-port=2377/tcp",
            "firewall-cmd --zone=internal --add-port=2377/tcp"
        ]
    );
    let unassigned = commands(&firewalld(&public), GOAL);
    assert!(unassigned[0].contains("--zone=public --add-port=4789/udp"), "{unassigned:?}");
    let untrusted = facts("firewalld", &public, "firewalld_default_zone=public");
    assert_eq!(
        commands(&untrusted, NodeGoal { is_behind_nat: true, ..GOAL })[1],
        "firewall-cmd --zone=trusted --add-interface=swarm-wg"
    );
}

#[test]
fn firewalld_keeps_ports_restricted_to_the_sources_that_it_admits() {
    let rich = [
        "public",
        "  services: ssh",
        "  rich rules: ",
        "\trule family=\"ipv4\" source address=\"10.0.0.0/24\" service name=\"docker-swarm\" accept",
        "\trule family=\"ipv4\" source ipset=\"nodes\" port port=\"4790\" protocol=\"udp\" accept",
        "\trule port port=\"4793\" protocol=\"udp\" log prefix=\"relay\"",
        "\trule protocol value=\"icmp\" accept",
    ];
    assert_eq!(
        commands(&firewalld(&rich), GOAL)[1],
        "firewall-cmd --zone=public --add-port=4793/udp"
    );
    let listed = ["nodes (active)", "  sources: 10.1.0.2 ipset:more", "  services: docker-swarm"];
    assert_eq!(
        commands(&firewalld(&listed), GOAL)[1],
        "firewall-cmd --zone=nodes --add-port=4790/udp --add-port=4793/udp --add-port=4792/udp"
    );
    let subnet = commands(&firewalld(&["work (active)", "  sources: 10.0.0.0/16"]), GOAL);
    assert!(subnet[1].starts_with("firewall-cmd --zone=work --add-port=2377/tcp"), "{subnet:?}");
    let one_host = commands(&firewalld(&["work (active)", "  sources: 10.0.0.99"]), GOAL);
    assert!(one_host[1].contains("--zone=public"), "{one_host:?}");
}
