//! The overlay's rules in iptables chains of other owners: they accept the networks' traffic where
//! Docker or another program drops forwarded packets.

use std::collections::BTreeSet;

use swarm_env::Env;

use super::Error;
use super::desired::DesiredNetworkState;
use super::plan::{WIREGUARD_INTERFACE, bridge_name};
use super::program::{first_line, run};
use super::published::ReverseProxyPorts;
use super::rules::IPV6_CLIENT_MARK;

/// The comment that marks the overlay's rules.
const COMMENT: &str = "swarm-overlay";
/// The suffix of each of the overlay's rules.
const ACCEPT_SUFFIX: &str = "-m comment --comment swarm-overlay -j ACCEPT";

/// Adds iptables rules that accept the traffic of each overlay bridge, and removes the rules for other bridges. If the
/// FORWARD chain is filtered, the rules accept packets within a bridge and packets with destination NAT. If the INPUT
/// chain is filtered, they accept DNS queries from containers, clients of the reverse proxy, and what WireGuard has
/// decrypted. Forbidden traffic is dropped earlier, by the overlay's own nftables table. Returns the number of changed
/// rules, which is 0 on a host without `iptables`.
pub(super) async fn open_forward(env: &Env, desired: &DesiredNetworkState) -> Result<usize, Error> {
    let Some(rules) = call(env, "iptables", &["-S"], "").await? else { return Ok(0) };
    let bridges = desired.segments.keys().map(|vni| bridge_name(*vni)).collect();
    let mut wanted = forward_rules(&rules, &bridges, desired.published.reverse_proxy);
    wanted.extend(desired.tunnel.as_ref().and_then(|_| tunnel_rule(&rules)));
    let changes = difference(&rules, wanted);
    restore(env, "iptables-restore", &changes).await
}

/// Adds `ip6tables` rules that accept the traffic of the bridges of dual-stack networks, as [`open_forward`] does for
/// IPv4. If the INPUT chain is filtered, the rules also accept IPv6 clients of published ports. Those clients are redirected
/// to ephemeral ports, which the host's own firewall rules cannot list. Returns the number of changed rules; 0 on a host
/// without `ip6tables`.
pub(super) async fn open_ipv6(env: &Env, desired: &DesiredNetworkState) -> Result<usize, Error> {
    let Some(rules) = call(env, "ip6tables", &["-S"], "").await? else { return Ok(0) };
    let dual = desired.segments.values().filter(|segment| segment.dual.is_some());
    let mut wanted = forward_rules(&rules, &dual.map(|it| bridge_name(it.vni)).collect(), None);
    let has_ports = desired.published.redirects_ipv6();
    let rule = format!("INPUT -m connmark --mark {IPV6_CLIENT_MARK} {ACCEPT_SUFFIX}");
    wanted.extend((has_ports && may_drop(&rules, "INPUT")).then(|| words(&rule)));
    wanted.extend(
        desired.tunnel.iter().filter(|it| it.outer.is_ipv6()).filter_map(|_| tunnel_rule(&rules)),
    );
    let changes = difference(&rules, wanted);
    restore(env, "ip6tables-restore", &changes).await
}

/// Returns the rule for the VXLAN packets that arrive a second time, on the WireGuard interface, if INPUT is filtered.
fn tunnel_rule(rules: &str) -> Option<Vec<String>> {
    may_drop(rules, "INPUT")
        .then(|| words(&format!("INPUT -i {WIREGUARD_INTERFACE} {ACCEPT_SUFFIX}")))
}

async fn restore(env: &Env, program: &str, changes: &[Vec<String>]) -> Result<usize, Error> {
    if !changes.is_empty() {
        let lines: String = changes.iter().map(|change| change.join(" ") + "\n").collect();
        let text = format!("*filter\n{lines}COMMIT\n");
        call(env, program, &["--noflush"], &text).await?;
    }
    Ok(changes.len())
}

