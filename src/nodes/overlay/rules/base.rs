//! The nftables rules that every node has: isolation between networks, and the forwarding of clients to published ports.
//! This module does no I/O.
//!
//! ```text
//!   client ─▶ node M: published port ─ dnat ─▶ tunnel ─▶ node N ─▶ task: sees the client's own address
//!   client ◀─ node M ◀─ tunnel ◀─ node N: marks replies with M's gateway ◀─┘
//! ```
//!
//! Node N stores M's gateway as the connection's mark. Replies with this mark take the return route into the network
//! (`plan`), and get M's hardware address on their way out (the chain `departure`). Virtual IPs are translated on the
//! client's node.
//!
//! Replies to the tasks of other nodes take the same path over IPv4. So a node whose assignments are outdated still replies to
//! a task that it has never heard of.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use swarm_domain::network::nat::TUNNEL_ADDRESS_RANGES;
use swarm_domain::volume::lease::LEASE_PORT;

use super::super::desired::{DesiredNetworkState, DesiredOverlayNetwork, RemovedTask, ServiceKey};
use super::super::plan::{WIREGUARD_INTERFACE, bridge_name, hex, mac_of, vxlan_name};
use super::super::policy::FIXED as POLICY;
use super::super::probe::PROBE_MARK;
use super::dual_stack::{self, ARRIVAL, BRIDGE_SETS, GUARD};
use super::{ChainRules, RulesetFragment, ipv6};
use crate::checks::reachability::PROBE_ID;
use crate::desired::published::{PortDestination, proxied_of};
use crate::kernel::veth::VethPorts;

/// The firewall mark of packets that arrived through a VXLAN tunnel. The overlay also uses nodes' gateway IP addresses as
/// firewall marks; this value cannot collide with them, because no gateway has it as its address.
const FROM_TUNNEL_MARK: &str = "0x73770001";
/// The firewall mark of packets that had destination NAT applied. When `br_netfilter` is loaded, such packets are
/// switched by the bridge and not routed by the host, so the overlay's bridge rules accept packets with this mark.
const DNAT_MARK: &str = "0x73770002";
/// The firewall mark of a task's packets to a program of its host that no network policy rule names. The host's own firewall
/// decides about them.
pub(crate) const OWN_HOST_MARK: &str = "0x73770004";

/// Returns the part of the overlay's nftables tables that does not depend on networks, services or tasks.
pub(crate) fn fixed(dns_port: u16) -> String {
    format!(
        "table inet swarm {{\n{SETS}{POLICY}{}{}{}{}}}\ntable bridge swarm {{\n{}}}\n",
        ipv6::FIXED,
        dual_stack::FIXED,
        nat_chains(dns_port),
        filter_chains(dns_port),
        bridge()
    )
}

const SETS: &str = "\tcounter led { }
	counter passed { }
	set bridges { type ifname; }
	set internal { type ifname; }
	set reach_host { type ifname; }
	set samenet { type ifname . ifname; }
	set mygw { type ifname . ipv4_addr; }
	set opened { type inet_proto . inet_service; }
	set fronts { type inet_service; }
	set tunnels { type inet_service; }
	set sealed { type inet_service; }
	set nodes { type ipv4_addr; }
	set nodes6 { type ipv6_addr; }
	set hosts { type ipv4_addr; }
	set subnets { type ipv4_addr; flags interval; }
	set astray { type ifname . ipv4_addr; }
	set self { type ipv4_addr . ipv4_addr; }
	set here { type ipv4_addr; }
	set virtual { type ipv4_addr; }
	set gone { type ipv4_addr; }
	set fenced { type ipv4_addr; }
	set returned { type ipv4_addr; flags dynamic,timeout; timeout 10m; gc-interval 5m; size 8192; }
	set unready { type ipv4_addr; }
	set in_use { type ipv4_addr; flags dynamic,timeout; timeout 10s; gc-interval 30s; size 8192; }
	set in_use6 { type ipv6_addr; flags dynamic,timeout; timeout 10s; gc-interval 30s; size 8192; }
	set gateways { type mark; }
	map ways { type ether_addr : mark; }
	map networks { type ifname : verdict; }
	map services { type ipv4_addr : verdict; }
	map leads { type ipv4_addr . inet_proto . inet_service : verdict; }
	map ports { type inet_proto . inet_service : verdict; }
	map ports_at { type ipv4_addr . inet_proto . inet_service : verdict; }
