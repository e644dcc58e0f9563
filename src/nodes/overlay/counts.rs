//! Reads connection statistics from nftables counters and from the kernel's connection tracking.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};

use swarm_domain::ServiceId;

use super::kernel::nfnetlink;
use super::{OverlayHandle, RejectedFlow, policy, rules};

impl OverlayHandle {
    /// Returns the number of connections that this node has load-balanced to each service since the nftables counters
    /// were created. Blocks briefly.
    pub fn connections_by_service(&self) -> BTreeMap<ServiceId, u64> {
        let mut sums = BTreeMap::new();
        for (name, count) in nfnetlink::counters("swarm").unwrap_or_default() {
            if let Some(service) = rules::counted(&name) {
                *sums.entry(service).or_default() += count;
            }
        }
        sums
    }

    /// Returns the number of tracked connections to the addresses in `to`, by client and server address. Blocks while the
    /// kernel lists all tracked connections.
    pub fn connections_to(
        &self,
        to: &BTreeSet<Ipv4Addr>,
    ) -> BTreeMap<(Ipv4Addr, SocketAddrV4), u64> {
        let nets = self.nets().clone();
        // ICMP is left out, because the probes of other nodes are no clients.
        let found = nfnetlink::flows(&nets, |flow| {
            flow.protocol.is_some() && to.contains(flow.reply_src.ip())
        });
        let found = found.unwrap_or_default();
        let mut links = BTreeMap::new();
        for flow in found {
            *links.entry((flow.client.0, flow.reply_src)).or_default() += 1;
        }
        links
    }

    /// Returns the number of packets that the network policy has rejected in the last hour, by flow. Blocks briefly.
    pub fn refused(&self) -> BTreeMap<RejectedFlow, u64> {
        let mut filter = nfnetlink::NetfilterSocket::default();
        let elements = filter.elements(rules::TABLE, "refused").unwrap_or_default();
        let ipv4 = elements.iter().map(|(key, count)| (policy::refused(key), *count));
        let nets = self.nets().clone();
        let elements = match nets.is_empty() {
            true => Vec::new(),
            false => filter.elements(rules::TABLE, "refused6").unwrap_or_default(),
        };
        let ipv6 =
            elements.iter().map(|(key, count)| (policy::refused_by_ipv6(key, &nets), *count));
        let mut refused = BTreeMap::new();
        for (call, count) in ipv4.chain(ipv6) {
            if let Some(call) = call {
                *refused.entry(call).or_default() += count;
            }
        }
        refused
    }
}
