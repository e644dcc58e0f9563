//! Finds the ports on which programs of this host listen, so that published ports do not take them over, and the ports on
//! which containers listen.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use swarm_domain::service::Protocol;

use crate::desired::published::HostPort;

/// The kernel's socket tables below `/proc`, each with its protocol and the state code of listening sockets. For TCP, the
/// kernel lists listening sockets first.
const SOCKET_TABLES: [(&str, Protocol, &str); 4] = [
    ("tcp", Protocol::Tcp, "0A"),
    ("tcp6", Protocol::Tcp, "0A"),
    ("udp", Protocol::Udp, "07"),
    ("udp6", Protocol::Udp, "07"),
];

/// Returns those of the given ports on which programs listen, with the listeners' addresses. Blocks briefly.
pub(crate) fn ports_in_use(wanted: &BTreeSet<HostPort>) -> BTreeSet<HostPort> {
    let mut taken = BTreeSet::new();
    if wanted.is_empty() {
        return taken;
    }
    for (name, protocol, state) in SOCKET_TABLES {
        let text =
            std::fs::read_to_string(format!("/proc/thread-self/net/{name}")).unwrap_or_default();
        taken.extend(listening(&text, protocol, state));
    }
    // A kernel that has not loaded SCTP has no such list.
    let text = std::fs::read_to_string("/proc/thread-self/net/sctp/eps").unwrap_or_default();
    taken.extend(sctp_endpoints(&text));
    taken.retain(|host_port| wanted.iter().any(|wanted| conflicts_with(*host_port, *wanted)));
    taken
}

/// Returns the TCP listeners in the network namespace of a process; none if that cannot be inspected. Blocks briefly.
pub fn tcp_listeners(pid: i64) -> Vec<SocketAddr> {
    let mut found = Vec::new();
    for (name, protocol, state) in SOCKET_TABLES.into_iter().filter(|it| it.1 == Protocol::Tcp) {
        let Ok(file) = std::fs::File::open(format!("/proc/{pid}/net/{name}")) else { continue };
        // The rest of the table holds the connections, of which a server may have many thousands.
        let lines = BufReader::new(file).lines().map_while(Result::ok).enumerate();
        let head =
            lines.take_while(|(row, it)| *row == 0 || it.split_whitespace().nth(3) == Some(state));
        let text = head.map(|(_, line)| line).collect::<Vec<_>>().join("\n");
        for (addr, _, port) in listening(&text, protocol, state) {
            found.push(SocketAddr::new(addr.unwrap_or_else(|| Ipv4Addr::UNSPECIFIED.into()), port));
        }
    }
    found
}

/// Returns the TCP listeners of a process, unless one of them accepts connections to `wanted`. Blocks briefly.
pub fn other_tcp_listeners(pid: i64, wanted: SocketAddr) -> Option<Vec<SocketAddr>> {
    let accepts =
        |it: &SocketAddr| *it == wanted || it.ip().is_unspecified() && it.port() == wanted.port();
    Some(tcp_listeners(pid)).filter(|all| !all.iter().any(accepts))
}

pub(crate) fn conflicts_with(listener: HostPort, published: HostPort) -> bool {
    let ((on, protocol, port), (at, ..)) = (listener, published);
    (protocol, port) == (published.1, published.2) && (on.is_none() || at.is_none() || on == at)
}

/// Parses a `/proc` socket table and returns its listening sockets. The address is `None` for a socket that listens on
/// all addresses.
fn listening(text: &str, protocol: Protocol, state: &str) -> impl Iterator<Item = HostPort> {
    text.lines().skip(1).filter_map(move |line| {
        let mut words = line.split_whitespace().skip(1);
        let (local, remote) = (words.next()?, words.next()?);
        let is_connected = remote.bytes().any(|byte| !matches!(byte, b'0' | b':'));
        if words.next()? != state || is_connected {
            return None;
        }
        let (addr, port) = local.split_once(':')?;
        let port = u16::from_str_radix(port, 16).ok()?;
        // The address is printed as 32-bit words in the machine's byte order.
        let mut words = addr.as_bytes().chunks(8).map(|word| {
            let word = u32::from_str_radix(std::str::from_utf8(word).ok()?, 16).ok()?;
            Some(u32::from_be_bytes(word.to_ne_bytes()))
        });
        let mut word = || words.next().flatten().map(u128::from);
        let addr = match addr.len() {
            8 => IpAddr::V4(Ipv4Addr::from(u32::try_from(word()?).ok()?)),
            _ => {
                let words = [word()?, word()?, word()?, word()?];
                let bits = words.into_iter().fold(0, |bits, word| bits << 32 | word);
                IpAddr::V6(Ipv6Addr::from(bits)).to_canonical()
            }
        };
        Some(((!addr.is_unspecified()).then_some(addr), protocol, port))
    })
}

