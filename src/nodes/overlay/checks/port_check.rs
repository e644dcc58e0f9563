//! `swarm port-check`: a short-lived process that sends probes to other hosts' ports and receives theirs. It needs no daemon,
//! so it can run before a host joins. [`swarm_domain::node::port_check`] describes the protocol.

use std::collections::BTreeSet;
use std::io::{self, BufRead, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use nix::sys::socket::{
    AddressFamily, SockFlag, SockProtocol, SockType, setsockopt, socket, sockopt,
};
use swarm_domain::node::port_check::{PortCheckRequest, PortProbe, PortProtocol};

/// The timeout of a TCP probe. It allows for one lost SYN packet, which is retransmitted after one second.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(2500);
const DATAGRAMS_PER_PROBE: usize = 4;
/// The pause after each datagram of a probe, and the time for which a receiver blocks.
const DATAGRAM_INTERVAL: Duration = Duration::from_millis(100);
/// The size of a receiver's buffer. A raw socket also gets all other UDP traffic of the host, which must not displace the probes.
const RECEIVE_BUFFER_BYTES: usize = 32 << 20;
/// More packets than fit into a receiver's buffer. The kernel doubles its size, and charges each packet more than 512 bytes.
const MAX_QUEUED_PACKETS: usize = RECEIVE_BUFFER_BYTES / 256;

/// Runs one port check on standard input and output.
pub fn run() -> ExitCode {
    match serve(io::stdin().lock(), io::stdout().lock()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

/// Opens a socket that gets a copy of every UDP packet that passes the host's firewall, with its headers, including the
/// packets for ports that are in use. The socket is for the address family of `address`.
pub fn raw_udp_receiver(address: IpAddr) -> io::Result<UdpSocket> {
    let family = if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    Ok(socket(family, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::Udp)?.into())
}

fn serve(input: impl BufRead, mut output: impl Write) -> io::Result<()> {
    let mut lines = input.lines();
    let mut next_line = || lines.next().unwrap_or_else(|| Err(io::ErrorKind::UnexpectedEof.into()));
    let request: PortCheckRequest = serde_json::from_str(&next_line()?)?;
    let (_listeners, receivers) = listen(&request.incoming)?;
    let (token, is_finished) = (request.token.as_str(), &AtomicBool::new(false));
    let passed = thread::scope(|scope| {
        let receiving: Vec<_> = receivers
            .iter()
            .map(|it| scope.spawn(move || receive(it, token, is_finished)))
            .collect();
        let mut exchange = || -> io::Result<BTreeSet<usize>> {
            writeln!(output)?;
            next_line()?;
            let sending: Vec<_> =
                request.outgoing.iter().map(|it| scope.spawn(move || send(*it, token))).collect();
            let connected = sending.into_iter().filter_map(|it| it.join().ok().flatten()).collect();
            writeln!(output)?;
            next_line()?;
            Ok(connected)
        };
        let connected = exchange();
        is_finished.store(true, Ordering::Relaxed);
        let received = receiving.into_iter().flat_map(|it| it.join().unwrap_or_default());
        connected.map(|connected| connected.into_iter().chain(received).collect::<BTreeSet<_>>())
    })?;
    writeln!(output, "{}", serde_json::to_string(&passed)?)
}

/// Returns the wildcard address of a destination's family. A host behind one-to-one NAT does not have the destination itself.
fn wildcard(destination: SocketAddr, port: u16) -> SocketAddr {
    let ip: IpAddr = if destination.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    SocketAddr::new(ip, port)
}

fn listen(probes: &[PortProbe]) -> io::Result<(Vec<TcpListener>, Vec<UdpSocket>)> {
    let ports: BTreeSet<_> = probes
        .iter()
        .map(|it| (it.protocol, wildcard(it.destination, it.destination.port())))
        .collect();
    let (mut listeners, mut receivers) = (Vec::new(), Vec::new());
    for (protocol, address) in ports {
        match protocol {
            // If the port is in use, the daemon accepts the probes.
            PortProtocol::Tcp => listeners.extend(TcpListener::bind(address).ok()),
            PortProtocol::Udp => {
                let receiver =
                    UdpSocket::bind(address).or_else(|_| raw_udp_receiver(address.ip()))?;
                receiver.set_read_timeout(Some(DATAGRAM_INTERVAL))?;
                // Without CAP_NET_ADMIN, the default size stays.
                setsockopt(&receiver, sockopt::RcvBufForce, &RECEIVE_BUFFER_BYTES).ok();
                receivers.push(receiver);
            }
        }
    }
    Ok((listeners, receivers))
}

/// Sends a probe. Returns its ID if it is a TCP probe that has connected.
fn send(probe: PortProbe, token: &str) -> Option<usize> {
    if probe.protocol == PortProtocol::Tcp {
        return TcpStream::connect_timeout(&probe.destination, CONNECT_TIMEOUT)
            .ok()
            .map(|_| probe.id);
    }
    // Datagrams from the probed port itself would open a stateful firewall for the datagrams of the other host.
    let sender = UdpSocket::bind(wildcard(probe.destination, 0)).ok()?;
    for _ in 0..DATAGRAMS_PER_PROBE {
        // The destination does not report a datagram that this host's firewall refuses.
        sender.send_to(format!("{token}:{}", probe.id).as_bytes(), probe.destination).ok();
        thread::sleep(DATAGRAM_INTERVAL);
    }
    None
}

/// Returns the IDs of the UDP probes that arrive until the check is finished.
fn receive(receiver: &UdpSocket, token: &str, is_finished: &AtomicBool) -> BTreeSet<usize> {
    let (mut received, mut buffer) = (BTreeSet::new(), [0; 128]);
    let mut read_packet = || -> io::Result<()> {
        let length = receiver.recv(&mut buffer)?;
        // A raw socket also returns the packet's headers, so the datagram is read from its end.
        let packet = String::from_utf8_lossy(&buffer[..length]);
        let id = packet.rsplit_once(':').filter(|(start, _)| start.ends_with(token));
        received.extend(id.and_then(|(_, id)| id.parse::<usize>().ok()));
        Ok(())
    };
    while !is_finished.load(Ordering::Relaxed) {
        // A timeout is no failure.
        read_packet().ok();
    }
    // On a busy host, this thread may not have read all that has arrived. An empty queue ends the loop with an error.
    if receiver.set_nonblocking(true).is_ok() {
        (0..MAX_QUEUED_PACKETS).try_for_each(|_| read_packet()).ok();
    }
    received
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probe_counts_although_it_was_not_read_before_the_end() {
        let receiver = UdpSocket::bind("127.0.0.1:0").unwrap();
        let destination = receiver.local_addr().unwrap();
        send(PortProbe { id: 1, protocol: PortProtocol::Udp, destination }, "other");
        send(PortProbe { id: 7, protocol: PortProtocol::Udp, destination }, "token");
        assert_eq!(receive(&receiver, "token", &AtomicBool::new(true)), BTreeSet::from([7]));
    }
}
