//! Talks to netfilter directly over netlink, without running `nft`: the ruleset generation, the existence of tables,
//! counters, tracked connections and batches of changes. All calls block briefly.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddrV4};

use nix::libc::NETLINK_NETFILTER;
use rtnetlink::sys::{Socket, SocketAddr};
use swarm_domain::network::DualStackSubnets;
use swarm_domain::service::Protocol;

const REQUEST: u16 = 0x1;
const ACK: u16 = 0x4;
const DUMP: u16 = 0x300;
/// The lowest message type of netlink subsystems (`NLMSG_MIN_TYPE`). Lower types are netlink's own control messages.
const MIN_SUBSYSTEM_MESSAGE_TYPE: u16 = 0x10;
const ERROR: u16 = 0x2;
const DONE: u16 = 0x3;

/// The netlink message type that requests the nftables ruleset generation: `NFT_MSG_GETGEN` in `NFNL_SUBSYS_NFTABLES`.
const GET_GENERATION: u16 = 10 << 8 | 16;
/// The netlink message type that requests an nftables table: `NFT_MSG_GETTABLE`.
const GET_TABLE: u16 = 10 << 8 | 1;
/// The netlink message type that requests nftables objects (`NFT_MSG_GETOBJ`); `COUNTER` is the object type of counters.
const GET_OBJECTS: u16 = 10 << 8 | 19;
const COUNTER: u32 = 1;
/// The netlink message type that requests the elements of an nftables set: `NFT_MSG_GETSETELEM`.
const GET_ELEMENTS: u16 = 10 << 8 | 13;
/// The netlink message types that list and delete conntrack entries: `IPCTNL_MSG_CT_GET` and `IPCTNL_MSG_CT_DELETE` in
/// `NFNL_SUBSYS_CTNETLINK`.
const GET_FLOWS: u16 = 1 << 8 | 1;
const DELETE_FLOW: u16 = 1 << 8 | 2;

/// The netlink attribute types of a ruleset generation, a table, and a conntrack entry with its address tuples.
const GENERATION_ID: u16 = 1;
const TABLE_NAME: u16 = 1;
const TUPLE_ORIG: u16 = 1;
const TUPLE_REPLY: u16 = 2;
const PROTOCOL_INFO: u16 = 4;
const FLOW_ID: u16 = 12;
const TUPLE_IP: u16 = 1;
const TUPLE_PROTO: u16 = 2;
const IP_V4_SRC: u16 = 1;
const IP_V4_DST: u16 = 2;
/// The number to add to the netlink attribute type of an IPv4 address to get the attribute type of the corresponding IPv6
/// address.
const TO_IPV6: u16 = 2;
const PROTO_NUMBER: u16 = 1;
const PROTO_SRC_PORT: u16 = 2;
const PROTO_DST_PORT: u16 = 3;
const TCP_INFO: u16 = 1;
const TCP_STATE: u16 = 1;
/// The conntrack state of a TCP connection whose server has not responded: `TCP_CONNTRACK_SYN_SENT`.
const SYN_SENT: u8 = 1;
/// The conntrack state of an established TCP connection: `TCP_CONNTRACK_ESTABLISHED`.
const ESTABLISHED: u8 = 3;
/// Families of tables and connections: `NFPROTO_INET`, `NFPROTO_IPV4`.
const INET: u8 = 1;
const IPV4: u8 = 2;
const IPV6: u8 = 10;
/// Attributes of an nftables counter.
const OBJECT_TABLE: u16 = 1;
const OBJECT_NAME: u16 = 2;
const OBJECT_KIND: u16 = 3;
const OBJECT_DATA: u16 = 4;
const COUNTED_PACKETS: u16 = 2;
/// The netlink attribute types for the elements of an nftables set: the element list, an element's key, and an element's
/// counter.
const ELEMENTS: u16 = 3;
const ELEMENT_KEY: u16 = 1;
const ELEMENT_COUNTER: u16 = 7;
/// The netlink attribute types for the data of an nftables expression, and for the value inside a data attribute.
const EXPRESSION_DATA: u16 = 2;
const VALUE: u16 = 1;
/// The bits of an attribute's type without the flags for nested attributes and network byte order.
const KIND: u16 = 0x3fff;

