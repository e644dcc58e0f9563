//! Turns a DNS query into its reply, or into the decision to forward the query. This module does no I/O.

use std::net::{IpAddr, SocketAddr};

use hickory_server::net::xfer::Protocol;
use hickory_server::proto::op::{
    Edns, Message, MessageType, Metadata, OpCode, Query, ResponseCode,
};
use hickory_server::proto::rr::rdata::{A, AAAA, PTR, SRV};
use hickory_server::proto::rr::{DNSClass, Name, RData, Record, RecordType};
use hickory_server::server::Request;

use super::zone::{ClientVisibleNetworks, NameRecords, ReverseLookup, Zone};

/// How long a client may cache an answer, in seconds: clients stop using a task this soon after it
/// stops serving.
pub(super) const TTL_SECS: u32 = 1;

/// The largest reply over UDP, in bytes. The path stays within the host, so fragments do no harm,
/// and some clients (HAProxy) neither accept a truncated answer nor retry over TCP.
const MAX_UDP_REPLY_BYTES: u16 = 4096;

/// The largest reply over UDP, in bytes, to a client that does not state its own limit (RFC 1035).
const MAX_UDP_REPLY_BYTES_WITHOUT_EDNS: u16 = 512;

/// The length of a DNS message's header, in bytes.
const HEADER_LEN: usize = 12;

/// The transport that a query came over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transport {
    /// UDP: one datagram each way, with a reply of limited size.
    Udp,
    /// TCP: a stream of messages.
    Tcp,
}

impl Transport {
    const fn protocol(self) -> Protocol {
        match self {
            Self::Udp => Protocol::Udp,
            Self::Tcp => Protocol::Tcp,
        }
    }
}

/// The server's decision for a query: reply, forward or ignore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum DnsQueryDecision {
    /// Respond to the DNS query with this encoded message.
    Reply(Vec<u8>),
    /// Forward the DNS query to an upstream name server, because the queried name does not belong to the cluster.
    Forward,
    /// Send nothing, because the message is not a query: two servers would otherwise answer each
    /// other for ever.
    Ignore,
}

/// Decides how to answer a message from a client. `seed` determines the order of the reply's records.
pub(super) fn decide(
    zone: &Zone,
    client: IpAddr,
    bytes: &[u8],
    transport: Transport,
    seed: u64,
) -> DnsQueryDecision {
    // The message is too short for a header, or is itself a reply.
    if bytes.len() < HEADER_LEN || bytes[2] & 0x80 != 0 {
        return DnsQueryDecision::Ignore;
    }
    // The client's port does not affect the answer.
    let source = SocketAddr::new(client, 0);
    let Ok(request) = Request::from_bytes(bytes.to_vec(), source, transport.protocol()) else {
        return failure(bytes, ResponseCode::FormErr);
    };
    if request.metadata.op_code != OpCode::Query {
        return failure(bytes, ResponseCode::NotImp);
    }
    // `request_info` fails unless the message has exactly one question.
    let Ok(query) = request.request_info().map(|info| info.query.original()) else {
        return failure(bytes, ResponseCode::FormErr);
    };
    let mut reply = Message::new(request.metadata.id, MessageType::Response, OpCode::Query);
    reply.metadata = Metadata::response_from_request(&request.metadata);
    reply.metadata.recursion_available = true;
    reply.add_query(query.clone());
    if request.edns.is_some() {
        // Without EDNS in the reply, the client would assume that its own message size is refused.
        let mut edns = Edns::new();
        edns.set_max_payload(MAX_UDP_REPLY_BYTES).set_version(0);
        reply.set_edns(edns);
    }
    let Some(view) = zone.view(client).filter(|_| query.query_class == DNSClass::IN) else {
        reply.metadata.response_code = ResponseCode::Refused;
        return encode(reply, usize::from(MAX_UDP_REPLY_BYTES_WITHOUT_EDNS));
    };
    if !add_cluster_records(&mut reply, zone, &view, query) {
        reply.metadata.response_code = if zone.has_own_servers(client) {
            // The engine's DNS server then queries the client's servers, from the client's network namespace.
            ResponseCode::Refused
        } else if view.is_internal_only {
            ResponseCode::NXDomain
        } else {
            return DnsQueryDecision::Forward;
        };
    }
    shuffle(&mut reply.answers, seed);
    let limit = match (transport, &request.edns) {
        (Transport::Tcp, _) => usize::from(u16::MAX),
        (Transport::Udp, None) => usize::from(MAX_UDP_REPLY_BYTES_WITHOUT_EDNS),
        (Transport::Udp, Some(edns)) => usize::from(
            edns.max_payload().clamp(MAX_UDP_REPLY_BYTES_WITHOUT_EDNS, MAX_UDP_REPLY_BYTES),
        ),
    };
    encode(reply, limit)
}