";

/// The chains that translate and mark packets.
///
/// `snat_post` masquerades the client's address only if it would be ambiguous at the destination, or replies could not be
/// routed back: a task that reaches itself, the host's loopback, any address of a node (the task may be on that node), a
/// task of another network. All other clients keep their address.
///
/// The counter `passed` counts the connections that `led` counted before the filters of other programs (`filter_chains`).
/// It skips those from a tunnel, which pass twice if bridged packets pass iptables.
///
/// `@in_use` records the destinations of new connections, which this node then probes (`reachability`).
fn nat_chains(dns_port: u16) -> String {
    format!(
        "	chain origin {{
		type filter hook prerouting priority raw; policy accept;
		iifname vmap @networks
	}}
	chain way {{
		type filter hook prerouting priority mangle; policy accept;
		iifname != @bridges accept
		ct direction reply ct mark @gateways meta mark set ct mark accept
		meta mark {FROM_TUNNEL_MARK} ct state new meta nfproto ipv4 ct mark set ether saddr map @ways
		meta mark {FROM_TUNNEL_MARK} ct state new ip6 saddr != @subnets6 ct mark set ether saddr map @ways
		meta mark {FROM_TUNNEL_MARK} meta mark set 0
	}}
	chain dnat_pre {{
		type nat hook prerouting priority dstnat - 5; policy accept;
		iifname . ip daddr @mygw meta l4proto {{ tcp, udp }} th dport 53 redirect to :{dns_port}
		iifname @bridges ip daddr . meta l4proto . th dport vmap @leads
		iifname @bridges ip daddr vmap @services
		iifname @bridges meta nfproto ipv6 goto led6
		iifname @internal accept
		meta nfproto ipv6 fib daddr type local jump entered6
		fib daddr type local jump published
	}}
	chain dnat_out {{
		type nat hook output priority -105; policy accept;
		ip daddr . meta l4proto . th dport vmap @leads
		ip daddr vmap @services
		meta nfproto ipv6 jump led6
		fib daddr type local jump published
	}}
	chain published {{
		meta nfproto ipv6 goto published6
		ip daddr . meta l4proto . th dport vmap @ports_at
		meta l4proto . th dport vmap @ports
	}}
	chain probe {{
		type filter hook output priority raw; policy accept;
		meta mark {PROBE_MARK:#x} notrack
	}}
	chain led {{
		type filter hook prerouting priority dstnat + 5; policy accept;
		iifname @bridges ct status dnat meta mark set {DNAT_MARK}
	}}
	chain snat_post {{
		type nat hook postrouting priority srcnat - 5; policy accept;
		oifname != @bridges ip saddr @subnets masquerade
		oifname != @bridges ip6 saddr @subnets6 masquerade
		oifname != @bridges accept
		meta l4proto != icmp ip daddr @subnets ip daddr != @here update @in_use {{ ip daddr }}
		ip6 daddr @subnets6 ip6 daddr != @here6 update @in_use6 {{ ip6 daddr }}
		ct status & dnat == 0 accept
		iifname != @bridges ct mark 0 ip saddr != @subnets fib saddr type != local counter name passed
		ip saddr . ip daddr @self masquerade
		ip6 saddr . ip6 daddr @self6 masquerade
		ip saddr 127.0.0.0/8 masquerade
		ip saddr @hosts ip daddr != @here masquerade
		ip6 saddr @hosts6 ip6 daddr != @here6 masquerade
		iifname @bridges iifname . oifname != @samenet masquerade
	}}
"
    )
}

