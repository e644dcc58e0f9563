//! The IPv6 counterparts of the rules in `base`, for dual-stack networks. Over IPv6, tasks can reach each other, their
//! services and the outside, and can ping their gateway; they reach hosts only over IPv4. External clients of published
//! ports are forwarded as with IPv4; clients on the host itself go through the port proxy. This module does no I/O.

use std::fmt::Write as _;
use std::net::{Ipv4Addr, Ipv6Addr};

use super::super::desired::{DesiredNetworkState, DesiredOverlayNetwork};
use super::super::plan::{Mac, bridge_name};
use super::{ChainRules, RulesetFragment};
use crate::kernel::veth::VethPorts;

/// The static IPv6 sets and chains of the nftables table `inet swarm`, for dual-stack networks.
///
/// `output6` drops redirects, so that traffic between tasks keeps passing the host; for IPv4, a sysctl does that.
/// `input6` accepts calls to a virtual IP that were redirected to the reverse proxy. It rejects other connections at
/// once, so that clients fall back to IPv4.
pub(super) const FIXED: &str = "	set mygw6 { type ifname . ipv6_addr; }
	set astray6 { type ifname . ipv6_addr; }
	set self6 { type ipv6_addr . ipv6_addr; }
	set here6 { type ipv6_addr; }
	set virtual6 { type ipv6_addr; }
	set gone6 { type ipv6_addr; }
	set fenced6 { type ipv6_addr; }
	set hosts6 { type ipv6_addr; }
	set subnets6 { type ipv6_addr; flags interval; }
	map services6 { type ipv6_addr : verdict; }
	map leads6 { type ipv6_addr . inet_proto . inet_service : verdict; }
	map direct6 { type inet_proto . inet_service : verdict; }
	chain entered6 {
		ip6 daddr . meta l4proto . th dport vmap @ports6_at
		meta l4proto . th dport vmap @direct6
	}
	chain led6 {
		ip6 daddr . meta l4proto . th dport vmap @leads6
		ip6 daddr vmap @services6
	}
	chain output6 {
		oifname @bridges icmpv6 type nd-redirect drop
		ip6 daddr @virtual6 jump nobody
		ip6 daddr @gone6 jump nobody
	}
	chain forward6 {
		ip6 daddr @gone6 jump nobody
		jump judge6
		ct state established,related accept
		ip6 saddr @fenced6 iifname @bridges drop
		iifname @bridges ct state invalid drop
		oifname @bridges ct state invalid drop
		iifname @bridges oifname @bridges iifname . oifname != @samenet drop
		iifname != @bridges oifname @bridges ct status & dnat == 0 drop
		ip6 daddr @virtual6 jump nobody
		iifname @internal oifname != @bridges reject with icmpx type no-route
		iifname @bridges oifname != @bridges jump leave6
	}
	chain input6 {
		icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept
		iifname . ip6 daddr @mygw6 icmpv6 type echo-request accept
		ct status dnat ct original ip6 daddr @virtual6 accept
		reject with icmpx type admin-prohibited
	}
";

/// The sets of the table `bridge swarm`: the interfaces of containers in dual-stack networks, the addresses that they may
/// send from, and those that they may advertise.
pub(super) const BRIDGE_SETS: &str = "	set subnets6 { type ipv6_addr; flags interval; }
	set ends6 { type ifname; }
	set own6 { type ifname . ipv6_addr; }
	map adverts { type ifname : verdict; }
";

/// The nftables bridge rules for IPv6 packets that containers send.
pub(super) const ARRIVAL: &str = "		ether type ip6 iifname @ends6 iifname . ip6 saddr != @own6 drop
		icmpv6 type nd-neighbor-advert iifname vmap @adverts
";

/// The bridge rules that prevent IPv6 frames from being switched between interfaces. Containers have link-local
/// addresses, too.
pub(super) const GUARD: &str = "		iifname @ends6 ether type ip6 drop
		oifname @ends6 ether type ip6 drop
		ip6 saddr @subnets6 drop
		ip6 daddr @subnets6 drop
