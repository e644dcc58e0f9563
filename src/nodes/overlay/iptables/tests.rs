//! The order of the overlay's rules among those of engines, firewalls and administrators.

use super::plan::{FirewallExceptions, commands, restricts_clients};
use super::table::FilterTable;

const ENGINE: &str = "-P INPUT ACCEPT\n-P FORWARD DROP\n-N DOCKER\n-N DOCKER-USER\n-N DOCKER-ISOLATION-STAGE-1\n\
    -A FORWARD -j DOCKER-USER\n-A FORWARD -j DOCKER-ISOLATION-STAGE-1\n-A FORWARD -i ov9 ! -o ov9 -j ACCEPT\n";

fn exceptions() -> FirewallExceptions {
    let proxy_clients = vec!["-p tcp -m tcp --dport 40080".to_owned()];
    FirewallExceptions {
        bridges: vec!["ov9".to_owned()],
        proxy_clients,
        ..FirewallExceptions::default()
    }
}

/// Changes a listing as `iptables` changes the table.
fn run(listing: &str, command: &str) -> String {
    let mut lines: Vec<String> = listing.lines().map(|it| it.replace('"', "")).collect();
    let (verb, rest) = command.split_once(' ').unwrap();
    let (chain, rule) = rest.split_once(' ').unwrap_or((rest, ""));
    let prefix = format!("-A {chain} ");
    match verb {
        "-N" | "-A" => lines.push(command.to_owned()),
        "-F" => lines.retain(|it| !it.starts_with(&prefix)),
        "-X" => lines.retain(|it| *it != format!("-N {chain}")),
        "-D" => {
            drop(lines.remove(lines.iter().position(|it| *it == prefix.clone() + rule).unwrap()))
        }
        _ => {
            let numbered =
                rule.split_once(' ').and_then(|(at, rule)| Some((at.parse().ok()?, rule)));
            let (number, rule): (usize, _) = numbered.unwrap_or((1, rule));
            let places = (0..lines.len()).filter(|at| lines[*at].starts_with(&prefix));
            let at = places.chain([lines.len()]).nth(number - 1).unwrap();
            lines.insert(at, prefix + rule);
        }
    }
    lines.join("\n") + "\n"
}

/// Returns the listing after a reconciliation, which a second one must leave as it is.
fn reconciled(listing: &str, exceptions: &FirewallExceptions) -> String {
    let planned = commands(&FilterTable::parse(listing), exceptions);
    let after = planned.iter().fold(listing.to_owned(), |listing, it| run(&listing, it));
    assert_eq!(commands(&FilterTable::parse(&after), exceptions), [""; 0], "{after}");
    after
}

fn targets(listing: &str, chain: &str) -> String {
    let table = FilterTable::parse(listing);
    table.rules(chain).iter().map(|it| it.target()).collect::<Vec<_>>().join(" ")
}

#[test]
fn unfiltered_chains_get_no_rules_and_leaving_removes_all() {
    let open = "-P INPUT ACCEPT\n-P FORWARD ACCEPT\n";
    assert_eq!(reconciled(open, &exceptions()), open);
    let closed = ENGINE.replace("INPUT ACCEPT", "INPUT DROP");
    let opened = reconciled(&closed, &FirewallExceptions { has_tunnel: true, ..exceptions() });
    assert_eq!(targets(&opened, "INPUT"), "ACCEPT ACCEPT SWARM-INPUT");
    assert!(opened.contains("-A INPUT -i swarm-wg ") && opened.contains("-A INPUT -i ov9 "));
    assert_eq!(reconciled(&opened, &FirewallExceptions::default()), closed);
}

#[test]
fn published_ports_are_accepted_after_the_users_chain_whatever_the_engine_moves() {
    let wanted = "SWARM-OVERLAY DOCKER-USER SWARM-FORWARD DOCKER-ISOLATION-STAGE-1 ACCEPT";
    let first = reconciled(ENGINE, &exceptions());
    assert_eq!(targets(&first, "FORWARD"), wanted);
    let to_top = |listing: String, chain: &&str| {
        run(&run(&listing, &format!("-D FORWARD -j {chain}")), &format!("-I FORWARD -j {chain}"))
    };
    for moved in [&["DOCKER-ISOLATION-STAGE-1"][..], &["DOCKER-ISOLATION-STAGE-1", "DOCKER-USER"]] {
        let after = reconciled(&moved.iter().fold(first.clone(), to_top), &exceptions());
        assert_eq!(targets(&after, "FORWARD"), wanted, "{moved:?}");
        assert_eq!(targets(&after, "DOCKER-USER"), "");
    }
    let on_top = run(&first, "-I FORWARD -s 192.0.2.7/32 -j DROP");
    assert_eq!(reconciled(&on_top, &exceptions()), on_top);
}