/// A connection in the kernel's conntrack table. An IPv6 connection between tasks is represented by the IPv4 addresses of
/// those tasks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ConntrackEntry {
    /// The address and port of the client, which sent the first packet.
    pub(crate) client: (Ipv4Addr, u16),
    /// The connection's transport protocol; `None` if it is not one that published ports support.
    pub(crate) protocol: Option<Protocol>,
    /// The destination address and port that the client used.
    pub(crate) original_dst: (Ipv4Addr, u16),
    /// The address and port of the actual server, after destination NAT.
    pub(crate) reply_src: SocketAddrV4,
    /// Whether it is a TCP connection whose server has not responded to the first packet.
    pub(crate) is_unanswered: bool,
    /// Whether it is a TCP connection that neither side has begun to close.
    pub(crate) is_established: bool,
    pub(crate) is_ipv6: bool,
    /// The encoded netlink attributes by which the kernel identifies this conntrack entry.
    name: Vec<u8>,
}

/// A netlink socket to netfilter that is kept open between requests, because closing one after a ruleset change blocks
/// for up to 20 ms.
#[derive(Debug, Default)]
pub(crate) struct NetfilterSocket(Option<Socket>);

impl NetfilterSocket {
    /// Returns the ruleset generation, which changes whenever any program changes nftables rules.
    pub(crate) fn generation(&mut self) -> io::Result<u32> {
        let (mut found, request) = (None, message(GET_GENERATION, REQUEST, INET, 0, &[]));
        self.round_trip(&request, REQUEST, |message| {
            found = attribute(message, GENERATION_ID).and_then(number).or(found);
        })?;
        found.ok_or_else(|| {
            io::Error::other("the kernel did not report the nftables ruleset generation")
        })
    }

    pub(crate) fn has_ipv4_table(&mut self, name: &str) -> io::Result<bool> {
        let name = encode(TABLE_NAME, &[name.as_bytes(), &[0]].concat());
        let request = message(GET_TABLE, REQUEST, IPV4, 0, &name);
        match self.round_trip(&request, REQUEST, |_| {}) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            other => other.map(|()| true),
        }
    }

    /// Returns the packet count of a named counter in an nftables table.
    pub(crate) fn counter(&mut self, table: &str, name: &str) -> io::Result<u64> {
        let text = |kind, name: &str| encode(kind, &[name.as_bytes(), &[0]].concat());
        let names = [text(OBJECT_TABLE, table), text(OBJECT_NAME, name)].concat();
        let named = [names, encode(OBJECT_KIND, &COUNTER.to_be_bytes())].concat();
        let (mut found, request) = (None, message(GET_OBJECTS, REQUEST, INET, 0, &named));
        self.round_trip(&request, REQUEST, |message| {
            if let Some((_, count)) = read_counter(message, table) {
                found = Some(count);
            }
        })?;
        found.ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Returns the key of each element of an nftables set, and its packet count, or 0 if it has no counter. Each field of a
    /// concatenated key is padded to a multiple of four bytes.
    pub(crate) fn elements(&mut self, table: &str, set: &str) -> io::Result<Vec<(Vec<u8>, u64)>> {
        let text = |kind, name: &str| encode(kind, &[name.as_bytes(), &[0]].concat());
        let names = [text(1, table), text(2, set)].concat();
        let (mut found, request) =
            (Vec::new(), message(GET_ELEMENTS, REQUEST | DUMP, INET, 0, &names));
        self.round_trip(&request, REQUEST | DUMP, |message| {
            let list = attribute(message, ELEMENTS).unwrap_or_default();
            found.extend(attributes(list).filter_map(|(_, element, _)| read_element(element)));
        })?;
        Ok(found)
    }

    /// Commits a batch of nftables netlink messages atomically. The last change of the batch must request an
    /// acknowledgement.
    pub(crate) fn commit(&mut self, batch: &[u8]) -> io::Result<()> {
        self.round_trip(batch, ACK, |_| {})
    }

    fn round_trip(
        &mut self,
        request: &[u8],
        flags: u16,
        each: impl FnMut(&[u8]),
    ) -> io::Result<()> {
        let socket = match self.0.take() {
            Some(socket) => socket,
            None => open()?,
        };
        let done = round_trip(&socket, request, flags, each);
        // After an error, further responses to the same request may still arrive.
        self.0 = done.is_ok().then_some(socket);
        done
    }
}

/// The packet counts of a table's counters, by name.
pub(crate) fn counters(table: &str) -> io::Result<Vec<(String, u64)>> {
    let mut found = Vec::new();
    exchange(GET_OBJECTS, INET, REQUEST | DUMP, &[], |message| {
        found.extend(read_counter(message, table));
    })?;
    Ok(found)
}

