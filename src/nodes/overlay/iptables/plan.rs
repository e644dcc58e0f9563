//! Plans the commands that give the table `filter` the overlay's rules, in the right places. This module does no I/O.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use super::table::{COMMENT, DropScope, ENGINE_CHAIN, FilterTable, Rule, USER_CHAIN};
use crate::desired::DesiredNetworkState;
use crate::plan::{WIREGUARD_INTERFACE, bridge_name};
use crate::rules::{IPV6_CLIENT_MARK, OWN_HOST_MARK};

const OVERLAY_CHAIN: &str = "SWARM-OVERLAY";
const FORWARD_CHAIN: &str = "SWARM-FORWARD";
const INPUT_CHAIN: &str = "SWARM-INPUT";
const OWN_CHAINS: [&str; 3] = [OVERLAY_CHAIN, FORWARD_CHAIN, INPUT_CHAIN];

/// The traffic of one address family that the table must accept.
#[derive(Debug, Default)]
pub(super) struct FirewallExceptions {
    pub(super) bridges: Vec<String>,
    /// Whether tasks may reach the programs of their host, as far as the administrator's rules allow.
    pub(super) is_open_to_tasks: bool,
    /// Whether VXLAN packets arrive a second time, on the WireGuard interface.
    pub(super) has_tunnel: bool,
    /// The matches for clients of the proxies. `INPUT` sees the ports to which they were redirected, which the host's own rules
    /// cannot list.
    pub(super) proxy_clients: Vec<String>,
    /// Whether the engine has had chains in the table, even if they are gone.
    pub(super) engine_had_chains: bool,
}

impl FirewallExceptions {
    pub(super) fn ipv4(desired: &DesiredNetworkState) -> Self {
        let ports = desired.published.reverse_proxy.iter().flat_map(|it| [it.http, it.https]);
        let clients = |port| format!("-p tcp -m tcp --dport {port} -m conntrack --ctstate DNAT");
        Self {
            bridges: desired.segments.keys().map(|vni| bridge_name(*vni)).collect(),
            is_open_to_tasks: desired.segments.values().any(|it| it.reaches_host),
            has_tunnel: desired.tunnel.is_some(),
            proxy_clients: ports.map(clients).collect(),
            engine_had_chains: false,
        }
    }

    pub(super) fn ipv6(desired: &DesiredNetworkState) -> Self {
        let dual = desired.segments.values().filter(|segment| segment.dual.is_some());
        let has_clients = desired.published.redirects_ipv6();
        let clients = has_clients.then(|| format!("-m connmark --mark {IPV6_CLIENT_MARK}"));
        Self {
            bridges: dual.map(|it| bridge_name(it.vni)).collect(),
            is_open_to_tasks: false,
            has_tunnel: desired.tunnel.as_ref().is_some_and(|it| it.outer.is_ipv6()),
            proxy_clients: clients.into_iter().collect(),
            engine_had_chains: false,
        }
    }

    /// Returns the rules that accept this traffic, each with its chain. A chain that drops nothing needs none.
    fn rules(&self, table: &FilterTable) -> BTreeSet<(&'static str, Rule)> {
        let mut rules = BTreeSet::new();
        let mut accept = |chain, matches: &str| {
            rules.insert((chain, own_rule(matches, "ACCEPT")));
        };
        let engine_has_chains = self.engine_had_chains || table.has_chain(ENGINE_CHAIN);
        for bridge in self.bridges.iter().filter(|_| table.is_filtered("FORWARD")) {
            accept(OVERLAY_CHAIN, &format!("-i {bridge} -o {bridge}"));
            // A task in several networks replies through its first one, whichever the client came through (`rules::base`).
            let marked_reply = "-m connmark ! --mark 0x0 -m conntrack --ctdir REPLY";
            accept(OVERLAY_CHAIN, &format!("-o {bridge} {marked_reply}"));
            accept(FORWARD_CHAIN, &format!("-i {bridge} -m conntrack --ctstate DNAT"));
            accept(FORWARD_CHAIN, &format!("-o {bridge} -m conntrack --ctstate DNAT"));
            if engine_has_chains && !table.has_engine_rules_for(bridge) {
                // These replace the engine's rules for outgoing connections, which somebody has flushed.
                let replies = "-m conntrack --ctstate RELATED,ESTABLISHED";
                accept(FORWARD_CHAIN, &format!("-i {bridge} ! -o {bridge}"));
                accept(FORWARD_CHAIN, &format!("-o {bridge} {replies}"));
            }
        }
        if table.is_filtered("INPUT") {
            let unmarked =
                self.is_open_to_tasks.then(|| format!(" -m mark ! --mark {OWN_HOST_MARK}"));
            for bridge in &self.bridges {
                accept("INPUT", &format!("-i {bridge}{}", unmarked.as_deref().unwrap_or_default()));
            }
            if self.has_tunnel {
                accept("INPUT", &format!("-i {WIREGUARD_INTERFACE}"));
            }
            self.proxy_clients.iter().for_each(|clients| accept(INPUT_CHAIN, clients));
        }
        rules
    }
}

fn own_rule(matches: &str, target: &str) -> Rule {
    Rule::parse(&format!("{matches} -m comment --comment {COMMENT} -j {target}"))
}

