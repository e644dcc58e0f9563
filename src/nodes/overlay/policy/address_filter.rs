//! Builds an nftables chain that allows or rejects packets by address and port. It needs three lookups, however
//! many rules there are: address and port, address, and port. Each large range with ports of its own adds one.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use swarm_domain::network::rule::RulePort;
use swarm_domain::network::{DualStackSubnets, Subnet};

/// The size of the largest IP address range that a network policy filter expands into individual addresses.
const MAX_EXPANDED_RANGE: u32 = 4_096;

/// The first and the last address of a range.
type AddressRange = (Ipv4Addr, Ipv4Addr);

/// The ports that are allowed between two endpoints: a default verdict and its exceptions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PortFilterRules {
    /// Whether the network policy allows a port by default, that is, if the port is not listed as an exception in
    /// `ports`.
    allows_by_default: bool,
    /// The exceptions: ports that are denied if the default is to allow, and allowed if the default is to deny.
    ports: BTreeSet<RulePort>,
}

impl PortFilterRules {
    /// Builds a port policy by calling the predicate `permits` for each given port, and for all other ports to get the
    /// default verdict.
    pub(super) fn new(
        permits: impl Fn(Option<RulePort>) -> bool,
        ports: impl Iterator<Item = RulePort>,
    ) -> Self {
        let allows_by_default = permits(None);
        Self {
            allows_by_default,
            ports: ports.filter(|port| permits(Some(*port)) != allows_by_default).collect(),
        }
    }

    pub(super) const fn allow_all() -> Self {
        Self { allows_by_default: true, ports: BTreeSet::new() }
    }

    fn for_port(&self, port: RulePort) -> Self {
        Self {
            allows_by_default: self.allows_by_default != self.ports.contains(&port),
            ports: BTreeSet::new(),
        }
    }
}

/// Maps address ranges to port policies.
#[derive(Clone, Debug)]
pub(super) struct AddressFilter {
    /// The nftables expression of the address that is matched, such as `ip saddr`.
    field: &'static str,
    /// The address ranges whose port policy differs from the filter's default policy.
    spans: BTreeMap<AddressRange, PortFilterRules>,
    rest: PortFilterRules,
}

impl AddressFilter {
    pub(super) const fn new(field: &'static str, rest: PortFilterRules) -> Self {
        Self { field, spans: BTreeMap::new(), rest }
    }

    pub(super) fn add(&mut self, span: AddressRange, port_policy: PortFilterRules) {
        if port_policy != self.rest {
            self.spans.insert(span, port_policy);
        }
    }

    /// Builds a network policy filter that covers the whole address space. The space is split into ranges at the
    /// boundaries of the given subnets, and each range gets one policy for its ports.
    pub(super) fn over(
        field: &'static str,
        subnets: impl Iterator<Item = Subnet>,
        port_policy: impl Fn(Ipv4Addr) -> PortFilterRules,
    ) -> Self {
        let ends = subnets.flat_map(|it| {
            let first = u64::from(u32::from(it.base));
            [first, first + it.size()]
        });
        let starts: BTreeSet<u32> =
            ends.filter_map(|it| u32::try_from(it).ok()).chain([0]).collect();
        let mut filter = Self::new(field, port_policy(Ipv4Addr::UNSPECIFIED));
        let mut open: Option<(u32, PortFilterRules)> = None;
        for start in starts {
            let now = port_policy(start.into());
            if open.as_ref().is_some_and(|(_, before)| *before == now) {
                continue;
            }
            if let Some((first, before)) = open.replace((start, now)) {
                filter.add((first.into(), (start - 1).into()), before);
            }
        }
        if let Some((first, before)) = open {
            filter.add((first.into(), Ipv4Addr::BROADCAST), before);
        }
        filter
    }

    /// Returns an address filter that ignores ports: each address gets the verdict that this filter gives it for `port`.
    pub(super) fn for_port(&self, port: RulePort) -> Self {
        let mut filter = Self::new(self.field, self.rest.for_port(port));
        self.spans.iter().for_each(|(span, it)| filter.add(*span, it.for_port(port)));
        filter
    }

