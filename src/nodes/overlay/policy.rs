//! Compiles the network policy into nftables sets and verdict maps, using the verdicts of [`decide`]. This module does no
//! I/O.
//!
//! ```text
//!   task ─▶ chain `judge`: the destination service's rules, or the caller's egress rules ─▶ other filters
//!   client ─▶ published port ─▶ chain `judge`: the destination service's rules for external clients ─┘
//! ```
//!
//! The policy is enforced on the caller's node, and for external clients on the node where they enter: all other nodes
//! may see a host's address instead of the caller's. While there are rules, every packet from a caller is checked, so
//! that connections end when they are no longer allowed. The host's own processes are not forwarded and therefore not
//! checked.

mod address_filter;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use swarm_domain::network::rule::{
    ConnectionPeer, NetworkRule, PolicyDecision, ProtectedDestinations, RulePeer, RulePort,
    RuleVerdict, decide,
};
use swarm_domain::network::{DualStackSubnets, Subnet, Subnet6};
use swarm_domain::node::assignment::OverlayPeer;
use swarm_domain::service::Protocol;
use swarm_domain::{AssignmentSet, NetworkId, ServiceId};

use super::desired::published::{PortDestination, host_port, ports};
use super::desired::service::OverlayService;
use super::desired::{DesiredNetworkState, ServiceChange, ServiceKey};
use super::rules::{RulesetFragment, RulesetFragmentKey, RulesetFragments};
use address_filter::{AddressFilter, PortFilterRules};

/// The nftables sets, maps and chains of the network policy that never change. The rules of the two enforcing chains,
/// named `judge` and `guard`, are not included; they are added separately.
///
/// `own_host` is a separate chain, because a base chain would accept packets that return from one of its verdicts. A TCP
/// reset is let through, so that the server sees the connection end. A caller of a virtual IP is rejected with ICMP: a
/// reset would come from the task's address, which the caller does not expect. The set `refused` records rejected flows
/// for an hour.
pub(super) const FIXED: &str = "	set machines { type ipv4_addr; }
	map called { type ipv4_addr : verdict; }
	map visited { type ipv4_addr : verdict; }
	map entered { type inet_proto . inet_service : verdict; }
	map leaving { type ipv4_addr : verdict; }
	map hosting { type ipv4_addr : verdict; }
	set refused { type ipv4_addr . ipv4_addr . inet_proto . inet_service; flags dynamic,timeout; timeout 1h; size 4096; }
	map called6 { type ipv6_addr : verdict; }
	map visited6 { type ipv6_addr : verdict; }
	set refused6 { type ipv6_addr . ipv6_addr . inet_proto . inet_service; flags dynamic,timeout; timeout 1h; size 4096; }
	map leaving6 { type ipv6_addr : verdict; }
	set machines6 { type ipv6_addr; }
	set guarded6 { type ipv6_addr; flags interval; }
	chain judge { }
	chain judge6 { }
	chain guard6 { }
	chain leave6 {
		ip6 daddr @machines6 goto refuse
		ip6 daddr @guarded6 goto refuse
		ip6 saddr vmap @leaving6
		goto guard6
	}
	chain guard { }
	chain guard_own_host { }
	chain leave {
		ip saddr vmap @leaving
		goto guard
	}
	chain own_host {
		ip saddr vmap @hosting
	}
	chain refuse {
		tcp flags & rst == rst return
		update @refused { ip saddr . ip daddr . meta l4proto . th dport counter }
		update @refused6 { ip6 saddr . ip6 daddr . meta l4proto . th dport counter }
		ct status & dnat != 0 tcp flags & (syn | ack) == syn reject with icmpx type port-unreachable
		meta l4proto tcp reject with tcp reset
		reject with icmpx type admin-prohibited
	}
";

/// The rules of the nftables chain `judge`, which enforces the network policy for IPv4. They are loaded only while at
/// least one service has policy rules.
const POLICY_CHAIN_RULES: &str = "ct direction reply return
ct state related return
iifname @bridges ip saddr @here ip daddr vmap @called
iifname != @bridges ip daddr vmap @visited
iifname @bridges ip saddr @here ip daddr @machines meta l4proto . th dport vmap @entered
iifname @bridges oifname != @bridges ip saddr vmap @leaving
";

