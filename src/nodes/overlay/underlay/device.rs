//! The userspace WireGuard process (`swarm tunnel`), for kernels without WireGuard: it exchanges the interface's packets
//! with the other nodes over UDP.
//!
//! ```text
//!   swarm-wg ─ read ─▶ encrypt ─▶ UDP ══ the other nodes ══ UDP ─▶ decrypt ─ write ─▶ swarm-wg
//! ```
//!
//! A node has one address inside the tunnel, so a packet's destination determines the key. A peer's endpoint is learned
//! from its packets: replies to a node that moves or is behind NAT go to the address that it sends from.

use std::io;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use boringtun::device::Error as TunError;
use boringtun::device::tun::TunSocket;
use boringtun::noise::errors::WireGuardError;
use boringtun::noise::{Tunn, TunnResult};
use nix::unistd::{Gid, Uid, setgid, setgroups, setuid};
use swarm_env::helper_process::{NOBODY, control_socket, receive_command};
use swarm_env::{AsyncTaskScope, Env};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::net::UdpSocket;

use super::super::plan::WIREGUARD_INTERFACE;
use super::datagrams::{self, MAX_BATCH, PacketBatch, receive};
use super::peers::{TunnelPeer, TunnelPeers};
use super::{PeerStatsByKey, TunnelConfig};

/// The maximum packet size plus the encryption overhead.
pub(super) const PACKET_BUFFER_BYTES: usize = 65_536 + 256;
/// How often WireGuard's timers are updated.
const TIMER_INTERVAL: Duration = Duration::from_millis(250);
/// The number of threads of the userspace WireGuard process: one encrypts, one decrypts, and one handles commands and
/// timers.
const THREADS: usize = 3;

/// The readiness events to wait for on the TUN interface. Errors are included, because a removed interface signals an
/// error instead of becoming readable.
const READ: Interest = Interest::READABLE.add(Interest::ERROR);

/// The TUN interface, the UDP socket and the peers of the userspace tunnel.
struct TunnelDevice {
    env: Env,
    interface: AsyncFd<TunSocket>,
    socket: UdpSocket,
    peers: ArcSwap<TunnelPeers>,
}

