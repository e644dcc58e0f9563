//! The peer table of the userspace WireGuard process: maps packets to peers, and tracks each peer's endpoint.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use boringtun::noise::handshake::parse_handshake_anon;
use boringtun::noise::rate_limiter::RateLimiter;
use boringtun::noise::{Packet, Tunn, TunnResult};
use boringtun::x25519::{PublicKey, StaticSecret};
use parking_lot::{Mutex, MutexGuard};
use swarm_domain::collections::CollectMap as _;
use swarm_domain::network::nat::{KEEPALIVE_SECONDS, WireGuardPeerStats};
use swarm_domain::network::tunnel::TunnelKey;

use super::{PeerStatsByKey, TunnelConfig};

/// The number of low bits of a 32-bit WireGuard index that identify the session; the others identify the peer.
const SESSION_BITS: u32 = 8;
const PEER_INDEX_MASK: u32 = u32::MAX >> SESSION_BITS;
/// How long sessions with this node's previous key stay valid. WireGuard renews sessions after two minutes.
const OLD_KEY_GRACE_PERIOD: Duration = Duration::from_secs(180);

/// All WireGuard peers, indexed by key, index number and tunnel address.
#[derive(Default)]
pub(super) struct TunnelPeers {
    own: Option<LocalKeyPair>,
    by_key: BTreeMap<TunnelKey, Arc<TunnelPeer>>,
    by_number: BTreeMap<u32, Arc<TunnelPeer>>,
    /// The peers by tunnel address. A node that is rotating its key has two entries for a while.
    by_addr: BTreeMap<IpAddr, Vec<Arc<TunnelPeer>>>,
    /// The WireGuard sessions that still use this node's previous key after a key rotation, and the time until which they
    /// are valid.
    former: Option<(Duration, Vec<Arc<TunnelPeer>>)>,
}

/// This node's key pair, and the verifier for handshakes that are addressed to it.
#[derive(Clone)]
pub(super) struct LocalKeyPair {
    pub(super) secret: StaticSecret,
    pub(super) public: PublicKey,
    mac_verifier: Arc<RateLimiter>,
}

pub(super) struct TunnelPeer {
    number: u32,
    pub(super) addr: Option<IpAddr>,
    pub(super) keeps_open: bool,
    link: Mutex<PeerSession>,
}

pub(super) struct PeerSession {
    pub(super) tunnel: Tunn,
    /// The peer's current endpoint.
    pub(super) at: Option<SocketAddr>,
    pub(super) received: u64,
    /// The time at which the last packet arrived.
    pub(super) last_received_at: Duration,
}

impl LocalKeyPair {
    pub(super) fn new(secret: [u8; 32]) -> Self {
        let secret = StaticSecret::from(secret);
        let public = PublicKey::from(&secret);
        Self { mac_verifier: Arc::new(mac_verifier(&public)), secret, public }
    }

    /// Returns the public key of the sender, if a datagram is a valid handshake initiation for this node.
    pub(super) fn handshake_initiator(&self, datagram: &[u8]) -> Option<TunnelKey> {
        let Ok(Packet::HandshakeInit(initiation)) =
            self.mac_verifier.verify_packet(None, datagram, &mut [])
        else {
            return None;
        };
        let half = parse_handshake_anon(&self.secret, &self.public, &initiation).ok()?;
        Some(TunnelKey(half.peer_static_public))
    }

    /// Creates the session state for a peer.
    pub(super) fn tunnel(&self, key: TunnelKey, number: u32, keepalive: Option<u16>) -> Tunn {
        Tunn::new(self.secret.clone(), PublicKey::from(key.0), None, keepalive, number, None)
    }

    /// Creates the WireGuard session that a NAT relay keeps with a node that registers at the relay. The session has no
    /// handshake rate limit, because the relay never updates the timers that would reset that limit.
    pub(super) fn registration(&self, key: TunnelKey, number: u32) -> Tunn {
        let mac_verifier = Some(Arc::clone(&self.mac_verifier));
        Tunn::new(self.secret.clone(), PublicKey::from(key.0), None, None, number, mac_verifier)
    }
}

/// Creates a verifier that checks whether a handshake initiation is addressed to a key. It applies no rate limit.
pub(super) fn mac_verifier(key: &PublicKey) -> RateLimiter {
    RateLimiter::new(key, u64::MAX)
}

/// Whether a WireGuard handshake initiation is addressed to the public key for which the given MAC verifier was created.
pub(super) fn is_for(mac_verifier: &RateLimiter, datagram: &[u8]) -> bool {
    !matches!(mac_verifier.verify_packet(None, datagram, &mut []), Err(TunnResult::Err(_)))
}

impl TunnelPeer {
    pub(super) fn lock(&self) -> MutexGuard<'_, PeerSession> {
        self.link.lock()
    }

    /// Encrypts a packet, if the peer's endpoint is known.
    pub(super) fn encrypt(
        &self,
        packet: &[u8],
        ciphertext: &mut [u8],
    ) -> Option<(SocketAddr, usize)> {
        let mut link = self.lock();
        let at = link.at?;
        match link.tunnel.encapsulate(packet, ciphertext) {
            TunnResult::WriteToNetwork(ciphertext) => Some((at, ciphertext.len())),
            _ => None,
        }
    }
}