/// The rules of the nftables chain `judge6`, which enforces the network policy for IPv6. They are loaded only while at
/// least one service has policy rules. They have no case for hosts, because policy rules cannot name IPv6 addresses and
/// tasks cannot reach hosts over IPv6.
const POLICY_CHAIN_RULES6: &str = "ct direction reply return
ct state related return
iifname @bridges ip6 saddr @here6 ip6 daddr vmap @called6
iifname != @bridges ip6 saddr != @hosts6 ip6 daddr vmap @visited6
iifname @bridges oifname != @bridges ip6 saddr vmap @leaving6
";

/// The inputs of the network policy, apart from the services: this node's tasks, the addresses of all nodes, and the
/// destinations that are blocked by default.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct NetworkPolicyInputs {
    /// The addresses of this node's tasks, with the names of their services.
    callers: BTreeMap<Ipv4Addr, String>,
    own: Option<Ipv4Addr>,
    /// The addresses of all nodes.
    machines: BTreeSet<Ipv4Addr>,
    machines6: BTreeSet<Ipv6Addr>,
    guarded: ProtectedDestinations,
}

impl NetworkPolicyInputs {
    pub(super) fn of(
        set: &AssignmentSet,
        own: &OverlayPeer,
        guarded: &ProtectedDestinations,
    ) -> Self {
        let guarded = if own.guards { guarded.clone() } else { ProtectedDestinations::default() };
        let mut context = Self { guarded, ..Self::default() };
        for task in set.tasks().filter(|task| !task.status.state.is_terminal()) {
            let Some(version) = set.spec(task.service, task.spec) else { continue };
            let addresses = task.addresses.iter().filter_map(|it| v4(it.addr));
            context.callers.extend(addresses.map(|addr| (addr, version.spec.name.clone())));
        }
        for peer in set.peers() {
            for addr in peer.others.iter().chain([&peer.addr]) {
                match addr {
                    IpAddr::V4(addr) => context.machines.insert(*addr),
                    IpAddr::V6(addr) => context.machines6.insert(*addr),
                };
            }
        }
        context.own = v4(own.underlay_addr());
        context
    }

