//! The entry points of the fuzz tests for queries and replies.

use std::net::IpAddr;

use super::answer::{DnsQueryDecision, Transport, decide};
use super::upstream;
use super::zone::Zone;
use super::zone::fixtures::{ME, set};

/// Answers a query from a client in a cluster network, and from one outside of all networks.
pub fn query(bytes: &[u8]) {
    let zone = Zone::default().next(&set(), ME, &std::collections::BTreeMap::new());
    let client: IpAddr = [10, 1, 0, 20].into();
    let stranger: IpAddr = [203, 0, 113, 9].into();
    for (transport, most) in [(Transport::Udp, 4096), (Transport::Tcp, 65_535)] {
        match decide(&zone, client, bytes, transport, 7) {
            DnsQueryDecision::Reply(reply) => assert!(reply.len() <= most, "{} bytes", reply.len()),
            DnsQueryDecision::Forward | DnsQueryDecision::Ignore => {}
        }
        match decide(&zone, stranger, bytes, transport, 7) {
            // A client outside of all networks gets no more bytes than it sent, so that forged
            // source addresses cannot amplify a flood.
            DnsQueryDecision::Reply(reply) => {
                assert!(reply.len() <= bytes.len().max(12), "{} for {}", reply.len(), bytes.len());
            }
            DnsQueryDecision::Forward => panic!("a stranger is no client of ours"),
            DnsQueryDecision::Ignore => {}
        }
    }
}

/// Checks a query against a supposed reply; the first byte gives the position where the reply
/// begins.
pub fn reply(bytes: &[u8]) {
    let Some((at, rest)) = bytes.split_first() else { return };
    let at = usize::from(*at).min(rest.len());
    let (query, reply) = rest.split_at(at);
    if upstream::is_reply_to(query, reply) {
        assert!(reply.len() >= 12 && reply[..2] == query[..2] && reply[2] & 0x80 != 0);
    }
}
