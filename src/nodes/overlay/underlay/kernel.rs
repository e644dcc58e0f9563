//! WireGuard in the kernel. All calls but [`open`] block briefly.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::io;
use std::net::IpAddr;

use netlink_packet_core::{
    Emitable, NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload,
    ParseableParametrized,
};
use netlink_packet_generic::ctrl::nlas::GenlCtrlAttrs;
use netlink_packet_generic::ctrl::{GenlCtrl, GenlCtrlCmd};
use netlink_packet_generic::{GenlFamily, GenlHeader, GenlMessage};
use netlink_packet_wireguard::{
    WireguardAddressFamily, WireguardAllowedIp, WireguardAllowedIpAttr, WireguardAttribute,
    WireguardCmd, WireguardMessage, WireguardPeer, WireguardPeerAttribute, WireguardPeerFlags,
};
use nix::libc::NETLINK_GENERIC;
use rtnetlink::LinkWireguard;
use rtnetlink::sys::{self, Socket};
use swarm_domain::collections::CollectMap as _;
use swarm_domain::network::nat::{KEEPALIVE_SECONDS, WireGuardPeerStats};
use swarm_domain::network::tunnel::TunnelKey;

use super::super::plan::{LINK_GROUP, WIREGUARD_INTERFACE};
use super::{Error, PeerConfig, PeerStatsByKey, TunnelConfig, failed};
use crate::kernel::netlink::{RouteSocket, code, failed as refused};

const EOPNOTSUPP: i32 = 95;
/// The maximum number of WireGuard peers in one netlink message.
const PEERS_PER_MESSAGE: usize = 200;

/// Creates the kernel WireGuard interface. Returns whether the kernel supports WireGuard.
pub(super) async fn open(socket: &RouteSocket) -> Result<bool, Error> {
    let link = LinkWireguard::new(WIREGUARD_INTERFACE).link_group(LINK_GROUP);
    match socket.handle.link().add(link.build()).execute().await {
        Ok(()) => Ok(true),
        Err(error) if code(&error) == EOPNOTSUPP => Ok(false),
        Err(error) => Err(refused(format!("create interface {WIREGUARD_INTERFACE}"), &error)),
    }
}

/// The current configuration of the kernel's WireGuard interface.
#[derive(Debug, Default, PartialEq, Eq)]
struct KernelWireGuardState {
    key: Option<TunnelKey>,
    port: u16,
    peers: BTreeMap<TunnelKey, KernelPeer>,
}

/// The current state of a WireGuard peer in the kernel.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct KernelPeer {
    /// The source addresses that the peer may use (its allowed IPs).
    addrs: Vec<IpAddr>,
    keepalive: u16,
    stats: WireGuardPeerStats,
}

/// The changes from a tunnel's current configuration to the desired one.
#[derive(Debug, Default, PartialEq, Eq)]
struct WireGuardConfigChange {
    secret: Option<[u8; 32]>,
    port: Option<u16>,
    /// The public keys of the WireGuard peers to remove, before other peers are added.
    removed: Vec<TunnelKey>,
    added: Vec<(TunnelKey, PeerConfig)>,
}

impl KernelWireGuardState {
    /// Computes the changes from the kernel's WireGuard configuration to the desired one. A peer that should be tried at
    /// another endpoint is removed and added again, because only that starts a new handshake at once. All other peers
    /// keep their sessions, so that a peer with a new key is accepted as soon as its address is assigned to that key.
    fn change(&self, wanted: &TunnelConfig) -> WireGuardConfigChange {
        let peers = self.with_one_key_each(&wanted.peers);
        let is_as = |known: &KernelPeer, peer_config: &PeerConfig| {
            let addrs: Vec<_> = peer_config.addr.into_iter().collect();
            (&known.addrs, known.keepalive) == (&addrs, keepalive(peer_config))
                && peer_config.go.is_none()
        };
        let is_gone =
            |key: &&TunnelKey| peers.get(*key).is_none_or(|peer_config| peer_config.go.is_some());
        let removed = self.peers.keys().filter(is_gone);
        let is_known = |key: &TunnelKey, peer_config: &PeerConfig| {
            self.peers.get(key).is_some_and(|known| is_as(known, peer_config))
        };
        let added = peers.iter().filter(|(key, peer_config)| !is_known(key, peer_config));
        WireGuardConfigChange {
            secret: (self.key != Some(wanted.secret.key())).then_some(wanted.secret.0),
            port: (self.port != wanted.at.port()).then_some(wanted.at.port()),
            removed: removed.copied().collect(),
            added: added.map(|(key, peer_config)| (*key, peer_config.clone())).collect(),
        }
    }

