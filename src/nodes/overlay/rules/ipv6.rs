//! The rules for IPv6 clients of published ports: nftables redirects them to the reverse proxy or the port proxy, which
//! listen on this host. This module does no I/O.

use super::super::desired::ServiceKey;
use super::super::port_proxy::ProxiedPort;
use super::balance::by_ipv6;
use super::{ChainRules, RulesetFragment};
use crate::desired::published::{PortDestination, PublishedPorts};

/// The connection mark of IPv6 clients of published ports. `ip6tables` accepts them by this mark, because its `INPUT`
/// chain sees the redirected port rather than the published one.
pub(crate) const IPV6_CLIENT_MARK: &str = "0x73770003";

/// The static part of the nftables table `inet swarm` for IPv6 clients of published ports. The set `proxies` holds the
/// internal ports that those clients are redirected to, which must not be reached directly.
pub(super) const FIXED: &str = "	set proxies { type inet_proto . inet_service; }
	map ports6 { type inet_proto . inet_service : verdict; }
	map ports6_at { type ipv6_addr . inet_proto . inet_service : verdict; }
	chain published6 {
		ip6 daddr . meta l4proto . th dport vmap @ports6_at
		meta l4proto . th dport vmap @ports6
	}
";

/// Adds the IPv6 rules for a node's published ports to the node-wide part of the nftables ruleset. The predicate
/// `is_direct` selects the ports of dual-stack services. For those ports, external IPv6 clients are forwarded directly to
/// the tasks, without the userspace port proxy.
pub(super) fn open(
    fragment: &mut RulesetFragment,
    published: &PublishedPorts,
    is_direct: impl Fn(&ServiceKey, ProxiedPort) -> bool,
) {
    // A port that is bound to an IPv4 address has no IPv6 clients.
    let open = published.ports.iter().filter(|((host, ..), _)| host.is_none_or(|it| it.is_ipv6()));
    for ((host, protocol, port), destination) in open {
        if let PortDestination::Service(key, chain) = destination
            && is_direct(key, (*protocol, *port))
        {
            let (port, goto) = (format!("{} . {port}", protocol.as_str()), by_ipv6(chain));
            fragment.entry("inet swarm direct6", port, format!("goto {goto}"));
        }
        let to = match destination {
            PortDestination::Host => None,
            PortDestination::ReverseProxy(to) => Some(to),
            PortDestination::Service(..) => match published.proxied.get(&(*protocol, *port)) {
                Some(to) => Some(to),
                None => continue,
            },
        };
        let protocol = protocol.as_str();
        let verdict = to.map_or_else(
            || "accept".to_owned(),
            |to| {
                let chain = format!("visitors_{protocol}_{to}");
                let rules = format!(
                    "ct mark set {IPV6_CLIENT_MARK}\nmeta l4proto {protocol} redirect to :{to}\n"
                );
                fragment.chains.insert(chain.clone(), ChainRules::Text(rules));
                fragment.member("inet swarm proxies", format!("{protocol} . {to}"));
                format!("goto {chain}")
            },
        );
        let port = format!("{protocol} . {port}");
        match host {
            Some(host) => {
                fragment.entry("inet swarm ports6_at", format!("{host} . {port}"), verdict);
            }
            None => fragment.entry("inet swarm ports6", port, verdict),
        }
    }
}