#[test]
fn rules_of_earlier_releases_leave_the_users_chain() {
    let old = "-A DOCKER-USER -o ov9 -m conntrack --ctstate DNAT -m comment --comment \"swarm-overlay\" -j ACCEPT\n\
               -A DOCKER-USER -p tcp -m conntrack --ctorigdstport 5432 -j DROP\n";
    let after = reconciled(&format!("{ENGINE}{old}"), &exceptions());
    assert_eq!(targets(&after, "DOCKER-USER"), "DROP");
    assert!(restricts_clients(&FilterTable::parse(&after)));
    assert!(!restricts_clients(&FilterTable::parse(&reconciled(ENGINE, &exceptions()))));
}

#[test]
fn flushed_rules_of_the_engine_are_replaced_for_the_overlays_bridges_only_if_it_had_any() {
    let outgoing = "-A SWARM-FORWARD -i ov9 ! -o ov9 ";
    let flushed = reconciled(&run(ENGINE, "-F FORWARD"), &exceptions());
    assert_eq!(targets(&flushed, "FORWARD"), "SWARM-OVERLAY DOCKER-USER SWARM-FORWARD");
    assert!(flushed.contains(outgoing));
    let had_chains = FirewallExceptions { engine_had_chains: true, ..exceptions() };
    assert!(reconciled("-P FORWARD DROP\n", &had_chains).contains(outgoing));
    assert!(!reconciled("-P FORWARD DROP\n", &exceptions()).contains(outgoing));
    assert!(!reconciled(ENGINE, &had_chains).contains(outgoing));
}

#[test]
fn clients_are_accepted_after_particular_rules_and_before_the_default() {
    let input = |rules: &str| {
        let listing = format!("-P INPUT ACCEPT\n-P FORWARD ACCEPT\n{rules}\n");
        targets(
            &reconciled(&listing, &FirewallExceptions { bridges: Vec::new(), ..exceptions() }),
            "INPUT",
        )
    };
    for particular in [
        "-s 192.0.2.7/32",
        "-m set --match-set blocked src",
        "! -s 10.0.0.0/8 -p tcp -m conntrack --ctorigdstport 443",
        "-m conntrack --ctstate INVALID",
    ] {
        let rules = format!("-A INPUT {particular} -j DROP\n-A INPUT -j REJECT");
        assert_eq!(input(&rules), "DROP SWARM-INPUT REJECT", "{particular}");
    }
    for default in [
        "-i eth0 -m state --state NEW",
        "! -s 10.0.0.0/8",
        "-p tcp -m tcp --dport 1024:65535",
        "-m comment --comment \"all but \\\"ssh\\\" -s\"",
    ] {
        let listing = format!("-A INPUT {default} -j DROP");
        let planned = commands(&FilterTable::parse(&listing), &exceptions());
        assert!(planned.iter().any(|it| it.starts_with("-I INPUT 1 ")), "{default}: {planned:?}");
    }
    let ufw = "-A INPUT -j before\n-A INPUT -j logging\n-A INPUT -j reject\n-A reject -j REJECT\n-A logging -j LOG\n\
               -A before -j not-local\n-A before -s 192.0.2.7/32 -j DROP\n\
               -A not-local -m addrtype --dst-type LOCAL -j RETURN\n-A not-local -j DROP";
    assert_eq!(input(ufw), "before SWARM-INPUT logging reject");
}

#[test]
fn rule_that_is_appended_later_still_comes_first() {
    let first = reconciled("-P INPUT DROP\n-P FORWARD DROP\n", &exceptions());
    let later = ["INPUT", "FORWARD"]
        .iter()
        .fold(first, |it, chain| run(&it, &format!("-A {chain} -s 192.0.2.7/32 -j DROP")));
    let after = reconciled(&later, &exceptions());
    assert_eq!(targets(&after, "INPUT"), "ACCEPT DROP SWARM-INPUT");
    assert_eq!(targets(&after, "FORWARD"), "SWARM-OVERLAY DROP SWARM-FORWARD");
}

#[test]
fn first_route_opens_the_firewall_without_waiting_for_a_periodic_check() {
    let before = crate::desired::DesiredNetworkState::default();
    let mut next = crate::desired::DesiredNetworkState::default();
    assert_eq!(crate::plan::plan_incremental(&before, &next), Some(Vec::new()));
    std::sync::Arc::get_mut(&mut next.published).unwrap().reverse_proxy =
        Some(crate::ReverseProxyPorts { http: 40_080, https: 40_443 });
    assert_eq!(crate::plan::plan_incremental(&before, &next), None);
}
