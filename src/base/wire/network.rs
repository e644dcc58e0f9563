//! Converts networks, their gateways on nodes, endpoint sets and peers to and from messages.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use swarm_domain::cluster::DATA_PATH_PORT;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::network::endpoint::{BalanceAlgorithm, Endpoint, EndpointSet, EndpointsChange};
use swarm_domain::network::nat::NatEndpoint;
use swarm_domain::network::tunnel::TunnelKey;
use swarm_domain::network::{Subnet, Subnet6};
use swarm_domain::node::assignment::OverlayPeer;
use swarm_domain::service::{EndpointMode, PortConfig, Protocol};
use swarm_domain::{Network, NetworkId, NetworkNode, NodeId, ServiceId, TaskId};

use super::parts::{
    ProtobufEnum, encode_ip, id, invalid_field, ip, ip_opt, ipv4, ipv4_opt, meta, narrow, numbered,
    parse_all, prefix, socket_v4,
};
use super::task::{encode_slot, ports, slot};
use super::{DecodeError, types};

numbered!(EndpointMode { Vip = 0, Dnsrr = 1 });
numbered!(BalanceAlgorithm { RoundRobin = 0, SourceAddress = 1, LeastConnections = 2 });

/// An IPv6 address that may be absent (empty).
fn ipv6_opt(field: &'static str, bytes: &[u8]) -> Result<Option<Ipv6Addr>, DecodeError> {
    match ip_opt(field, bytes)? {
        Some(IpAddr::V4(_)) => Err(invalid_field(field, "an IPv6 address is expected")),
        Some(IpAddr::V6(addr)) => Ok(Some(addr)),
        None => Ok(None),
    }
}

fn prefix6(field: &'static str, number: u32) -> Result<u8, DecodeError> {
    match narrow(field, number)? {
        prefix @ 0..=128 => Ok(prefix),
        _ => Err(invalid_field(
            field,
            format!("an IPv6 prefix length must be at most 128, not {number}"),
        )),
    }
}

impl From<&Network> for types::Network {
    fn from(it: &Network) -> Self {
        Self {
            id: it.id.encode(),
            meta: Some(it.meta.into()),
            name: it.name.clone(),
            labels: it.labels.clone(),
            vni: it.vni,
            subnet_base: encode_ip(it.subnet.base.into()),
            subnet_prefix: u32::from(it.subnet.prefix),
            cursor: it.cursor,
            internal: it.internal,
            attachable: it.attachable,
            options: it.options.clone(),
            mtu: u32::from(it.mtu),
            range_base: it.ip_range.map(|range| encode_ip(range.base.into())).unwrap_or_default(),
            range_prefix: it.ip_range.map_or(0, |range| u32::from(range.prefix)),
            gateway: it.gateway.map(|addr| encode_ip(addr.into())).unwrap_or_default(),
            removing: it.removing,
            reserved: it
                .reserved
                .iter()
                .map(|(name, addr)| (name.clone(), encode_ip((*addr).into())))
                .collect_map(),
            ipv6_base: it.ipv6.map(|net| encode_ip(net.base.into())).unwrap_or_default(),
            ipv6_prefix: it.ipv6.map_or(0, |net| u32::from(net.prefix)),
            gateway6: it.gateway6.map(|addr| encode_ip(addr.into())).unwrap_or_default(),
        }
    }
}

impl TryFrom<types::Network> for Network {
    type Error = DecodeError;

    fn try_from(it: types::Network) -> Result<Self, DecodeError> {
        let reserved = it.reserved.into_iter();
        let reserved = reserved.map(|(name, addr)| Ok((name, ipv4("reserved", &addr)?)));
        Ok(Self {
            reserved: reserved.collect::<Result<_, DecodeError>>()?,
            id: id("id", &it.id, NetworkId::from_slice)?,
            meta: meta(it.meta),
            name: it.name,
            labels: it.labels,
            vni: it.vni,
            subnet: Subnet {
                base: ipv4("subnet_base", &it.subnet_base)?,
                prefix: prefix("subnet_prefix", it.subnet_prefix)?,
            },
            cursor: it.cursor,
            internal: it.internal,
            attachable: it.attachable,
            options: it.options,
            mtu: narrow("mtu", it.mtu)?,
            ip_range: ipv4_opt("range_base", &it.range_base)?
                .map(|base| Ok(Subnet { base, prefix: prefix("range_prefix", it.range_prefix)? }))
                .transpose()?,
            gateway: ipv4_opt("gateway", &it.gateway)?,
            removing: it.removing,
            ipv6: ipv6_opt("ipv6_base", &it.ipv6_base)?
                .map(|base| Ok(Subnet6 { base, prefix: prefix6("ipv6_prefix", it.ipv6_prefix)? }))
                .transpose()?,
            gateway6: ipv6_opt("gateway6", &it.gateway6)?,
        })
    }
}