/// The SCTP endpoints that accept associations, once for each of their addresses. Columns: two
/// pointers, type, state (10: listening), bucket, port, user, inode, then the addresses.
fn sctp_endpoints(text: &str) -> impl Iterator<Item = HostPort> {
    text.lines().skip(1).flat_map(|line| {
        let columns: Vec<_> = line.split_whitespace().collect();
        let port: Option<u16> = columns.get(5).and_then(|port| port.parse().ok());
        let port = port.filter(|_| columns.get(3) == Some(&"10"));
        let addresses = columns.into_iter().skip(8).filter_map(move |addr| {
            let addr = addr.parse::<IpAddr>().ok()?.to_canonical();
            Some(((!addr.is_unspecified()).then_some(addr), Protocol::Sctp, port?))
        });
        addresses.collect::<Vec<_>>()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listeners_are_found_with_their_addresses() {
        let text = "  sl  local_address rem_address   st tx_queue
   0: 00000000:0016 00000000:0000 0A 00000000:00000000
   1: 0100007F:1538 00000000:0000 0A 00000000:00000000
   2: 0100007F:9C40 0100007F:0016 01 00000000:00000000\n";
        let found: Vec<_> = listening(text, Protocol::Tcp, "0A").collect();
        let loopback = Some(IpAddr::from(Ipv4Addr::LOCALHOST));
        assert_eq!(found, [(None, Protocol::Tcp, 22), (loopback, Protocol::Tcp, 5432)]);
        let text = "  sl  local_address remote_address st
   0: 00000000000000000000000000000000:0050 00000000000000000000000000000000:0000 0A
   1: 0000000000000000FFFF00000100007F:0051 00000000000000000000000000000000:0000 0A
   2: 00000000000000000000000001000000:0052 00000000000000000000000000000000:0000 0A\n";
        let found: Vec<_> = listening(text, Protocol::Tcp, "0A").collect();
        let own = Some(IpAddr::from(Ipv6Addr::LOCALHOST));
        let on = |addr, port| (addr, Protocol::Tcp, port);
        assert_eq!(found, [on(None, 80), on(loopback, 81), on(own, 82)]);
    }

    #[test]
    fn listener_on_another_address_is_not_the_wanted_one() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let (pid, at) = (std::process::id().into(), listener.local_addr().unwrap());
        assert_eq!(other_tcp_listeners(pid, at), None);
        let elsewhere = SocketAddr::from(([127, 0, 0, 2], at.port()));
        assert!(other_tcp_listeners(pid, elsewhere).unwrap().contains(&at));
    }

    #[test]
    fn sctp_endpoints_are_found_with_each_of_their_addresses() {
        let text = " ENDPT     SOCK   STY SST HBKT LPORT   UID INODE LADDRS
       0        0 2   10  15   36412     0 28738 0.0.0.0 
       0        0 0   10  24   3868      0 28739 127.0.0.1 10.0.0.1 
       0        0 2   10  25   3869      0 28740 0000:0000:0000:0000:0000:0000:0000:0000 
       0        0 2   10  26   3870      0 28741 fe80:0000:0000:0000:0000:0000:0000:0001 
       0        0 2   7   27   3871      0 28742 0.0.0.0 \n";
        let on = |addr, port| (addr, Protocol::Sctp, port);
        let own = Some(IpAddr::from([10, 0, 0, 1]));
        let loopback = Some(IpAddr::from(Ipv4Addr::LOCALHOST));
        let link = "fe80::1".parse().ok();
        let found: Vec<_> = sctp_endpoints(text).collect();
        let wanted = [(None, 36412), (loopback, 3868), (own, 3868), (None, 3869), (link, 3870)];
        assert_eq!(found, wanted.map(|(addr, port)| on(addr, port)));
    }

    #[test]
    fn a_program_keeps_its_port_on_its_address_only() {
        let own = |last| Some(IpAddr::from([127, 0, 0, last]));
        let at = |addr| (addr, Protocol::Tcp, 5432);
        assert!(conflicts_with(at(None), at(own(1))) && conflicts_with(at(own(1)), at(None)));
        assert!(conflicts_with(at(own(1)), at(own(1))) && !conflicts_with(at(own(1)), at(own(2))));
        assert!(!conflicts_with(at(None), (None, Protocol::Udp, 5432)));
    }
}