/// Whether an iptables chain may drop packets: because its policy is DROP, as with `ufw`, or because it has any rule of
/// another program, since many rule files end with a drop rule.
fn may_drop(rules: &str, chain: &str) -> bool {
    let (policy, foreign) = (format!("-P {chain} DROP"), format!("-A {chain} "));
    rules
        .lines()
        .any(|line| line == policy || line.starts_with(&foreign) && !line.contains(COMMENT))
}

fn words(rule: &str) -> Vec<String> {
    rule.split(' ').map(str::to_owned).collect()
}

/// Returns the commands that turn the overlay's current rules into the desired ones.
fn difference(rules: &str, mut wanted: BTreeSet<Vec<String>>) -> Vec<Vec<String>> {
    let mut changes = Vec::new();
    for line in rules.lines().filter(|line| line.contains(COMMENT)) {
        let Some(rule) = line.strip_prefix("-A ") else { continue };
        let rule = words(&rule.replace('"', ""));
        // The second of two equal rules is removed, too.
        if !wanted.remove(&rule) {
            changes.push([vec!["-D".to_owned()], rule].concat());
        }
    }
    changes.extend(wanted.into_iter().map(|rule| [vec!["-I".to_owned()], rule].concat()));
    changes
}

fn forward_rules(
    rules: &str,
    bridges: &BTreeSet<String>,
    reverse_proxy: Option<ReverseProxyPorts>,
) -> BTreeSet<Vec<String>> {
    let has = |wanted: &str| rules.lines().any(|line| line == wanted);
    // Rules in DOCKER-USER survive restarts of the engine, which reorders the rules in FORWARD.
    // `iptables -F` keeps the chain but removes the jump to it.
    let has_user_chain = has("-A FORWARD -j DOCKER-USER");
    let chain = if has_user_chain { "DOCKER-USER" } else { "FORWARD" };
    let mut wanted: BTreeSet<Vec<String>> = BTreeSet::new();
    let mut accept = |what: String| {
        wanted.insert(words(&format!("{what} {ACCEPT_SUFFIX}")));
    };
    let [filters_forward, filters_input] = ["FORWARD", "INPUT"].map(|chain| may_drop(rules, chain));
    for bridge in bridges {
        if filters_forward {
            accept(format!("{chain} -i {bridge} -o {bridge}"));
            accept(format!("{chain} -i {bridge} -m conntrack --ctstate DNAT"));
            accept(format!("{chain} -o {bridge} -m conntrack --ctstate DNAT"));
            // A task in several networks replies through its first network, whichever network the client came through
            // (`rules::base`).
            accept(format!("{chain} -o {bridge} -m connmark ! --mark 0x0"));
        }
        if filters_input {
            accept(format!("INPUT -i {bridge}"));
        }
    }
    // `INPUT` sees the reverse proxy's own ports, not 80 and 443.
    let reverse_proxy = reverse_proxy.filter(|_| filters_input).map(|it| [it.http, it.https]);
    for port in reverse_proxy.into_iter().flatten() {
        accept(format!("INPUT -p tcp -m tcp --dport {port} -m conntrack --ctstate DNAT"));
    }
    wanted
}