fn read_counter(message: &[u8], table: &str) -> Option<(String, u64)> {
    let text = |kind| {
        let bytes = attribute(message, kind)?;
        std::str::from_utf8(bytes.strip_suffix(&[0]).unwrap_or(bytes)).ok()
    };
    let is_ours = text(OBJECT_TABLE)? == table;
    let counts = number(attribute(message, OBJECT_KIND)?)? == COUNTER;
    let packets = attribute(attribute(message, OBJECT_DATA)?, COUNTED_PACKETS)?;
    let packets = u64::from_be_bytes(*packets.first_chunk::<8>()?);
    (is_ours && counts).then(|| text(OBJECT_NAME).map(|name| (name.to_owned(), packets)))?
}

fn read_element(element: &[u8]) -> Option<(Vec<u8>, u64)> {
    let key = attribute(attribute(element, ELEMENT_KEY)?, VALUE)?;
    let counter = attribute(element, ELEMENT_COUNTER).and_then(|it| attribute(it, EXPRESSION_DATA));
    let packets = counter.and_then(|it| attribute(it, COUNTED_PACKETS)?.first_chunk::<8>());
    Some((key.to_vec(), packets.map_or(0, |it| u64::from_be_bytes(*it))))
}

/// Returns the conntrack entries that match a predicate. IPv6 connections are included only if the server is a task in
/// one of the dual-stack networks `nets`.
pub(crate) fn flows(
    nets: &[DualStackSubnets],
    is_wanted: impl Fn(&ConntrackEntry) -> bool,
) -> io::Result<Vec<ConntrackEntry>> {
    let mut flows = Vec::new();
    let families = if nets.is_empty() { &[IPV4][..] } else { &[IPV4, IPV6] };
    for family in families {
        exchange(GET_FLOWS, *family, REQUEST | DUMP, &[], |message| {
            flows.extend(read_flow(message, *family, nets).filter(&is_wanted));
        })?;
    }
    Ok(flows)
}

/// Deletes a tracked connection; succeeds if the connection is gone already.
pub(crate) fn delete_flow(flow: &ConntrackEntry) -> io::Result<()> {
    let family = if flow.is_ipv6 { IPV6 } else { IPV4 };
    match exchange(DELETE_FLOW, family, REQUEST | ACK, &flow.name, |_| {}) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// Sends a request and passes each response, without its headers, to `each`.
fn exchange(
    kind: u16,
    family: u8,
    flags: u16,
    attributes: &[u8],
    each: impl FnMut(&[u8]),
) -> io::Result<()> {
    round_trip(&open()?, &message(kind, flags, family, 0, attributes), flags, each)
}

fn open() -> io::Result<Socket> {
    let socket = Socket::new(NETLINK_NETFILTER)?;
    socket.bind_auto()?;
    socket.connect(&SocketAddr::new(0, 0))?;
    Ok(socket)
}

fn round_trip(
    socket: &Socket,
    request: &[u8],
    flags: u16,
    mut each: impl FnMut(&[u8]),
) -> io::Result<()> {
    socket.send(request, 0)?;
    loop {
        let (datagram, _) = socket.recv_from_full()?;
        let mut rest = datagram.as_slice();
        while let Some(header) = rest.first_chunk::<16>() {
            let length = u32::from_ne_bytes([header[0], header[1], header[2], header[3]]);
            let length = usize::try_from(length).unwrap_or(usize::MAX);
            let Some(message) = rest.get(16..length) else {
                return Err(io::Error::other("truncated netlink response"));
            };
            match u16::from_ne_bytes([header[4], header[5]]) {
                DONE => return Ok(()),
                ERROR => return outcome(message),
                kind if kind >= MIN_SUBSYSTEM_MESSAGE_TYPE => {
                    each(message.get(4..).unwrap_or_default())
                }
                _ => {}
            }
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        }
        if flags & (DUMP | ACK) == 0 {
            return Ok(());
        }
    }
}

/// Builds a message: the netlink header, the netfilter header (family, version 0, subsystem), the
/// attributes.
pub(crate) fn message(
    kind: u16,
    flags: u16,
    family: u8,
    subsystem: u8,
    attributes: &[u8],
) -> Vec<u8> {
    let length = u32::try_from(20 + attributes.len()).unwrap_or(u32::MAX);
    let mut message = length.to_ne_bytes().to_vec();
    message.extend(kind.to_ne_bytes());
    message.extend(flags.to_ne_bytes());
    message.extend([0; 8]);
    message.extend([family, 0, 0, subsystem]);
    message.extend(attributes);
    message
}

/// Builds an attribute: length, type, content, and zeros up to a multiple of four bytes.
pub(crate) fn encode(kind: u16, content: &[u8]) -> Vec<u8> {
    let length = u16::try_from(4 + content.len()).unwrap_or(u16::MAX);
    let mut attribute = Vec::with_capacity((4 + content.len()).next_multiple_of(4));
    attribute.extend([length.to_ne_bytes(), kind.to_ne_bytes()].as_flattened());
    attribute.extend(content);
    attribute.resize(attribute.len().next_multiple_of(4), 0);
    attribute
}

fn outcome(message: &[u8]) -> io::Result<()> {
    match message.first_chunk::<4>().map(|code| i32::from_ne_bytes(*code)) {
        Some(0) => Ok(()),
        Some(code) => Err(io::Error::from_raw_os_error(code.wrapping_neg())),
        None => Err(io::Error::other("truncated netlink response")),
    }
}

/// The attributes of a message: type, content, and the whole attribute with its header.
fn attributes(mut bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8], &[u8])> {
    std::iter::from_fn(move || {
        let header = bytes.first_chunk::<4>()?;
        let length = usize::from(u16::from_ne_bytes([header[0], header[1]]));
        let kind = u16::from_ne_bytes([header[2], header[3]]) & KIND;
        let (content, whole) = (bytes.get(4..length)?, bytes.get(..length)?);
        bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some((kind, content, whole))
    })
}

