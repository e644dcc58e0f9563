//! Plans the additional operations for dual-stack networks. Proxy ARP covers a whole network, but proxy NDP needs one
//! entry per address. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv6Addr;

use super::super::desired::{DesiredNetworkState, DesiredOverlayNetwork};
use super::{KernelNetworkState, LinkOp, bridge_name, vni_of};
use crate::desired::service::OverlayService;

/// The IPv6 sysctls of a bridge. In a dual-stack network, the host answers neighbour solicitations for other tasks
/// without delay, and ignores router advertisements from tasks.
pub(super) fn sysctls(
    bridge: &str,
    segment: &DesiredOverlayNetwork,
) -> impl Iterator<Item = (String, &'static str)> + use<> {
    let is_dual = segment.dual.is_some();
    let of = |name: &str| format!("net/ipv6/conf/{bridge}/{name}");
    let more = [
        (of("proxy_ndp"), "1"),
        (of("accept_ra"), "0"),
        (format!("net/ipv6/neigh/{bridge}/proxy_delay"), "0"),
    ];
    let off = (of("disable_ipv6"), if is_dual { "0" } else { "1" });
    [off].into_iter().chain(more.into_iter().filter(move |_| is_dual))
}

/// The IPv6 addresses of the other nodes' gateways, which need proxy NDP entries in addition to those of services.
fn gateways(segment: &DesiredOverlayNetwork) -> impl Iterator<Item = Ipv6Addr> {
    segment.gateways.values().filter_map(|addr| segment.ipv6_of(*addr))
}

/// Computes the operations that add and remove proxy NDP entries, so that the kernel has the desired ones.
pub(super) fn plan(
    desired: &DesiredNetworkState,
    present: &BTreeMap<&str, &DesiredOverlayNetwork>,
    observed: &KernelNetworkState,
    ops: &mut Vec<LinkOp>,
) {
    let mut wanted = BTreeSet::new();
    for (name, segment) in present {
        wanted.extend(gateways(segment).map(|addr| ((*name).to_owned(), addr)));
    }
    for service in desired.services.values().filter(|it| it.dual.is_some()) {
        let name = bridge_name(service.vni);
        if present.contains_key(name.as_str()) {
            wanted.extend(service.ndp_proxies.iter().map(|addr| (name.clone(), *addr)));
        }
    }
    for (name, addr) in observed.ndp_proxies.difference(&wanted) {
        if vni_of(name, "ov").is_some() {
            ops.push(LinkOp::DeleteNdpProxy { name: name.clone(), addr: *addr });
        }
    }
    for (name, addr) in wanted.difference(&observed.ndp_proxies) {
        ops.push(LinkOp::AddNdpProxy { name: name.clone(), addr: *addr });
    }
}

/// Returns the proxy NDP entries to remove and to add between two states of a service. The removals of all services must
/// be applied before any additions.
pub(super) fn plan_incremental(
    before: Option<&OverlayService>,
    next: Option<&OverlayService>,
) -> [Vec<LinkOp>; 2] {
    let none = BTreeSet::new();
    let of = |it: Option<&OverlayService>| it.map_or_else(String::new, |it| bridge_name(it.vni));
    let [known, wanted] = [before, next].map(|it| it.map_or(&none, |it| &it.ndp_proxies));
    let gone = known.difference(wanted);
    let gone = gone.map(|addr| LinkOp::DeleteNdpProxy { name: of(before), addr: *addr });
    let additions = wanted.difference(known);
    let additions = additions.map(|addr| LinkOp::AddNdpProxy { name: of(next), addr: *addr });
    [gone.collect(), additions.collect()]
}