/// Builds a DNS error reply, without records, to a malformed query of which only the header can be used.
pub(super) fn failure(request: &[u8], code: ResponseCode) -> DnsQueryDecision {
    let Some(id) = request.first_chunk::<2>() else { return DnsQueryDecision::Ignore };
    let mut reply = Message::error_msg(u16::from_be_bytes(*id), OpCode::Query, code);
    reply.metadata.recursion_available = true;
    if let Ok(Message { queries, metadata, .. }) = Message::from_vec(request) {
        reply.metadata.recursion_desired = metadata.recursion_desired;
        reply.metadata.op_code = metadata.op_code;
        reply.add_queries(queries);
    }
    encode(reply, usize::from(MAX_UDP_REPLY_BYTES_WITHOUT_EDNS))
}

/// Adds the cluster's DNS records for a query to the reply. Returns whether the queried name belongs to the cluster.
fn add_cluster_records(
    reply: &mut Message,
    zone: &Zone,
    view: &ClientVisibleNetworks<'_>,
    query: &Query,
) -> bool {
    reply.metadata.authoritative = true;
    let name = query.name.to_lowercase();
    if let Some(addr) = parse_reverse_name(&name) {
        return match zone.reverse(view, addr) {
            ReverseLookup::External => false,
            ReverseLookup::NotFound => {
                reply.metadata.response_code = ResponseCode::NXDomain;
                true
            }
            ReverseLookup::Name(target) => {
                if let (RecordType::PTR | RecordType::ANY, Some(target)) =
                    (query.query_type, absolute(&target))
                {
                    reply.add_answer(record(&query.name, RData::PTR(PTR(target))));
                }
                true
            }
        };
    }
    let text = name.to_ascii();
    let Some(entry) = view.entry(text.trim_end_matches('.')) else { return false };
    reply.add_answers(addresses(&query.name, query.query_type, &entry));
    if matches!(query.query_type, RecordType::SRV | RecordType::ANY) {
        for (port, target) in &entry.services {
            let Some(target_name) = absolute(target) else { continue };
            let found = view.entry(target).unwrap_or_default();
            reply.add_additionals(addresses(&target_name, RecordType::ANY, &found));
            let service = RData::SRV(SRV::new(0, 1, *port, target_name));
            reply.add_answer(record(&query.name, service));
        }
    }
    true
}

fn record(name: &Name, data: RData) -> Record {
    Record::from_rdata(name.clone(), TTL_SECS, data)
}

fn absolute(name: &str) -> Option<Name> {
    let mut name = Name::from_ascii(name).ok()?;
    name.set_fqdn(true);
    Some(name)
}

fn addresses(name: &Name, wanted: RecordType, entry: &NameRecords) -> Vec<Record> {
    let data = entry.addresses.iter().filter_map(|addr| match (addr, wanted) {
        (IpAddr::V4(addr), RecordType::A | RecordType::ANY) => Some(RData::A(A(*addr))),
        (IpAddr::V6(addr), RecordType::AAAA | RecordType::ANY) => Some(RData::AAAA(AAAA(*addr))),
        _ => None,
    });
    data.map(|data| record(name, data)).collect()
}

/// The address that a name below `in-addr.arpa` or `ip6.arpa` encodes.
fn parse_reverse_name(name: &Name) -> Option<IpAddr> {
    let mut name = name.clone();
    name.set_fqdn(true);
    let net = name.parse_arpa_name().ok()?;
    (net.prefix_len() == net.max_prefix_len()).then(|| net.addr())
}

/// Shuffles DNS records (Fisher-Yates) with a simple generator seeded by `seed`, which is random enough to spread load.
fn shuffle(records: &mut [Record], seed: u64) {
    let mut state = seed | 1;
    for last in (1..records.len()).rev() {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        let bound = u64::try_from(last).unwrap_or(u64::MAX).saturating_add(1);
        records.swap(last, usize::try_from(state % bound).unwrap_or_default());
    }
}

/// Encodes a reply of at most `limit` bytes by leaving out records. If answer records are left out, the truncation (TC)
/// flag is set.
fn encode(mut reply: Message, limit: usize) -> DnsQueryDecision {
    loop {
        let Ok(bytes) = reply.to_vec() else { return DnsQueryDecision::Ignore };
        if bytes.len() <= limit || (reply.answers.is_empty() && reply.additionals.is_empty()) {
            return DnsQueryDecision::Reply(bytes);
        }
        if reply.additionals.is_empty() {
            // Some clients never retry over TCP, so a truncated reply keeps as many addresses as
            // fit.
            reply.metadata.truncation = true;
            let bare = reply.truncate().to_vec().map_or(0, |bytes| bytes.len());
            let each = bytes.len().saturating_sub(bare).div_ceil(reply.answers.len()).max(1);
            let fits = limit.saturating_sub(bare) / each;
            reply.answers.truncate(fits.min(reply.answers.len() - 1));
        } else {
            reply.additionals.clear();
        }
    }
}

#[cfg(test)]
mod tests;