/// The chains that filter packets. A client of a removed task gets a reset or an ICMP error, regardless of connection
/// tracking. So does its server, unless the address has opened a connection since (`@returned`): the task then still runs, or
/// the address belongs to a new one of which this node has not heard. A removed task that must never run twice (`@fenced`) may
/// have a successor, so it opens no connection.
///
/// `filt_fwd` counts the first packets of clients to published ports, before other programs filter
/// them. It also clamps the TCP MSS to the bridge's MTU: a container keeps the MTU that it started with, and path MTU discovery
/// fails for translated connections, because the ICMP error of a VXLAN interface keeps the conntrack entry of the large packet.
///
/// Probes of the tasks in `@unready` are dropped, so that their senders choose other tasks.
///
/// `@sealed` holds the VXLAN ports of encrypted networks. Their packets, and those of nodes behind NAT, may only use the
/// WireGuard tunnel, and the tunnel carries nothing else.
///
/// `filt_in`: a container may reach its own host through a translated destination, because this host may be an external
/// endpoint of a service. The reverse proxy is reachable only through ports 80 and 443. From the bridges in `@reach_host`, all
/// addresses of the host are open, as far as the network policy allows.
///
/// `filt_out` drops the ICMP errors of the DNS port while the DNS server restarts: a resolver gives
/// up at once on such an error, and otherwise asks again (`timeout` in its `resolv.conf`).
/// `@th,240,16` is the destination port of the packet that caused the error.
fn filter_chains(dns_port: u16) -> String {
    let [inside, inside6] =
        TUNNEL_ADDRESS_RANGES.map(|(first, length)| format!("{first}/{length}"));
    format!(
        "	chain filt_out {{
		type filter hook output priority filter - 10; policy accept;
		udp dport @sealed oifname != \"{WIREGUARD_INTERFACE}\" drop
		ip daddr {inside} oifname != {{ \"lo\", \"{WIREGUARD_INTERFACE}\" }} drop
		ip6 daddr {inside6} oifname != {{ \"lo\", \"{WIREGUARD_INTERFACE}\" }} drop
		meta nfproto ipv6 goto output6
		meta l4proto icmp ip daddr @unready @th,32,32 {PROBE_ID:#x} drop
		oifname @bridges icmp type destination-unreachable icmp code port-unreachable @th,240,16 {dns_port} drop
		ip daddr @virtual jump nobody
		ip daddr @gone jump nobody
	}}
	chain filt_fwd {{
		type filter hook forward priority filter - 10; policy accept;
		iifname \"{WIREGUARD_INTERFACE}\" drop
		tcp flags & syn == syn oifname @bridges tcp option maxseg size set rt mtu
		meta nfproto ipv6 goto forward6
		meta l4proto icmp ip daddr @unready @th,32,32 {PROBE_ID:#x} drop
		ip daddr @gone jump removed
		jump judge
		ct state established,related accept
		ip saddr @fenced iifname @bridges drop
		ip saddr @gone iifname @bridges ct state new update @returned {{ ip saddr }}
		iifname @bridges ct state invalid drop
		oifname @bridges ct state invalid drop
		iifname @bridges oifname @bridges iifname . oifname != @samenet ct status & dnat == 0 drop
		iifname != @bridges oifname @bridges ct status & dnat == 0 drop
		ip daddr @virtual jump nobody
		iifname @bridges oifname != @bridges jump leave
		iifname != @bridges oifname @bridges ip saddr != @subnets ct status & confirmed == 0 counter name led
	}}
	chain removed {{
		ct direction reply ip daddr @returned update @returned {{ ip daddr }} return
		goto nobody
	}}
	chain nobody {{
		meta l4proto tcp reject with tcp reset
		reject with icmpx type port-unreachable
	}}
	chain filt_in {{
		type filter hook input priority filter - 10; policy accept;
		udp dport @sealed iifname != \"{WIREGUARD_INTERFACE}\" drop
		iifname \"{WIREGUARD_INTERFACE}\" meta l4proto != udp drop
		iifname \"{WIREGUARD_INTERFACE}\" udp dport != @tunnels drop
		ip saddr {inside} iifname != {{ \"lo\", \"{WIREGUARD_INTERFACE}\" }} drop
		ip6 saddr {inside6} iifname != {{ \"lo\", \"{WIREGUARD_INTERFACE}\" }} drop
		udp dport @tunnels ip saddr != @nodes drop
		udp dport @tunnels ip6 saddr != @nodes6 drop
		iifname != @bridges iifname != \"lo\" ct status & dnat == 0 meta l4proto {{ tcp, udp }} th dport {dns_port} drop
		iifname != \"lo\" tcp dport @fronts ct status & dnat == 0 drop
		meta nfproto ipv6 iifname != \"lo\" meta l4proto . th dport @proxies ct status & dnat == 0 drop
		iifname != @bridges accept
		ct state established,related accept
		meta nfproto ipv6 goto input6
		iifname @bridges ip daddr @machines jump own_host
		ct status dnat accept
		meta l4proto . th dport @opened accept
		iifname . ip daddr @mygw ip protocol icmp accept
		iifname . ip daddr @mygw meta l4proto {{ tcp, udp }} th dport {dns_port} accept
		iifname . ip daddr @mygw tcp dport {LEASE_PORT} accept
		iifname != @reach_host drop
		jump own_host
		jump guard_own_host
		meta mark set {OWN_HOST_MARK} accept
	}}
"
    )
}

/// The rules of the bridges: a container may send only from its own addresses, no frame is switched past the host's IP
/// layer, and a reply to a client goes to the node through which the client came. That node is known by a frame's source
/// address, so a frame that was switched after destination NAT gets the gateway's in place of the container's.
fn bridge() -> String {
    format!(
        "	set tunnels {{ type ifname; }}
	set subnets {{ type ipv4_addr; flags interval; }}
	set ends {{ type ifname; }}
	set own {{ type ifname . ipv4_addr; }}
	map gateways {{ type mark : ether_addr; }}
	map own_gateways {{ type ifname : ether_addr; }}
{BRIDGE_SETS}	chain arrival {{
		type filter hook prerouting priority -300; policy accept;
		iifname @tunnels meta mark set {FROM_TUNNEL_MARK}
		iifname != @ends accept
		ether type ip iifname . ip saddr != @own drop
		ether type arp iifname . arp saddr ip != @own drop
{ARRIVAL}	}}
	chain guard {{
		type filter hook forward priority -300; policy accept;
		meta mark {DNAT_MARK} accept
		arp saddr ip @subnets drop
		ip saddr @subnets drop
		ip daddr @subnets drop
{GUARD}		iifname @tunnels drop
		oifname @tunnels drop
	}}
	chain departure {{
		type filter hook postrouting priority 0; policy accept;
		oifname != @tunnels accept
		meta mark {DNAT_MARK} ether saddr set oifname map @own_gateways
		ether daddr set meta mark map @gateways
		meta mark set 0
	}}
"
    )
}

/// Builds the ruleset fragment of the node itself: its peers, its tasks and its open ports.
pub(crate) fn node(desired: &DesiredNetworkState) -> RulesetFragment {
    let mut fragment = RulesetFragment::default();
    for segment in desired.segments.values() {
        fragment.member("inet swarm tunnels", segment.port.to_string());
        if segment.uses_wireguard {
            fragment.member("inet swarm sealed", segment.port.to_string());
        }
    }
    for member in &*desired.members {
        let set = if member.is_ipv4() { "inet swarm nodes" } else { "inet swarm nodes6" };
        fragment.member(set, member.to_string());
    }
    for host in &*desired.hosts {
        let set = if host.is_ipv4() { "inet swarm hosts" } else { "inet swarm hosts6" };
        fragment.member(set, host.to_string());
    }
    // Ports that the engine publishes for tasks. If the engine serves them with a proxy, other
    // tasks reach that proxy as a program of the host, which `filt_in` must allow.
    for (protocol, port) in &*desired.host_mode_ports {
        fragment.member("inet swarm opened", format!("{} . {port}", protocol.as_str()));
    }
    for task in &*desired.tasks {
        dual_stack::task(&mut fragment, desired, task);
        for (_, addr) in task {
            fragment.member("inet swarm self", format!("{addr} . {addr}"));
            fragment.member("inet swarm here", addr.to_string());
        }
        // A task in several networks sends all replies through the first one, so its other addresses are valid there,
        // too.
        for (vni, _) in task {
            let others = task.iter().filter(|(other, _)| other != vni);
            for (_, addr) in others {
                let key = format!("\"{}\" . {addr}", bridge_name(*vni));
                fragment.member("inet swarm astray", key);
            }
        }
    }
    for ((host, protocol, port), destination) in &desired.published.ports {
        let port = format!("{} . {port}", protocol.as_str());
        let verdict = match destination {
            PortDestination::Host => "accept".to_owned(),
            PortDestination::Service(_, chain) => format!("goto {chain}"),
            PortDestination::ReverseProxy(port) => {
                let chain = format!("front_{port}");
                let rule = format!("meta l4proto tcp redirect to :{port}");
                fragment.chains.insert(chain.clone(), ChainRules::Text(rule));
                fragment.member("inet swarm fronts", port.to_string());
                format!("goto {chain}")
            }
        };
        match host {
            Some(IpAddr::V4(host)) => {
                fragment.entry("inet swarm ports_at", format!("{host} . {port}"), verdict);
            }
            Some(IpAddr::V6(_)) => {}
            None => fragment.entry("inet swarm ports", port, verdict),
        }
    }
    let is_direct = |key: &ServiceKey, port| {
        let service = desired.services.get(key).filter(|it| it.dual.is_some());
        service.is_some_and(|it| proxied_of(&it.source).contains(&port))
    };
    ipv6::open(&mut fragment, &desired.published, is_direct);
    fragment
}

/// Builds the nftables ruleset fragment that rejects traffic to the IP address of a removed task.
pub(crate) fn removed_task(task: RemovedTask, ipv6: Option<Ipv6Addr>) -> RulesetFragment {
    let (mut fragment, addr) = (RulesetFragment::default(), task.addr);
    if task.is_at_most_once {
        fragment.member("inet swarm fenced", addr.to_string());
        ipv6.iter().for_each(|addr| fragment.member("inet swarm fenced6", addr.to_string()));
    }
    fragment.member("inet swarm gone", addr.to_string());
    ipv6.iter().for_each(|addr| fragment.member("inet swarm gone6", addr.to_string()));
    fragment
}

/// Builds the anti-spoofing fragment: each container may send only from the addresses of its task.
pub(crate) fn anti_spoofing(
    anti_spoofing: &VethPorts,
    desired: &DesiredNetworkState,
) -> RulesetFragment {
    let mut fragment = RulesetFragment::default();
    dual_stack::anti_spoofing(&mut fragment, anti_spoofing, desired);
    for (name, container) in &anti_spoofing.tasks {
        for (_, own) in desired.task_at(container.addr).into_iter().flatten() {
            fragment.member("bridge swarm ends", format!("\"{name}\""));
            fragment.member("bridge swarm own", format!("\"{name}\" . {own}"));
        }
    }
    fragment
}

/// Builds the ruleset fragment of a network. Packets from its bridge must have a source address in the network, so that
/// no task can pose as one of another network; clients that came through a tunnel are exempt. Packets to addresses of
/// other networks are dropped.
pub(crate) fn network(segment: &DesiredOverlayNetwork) -> RulesetFragment {
    let mut fragment = RulesetFragment::default();
    let (bridge, tunnel) = (bridge_name(segment.vni), vxlan_name(segment.vni));
    let (base, prefix) = segment.subnet;
    let subnet = format!("{base}/{prefix}");
    fragment.member("inet swarm bridges", format!("\"{bridge}\""));
    fragment.member("inet swarm samenet", format!("\"{bridge}\" . \"{bridge}\""));
    fragment.member("inet swarm mygw", format!("\"{bridge}\" . {}", segment.gateway));
    fragment.member("inet swarm subnets", subnet.clone());
    fragment.member("bridge swarm subnets", subnet.clone());
    fragment.member("bridge swarm tunnels", format!("\"{tunnel}\""));
    if segment.reaches_host {
        fragment.member("inet swarm reach_host", format!("\"{bridge}\""));
    }
    let chain = format!("net_{}", segment.vni);
    fragment.entry("inet swarm networks", format!("\"{bridge}\""), format!("jump {chain}"));
    for gateway in segment.gateways.values() {
        let (mac, mark) = (hex(mac_of((*gateway).into())), mark(*gateway));
        fragment.member("inet swarm gateways", mark.clone());
        fragment.entry("inet swarm ways", mac.clone(), mark.clone());
        fragment.entry("bridge swarm gateways", mark, mac);
    }
    let own = hex(mac_of(segment.gateway.into()));
    fragment.entry("bridge swarm own_gateways", format!("\"{tunnel}\""), own);
    let rules = if segment.is_internal {
        fragment.member("inet swarm internal", format!("\"{bridge}\""));
        format!("ip saddr != {subnet} drop\nip daddr != {subnet} drop\n")
    } else {
        format!(
            "ip saddr != {subnet} meta mark != {FROM_TUNNEL_MARK} iifname . ip saddr != @astray drop\n\
             ip daddr != {subnet} ip daddr @subnets drop\n\
             ip daddr 127.0.0.0/8 drop\n"
        )
    };
    let rules = rules + &dual_stack::network(&mut fragment, segment, FROM_TUNNEL_MARK);
    fragment.chains.insert(chain, ChainRules::Text(rules));
    fragment
}

/// Formats a node's gateway address as the firewall mark of the connections that entered the cluster at that node.
fn mark(gateway: Ipv4Addr) -> String {
    format!("{:#010x}", u32::from(gateway))
}