    /// Assigns each peer's tunnel address (allowed IP) to a single WireGuard key, as the kernel requires. During a key
    /// rotation, the address moves to the peer's new key as soon as a packet arrives with that key. The node does not
    /// wait for the managers to report the rotation, because their report comes later, or not at all while they are
    /// unavailable.
    fn with_one_key_each(
        &self,
        wanted: &BTreeMap<TunnelKey, PeerConfig>,
    ) -> BTreeMap<TunnelKey, PeerConfig> {
        let has_received = |key| self.peers.get(key).is_some_and(|known| known.stats.received > 0);
        let rotated =
            wanted.iter().filter(|(key, peer_config)| peer_config.is_next && has_received(*key));
        let rotated: BTreeSet<IpAddr> =
            rotated.filter_map(|(_, peer_config)| peer_config.addr).collect();
        let settled = |peer_config: &PeerConfig| {
            let addr =
                peer_config.addr.filter(|addr| peer_config.is_next == rotated.contains(addr));
            PeerConfig { addr, ..peer_config.clone() }
        };
        wanted.iter().map(|(key, peer_config)| (*key, settled(peer_config))).collect_map()
    }
}

fn keepalive(peer_config: &PeerConfig) -> u16 {
    if peer_config.keeps_open { KEEPALIVE_SECONDS } else { 0 }
}

/// Applies the desired configuration to the tunnel and returns the peers' statistics.
pub(super) fn reconcile(wanted: &TunnelConfig) -> Result<PeerStatsByKey, Error> {
    let known = read()?;
    let change = known.change(wanted);
    let known = if change == WireGuardConfigChange::default() {
        known
    } else {
        write(&change)?;
        read()?
    };
    Ok(known.peers.into_iter().map(|(key, peer)| (key, peer.stats)).collect_map())
}

fn read() -> Result<KernelWireGuardState, Error> {
    const ACT: &str = "read the tunnel's settings";
    let attributes = vec![WireguardAttribute::IfName(WIREGUARD_INTERFACE.to_owned())];
    let request = WireguardMessage { cmd: WireguardCmd::GetDevice, attributes };
    let responses = round_trip(request, NLM_F_DUMP).map_err(|error| failed(ACT, &error))?;
    let mut state = KernelWireGuardState::default();
    for attribute in responses.into_iter().flat_map(|response| response.attributes) {
        match attribute {
            WireguardAttribute::PublicKey(key) => state.key = Some(TunnelKey(key)),
            WireguardAttribute::ListenPort(port) => state.port = port,
            WireguardAttribute::Peers(peers) => {
                peers.iter().for_each(|peer| read_peer(peer, &mut state));
            }
            _ => {}
        }
    }
    Ok(state)
}

fn read_peer(peer: &WireguardPeer, state: &mut KernelWireGuardState) {
    let key = peer.iter().find_map(|attribute| match attribute {
        WireguardPeerAttribute::PublicKey(key) => Some(TunnelKey(*key)),
        _ => None,
    });
    let Some(key) = key else { return };
    // A node whose addresses do not fit into one message comes again in the next one.
    let known = state.peers.entry(key).or_default();
    for attribute in &**peer {
        match attribute {
            WireguardPeerAttribute::Endpoint(at) => known.stats.at = Some(*at),
            WireguardPeerAttribute::RxBytes(count) => known.stats.received = *count,
            WireguardPeerAttribute::PersistentKeepalive(seconds) => known.keepalive = *seconds,
            WireguardPeerAttribute::AllowedIps(allowed) => {
                let parts = allowed.iter().flat_map(|it| it.iter());
                known.addrs.extend(parts.filter_map(|part| match part {
                    WireguardAllowedIpAttr::IpAddr(addr) => Some(*addr),
                    _ => None,
                }));
            }
            _ => {}
        }
    }
}

fn write(change: &WireGuardConfigChange) -> Result<(), Error> {
    let act = change.port.map_or_else(
        || "change the tunnel's settings".to_owned(),
        |port| format!("listen on UDP port {port}"),
    );
    let name = || WireguardAttribute::IfName(WIREGUARD_INTERFACE.to_owned());
    let own = change.secret.map(WireguardAttribute::PrivateKey).into_iter();
    let own = own.chain(change.port.map(WireguardAttribute::ListenPort));
    let mut messages = vec![[name()].into_iter().chain(own).collect::<Vec<_>>()];
    let removed = change.removed.iter().map(|key| {
        let flags = WireguardPeerAttribute::Flags(WireguardPeerFlags::RemoveMe);
        WireguardPeer(vec![WireguardPeerAttribute::PublicKey(key.0), flags])
    });
    let added = change.added.iter().map(|(key, peer_config)| peer(*key, peer_config));
    let peers: Vec<_> = removed.chain(added).collect();
    let batches = peers.chunks(PEERS_PER_MESSAGE);
    messages.extend(batches.map(|it| vec![name(), WireguardAttribute::Peers(it.to_vec())]));
    for attributes in messages {
        let command = WireguardMessage { cmd: WireguardCmd::SetDevice, attributes };
        round_trip(command, NLM_F_ACK).map_err(|error| failed(&act, &error))?;
    }
    Ok(())
}