pub(crate) fn attribute(bytes: &[u8], wanted: u16) -> Option<&[u8]> {
    attributes(bytes).find(|(kind, _, _)| *kind == wanted).map(|(_, content, _)| content)
}

fn number(bytes: &[u8]) -> Option<u32> {
    bytes.first_chunk::<4>().map(|bytes| u32::from_be_bytes(*bytes))
}

fn read_flow(message: &[u8], family: u8, nets: &[DualStackSubnets]) -> Option<ConntrackEntry> {
    let is_ipv6 = family == IPV6;
    let (original, reply) = (attribute(message, TUPLE_ORIG)?, attribute(message, TUPLE_REPLY)?);
    let addr = |tuple, kind| {
        let addresses = attribute(tuple, TUPLE_IP)?;
        if !is_ipv6 {
            return number(attribute(addresses, kind)?).map(Ipv4Addr::from);
        }
        let addr = Ipv6Addr::from(*attribute(addresses, kind + TO_IPV6)?.first_chunk::<16>()?);
        nets.iter().find_map(|net| net.ipv4_of(addr))
    };
    // An external IPv6 client, and the address that it connected to, have no IPv4 counterpart.
    let outer = |addr: Option<Ipv4Addr>| addr.or_else(|| is_ipv6.then_some(Ipv4Addr::UNSPECIFIED));
    let transport = attribute(original, TUPLE_PROTO)?;
    let port = |transport, kind| {
        let port = attribute(transport, kind).and_then(|port| port.first_chunk::<2>());
        port.map_or(0, |port| u16::from_be_bytes(*port))
    };
    let state = attribute(message, PROTOCOL_INFO)
        .and_then(|info| attribute(info, TCP_INFO))
        .and_then(|info| attribute(info, TCP_STATE));
    // The tuple identifies the connection; the id prevents the deletion of a newer connection with
    // the same tuple.
    let mut name = Vec::new();
    for (_, _, whole) in
        attributes(message).filter(|(kind, ..)| [TUPLE_ORIG, FLOW_ID].contains(kind))
    {
        name.extend(whole);
        name.resize(name.len().next_multiple_of(4), 0);
    }
    Some(ConntrackEntry {
        client: (outer(addr(original, IP_V4_SRC))?, port(transport, PROTO_SRC_PORT)),
        protocol: match attribute(transport, PROTO_NUMBER)?.first()? {
            6 => Some(Protocol::Tcp),
            17 => Some(Protocol::Udp),
            132 => Some(Protocol::Sctp),
            _ => None,
        },
        original_dst: (outer(addr(original, IP_V4_DST))?, port(transport, PROTO_DST_PORT)),
        reply_src: SocketAddrV4::new(
            addr(reply, IP_V4_SRC)?,
            port(attribute(reply, TUPLE_PROTO)?, PROTO_SRC_PORT),
        ),
        is_unanswered: state.and_then(<[u8]>::first) == Some(&SYN_SENT),
        is_established: state.and_then(<[u8]>::first) == Some(&ESTABLISHED),
        is_ipv6,
        name,
    })
}