/// Runs the userspace WireGuard process until its TUN interface is removed.
pub fn run() -> ExitCode {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(THREADS).enable_all().build();
    match runtime.and_then(|runtime| runtime.block_on(serve())) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

/// Encodes the reply to a command: the peers' statistics, or an error.
fn encode_reply(peer_stats: &Result<PeerStatsByKey, String>) -> String {
    serde_json::to_string(peer_stats).unwrap_or_default()
}

/// Serves commands on the control socket that was passed as standard input.
async fn serve() -> io::Result<()> {
    let control = control_socket()?;
    let (command, mut stream) = receive_command::<TunnelConfig>(&control).await?;
    let device = match TunnelDevice::open(command.at) {
        Ok(device) => Arc::new(device),
        Err(error) => {
            drop(stream.send_line(&encode_reply(&Err(error.to_string()))).await);
            return Err(error);
        }
    };
    drop(stream.send_line(&encode_reply(&Ok(device.apply_command(&command)))).await);
    // Drop privileges, which are no longer needed.
    setgroups(&[])?;
    setgid(Gid::from_raw(NOBODY))?;
    setuid(Uid::from_raw(NOBODY))?;
    let scope = AsyncTaskScope::root("tunnel");
    let (encryptor, decryptor, ticking) =
        (Arc::clone(&device), Arc::clone(&device), Arc::clone(&device));
    let end = scope.clone();
    scope.spawn("encrypt", async move {
        let _interface_is_gone = encryptor.encrypt_loop().await;
        end.cancel();
    });
    scope.spawn("decrypt", async move { decryptor.decrypt_loop().await });
    scope.spawn("tick", async move { ticking.tick().await });
    loop {
        let (next, mut stream) = tokio::select! {
            received = receive_command::<TunnelConfig>(&control) => received?,
            () = scope.cancelled() => return Ok(()),
        };
        if next.at != command.at {
            return Ok(()); // the daemon starts another process, which can take the address
        }
        drop(stream.send_line(&encode_reply(&Ok(device.apply_command(&next)))).await);
    }
}

impl TunnelDevice {
    #[expect(
        deprecated,
        reason = "the interface of boringtun has no `AsFd`, which the successor needs"
    )]
    fn open(at: SocketAddr) -> io::Result<Self> {
        let interface = TunSocket::new(WIREGUARD_INTERFACE).and_then(TunSocket::set_non_blocking);
        let interface = interface.map_err(|error| {
            io::Error::other(format!(
                "cannot open the TUN interface {WIREGUARD_INTERFACE}: {error}"
            ))
        })?;
        Ok(Self {
            env: Env::system(),
            interface: AsyncFd::with_interest(interface, READ)?,
            socket: datagrams::open(at)?,
            peers: ArcSwap::default(),
        })
    }

    /// Applies the peer configuration and returns the peers' statistics.
    fn apply_command(&self, command: &TunnelConfig) -> PeerStatsByKey {
        let peers = Arc::new(self.peers.load().next(command, self.env.clock.instant().0));
        self.peers.store(Arc::clone(&peers));
        let mut packet = [0; 256];
        for (key, peer_config) in &command.peers {
            let Some(peer) =
                peers.of_key(*key).filter(|peer| peer.keeps_open || peer_config.go.is_some())
            else {
                continue;
            };
            let mut link = peer.lock();
            link.at = peer_config.go.or(link.at);
            let is_new = peer_config.go.is_some() || link.received == 0;
            // A handshake opens the NAT mapping and tests the endpoint.
            if let Some(endpoint) = link.at.filter(|_| peer_config.keeps_open && is_new)
                && let TunnResult::WriteToNetwork(packet) =
                    link.tunnel.format_handshake_initiation(&mut packet, peer_config.go.is_some())
            {
                let _repeated = self.socket.try_send_to(packet, endpoint);
            }
        }
        peers.peer_stats()
    }

    /// Reads packets from the TUN interface, encrypts them and sends them to their peers.
    async fn encrypt_loop(&self) -> io::Result<()> {
        let (mut packet, mut ciphertext) =
            (vec![0; PACKET_BUFFER_BYTES], vec![0; PACKET_BUFFER_BYTES]);
        let mut batch = PacketBatch::default();
        loop {
            let mut ready = self.interface.ready(READ).await?;
            let peers = self.peers.load_full();
            for _ in 0..MAX_BATCH.1 {
                let packet = match self.interface.get_ref().read(&mut packet) {
                    Ok(packet) => packet,
                    Err(TunError::IfaceRead(error))
                        if error.kind() == io::ErrorKind::WouldBlock =>
                    {
                        ready.clear_ready();
                        break;
                    }
                    Err(error) => return Err(io::Error::other(error)),
                };
                let peer = Tunn::dst_address(packet).and_then(|addr| peers.at(addr));
                let Some((to, length)) =
                    peer.and_then(|peer| peer.encrypt(packet, &mut ciphertext))
                else {
                    continue;
                };
                batch.push(&self.socket, to, &ciphertext[..length]).await;
            }
            batch.send(&self.socket).await;
        }
    }

    /// Receives datagrams from other nodes, decrypts them and writes the packets to the TUN interface.
    async fn decrypt_loop(&self) {
        let (mut received, mut plaintext) =
            (vec![0; PACKET_BUFFER_BYTES], vec![0; PACKET_BUFFER_BYTES]);
        loop {
            let got =
                self.socket.async_io(Interest::READABLE, || receive(&self.socket, &mut received));
            let Ok((length, size, from)) = got.await else { continue };
            let (peers, now) = (self.peers.load_full(), self.env.clock.instant().0);
            for datagram in received[..length].chunks(size.max(1)) {
                if let Some(peer) = peers.of(datagram) {
                    self.handle_datagram(peer, datagram, from, now, &mut plaintext);
                }
            }
        }
    }

    fn handle_datagram(
        &self,
        peer: &TunnelPeer,
        datagram: &[u8],
        from: SocketAddr,
        now: Duration,
        plaintext: &mut [u8],
    ) {
        let interface = self.interface.get_ref();
        let mut link = peer.lock();
        let mut answered = false;
        match link.tunnel.decapsulate(Some(from.ip()), datagram, plaintext) {
            // A node may send only from its own address.
            TunnResult::WriteToTunnelV4(packet, source) if Some(source.into()) == peer.addr => {
                interface.write4(packet);
            }
            TunnResult::WriteToTunnelV6(packet, source) if Some(source.into()) == peer.addr => {
                interface.write6(packet);
            }
            TunnResult::WriteToNetwork(response) => {
                answered = self.socket.try_send_to(response, from).is_ok();
                // A cookie reply only asks the sender to prove its address, so the peer is not updated.
                if response.first() == Some(&COOKIE_REPLY) {
                    return;
                }
            }
            TunnResult::Err(_) => return,
            _ => {}
        }
        (link.at, link.received) = (Some(from), link.received + 1);
        link.last_received_at = now;
        // Once a session exists, the packets that were queued for it can be sent.
        while answered {
            match link.tunnel.decapsulate(None, &[], plaintext) {
                TunnResult::WriteToNetwork(packet) => {
                    answered = self.socket.try_send_to(packet, from).is_ok();
                }
                _ => answered = false,
            }
        }
    }

    /// Drives WireGuard's timers, which renew sessions and retransmit handshakes.
    async fn tick(&self) {
        let mut packet = vec![0; PACKET_BUFFER_BYTES];
        loop {
            self.env.clock.sleep(TIMER_INTERVAL).await;
            for peer in self.peers.load().iter() {
                let mut link = peer.lock();
                let length = match link.tunnel.update_timers(&mut packet) {
                    TunnResult::WriteToNetwork(packet) => packet.len(),
                    // WireGuard gives up after a while without a response, but the NAT mapping must stay open.
                    TunnResult::Err(WireGuardError::ConnectionExpired) if peer.keeps_open => {
                        match link.tunnel.format_handshake_initiation(&mut packet, false) {
                            TunnResult::WriteToNetwork(packet) => packet.len(),
                            _ => continue,
                        }
                    }
                    _ => continue,
                };
                if let Some(at) = link.at {
                    let _repeated = self.socket.try_send_to(&packet[..length], at);
                }
            }
        }
    }
}

/// The type of WireGuard's packet that asks for proof of the sender's address.
const COOKIE_REPLY: u8 = 3;