fn peer(key: TunnelKey, peer_config: &PeerConfig) -> WireguardPeer {
    let allowed = peer_config.addr.map(|addr| {
        let (family, length) = match addr.is_ipv4() {
            true => (WireguardAddressFamily::Ipv4, 32),
            false => (WireguardAddressFamily::Ipv6, 128),
        };
        WireguardAllowedIp(vec![
            WireguardAllowedIpAttr::Family(family),
            WireguardAllowedIpAttr::IpAddr(addr),
            WireguardAllowedIpAttr::Cidr(length),
        ])
    });
    let mut attributes = vec![
        WireguardPeerAttribute::PublicKey(key.0),
        WireguardPeerAttribute::Flags(WireguardPeerFlags::ReplaceAllowedIps),
        WireguardPeerAttribute::AllowedIps(allowed.into_iter().collect()),
    ];
    attributes.extend(peer_config.go.map(WireguardPeerAttribute::Endpoint));
    // With this, the kernel sends a packet at once.
    attributes.push(WireguardPeerAttribute::PersistentKeepalive(keepalive(peer_config)));
    WireguardPeer(attributes)
}

/// Sends a message to the kernel's WireGuard module and returns the responses.
fn round_trip(message: WireguardMessage, flags: u16) -> io::Result<Vec<WireguardMessage>> {
    let socket = Socket::new(NETLINK_GENERIC)?;
    socket.bind_auto()?;
    socket.connect(&sys::SocketAddr::new(0, 0))?;
    let name = GenlCtrlAttrs::FamilyName(WireguardMessage::family_name().to_owned());
    let request = GenlCtrl { cmd: GenlCtrlCmd::GetFamily, nlas: vec![name] };
    let responses = exchange(&socket, GenlMessage::from_payload(request), NLM_F_ACK)?;
    let number = responses.iter().flat_map(|it| &it.nlas).find_map(|attribute| match attribute {
        GenlCtrlAttrs::FamilyId(number) => Some(*number),
        _ => None,
    });
    let mut message = GenlMessage::from_payload(message);
    message.set_resolved_family_id(number.ok_or(io::ErrorKind::Unsupported)?);
    exchange(&socket, message, flags)
}

fn exchange<F>(socket: &Socket, message: GenlMessage<F>, flags: u16) -> io::Result<Vec<F>>
where
    F: GenlFamily + Emitable + ParseableParametrized<[u8], GenlHeader> + Debug,
{
    let mut message = NetlinkMessage::from(message);
    message.header.flags = NLM_F_REQUEST | flags;
    message.finalize();
    let mut buffer = vec![0; message.buffer_len()];
    message.serialize(&mut buffer);
    socket.send(&buffer, 0)?;
    let mut responses = Vec::new();
    loop {
        let (datagram, _) = socket.recv_from_full()?;
        let mut rest = datagram.as_slice();
        while !rest.is_empty() {
            let response = NetlinkMessage::<GenlMessage<F>>::deserialize(rest);
            let response = response.map_err(io::Error::other)?;
            match response.payload {
                NetlinkPayload::InnerMessage(inner) => responses.push(inner.payload),
                NetlinkPayload::Done(_) => return Ok(responses),
                NetlinkPayload::Error(error) if error.code.is_none() => return Ok(responses),
                NetlinkPayload::Error(error) => return Err(error.to_io()),
                _ => {}
            }
            let length = usize::try_from(response.header.length).unwrap_or(usize::MAX);
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::keys::WireGuardPrivateKey;
    use super::*;

    #[test]
    fn address_moves_to_the_next_key_with_its_first_packet() {
        let (secret, at) = (WireGuardPrivateKey([1; 32]), "192.0.2.1:4790".parse().unwrap());
        let (old, new, addr) = (TunnelKey([2; 32]), TunnelKey([3; 32]), [192, 0, 2, 2].into());
        let peer_config =
            |is_next| PeerConfig { addr: Some(addr), keeps_open: false, is_next, go: None };
        let mut state =
            KernelWireGuardState { key: Some(secret.key()), port: 4790, peers: BTreeMap::new() };
        let mut command = TunnelConfig {
            secret,
            at,
            peers: [(old, peer_config(false)), (new, peer_config(true))].into(),
        };
        // Applies the change, and returns the key that then has the address.
        let reconcile = |state: &mut KernelWireGuardState,
                         command: &TunnelConfig|
         -> Vec<TunnelKey> {
            let change = state.change(command);
            state.peers.retain(|key, _| !change.removed.contains(key));
            for (key, peer_config) in change.added {
                state.peers.entry(key).or_default().addrs = peer_config.addr.into_iter().collect();
            }
            assert_eq!(state.change(command), WireGuardConfigChange::default());
            state.peers.iter().filter(|(_, it)| it.addrs == [addr]).map(|(key, _)| *key).collect()
        };
        assert_eq!(reconcile(&mut state, &command), [old]);
        state.peers.get_mut(&old).unwrap().stats.received = 999;
        assert_eq!(reconcile(&mut state, &command), [old]);
        state.peers.get_mut(&new).unwrap().stats.received = 148;
        assert_eq!(reconcile(&mut state, &command), [new]);
        command.peers = [(new, peer_config(false))].into();
        assert_eq!(
            state.change(&command),
            WireGuardConfigChange { removed: vec![old], ..Default::default() }
        );
    }
}