async fn call(
    env: &Env,
    program: &str,
    arguments: &[&str],
    input: &str,
) -> Result<Option<String>, Error> {
    let arguments = [&["-w", "5"], arguments].concat();
    match run(env, program, &arguments, input).await {
        Ok(outcome) if outcome.success => Ok(Some(outcome.stdout)),
        Ok(outcome) => Err(Error::Iptables { reason: first_line(&outcome.stderr) }),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Error::Iptables { reason: error.to_string() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bridges(names: &[&str]) -> BTreeSet<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    fn lines(rules: &str, wanted: &[&str]) -> Vec<String> {
        let changes = difference(rules, forward_rules(rules, &bridges(wanted), None));
        changes.iter().map(|change| change.join(" ")).collect()
    }

    #[test]
    fn no_rules_are_added_to_unfiltered_chains() {
        let rules = "-P INPUT ACCEPT\n-P FORWARD ACCEPT\n-P OUTPUT ACCEPT\n";
        assert!(lines(rules, &["ov4097"]).is_empty());
    }

    #[test]
    fn a_closed_forward_chain_is_opened_for_each_bridge_once() {
        let closed = "-P FORWARD DROP\n-N DOCKER-USER\n-A FORWARD -j DOCKER-USER\n";
        let rule = "DOCKER-USER -i ov4097 -o ov4097 -m comment --comment swarm-overlay -j ACCEPT";
        let inserted = lines(closed, &["ov4097"]);
        assert!(inserted.len() == 4 && inserted.contains(&format!("-I {rule}")), "{inserted:?}");
        let add = |line: &String| line.replace("-I ", "-A ").replace("swarm-", "\"swarm-") + "\n";
        let rules: String = inserted.iter().map(add).collect();
        let opened = closed.to_owned() + &rules.replace("overlay ", "overlay\" ");
        assert!(lines(&opened, &["ov4097"]).is_empty());
        let twice = format!("{opened}-A {rule}\n");
        assert_eq!(lines(&twice, &["ov4097"]), [format!("-D {rule}")]);
        assert_eq!(lines(&opened, &[]).len(), 4);
    }

    #[test]
    fn dns_queries_are_accepted_when_input_is_filtered() {
        let rule = "INPUT -i ov9 -m comment --comment swarm-overlay -j ACCEPT";
        let closed = "-P INPUT DROP\n-P FORWARD ACCEPT\n";
        assert_eq!(lines(closed, &["ov9"]), [format!("-I {rule}")]);
        assert!(lines(&format!("{closed}-A {rule}\n"), &["ov9"]).is_empty());
    }

    #[test]
    fn first_route_opens_the_firewall_without_waiting_for_a_periodic_check() {
        let (before, mut next) = (DesiredNetworkState::default(), DesiredNetworkState::default());
        assert_eq!(crate::plan::plan_incremental(&before, &next), Some(Vec::new()));
        std::sync::Arc::get_mut(&mut next.published).unwrap().reverse_proxy =
            Some(ReverseProxyPorts { http: 40_080, https: 40_443 });
        assert_eq!(crate::plan::plan_incremental(&before, &next), None);
    }

    #[test]
    fn decrypted_packets_are_accepted_when_input_is_filtered() {
        let rule = tunnel_rule("-P INPUT DROP\n").unwrap().join(" ");
        assert_eq!(rule, "INPUT -i swarm-wg -m comment --comment swarm-overlay -j ACCEPT");
        assert_eq!(tunnel_rule("-P INPUT ACCEPT\n"), None);
    }

    #[test]
    fn chain_that_ends_in_a_reject_rule_counts_as_filtered() {
        let rules = "-P INPUT ACCEPT\n-P FORWARD ACCEPT\n-A INPUT -j REJECT --reject-with icmp-host-prohibited\n\
                     -A FORWARD -j REJECT\n";
        let changes = lines(rules, &["ov9"]);
        let has = |start: &str| changes.iter().any(|line| line.starts_with(start));
        assert!(has("-I FORWARD -i ov9 -o ov9 ") && has("-I INPUT -i ov9 "), "{changes:?}");
        let opened =
            changes.iter().map(|line| line.replace("-I ", "-A ") + "\n").collect::<String>();
        assert!(lines(&(opened + rules), &["ov9"]).is_empty());
    }

    #[test]
    fn without_the_engines_chain_the_rule_goes_to_forward() {
        for rules in ["-P FORWARD DROP\n", "-P FORWARD DROP\n-N DOCKER-USER\n"] {
            let changes = lines(rules, &["ov9"]);
            assert!(changes.iter().all(|line| line.starts_with("-I FORWARD ")), "{changes:?}");
        }
    }
}