impl From<&NetworkNode> for types::NetworkNode {
    fn from(it: &NetworkNode) -> Self {
        Self {
            network: it.network.encode(),
            node: it.node.encode(),
            meta: Some(it.meta.into()),
            gateway: encode_ip(it.gateway.into()),
        }
    }
}

impl TryFrom<types::NetworkNode> for NetworkNode {
    type Error = DecodeError;

    fn try_from(it: types::NetworkNode) -> Result<Self, DecodeError> {
        Ok(Self {
            network: id("network", &it.network, NetworkId::from_slice)?,
            node: id("node", &it.node, NodeId::from_slice)?,
            meta: meta(it.meta),
            gateway: ipv4("gateway", &it.gateway)?,
        })
    }
}

impl From<&Endpoint> for types::Endpoint {
    fn from(it: &Endpoint) -> Self {
        let (slot, slot_node) = encode_slot(it.slot);
        Self {
            task: it.task.encode(),
            slot,
            slot_node,
            node: it.node.encode(),
            addr: encode_ip(it.addr),
            serving: it.serving,
            unconfirmed: it.unconfirmed,
            suspect: it.suspect,
            started: it.started,
            port: it.port.unwrap_or_default().into(),
            hostname: it.hostname.as_deref().unwrap_or_default().to_owned(),
        }
    }
}

impl TryFrom<types::Endpoint> for Endpoint {
    type Error = DecodeError;

    fn try_from(it: types::Endpoint) -> Result<Self, DecodeError> {
        Ok(Self {
            task: id("task", &it.task, TaskId::from_slice)?,
            slot: slot(it.slot, &it.slot_node)?,
            node: id("node", &it.node, NodeId::from_slice)?,
            addr: ip("addr", &it.addr)?,
            serving: it.serving,
            unconfirmed: it.unconfirmed,
            suspect: it.suspect,
            started: it.started,
            port: u16::try_from(it.port).ok().filter(|port| *port > 0),
            hostname: Some(it.hostname).filter(|it| !it.is_empty()).map(Into::into),
        })
    }
}

/// Encodes a port mapping of a service's virtual IP in the form of a published port.
fn encode_port_mapping(
    ((protocol, published_port), target_port): (&(Protocol, u16), &u16),
) -> types::Port {
    let (protocol, published_port, target_port) = (*protocol, *published_port, *target_port);
    types::Port::from(&PortConfig {
        protocol,
        target_port,
        published_port,
        ..PortConfig::default()
    })
}

impl From<&EndpointSet> for types::EndpointSet {
    fn from(it: &EndpointSet) -> Self {
        Self {
            network: it.network.encode(),
            service: it.service.encode(),
            name: it.name.clone(),
            stack: it.stack.clone(),
            hostname_pattern: it.hostname_pattern.as_deref().map(str::to_owned),
            is_secondary: it.is_secondary,
            is_at_most_once: it.is_at_most_once,
            aliases: it.aliases.clone(),
            not_ready_names: it.not_ready_names.clone(),
            mode: it.mode.number(),
            ports: it.ports.iter().map(types::Port::from).collect(),
            endpoints: it.endpoints.iter().map(types::Endpoint::from).collect(),
            vip: it.vip.map(|addr| encode_ip(addr.into())).unwrap_or_default(),
            balance: it.balance.number(),
            outside: it.external_addrs.iter().map(ToString::to_string).collect(),
            routes: it.routes.clone().into_iter().collect_map(),
            led: it.port_mappings.iter().map(encode_port_mapping).collect(),
            rules: it.rules.iter().map(ToString::to_string).collect(),
            traffic: it.traffic.as_ref().map(Into::into),
        }
    }
}

impl TryFrom<types::EndpointSet> for EndpointSet {
    type Error = DecodeError;

    fn try_from(it: types::EndpointSet) -> Result<Self, DecodeError> {
        let endpoints = it.endpoints.into_iter().map(Endpoint::try_from);
        let outside = it.outside.iter().map(|text| socket_v4("outside", text));
        Ok(Self {
            network: id("network", &it.network, NetworkId::from_slice)?,
            service: id("service", &it.service, ServiceId::from_slice)?,
            name: it.name,
            stack: it.stack,
            hostname_pattern: it.hostname_pattern.map(Into::into),
            is_secondary: it.is_secondary,
            is_at_most_once: it.is_at_most_once,
            aliases: it.aliases,
            not_ready_names: it.not_ready_names,
            mode: EndpointMode::numbered("mode", it.mode)?,
            ports: ports(it.ports)?,
            endpoints: endpoints.collect::<Result<_, _>>()?,
            vip: ipv4_opt("vip", &it.vip)?,
            balance: BalanceAlgorithm::numbered("balance", it.balance)?,
            external_addrs: outside.collect::<Result<_, _>>()?,
            routes: it.routes.into_iter().collect_map(),
            port_mappings: ports(it.led)?
                .into_iter()
                .map(|port| ((port.protocol, port.published_port), port.target_port))
                .collect_map(),
            rules: parse_all("rules", &it.rules)?,
            traffic: it.traffic.map(TryInto::try_into).transpose()?,
        })
    }
}

