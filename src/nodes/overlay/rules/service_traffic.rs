//! The nftables rules that redirect calls between services to the reverse proxy. Their two base chains exist only while a
//! service on one of the node's networks has opted in. This module does no I/O.
//!
//! The first chain precedes the translation of virtual IPs, which still handles every connection that it leaves alone. The
//! second rejects the packets of redirected connections whose callers the network policy no longer admits. The proxy cannot
//! do that by itself, because a process that drains after a restart of the daemon receives no more updates.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use swarm_domain::network::traffic::proxied_ports::ProxiedVipPort;
use swarm_domain::route::ProxyListener;

use super::{ChainRules, RulesetFragment};
use crate::desired::published::ReverseProxyPorts;

/// The proxied virtual IPs of one address family that have the same port, and their admitted callers.
#[derive(Debug, Default)]
struct PortAdmissions {
    vips: BTreeSet<String>,
    /// Each element is a caller's address and a virtual IP, as an nftables concatenation.
    pairs: BTreeSet<String>,
}

/// Builds the fragment for the proxied ports of a node; `None` if there are none.
pub(crate) fn service_traffic(
    ports: &[ProxiedVipPort<'_>],
    proxy: ReverseProxyPorts,
) -> Option<RulesetFragment> {
    if ports.is_empty() {
        return None;
    }
    let ReverseProxyPorts { http, https } = proxy;
    let mut redirects = vec!["iifname != @bridges accept".to_owned()];
    let mut checks = vec![
        format!("iifname != \"lo\" tcp dport {{ {http}, {https} }} ct status & dnat == 0 drop"),
        "iifname != @bridges accept".to_owned(),
        "ct direction reply accept".to_owned(),
        "tcp flags & rst == rst accept".to_owned(),
    ];
    // The entry for all other ports sorts first, and must be matched last.
    for ((port, family), admissions) in admissions_by_port(ports).into_iter().rev() {
        let [vips, pairs] = [admissions.vips, admissions.pairs].map(anonymous_set);
        let on_port = |field: &str| match port {
            Some(port) => format!("meta l4proto tcp {field} {port}"),
            None => "meta l4proto tcp".to_owned(),
        };
        let (called, originally_called) = (on_port("tcp dport"), on_port("ct original proto-dst"));
        if let Some(pairs) = pairs {
            let admitted = format!("{called} {family} saddr . {family} daddr {pairs}");
            redirects.extend(redirections(port, proxy).map(|it| format!("{admitted} {it}")));
            checks.push(format!(
                "{originally_called} {family} saddr . ct original {family} daddr {pairs} accept"
            ));
        }
        if let Some(vips) = vips {
            redirects.push(format!("{called} {family} daddr {vips} accept"));
            checks
                .push(format!("{originally_called} ct original {family} daddr {vips} goto nobody"));
        }
    }
    let mut fragment = RulesetFragment::default();
    for (name, hook, rules) in [
        ("service_traffic_redirect", "type nat hook prerouting priority dstnat - 6", redirects),
        ("service_traffic_policy", "type filter hook input priority filter - 11", checks),
    ] {
        fragment.chains.insert(name.to_owned(), ChainRules::Base { hook, rules });
    }
    Some(fragment)
}

/// Groups the proxied ports by port and by address family, which is `ip` or `ip6`.
fn admissions_by_port(
    ports: &[ProxiedVipPort<'_>],
) -> BTreeMap<(Option<u16>, &'static str), PortAdmissions> {
    let family = |addr: &IpAddr| if addr.is_ipv4() { "ip" } else { "ip6" };
    let mut groups: BTreeMap<_, PortAdmissions> = BTreeMap::new();
    for port in ports {
        for vip in &port.vips {
            let group = groups.entry((port.port, family(vip))).or_default();
            group.vips.insert(vip.to_string());
            let callers = port.callers.keys().filter(|caller| family(caller) == family(vip));
            group.pairs.extend(callers.map(|caller| format!("{caller} . {vip}")));
        }
    }
    groups
}

/// Returns the statements that redirect connections for one port, or for any port, to the right listener.
fn redirections(port: Option<u16>, proxy: ReverseProxyPorts) -> impl Iterator<Item = String> {
    let redirect = |listener| match listener {
        ProxyListener::Http => format!("redirect to :{}", proxy.http),
        ProxyListener::Https => format!("redirect to :{}", proxy.https),
    };
    let statements = match port {
        Some(port) => vec![redirect(ProxyListener::for_service_port(port))],
        None => {
            let exception = ProxyListener::Http.public_port();
            let listener = ProxyListener::for_service_port(exception);
            let first = format!("tcp dport {exception} {}", redirect(listener));
            vec![first, redirect(ProxyListener::Http)]
        }
    };
    statements.into_iter()
}

/// Formats elements as an anonymous set; `None` if there are none, because nftables has no empty sets in rules.
fn anonymous_set(elements: BTreeSet<String>) -> Option<String> {
    let elements: Vec<_> = elements.into_iter().collect();
    (!elements.is_empty()).then(|| format!("{{ {} }}", elements.join(", ")))
}
