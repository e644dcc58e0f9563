//! The routing rules and the route that send the VXLAN packets of encrypted networks into the WireGuard tunnel.

use std::net::{Ipv4Addr, Ipv6Addr};

use rtnetlink::RouteMessageBuilder;
use rtnetlink::packet_route::route::{RouteAttribute, RouteMessage};
use rtnetlink::packet_route::rule::{RuleAction, RuleAttribute, RuleMessage, RulePortRange};
use rtnetlink::packet_route::{AddressFamily, IpProtocol};
use swarm_domain::network::nat::TUNNEL_ADDRESS_RANGES;

use super::super::Error;
use super::super::plan::{
    FIRST_ROUTING_TABLE, KernelNetworkState, RULE_PRIORITY, WIREGUARD_INTERFACE,
    WireGuardRoutingRule,
};
use crate::kernel::netlink;
use crate::kernel::netlink::RouteSocket;

/// The priority of the rule that routes into the tunnel. The `unreachable` fallback rule follows it.
const TUNNEL_RULE_PRIORITY: u32 = RULE_PRIORITY - 2;
const EEXIST: i32 = 17;

impl RouteSocket {
    /// Reads the routing rules for encrypted traffic, and whether they route into the tunnel.
    pub(crate) async fn observe_tunnel_rules(
        &self,
        observed: &mut KernelNetworkState,
    ) -> Result<(), Error> {
        let rules = self.dumps.rules().await?;
        observed.tunnel_rules.extend(rules.iter().filter_map(read).map(|it| (it, false)));
        let Some(tunnel) = observed.links.get(WIREGUARD_INTERFACE).map(|link| link.index) else {
            return Ok(());
        };
        for (tunnel_rule, is_routed) in &mut observed.tunnel_rules {
            if let Some(message) = self.look_up_route(route_query(*tunnel_rule)).await {
                *is_routed |= message.attributes.contains(&RouteAttribute::Oif(tunnel));
            }
        }
        Ok(())
    }

    /// Routes packets into the tunnel, and rejects them if the tunnel is missing.
    pub(crate) async fn add_tunnel_rule(
        &self,
        tunnel_rule: WireGuardRoutingRule,
        tunnel: u32,
    ) -> Result<(), rtnetlink::Error> {
        for rule in [
            unreachable_rule(tunnel_rule),
            reverse_path_rule(tunnel_rule),
            outbound_rule(tunnel_rule),
        ] {
            match self.handle.rule().add(rule).execute().await {
                Err(error) if netlink::code(&error) != EEXIST => return Err(error),
                _ => {}
            }
        }
        let route = if tunnel_rule.is_ipv4 {
            let route = RouteMessageBuilder::<Ipv4Addr>::new_static();
            route.table_id(FIRST_ROUTING_TABLE).output_interface(tunnel).build()
        } else {
            let route = RouteMessageBuilder::<Ipv6Addr>::new_static();
            route.table_id(FIRST_ROUTING_TABLE).output_interface(tunnel).build()
        };
        self.handle.route().replace(route).execute().await
    }

    /// Removes the routing rules; the route is deleted together with the tunnel interface.
    pub(crate) async fn delete_tunnel_rule(
        &self,
        tunnel_rule: WireGuardRoutingRule,
    ) -> Result<(), rtnetlink::Error> {
        let mut done = Ok(());
        for rule in [
            outbound_rule(tunnel_rule),
            reverse_path_rule(tunnel_rule),
            unreachable_rule(tunnel_rule),
        ] {
            done = done.and(self.handle.rule().del(rule).execute().await);
        }
        done
    }
}

/// Builds the netlink route lookup for a sample UDP packet to the port of a WireGuard routing rule.
fn route_query(tunnel_rule: WireGuardRoutingRule) -> RouteMessage {
    if tunnel_rule.is_ipv4 {
        let request = RouteMessageBuilder::<Ipv4Addr>::new();
        let inside = Ipv4Addr::new(240, 0, 0, 1);
        let to = if tunnel_rule.is_for_nat { inside } else { Ipv4Addr::new(192, 0, 2, 1) };
        let request = request.destination_prefix(to, 32);
        request.ip_protocol(IpProtocol::Udp).dport(tunnel_rule.port).build()
    } else {
        let request = RouteMessageBuilder::<Ipv6Addr>::new();
        let inside = Ipv6Addr::new(0xfd73, 0x7761, 0x726d, 0, 0, 0, 0, 1);
        let outside = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1);
        let request =
            request.destination_prefix(if tunnel_rule.is_for_nat { inside } else { outside }, 128);
        request.ip_protocol(IpProtocol::Udp).dport(tunnel_rule.port).build()
    }
}

fn outbound_rule(tunnel_rule: WireGuardRoutingRule) -> RuleMessage {
    let mut message = rule(tunnel_rule, TUNNEL_RULE_PRIORITY, RuleAttribute::DestinationPortRange);
    message.header.action = RuleAction::ToTable;
    message.attributes.push(RuleAttribute::Table(FIRST_ROUTING_TABLE));
    message
}

/// Builds the routing rule for the reverse path. It is needed because the kernel accepts a packet from the tunnel only if
/// a reply to it would leave through the tunnel (`rp_filter`).
fn reverse_path_rule(tunnel_rule: WireGuardRoutingRule) -> RuleMessage {
    let mut message = rule(tunnel_rule, TUNNEL_RULE_PRIORITY, RuleAttribute::SourcePortRange);
    message.header.action = RuleAction::ToTable;
    message.attributes.push(RuleAttribute::Table(FIRST_ROUTING_TABLE));
    message
}

fn unreachable_rule(tunnel_rule: WireGuardRoutingRule) -> RuleMessage {
    let mut message =
        rule(tunnel_rule, TUNNEL_RULE_PRIORITY + 1, RuleAttribute::DestinationPortRange);
    message.header.action = RuleAction::Unreachable;
    message
}

fn rule(
    tunnel_rule: WireGuardRoutingRule,
    priority: u32,
    at: fn(RulePortRange) -> RuleAttribute,
) -> RuleMessage {
    let mut message = RuleMessage::default();
    message.header.family =
        if tunnel_rule.is_ipv4 { AddressFamily::Inet } else { AddressFamily::Inet6 };
    let port = RulePortRange::new(tunnel_rule.port, tunnel_rule.port);
    message.attributes = vec![
        RuleAttribute::Priority(priority),
        RuleAttribute::IpProtocol(IpProtocol::Udp),
        at(port),
    ];
    if tunnel_rule.is_for_nat {
        let (first, length) = TUNNEL_ADDRESS_RANGES[usize::from(!tunnel_rule.is_ipv4)];
        message.header.dst_len = length;
        message.attributes.push(RuleAttribute::Destination(first));
    }
    message
}

fn read(message: &RuleMessage) -> Option<WireGuardRoutingRule> {
    let is_ours = message.attributes.contains(&RuleAttribute::Priority(TUNNEL_RULE_PRIORITY))
        && message.attributes.contains(&RuleAttribute::Table(FIRST_ROUTING_TABLE));
    let port = message.attributes.iter().find_map(|attribute| match attribute {
        RuleAttribute::DestinationPortRange(ports) => Some(ports.start),
        _ => None,
    });
    let is_ipv4 = message.header.family == AddressFamily::Inet;
    let is_for_nat =
        message.attributes.iter().any(|it| matches!(it, RuleAttribute::Destination(_)));
    port.filter(|_| is_ours).map(|port| WireGuardRoutingRule { port, is_ipv4, is_for_nat })
}
