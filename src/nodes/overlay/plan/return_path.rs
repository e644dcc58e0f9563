//! Plans the routes and routing rules for replies to clients that came through another node. This module does no I/O.

use std::collections::BTreeMap;

use swarm_domain::collections::CollectMap as _;

use super::super::desired::DesiredOverlayNetwork;
use super::{FIRST_ROUTING_TABLE, KernelNetworkState, LinkOp};

/// A policy routing rule (`ip rule`): packets with an overlay network's firewall mark use the routing table of that
/// network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RoutingRule {
    pub(crate) table: u32,
    /// The firewall mark that the routing rule matches under its mask: the overlay network's base address as a number.
    /// This works because a reply packet is marked with an address in that network, namely the gateway address of the
    /// node through which the client's connection entered the cluster.
    pub(crate) mark: u32,
    /// The mask that selects which bits of the firewall mark the routing rule compares; it is the overlay network's
    /// subnet mask.
    pub(crate) mask: u32,
    /// Whether the rule is for IPv6.
    pub(crate) is_ipv6: bool,
}

/// The default route of a routing table, which sends replies into an overlay network towards the node that the client
/// came through.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReturnRoute {
    pub(crate) table: u32,
    /// The name of the overlay network's bridge, through which the route sends replies.
    pub(crate) bridge: String,
    /// Whether the route is for IPv6.
    pub(crate) is_ipv6: bool,
}

impl DesiredOverlayNetwork {
    /// The routing rules for replies to clients that came through another node, one per address family.
    fn routing_rules(&self) -> impl Iterator<Item = RoutingRule> {
        let (base, prefix) = self.subnet;
        let mask = u32::MAX.checked_shl(32 - u32::from(prefix)).unwrap_or_default();
        let rule = RoutingRule {
            table: FIRST_ROUTING_TABLE + self.vni,
            mark: base.into(),
            mask,
            is_ipv6: false,
        };
        let other = self.dual.map(|_| RoutingRule { is_ipv6: true, ..rule });
        [rule].into_iter().chain(other)
    }
}

/// Computes the operations for the routes and routing rules that send replies back through the node at which the client's
/// connection entered the cluster. A route is added before the rule that selects it.
pub(super) fn plan(
    present: &BTreeMap<&str, &DesiredOverlayNetwork>,
    observed: &KernelNetworkState,
    ops: &mut Vec<LinkOp>,
) {
    let rules = present.iter().flat_map(|(name, it)| it.routing_rules().map(|rule| (rule, *name)));
    let rules: BTreeMap<RoutingRule, &str> = rules.collect_map();
    let route = |rule: &RoutingRule, name: &str| {
        let (table, bridge, is_ipv6) = (rule.table, name.to_owned(), rule.is_ipv6);
        ReturnRoute { table, bridge, is_ipv6 }
    };
    for rule in observed.routing_rules.iter().filter(|rule| !rules.contains_key(rule)) {
        ops.push(LinkOp::DeleteRule { rule: *rule });
    }
    for known in &observed.return_routes {
        if !rules.iter().any(|(rule, name)| route(rule, name) == *known) {
            ops.push(LinkOp::DeleteReturnRoute { route: known.clone() });
        }
    }
    for (rule, name) in rules {
        let route = route(&rule, name);
        if !observed.return_routes.contains(&route) {
            ops.push(LinkOp::AddReturnRoute { route });
        }
        if !observed.routing_rules.contains(&rule) {
            ops.push(LinkOp::AddRule { rule });
        }
    }
}