impl From<&EndpointsChange> for types::EndpointsChange {
    fn from(it: &EndpointsChange) -> Self {
        Self {
            network: it.network.encode(),
            service: it.service.encode(),
            put: it.put.iter().map(types::Endpoint::from).collect(),
            remove: it.remove.iter().map(|task| task.encode()).collect(),
        }
    }
}

impl TryFrom<types::EndpointsChange> for EndpointsChange {
    type Error = DecodeError;

    fn try_from(it: types::EndpointsChange) -> Result<Self, DecodeError> {
        let put = it.put.into_iter().map(Endpoint::try_from);
        let remove = it.remove.iter().map(|task| id("remove", task, TaskId::from_slice));
        Ok(Self {
            network: id("network", &it.network, NetworkId::from_slice)?,
            service: id("service", &it.service, ServiceId::from_slice)?,
            put: put.collect::<Result<_, _>>()?,
            remove: remove.collect::<Result<_, _>>()?,
        })
    }
}

impl From<&OverlayPeer> for types::Peer {
    fn from(it: &OverlayPeer) -> Self {
        Self {
            node: it.node.encode(),
            hostname: it.hostname.clone(),
            addr: encode_ip(it.addr),
            port: if it.port == DATA_PATH_PORT { 0 } else { it.port.into() },
            others: it.others.iter().map(|addr| encode_ip(*addr)).collect(),
            key: it.key.map(|key| key.0.to_vec().into()).unwrap_or_default(),
            next_key: it.next_key.map(|key| key.0.to_vec().into()).unwrap_or_default(),
            nat: it.nat.as_ref().map(types::NatPlace::from),
            local_addr: it.local_addr.map(encode_ip).unwrap_or_default(),
            relay: it.relay.map(|key| key.0.to_vec().into()).unwrap_or_default(),
            guards: it.guards,
            no_ingress: !it.serves_ingress,
            mounts_node_socket: it.mounts_node_socket,
            is_open_to_tasks: it.is_open_to_tasks,
        }
    }
}

impl TryFrom<types::Peer> for OverlayPeer {
    type Error = DecodeError;

    fn try_from(it: types::Peer) -> Result<Self, DecodeError> {
        Ok(Self {
            node: id("node", &it.node, NodeId::from_slice)?,
            hostname: it.hostname,
            addr: ip("addr", &it.addr)?,
            port: match it.port {
                0 => DATA_PATH_PORT,
                port => u16::try_from(port)
                    .map_err(|_| invalid_field("port", "it is not a valid port"))?,
            },
            others: it.others.iter().map(|addr| ip("others", addr)).collect::<Result<_, _>>()?,
            // An invalid key counts as no key: the node's packets are dropped.
            key: it.key.as_ref().try_into().ok().map(TunnelKey),
            next_key: it.next_key.as_ref().try_into().ok().map(TunnelKey),
            nat: it.nat.map(NatEndpoint::try_from).transpose()?,
            local_addr: (!it.local_addr.is_empty())
                .then(|| ip("local_addr", &it.local_addr))
                .transpose()?,
            relay: it.relay.as_ref().try_into().ok().map(TunnelKey),
            guards: it.guards,
            serves_ingress: !it.no_ingress,
            mounts_node_socket: it.mounts_node_socket,
            is_open_to_tasks: it.is_open_to_tasks,
        })
    }
}

impl From<&NatEndpoint> for types::NatPlace {
    fn from(it: &NatEndpoint) -> Self {
        Self {
            lan: encode_ip(it.lan),
            seen: it.seen.map(|seen| encode_ip(seen.ip())).unwrap_or_default(),
            port: it.seen.map_or(0, |seen| seen.port().into()),
            relay: it.relay.map(NodeId::encode).unwrap_or_default(),
        }
    }
}

impl TryFrom<types::NatPlace> for NatEndpoint {
    type Error = DecodeError;

    fn try_from(it: types::NatPlace) -> Result<Self, DecodeError> {
        let port =
            u16::try_from(it.port).map_err(|_| invalid_field("port", "it is not a valid port"))?;
        let seen = (!it.seen.is_empty()).then(|| ip("seen", &it.seen)).transpose()?;
        Ok(Self {
            lan: ip("lan", &it.lan)?,
            seen: seen.map(|seen| SocketAddr::new(seen, port)),
            relay: NodeId::from_slice(&it.relay),
        })
    }
}
