//! The return path of replies to clients that came through another node: a routing rule that matches their mark, and a
//! route back into the overlay network.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use futures::StreamExt;
use rtnetlink::RouteMessageBuilder;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::route::{RouteAddress, RouteAttribute, RouteMessage};
use rtnetlink::packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};

use super::Error;
use super::kernel::netlink::RouteSocket;
use super::plan::{
    FIRST_ROUTING_TABLE, KernelNetworkState, RETURN_NEXT_HOP, RETURN_NEXT_HOP6, RULE_PRIORITY,
    ReturnRoute, RoutingRule,
};

/// A documentation address (RFC 3849), which only a default route matches.
const DOCUMENTATION_ADDRESS: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1);

impl RouteSocket {
    /// Reads the routing rules that select the overlay's tables, and the routes in those tables.
    pub(super) async fn observe_return_paths(
        &self,
        names: &BTreeMap<u32, String>,
        observed: &mut KernelNetworkState,
    ) -> Result<(), Error> {
        observed.routing_rules.extend(self.dumps.rules().await?.iter().filter_map(parse_rule));
        // The kernel is asked for the route of one packet with the mark, as other programs may have
        // very many routes to list.
        for rule in observed.routing_rules.clone() {
            let request = match rule.is_ipv6 {
                false => RouteMessageBuilder::<Ipv4Addr>::new()
                    .destination_prefix(RETURN_NEXT_HOP, 32)
                    .mark(rule.mark)
                    .build(),
                true => RouteMessageBuilder::<Ipv6Addr>::new()
                    .destination_prefix(DOCUMENTATION_ADDRESS, 128)
                    .mark(rule.mark)
                    .build(),
            };
            if let Some(message) = self.look_up_route(request).await {
                let (mut link, mut hop) = (None, None);
                for attribute in &message.attributes {
                    match attribute {
                        RouteAttribute::Oif(index) => link = names.get(index),
                        RouteAttribute::Gateway(RouteAddress::Inet(addr)) => {
                            hop = Some(IpAddr::V4(*addr));
                        }
                        RouteAttribute::Gateway(RouteAddress::Inet6(addr)) => {
                            hop = Some(IpAddr::V6(*addr));
                        }
                        _ => {}
                    }
                }
                let is_back =
                    hop == Some(RETURN_NEXT_HOP.into()) || hop == Some(RETURN_NEXT_HOP6.into());
                if let Some(name) = link.filter(|_| is_back) {
                    let (table, bridge, is_ipv6) = (rule.table, name.clone(), rule.is_ipv6);
                    observed.return_routes.insert(ReturnRoute { table, bridge, is_ipv6 });
                }
            }
        }
        Ok(())
    }

    /// Returns the route that the kernel would choose for a packet, if it has one.
    pub(super) async fn look_up_route(&self, packet: RouteMessage) -> Option<RouteMessage> {
        self.handle.route().lookup(packet).ok()?.execute().next().await?.ok()
    }
}

/// Builds the netlink message for a routing table's default route, which goes via the bridge with the given interface
/// index.
pub(super) fn return_route_message(return_route: &ReturnRoute, index: u32) -> RouteMessage {
    if return_route.is_ipv6 {
        let route = RouteMessageBuilder::<Ipv6Addr>::new_static()
            .table_id(return_route.table)
            .gateway(RETURN_NEXT_HOP6);
        return route.output_interface(index).build();
    }
    let route = RouteMessageBuilder::<Ipv4Addr>::new_static()
        .table_id(return_route.table)
        .gateway(RETURN_NEXT_HOP);
    route.output_interface(index).onlink().build()
}

fn parse_rule(message: &RuleMessage) -> Option<RoutingRule> {
    let is_ipv6 = message.header.family == AddressFamily::Inet6;
    let (mut table, mut mark, mut mask) = (u32::from(message.header.table), None, u32::MAX);
    for attribute in &message.attributes {
        match attribute {
            RuleAttribute::Table(number) => table = *number,
            RuleAttribute::FwMark(value) => mark = Some(*value),
            RuleAttribute::FwMask(value) => mask = *value,
            _ => {}
        }
    }
    let is_ours = (FIRST_ROUTING_TABLE..=FIRST_ROUTING_TABLE | 0xff_ffff).contains(&table);
    mark.filter(|_| is_ours).map(|mark| RoutingRule { table, mark, mask, is_ipv6 })
}

pub(super) fn rule_message(rule: RoutingRule) -> RuleMessage {
    let mut message = RuleMessage::default();
    message.header.family = if rule.is_ipv6 { AddressFamily::Inet6 } else { AddressFamily::Inet };
    message.header.action = RuleAction::ToTable;
    message.attributes = vec![
        RuleAttribute::Priority(RULE_PRIORITY),
        RuleAttribute::FwMark(rule.mark),
        RuleAttribute::FwMask(rule.mask),
        RuleAttribute::Table(rule.table),
    ];
    message
}
