//! This node's part in checking that the nodes reach each other on the WireGuard port.
//!
//! All nodes listen on the port first. On the manager's signal, each sends datagrams to all others for two seconds, and
//! reports whose datagrams it has not received.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use swarm_domain::NodeId;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::node::connectivity::{OverlayTransport, TunnelPortReport};
use swarm_env::Env;
use swarm_overlay::checks::port_check::raw_udp_receiver;
use swarm_transport::{Tunnel, TunnelError};
use swarm_wire::node::TunnelPortCheck;
use tokio::net::UdpSocket;

use crate::channels::TunnelInputs;

/// How long this node listens on the WireGuard port for the manager's signal to start the connectivity check, while the
/// other nodes get ready.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// The number of test datagrams that a node sends to each other node to check that the WireGuard UDP port is reachable.
const DATAGRAMS_PER_PEER: usize = 8;
/// The interval between two test datagrams to the WireGuard UDP port of one node.
const SEND_INTERVAL: Duration = Duration::from_millis(250);

/// Serves a manager's request to check that the nodes can reach each other on the WireGuard UDP port.
pub(crate) async fn serve(
    env: &Env,
    channels: &TunnelInputs,
    node: NodeId,
    request: &TunnelPortCheck,
    mut tunnel: Tunnel,
) -> Result<(), TunnelError> {
    let refused =
        |error: io::Error| TunnelError::Refused(format!("cannot check the port: {error}"));
    let set = channels.assignments.set.borrow().clone();
    let own = set.peer(node).ok_or_else(|| refused(io::ErrorKind::AddrNotAvailable.into()))?;
    let port = OverlayTransport::WireGuard.udp_port(own.port);
    let peers = set.peers().filter(|it| it.node != node && it.nat.is_none());
    let peers = peers.filter(|it| it.addr.is_ipv4() == own.addr.is_ipv4());
    let peers = peers.map(|it| (it.node, SocketAddr::new(it.addr, port))).collect_map();
    let has_wireguard =
        channels.network.status.borrow().tunnel.as_ref().is_some_and(|it| it.cipher.is_some());
    let local = own.underlay_addr();
    let receiver = match UdpSocket::bind((local, port)).await {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse && has_wireguard => {
            Some(raw_receiver(SocketAddr::new(local, port)).map_err(refused)?)
        }
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => None,
        bound => Some(bound.map_err(refused)?),
    };
    // Datagrams from the WireGuard port itself would open a stateful firewall for the datagrams of the other nodes.
    let sender = UdpSocket::bind((local, 0)).await.map_err(refused)?;
    tunnel.to.send(Bytes::new()).await?;
    let start = env.clock.timeout(START_TIMEOUT, tunnel.from.next()).await;
    start.map_err(|late| TunnelError::Broken(late.to_string()))??;
    let report = match receiver {
        Some(receiver) => exchange(env, &sender, &receiver, &request.token, node, peers).await,
        None => TunnelPortReport::InUse,
    };
    let json = serde_json::to_vec(&report).map_err(|error| refused(error.into()))?;
    tunnel.to.send(json.into()).await?;
    tunnel.to.end().await
}

/// Opens a socket that gets a copy of every UDP packet that passes the host's firewall, including those for WireGuard.
fn raw_receiver(at: SocketAddr) -> io::Result<UdpSocket> {
    let receiver = raw_udp_receiver(at.ip())?;
    receiver.set_nonblocking(true)?;
    UdpSocket::from_std(receiver)
}

/// Sends test datagrams to the other nodes while receiving theirs. Each datagram has the token that identifies this
/// check, followed by the last 16 bytes of the sender's node ID.
async fn exchange(
    env: &Env,
    sender: &UdpSocket,
    receiver: &UdpSocket,
    token: &[u8],
    node: NodeId,
    peers: BTreeMap<NodeId, SocketAddr>,
) -> TunnelPortReport {
    let mut missing: BTreeSet<NodeId> = peers.keys().copied().collect();
    let datagram = [token, &node.low_bytes()].concat();
    let send = async {
        for _ in 0..DATAGRAMS_PER_PEER {
            for addr in peers.values() {
                // The other node reports a datagram that this host's firewall refuses as missing.
                let _refused = sender.send_to(&datagram, addr).await;
            }
            env.clock.sleep(SEND_INTERVAL).await;
        }
    };
    let receive = async {
        let mut buffer = [0; 128];
        loop {
            let length = receiver.recv(&mut buffer).await.unwrap_or_default();
            // A raw socket also returns the packet's headers, so the datagram is read from its end.
            if let Some((start, id)) = buffer[..length].split_last_chunk()
                && start.ends_with(token)
            {
                missing.retain(|node| node.low_bytes() != *id);
            }
        }
    };
    tokio::select! {
        biased;
        () = send => {}
        () = receive => {}
    }
    TunnelPortReport::Missing(missing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn nodes_whose_datagrams_do_not_arrive_are_missing() {
        let (env, bind) = (Env::system(), || UdpSocket::bind("127.0.0.1:0"));
        let [a, b] = [1, 2].map(|it| NodeId::from_bytes([it; 16]));
        let (sender, unread) = (bind().await.unwrap(), bind().await.unwrap());
        let (at_a, at_b) = (bind().await.unwrap(), bind().await.unwrap());
        let to = |node, socket: &UdpSocket| BTreeMap::from([(node, socket.local_addr().unwrap())]);
        let earlier_check = [b"other".as_slice(), &b.low_bytes()].concat();
        sender.send_to(&earlier_check, at_a.local_addr().unwrap()).await.unwrap();
        let reports = tokio::join!(
            exchange(&env, &sender, &at_a, b"token", a, to(b, &at_b)),
            exchange(&env, &sender, &at_b, b"token", b, to(a, &unread)),
        );
        assert_eq!(reports.0, TunnelPortReport::Missing([b].into()));
        assert_eq!(reports.1, TunnelPortReport::Missing([].into()));
    }
}