    /// Renders the address filter as the rules of an nftables chain. Allowed packets return to the calling chain.
    pub(super) fn text(&self) -> String {
        let span = |(first, last): AddressRange| match first == last {
            true => first.to_string(),
            false => format!("{first}-{last}"),
        };
        self.render(self.field, &|it| Some(span(it)))
    }

    /// Renders the filter's nftables rules for the IPv6 addresses of the client tasks in a dual-stack network. The filter
    /// must consist of single addresses, not ranges.
    pub(super) fn text_by_ipv6(&self, net: DualStackSubnets) -> String {
        self.render("ip6 saddr", &|(addr, _)| net.ipv6_of(addr).map(|addr| addr.to_string()))
    }

    fn render(&self, field: &str, span: &dyn Fn(AddressRange) -> Option<String>) -> String {
        let verdict = |is_open: bool| if is_open { "return" } else { "goto refuse" };
        let rest = &self.rest;
        // Ranges in concatenated keys need Linux 5.6, and nft 1.0.6 encodes them wrongly together with `meta l4proto`. So small
        // ranges are expanded into single addresses, and each large one gets a rule.
        let (large, small): (Vec<_>, Vec<_>) =
            self.spans.iter().filter(|(_, it)| !it.ports.is_empty()).partition(
                |((first, last), _)| u32::from(*last) - u32::from(*first) >= MAX_EXPANDED_RANGE,
            );
        let each = |(first, last): &AddressRange| -> Vec<String> {
            let all = u32::from(*first)..=u32::from(*last);
            all.map(Ipv4Addr::from).filter_map(|addr| span((addr, addr))).collect()
        };
        let exact = small.into_iter().flat_map(|(at, it)| {
            let verdict = verdict(!it.allows_by_default);
            each(at).into_iter().flat_map(move |address| {
                it.ports.iter().map(move |port| format!("{address} . {} : {verdict}", text(*port)))
            })
        });
        let broad = self.spans.iter().filter_map(|(at, it)| {
            Some(format!("{} : {}", span(*at)?, verdict(it.allows_by_default)))
        });
        let ports = |of: &PortFilterRules| -> Vec<_> {
            of.ports
                .iter()
                .map(|it| format!("{} : {}", text(*it), verdict(!of.allows_by_default)))
                .collect()
        };
        let large = large.into_iter().filter_map(|(at, it)| {
            Some((format!("{field} {} meta l4proto . th dport", span(*at)?), ports(it)))
        });
        let mut rules = String::new();
        for (key, entries) in large.chain([
            (format!("{field} . meta l4proto . th dport"), exact.collect()),
            (field.to_owned(), broad.collect()),
            ("meta l4proto . th dport".to_owned(), ports(rest)),
        ]) {
            if !entries.is_empty() {
                rules += &format!("{key} vmap {{ {} }}\n", entries.join(", "));
            }
        }
        if !rest.allows_by_default {
            rules += "goto refuse\n";
        }
        rules
    }
}

/// Formats a port as an nftables concatenation key.
pub(super) fn text((protocol, port): RulePort) -> String {
    format!("{} . {port}", protocol.as_str())
}

#[cfg(test)]
mod tests {
    use swarm_domain::service::Protocol;

    use super::*;

    #[test]
    fn a_large_range_is_not_part_of_a_concatenated_key() {
        let mut filter = AddressFilter::new("ip daddr", PortFilterRules::allow_all());
        let ports = PortFilterRules::new(|port| port.is_none(), [(Protocol::Tcp, 25)].into_iter());
        filter.add(([10, 0, 0, 0].into(), [10, 0, 255, 255].into()), ports);
        assert_eq!(
            filter.text(),
            "ip daddr 10.0.0.0-10.0.255.255 meta l4proto . th dport vmap { tcp . 25 : goto refuse }\n\
             ip daddr vmap { 10.0.0.0-10.0.255.255 : return }\n"
        );
    }
}