impl TunnelPeers {
    /// Builds the peer table for a new configuration; unchanged peers keep their sessions. If this node's own key has
    /// changed, all peers get new sessions, and the old ones stay valid for a while.
    pub(super) fn next(&self, command: &TunnelConfig, now: Duration) -> Self {
        let own = self.own.clone().filter(|own| own.secret.to_bytes() == command.secret.0);
        let has_key = own.is_some();
        let own = own.unwrap_or_else(|| LocalKeyPair::new(command.secret.0));
        let former = if has_key || self.by_key.is_empty() {
            self.former.clone().filter(|(until, _)| now < *until)
        } else {
            Some((now + OLD_KEY_GRACE_PERIOD, self.by_key.values().cloned().collect()))
        };
        let mut next = Self { former, ..Self::default() };
        // Packets from removed nodes are no longer accepted.
        let addrs: BTreeSet<_> =
            command.peers.values().map(|peer_config| peer_config.addr).collect();
        let former = next.former.iter().flat_map(|(_, peers)| peers);
        for peer in former.filter(|peer| addrs.contains(&peer.addr)) {
            next.by_number.insert(peer.number, Arc::clone(peer));
        }
        for (key, peer_config) in &command.peers {
            let known = self.by_key.get(key).filter(|it| {
                has_key && (it.addr, it.keeps_open) == (peer_config.addr, peer_config.keeps_open)
            });
            let peer = known.cloned().unwrap_or_else(|| {
                let keepalive = peer_config.keeps_open.then_some(KEEPALIVE_SECONDS);
                let number = self.number(&own, *key, &next);
                let tunnel = own.tunnel(*key, number, keepalive);
                // A key change does not change the peer's endpoint.
                let before = self.by_key.get(key).or_else(|| self.at(peer_config.addr?));
                let at = before.and_then(|it| it.lock().at);
                let link =
                    PeerSession { tunnel, at, received: 0, last_received_at: Duration::ZERO };
                let link = Mutex::new(link);
                let (addr, keeps_open) = (peer_config.addr, peer_config.keeps_open);
                Arc::new(TunnelPeer { number, addr, keeps_open, link })
            });
            next.by_number.insert(peer.number, Arc::clone(&peer));
            if let Some(addr) = peer.addr {
                next.by_addr.entry(addr).or_default().push(Arc::clone(&peer));
            }
            next.by_key.insert(*key, peer);
        }
        next.own = Some(own);
        next
    }

    /// Returns an unused WireGuard peer index, derived from the public keys of this node and the peer. A NAT relay tells
    /// sessions apart by their index, so two nodes should not choose the same index for the same third node.
    fn number(&self, own: &LocalKeyPair, key: TunnelKey, next: &Self) -> u32 {
        let first = |key: &[u8; 32]| u32::from_le_bytes([key[0], key[1], key[2], key[3]]);
        let mut number = (first(own.public.as_bytes()) ^ first(&key.0)) & PEER_INDEX_MASK;
        while self.by_number.contains_key(&number) || next.by_number.contains_key(&number) {
            number = (number + 1) & PEER_INDEX_MASK;
        }
        number
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<TunnelPeer>> {
        self.by_key.values()
    }

    pub(super) fn of_key(&self, key: TunnelKey) -> Option<&Arc<TunnelPeer>> {
        self.by_key.get(&key)
    }

    /// Returns the WireGuard peer that has the given tunnel address. If several have it during a key rotation, returns
    /// the one whose key was used last.
    pub(super) fn at(&self, addr: IpAddr) -> Option<&Arc<TunnelPeer>> {
        match self.by_addr.get(&addr)?.as_slice() {
            [peer] => Some(peer),
            peers => peers.iter().max_by_key(|peer| peer.lock().last_received_at),
        }
    }

    /// Returns the WireGuard peer that a received packet names as its sender. The packet is not authenticated here; the
    /// peer's session does that afterwards.
    pub(super) fn of(&self, datagram: &[u8]) -> Option<&Arc<TunnelPeer>> {
        let number = match Tunn::parse_incoming_packet(datagram).ok()? {
            Packet::HandshakeInit(_) => {
                return self.by_key.get(&self.own.as_ref()?.handshake_initiator(datagram)?);
            }
            Packet::HandshakeResponse(it) => it.receiver_idx,
            Packet::PacketCookieReply(it) => it.receiver_idx,
            Packet::PacketData(it) => it.receiver_idx,
        };
        self.by_number.get(&(number >> SESSION_BITS))
    }

    /// Returns the endpoint and the packet count of each peer.
    pub(super) fn peer_stats(&self) -> PeerStatsByKey {
        let sign = |peer: &TunnelPeer| {
            let link = peer.lock();
            WireGuardPeerStats { at: link.at, received: link.received }
        };
        self.by_key.iter().map(|(key, peer)| (*key, sign(peer))).collect_map()
    }
}