    /// Classifies an address outside the cluster's networks as a node or as external.
    fn classify(&self, addr: Ipv4Addr) -> ConnectionPeer<'_> {
        if self.machines.contains(&addr) {
            ConnectionPeer::Host(addr)
        } else {
            ConnectionPeer::Outside(addr)
        }
    }

    fn port_policy(
        &self,
        rules: &[NetworkRule],
        from: ConnectionPeer<'_>,
        to: ConnectionPeer<'_>,
    ) -> PortFilterRules {
        let permits = |port| decide(rules, (from, to), port, &self.guarded).permits();
        let about = rules.iter().filter(|rule| rule.from.covers(from) && rule.to.covers(to));
        let guarded = self.guarded.ports.iter().filter(|_| matches!(to, ConnectionPeer::Host(_)));
        let ports = about.filter_map(|rule| rule.port).chain(guarded.copied());
        PortFilterRules::new(permits, ports)
    }

    /// Builds the filter for traffic from this node's tasks to a service.
    fn task_ingress_filter(&self, set: &OverlayService) -> AddressFilter {
        let (rules, to) = (&set.source.rules, ConnectionPeer::Service(&set.source.name));
        let rest = self.port_policy(rules, ConnectionPeer::Service(""), to);
        let mut filter = AddressFilter::new("ip saddr", rest);
        let mut known: BTreeMap<&str, PortFilterRules> = BTreeMap::new();
        for (addr, name) in &self.callers {
            let asks = || self.port_policy(rules, ConnectionPeer::Service(name), to);
            filter.add((*addr, *addr), known.entry(name).or_insert_with(asks).clone());
        }
        filter
    }

    /// Builds the filter for external clients of a service's published ports. `None` if no rule applies to them.
    fn external_ingress_filter(&self, set: &OverlayService) -> Option<AddressFilter> {
        let (rules, to) = (&set.source.rules, ConnectionPeer::Service(&set.source.name));
        let is_about =
            |it: &&NetworkRule| matches!(it.from, RulePeer::Outside | RulePeer::Subnet(_));
        rules.iter().find(is_about)?;
        let subnets = rules.iter().filter_map(|rule| subnet(&rule.from));
        let machines = self.machines.iter().map(|addr| single(*addr));
        Some(AddressFilter::over("ip saddr", subnets.chain(machines), |addr| {
            match self.classify(addr) {
                // Hosts always reach the tasks.
                ConnectionPeer::Host(_) => PortFilterRules::allow_all(),
                from => self.port_policy(rules, from, to),
            }
        }))
    }

    /// Builds the filter for traffic from a service's tasks to destinations outside the cluster's networks.
    fn egress_filter(&self, rules: &[NetworkRule], name: &str) -> AddressFilter {
        let subnets = rules.iter().filter_map(|rule| subnet(&rule.to));
        let guarded = self.guarded.addresses.iter().copied();
        let machines = self.machines.iter().map(|addr| single(*addr));
        AddressFilter::over("ip daddr", subnets.chain(guarded).chain(machines), |addr| {
            self.port_policy(rules, ConnectionPeer::Service(name), self.classify(addr))
        })
    }

    /// Builds a service's IPv6 egress filter for destinations other than the known addresses of nodes. An unknown IPv6
    /// address may still belong to a node, since those addresses change, so traffic passes only if the policy allows it
    /// both to hosts and to external destinations.
    fn egress_filter_ipv6(&self, rules: &[NetworkRule], name: &str) -> AddressFilter {
        let (from, unknown) = (ConnectionPeer::Service(name), Ipv4Addr::UNSPECIFIED);
        let ends = [ConnectionPeer::Host(unknown), ConnectionPeer::Outside(unknown)];
        let permits =
            |port| ends.iter().all(|to| decide(rules, (from, *to), port, &self.guarded).permits());
        let ports = rules.iter().filter_map(|rule| rule.port).chain(self.guarded.ports.clone());
        AddressFilter::new("ip6 daddr", PortFilterRules::new(permits, ports))
    }

    /// Builds the nftables rules for traffic from a service's tasks to the host that they run on. Where no policy rule
    /// decides, the calling chain does.
    fn own_host_rules(&self, rules: &[NetworkRule], name: &str) -> Option<String> {
        let ends = (ConnectionPeer::Service(name), ConnectionPeer::Host(self.own?));
        let verdict = |port| match decide(rules, ends, port, &self.guarded) {
            PolicyDecision::Rule(rule) if rule.verdict == RuleVerdict::Allow => "accept",
            PolicyDecision::Open | PolicyDecision::SameService => "return",
            _ => "goto refuse",
        };
        let ports: BTreeSet<_> = rules
            .iter()
            .filter_map(|it| it.port)
            .chain(self.guarded.ports.iter().copied())
            .collect();
        let ports = ports
            .into_iter()
            .map(|port| format!("{} : {}", address_filter::text(port), verdict(Some(port))));
        let ports: Vec<_> = ports.collect();
        let named = match ports.is_empty() {
            true => String::new(),
            false => format!("meta l4proto . th dport vmap {{ {} }}\n", ports.join(", ")),
        };
        Some(format!("{named}{}\n", verdict(None)))
    }

    /// Builds the part of the nftables ruleset that enforces the network policy rules of one service.
    fn fragment(
        &self,
        next: &DesiredNetworkState,
        key: ServiceKey,
        set: &OverlayService,
    ) -> RulesetFragment {
        let mut fragment = RulesetFragment::default();
        let (rules, name) = (&set.source.rules, &*set.source.name);
        let chain = |kind: &str| format!("{kind}_{}_{}", set.vni, key.1);
        let is_called = |rule: &NetworkRule| matches!(rule.to, RulePeer::Service(_));
        let mut add_chain =
            |map, kind: &str, text: String, keys: &mut dyn Iterator<Item = String>| {
                fragment.chain(chain(kind), text);
                keys.for_each(|key| fragment.entry(map, key, format!("goto {}", chain(kind))));
            };
        if rules.iter().any(is_called) {
            let from_tasks = self.task_ingress_filter(set);
            let tasks = || set.tasks.iter().map(ToString::to_string);
            add_chain("inet swarm called", "called", from_tasks.text(), &mut tasks());
            let net = set.dual;
            let tasks6 = || {
                let tasks = set.tasks.iter().filter_map(move |addr| net?.ipv6_of(*addr));
                tasks.map(|addr| addr.to_string())
            };
            if let Some(net) = net {
                add_chain(
                    "inet swarm called6",
                    "called6",
                    from_tasks.text_by_ipv6(net),
                    &mut tasks6(),
                );
            }
            if let Some(from_outside) = self.external_ingress_filter(set) {
                if net.is_some() {
                    let outside = ConnectionPeer::Outside(Ipv4Addr::UNSPECIFIED);
                    let to = ConnectionPeer::Service(&set.source.name);
                    let outside = self.port_policy(rules, outside, to);
                    let text = AddressFilter::new("ip6 saddr", outside).text();
                    add_chain("inet swarm visited6", "visited6", text, &mut tasks6());
                }
                add_chain("inet swarm visited", "visited", from_outside.text(), &mut tasks());
            }
            // The published ports through which other nodes forward to the service.
            for port in ports(&set.source) {
                let published_port = host_port(port);
                let destination = next.published.destination(&published_port);
                if published_port.0.is_none()
                    && matches!(destination, Some(PortDestination::Service(by, _)) if *by == key)
                {
                    let filter = from_tasks.for_port((port.protocol, port.target_port)).text();
                    let kind =
                        format!("entered_{}_{}", port.protocol.as_str(), port.published_port);
                    let at = address_filter::text((port.protocol, port.published_port));
                    add_chain("inet swarm entered", &kind, filter, &mut [at].into_iter());
                }
            }
        }
        // Egress rules are needed only for this node's tasks.
        let own = set.tasks.iter().filter(|addr| self.callers.contains_key(addr));
        let own: Vec<String> = own.map(ToString::to_string).collect();
        if !own.is_empty() && !rules.iter().all(is_called) {
            let text = self.egress_filter(rules, name).text();
            add_chain("inet swarm leaving", "leaving", text, &mut own.iter().cloned());
            if let Some(net) = set.dual {
                let own = set.tasks.iter().filter(|addr| self.callers.contains_key(addr));
                let mut own = own.filter_map(|addr| Some(net.ipv6_of(*addr)?.to_string()));
                let text = self.egress_filter_ipv6(rules, name).text();
                add_chain("inet swarm leaving6", "leaving6", text, &mut own);
            }
            if let Some(text) = self.own_host_rules(rules, name) {
                add_chain("inet swarm hosting", "hosting", text, &mut own.iter().cloned());
            }
        }
        fragment
    }

    /// Builds the default egress rules, which apply to all services that have no policy rules for traffic to hosts or
    /// external destinations.
    fn default_egress_fragment(&self) -> RulesetFragment {
        let mut fragment = RulesetFragment::default();
        fragment.chain("guard".to_owned(), self.egress_filter(&[], "").text());
        fragment
            .chain("guard_own_host".to_owned(), self.own_host_rules(&[], "").unwrap_or_default());
        fragment.chain("guard6".to_owned(), self.egress_filter_ipv6(&[], "").text());
        for addr in &self.machines6 {
            fragment.member("inet swarm machines6", addr.to_string());
        }
        // nftables rejects a subnet that is contained in another one of the same set.
        let guarded = &self.guarded.addresses6;
        let is_part = |it: &Subnet6| {
            guarded.iter().any(|other| other.prefix < it.prefix && other.contains(it.base))
        };
        for subnet in guarded.iter().filter(|it| !is_part(it)) {
            fragment.member("inet swarm guarded6", subnet.to_string());
        }
        self.machines
            .iter()
            .for_each(|addr| fragment.member("inet swarm machines", addr.to_string()));
        fragment
    }
}