/// Returns the commands of one transaction; none if the table is as it should be.
pub(super) fn commands(table: &FilterTable, exceptions: &FirewallExceptions) -> Vec<String> {
    let mut missing = exceptions.rules(table);
    let used: BTreeSet<_> = missing.iter().map(|(chain, _)| *chain).collect();
    let is_new = |chain: &&str| used.contains(chain) && !table.has_chain(chain);
    let mut commands: Vec<_> =
        OWN_CHAINS.into_iter().filter(is_new).map(|chain| format!("-N {chain}")).collect();
    let (mut input, mut forward) = (table.rules("INPUT").to_vec(), table.rules("FORWARD").to_vec());
    for (chain, rule) in table.own_rules() {
        let is_needed_jump = used.contains(rule.target());
        // The second of two equal rules is removed, too.
        if !is_needed_jump && missing.take(&(chain, rule.clone())).is_none() {
            commands.push(format!("-D {chain} {}", rule.text()));
            match chain {
                "INPUT" => remove_first(&mut input, rule),
                "FORWARD" => remove_first(&mut forward, rule),
                _ => {}
            }
        }
    }
    if used.contains(FORWARD_CHAIN) {
        commands.extend(place_forward_jumps(table, &forward));
    }
    if used.contains(INPUT_CHAIN) {
        commands.extend(place_input_jump(table, &input));
    }
    commands.extend(missing.iter().map(|(chain, rule)| format!("-I {chain} {}", rule.text())));
    let is_unused = |chain: &&str| !used.contains(chain) && table.has_chain(chain);
    for chain in OWN_CHAINS.into_iter().filter(is_unused) {
        commands.extend([format!("-F {chain}"), format!("-X {chain}")]);
    }
    commands
}

fn remove_first(rules: &mut Vec<Rule>, rule: &Rule) {
    if let Some(index) = rules.iter().position(|it| it == rule) {
        rules.remove(index);
    }
}

/// The jumps that the overlay keeps in order within a built-in chain, and the chain's other rules.
struct JumpLayout<'a, const N: usize> {
    chain: &'static str,
    jumps: [Rule; N],
    others: Vec<&'a Rule>,
    /// For each occurrence of a jump: its index in `jumps`, and the number of other rules before it.
    found: Vec<(usize, usize)>,
}

impl<'a, const N: usize> JumpLayout<'a, N> {
    fn read(chain: &'static str, rules: &'a [Rule], jumps: [Rule; N]) -> Self {
        let (mut others, mut found) = (Vec::new(), Vec::new());
        for rule in rules {
            match jumps.iter().position(|jump| jump == rule) {
                Some(jump) => found.push((jump, others.len())),
                None => others.push(rule),
            }
        }
        Self { chain, jumps, others, found }
    }

    /// The places from `first` on that are after the rules about particular packets, and before a default or the engine's rules.
    fn after_particular_rules(&self, table: &FilterTable, first: usize) -> RangeInclusive<usize> {
        let mut range = first..=first;
        for (index, rule) in self.others.iter().enumerate().skip(first) {
            range = match table.drop_scope(rule) {
                _ if rule.jumps_to_engine() => break,
                DropScope::Default => break,
                DropScope::Particular => index + 1..=index + 1,
                DropScope::Nothing => *range.start()..=index + 1,
            };
        }
        range
    }

    /// Returns the commands that put each jump at the start of its range, unless all are within theirs. All are inserted anew, so
    /// that they are in order even if another program has changed the chain meanwhile.
    fn commands(&self, ranges: &[(usize, RangeInclusive<usize>)]) -> Vec<String> {
        let is_in_place = self.found.len() == ranges.len()
            && self
                .found
                .iter()
                .zip(ranges)
                .all(|(is, (jump, at))| is.0 == *jump && at.contains(&is.1));
        if is_in_place {
            return Vec::new();
        }
        let chain = self.chain;
        let deleted =
            self.found.iter().map(|(jump, _)| format!("-D {chain} {}", self.jumps[*jump].text()));
        let inserted = ranges.iter().zip(1..).map(|((jump, at), number)| {
            format!("-I {chain} {} {}", at.start() + number, self.jumps[*jump].text())
        });
        deleted.chain(inserted).collect()
    }
}

fn place_input_jump(table: &FilterTable, rules: &[Rule]) -> Vec<String> {
    let layout = JumpLayout::read("INPUT", rules, [own_rule("", INPUT_CHAIN)]);
    layout.commands(&[(0, layout.after_particular_rules(table, 0))])
}

/// Engine 20.10 moves its jumps to the top for each new network, and when it restarts, those to its own rules above
/// `DOCKER-USER`.
fn place_forward_jumps(table: &FilterTable, rules: &[Rule]) -> Vec<String> {
    const OVERLAY: usize = 0;
    const USER: usize = 1;
    const PUBLISHED: usize = 2;
    let user = Rule::parse(&format!("-j {USER_CHAIN}"));
    let jumps = [own_rule("", OVERLAY_CHAIN), user, own_rule("", FORWARD_CHAIN)];
    let layout = JumpLayout::read("FORWARD", rules, jumps);
    if !table.has_chain(USER_CHAIN) {
        let published = layout.after_particular_rules(table, 0);
        return layout.commands(&[(OVERLAY, 0..=*published.end()), (PUBLISHED, published)]);
    }
    let engine = layout.others.iter().position(|rule| rule.jumps_to_engine());
    let user = layout.found.iter().find(|(jump, _)| *jump == USER).map_or(0, |(_, at)| *at);
    let user = user.min(engine.unwrap_or(user));
    let published = layout.after_particular_rules(table, user);
    layout.commands(&[(OVERLAY, user..=user), (USER, user..=user), (PUBLISHED, published)])
}

/// Whether the administrator has rules that may close published ports to some or all clients.
pub(super) fn restricts_clients(table: &FilterTable) -> bool {
    let mut earlier = table.rules("FORWARD").iter().take_while(|it| it.target() != FORWARD_CHAIN);
    earlier.any(|rule| match table.drop_scope(rule) {
        DropScope::Nothing => false,
        DropScope::Particular => !rule.jumps_to_engine(),
        DropScope::Default => rule.target() == USER_CHAIN,
    })
}