";

/// Adds the IPv6 addresses of a task to the node-wide nftables ruleset fragment.
pub(super) fn task(
    fragment: &mut RulesetFragment,
    desired: &DesiredNetworkState,
    task: &[(u32, Ipv4Addr)],
) {
    let addresses = counterparts(desired, task);
    for (vni, addr) in &addresses {
        fragment.member("inet swarm self6", format!("{addr} . {addr}"));
        fragment.member("inet swarm here6", addr.to_string());
        for (_, other) in addresses.iter().filter(|(other, _)| other != vni) {
            fragment.member("inet swarm astray6", format!("\"{}\" . {other}", bridge_name(*vni)));
        }
    }
}

fn counterparts(desired: &DesiredNetworkState, task: &[(u32, Ipv4Addr)]) -> Vec<(u32, Ipv6Addr)> {
    let of =
        |(vni, addr): &(u32, Ipv4Addr)| Some((*vni, desired.segments.get(vni)?.ipv6_of(*addr)?));
    task.iter().filter_map(of).collect()
}

/// Adds a network's IPv6 set elements to its nftables ruleset fragment, and returns the rules for packets from its
/// bridge.
pub(super) fn network(
    fragment: &mut RulesetFragment,
    segment: &DesiredOverlayNetwork,
    arrived: &str,
) -> String {
    let Some(net) = segment.dual else { return String::new() };
    let (bridge, subnet) = (bridge_name(segment.vni), net.ipv6.to_string());
    if let Some(gateway) = net.ipv6_of(segment.gateway) {
        fragment.member("inet swarm mygw6", format!("\"{bridge}\" . {gateway}"));
    }
    fragment.member("inet swarm subnets6", subnet.clone());
    fragment.member("bridge swarm subnets6", subnet.clone());
    format!(
        "ip6 saddr != {{ {subnet}, fe80::/10 }} meta mark != {arrived} iifname . ip6 saddr != @astray6 drop\n"
    )
}

/// Adds the IPv6 anti-spoofing rules for the interfaces of containers.
pub(super) fn anti_spoofing(
    fragment: &mut RulesetFragment,
    anti_spoofing: &VethPorts,
    desired: &DesiredNetworkState,
) {
    let is_dual = |vni| desired.segments.get(vni).is_some_and(|segment| segment.dual.is_some());
    for (name, _) in anti_spoofing.ports.iter().filter(|(_, vni)| is_dual(vni)) {
        fragment.member("bridge swarm ends6", format!("\"{name}\""));
        let Some(container) = anti_spoofing.tasks.get(name) else { continue };
        let Some(task) = desired.task_at(container.addr) else { continue };
        let own = counterparts(desired, task).into_iter().map(|(_, addr)| addr);
        let (chain, mut rules) = (format!("adverts_{name}"), String::new());
        for addr in own.chain([link_local(container.mac)]) {
            fragment.member("bridge swarm own6", format!("\"{name}\" . {addr}"));
            // The address that the advertisement is about, which older versions of nft have no name for.
            // Writing to a string cannot fail.
            let _infallible = writeln!(rules, "@th,64,128 {:#034x} return", u128::from(addr));
        }
        rules += "drop\n";
        fragment.entry("bridge swarm adverts", format!("\"{name}\""), format!("jump {chain}"));
        fragment.chains.insert(format!("bridge swarm {chain}"), ChainRules::Text(rules));
    }
}

/// The link-local address that an interface gives itself (RFC 4291, appendix A).
fn link_local([a, b, c, d, e, f]: Mac) -> Ipv6Addr {
    let pair = |high, low| u16::from_be_bytes([high, low]);
    Ipv6Addr::new(0xfe80, 0, 0, 0, pair(a ^ 2, b), pair(c, 0xff), pair(0xfe, d), pair(e, f))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_local_addresses_are_those_of_the_kernel() {
        let addr = link_local([0x02, 0x42, 0x0a, 0, 0, 3]);
        assert_eq!(addr.to_string(), "fe80::42:aff:fe00:3");
    }
}