pub(super) fn update_fragments(
    fragments: &mut RulesetFragments,
    before: &DesiredNetworkState,
    next: &DesiredNetworkState,
    changed: &[ServiceChange<'_>],
) {
    let is_same = before.policy_context == next.policy_context
        && Arc::ptr_eq(&before.published, &next.published);
    let has_rules = |it: &OverlayService| !it.source.rules.is_empty();
    let mut keys: BTreeSet<ServiceKey> = changed.iter().map(|change| change.key).collect();
    if !is_same {
        keys.extend(next.services.iter().filter(|(_, it)| has_rules(it)).map(|(key, _)| *key));
    }
    let mut put = |key: RulesetFragmentKey, fragment: Option<RulesetFragment>| match fragment {
        Some(fragment) if fragments.get(&key).is_some_and(|known| **known == fragment) => {}
        Some(fragment) => drop(fragments.insert(key, Arc::new(fragment))),
        None => drop(fragments.remove(&key)),
    };
    for key in keys {
        let set = next.services.get(&key).filter(|it| has_rules(it));
        put(
            RulesetFragmentKey::Policy(key.0, key.1),
            set.map(|set| next.policy_context.fragment(next, key, set)),
        );
    }
    let (old, new) = (&before.policy_context, &next.policy_context);
    let is_alike = is_same
        || (old.own, &old.machines, &old.machines6, &old.guarded)
            == (new.own, &new.machines, &new.machines6, &new.guarded);
    if !is_alike || fragments.get(&RulesetFragmentKey::DefaultEgress).is_none() {
        fragments
            .insert(RulesetFragmentKey::DefaultEgress, Arc::new(new.default_egress_fragment()));
    }
    let first = RulesetFragmentKey::Policy(NetworkId::MIN, ServiceId::MIN);
    let last = RulesetFragmentKey::Policy(NetworkId::MAX, ServiceId::MAX);
    let has_policy = fragments.range(first..=last).next().is_some();
    let mut policy_chains = RulesetFragment::default();
    for (chain, rules) in [("judge", POLICY_CHAIN_RULES), ("judge6", POLICY_CHAIN_RULES6)] {
        policy_chains.chain(chain.to_owned(), if has_policy { rules } else { "" }.to_owned());
    }
    if fragments.get(&RulesetFragmentKey::PolicyChains).is_none_or(|known| **known != policy_chains)
    {
        fragments.insert(RulesetFragmentKey::PolicyChains, Arc::new(policy_chains));
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RejectedFlow {
    /// The source address; for a task, its IPv4 address.
    pub from: IpAddr,
    /// The destination address; for a task, its IPv4 address.
    pub to: IpAddr,
    /// The destination port; `None` for protocols without ports.
    pub port: Option<RulePort>,
}

/// Parses an element of the nftables set `refused`, which records the IPv4 flows that the network policy rejected.
pub(super) fn refused(key: &[u8]) -> Option<RejectedFlow> {
    let addr = |at: usize| key.get(at..)?.first_chunk::<4>().copied().map(IpAddr::from);
    refused_at(addr(0)?, addr(4)?, key.get(8..)?)
}

/// Parses an element of the nftables set `refused6`, which records the IPv6 flows that the network policy rejected.
pub(super) fn refused_by_ipv6(key: &[u8], nets: &[DualStackSubnets]) -> Option<RejectedFlow> {
    let addr = |at: usize| {
        let addr = Ipv6Addr::from(*key.get(at..)?.first_chunk::<16>()?);
        let task = nets.iter().find_map(|net| net.ipv4_of(addr));
        Some(task.map_or(IpAddr::V6(addr), IpAddr::V4))
    };
    refused_at(addr(0)?, addr(16)?, key.get(32..)?)
}

/// Builds a rejected flow from its addresses and the rest of its nftables set key, which holds the protocol and the port.
fn refused_at(from: IpAddr, to: IpAddr, key: &[u8]) -> Option<RejectedFlow> {
    let protocol = match key.first()? {
        6 => Some(Protocol::Tcp),
        17 => Some(Protocol::Udp),
        132 => Some(Protocol::Sctp),
        _ => None,
    };
    let port = u16::from_be_bytes(*key.get(4..)?.first_chunk::<2>()?);
    Some(RejectedFlow { from, to, port: protocol.map(|it| (it, port)) })
}

const fn v4(addr: IpAddr) -> Option<Ipv4Addr> {
    match addr {
        IpAddr::V4(addr) => Some(addr),
        IpAddr::V6(_) => None,
    }
}

const fn single(base: Ipv4Addr) -> Subnet {
    Subnet { base, prefix: 32 }
}

const fn subnet(party: &RulePeer) -> Option<Subnet> {
    match party {
        RulePeer::Subnet(subnet) => Some(*subnet),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
