//! Deletes conntrack entries that point to tasks that no longer exist.
//!
//! The client of such a task gets a reset, and a client that sends datagrams from one socket reaches
//! another task. So does a client that still waits for its connection to a task that gets no new ones.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use swarm_domain::network::DualStackSubnets;
use swarm_domain::service::Protocol;

use super::nfnetlink::{ConntrackEntry, delete_flow, flows};
use crate::desired::EndpointChanges;
use crate::probe::probe;

/// The addresses of this host and of its tasks.
#[derive(Clone, Debug, Default)]
pub(crate) struct LocalAddresses {
    pub(crate) host: BTreeSet<IpAddr>,
    pub(crate) tasks: BTreeSet<Ipv4Addr>,
    /// The subnets of the dual-stack networks, whose tasks have both IPv4 and IPv6 addresses.
    pub(crate) nets: Vec<DualStackSubnets>,
}

/// The minimum interval between scans for stale connections. The kernel walks its whole table for each scan, which takes
/// up to ten milliseconds even without any connections.
pub(crate) const MIN_SCAN_INTERVAL: Duration = Duration::from_millis(250);
/// How often a failed scan is repeated: for the two minutes after which an unanswered connection's entry expires.
const MAX_RETRIES: u32 = 480;

/// What one scan of the conntrack table looks for.
#[derive(Debug, Default)]
pub(crate) struct ConntrackScan {
    changes: EndpointChanges,
    /// The tasks that the previous scan found draining. Those that work have had time to answer their last connections.
    drained: BTreeSet<Ipv4Addr>,
    local: LocalAddresses,
    failures: u32,
}

/// The service changes for which the conntrack table has not been scanned yet.
#[derive(Debug, Default)]
pub(crate) struct PendingConntrackScan {
    next: ConntrackScan,
    /// Whether a conntrack scan is running, or `MIN_SCAN_INTERVAL` has not yet elapsed since the last one.
    is_busy: bool,
    /// The addresses that have begun to serve since the last scan was taken, which its retry must spare.
    serving_again: BTreeSet<Ipv4Addr>,
}

impl PendingConntrackScan {
    /// Queues a service change for a conntrack scan. Returns whether the caller must start the scan now; otherwise, a
    /// scan follows when the minimum interval has elapsed.
    pub(crate) fn add(&mut self, change: EndpointChanges, local: LocalAddresses) -> bool {
        if !concerns_connections(&change) && !self.next.is_needed() && !self.is_busy {
            return false;
        }
        let EndpointChanges { gone, draining, newly_served_ports, serving_again } = change;
        let known = &mut self.next.changes;
        self.next.drained.retain(|addr| !serving_again.contains(addr));
        known.gone.retain(|addr| !serving_again.contains(addr));
        known.draining.retain(|addr| !serving_again.contains(addr));
        known.gone.extend(gone);
        known.draining.extend(draining);
        known.newly_served_ports.extend(newly_served_ports);
        self.serving_again.extend(serving_again);
        self.next.local = local;
        !std::mem::replace(&mut self.is_busy, true)
    }

    /// Takes the queued changes for the next conntrack scan. Returns `None` if no change needs a scan; the next change is
    /// then scanned immediately.
    pub(crate) fn take(&mut self) -> Option<ConntrackScan> {
        let scan = std::mem::take(&mut self.next);
        self.serving_again.clear();
        if !scan.changes.draining.is_empty() {
            self.next.drained.clone_from(&scan.changes.draining);
            self.next.local.clone_from(&scan.local);
        }
        self.is_busy = scan.is_needed();
        self.is_busy.then_some(scan)
    }

    /// Queues the changes of a scan again that has failed, as for lack of file descriptors.
    pub(crate) fn retry(&mut self, failed: ConntrackScan) {
        let ConntrackScan { changes, drained, local, failures } = failed;
        if failures == MAX_RETRIES {
            return;
        }
        let (next, serving) = (&mut self.next, &self.serving_again);
        if !next.is_needed() {
            next.local = local;
        }
        next.changes.gone.extend(changes.gone.difference(serving));
        next.changes.draining.extend(changes.draining.difference(serving));
        next.changes.newly_served_ports.extend(changes.newly_served_ports);
        next.drained.extend(drained.difference(serving));
        next.failures = failures + 1;
    }
}

impl ConntrackScan {
    fn is_needed(&self) -> bool {
        concerns_connections(&self.changes) || !self.drained.is_empty()
    }
}

fn concerns_connections(change: &EndpointChanges) -> bool {
    !(change.gone.is_empty() && change.draining.is_empty() && change.newly_served_ports.is_empty())
}

/// Deletes the conntrack entries that changes of service endpoints have made stale, and returns their number. Blocks
/// while the kernel lists all tracked connections.
pub(crate) fn delete_stale(scan: &ConntrackScan) -> io::Result<usize> {
    let ConntrackScan { changes: delta, local, .. } = scan;
    let stale = flows(&local.nets, |flow| is_stale(flow, scan))?;
    for flow in &stale {
        delete_flow(flow)?;
    }
    let waiting = stale.iter().filter(|flow| needs_reset(flow, delta, local)).filter_map(|flow| {
        let ipv6 = |addr| local.nets.iter().find_map(|net| net.ipv6_of(addr)).map(IpAddr::V6);
        let socket_addr = |(addr, port)| {
            let addr = if flow.is_ipv6 { ipv6(addr)? } else { IpAddr::V4(addr) };
            Some(SocketAddr::new(addr, port))
        };
        Some((socket_addr(flow.client)?, socket_addr(flow.original_dst)?))
    });
    let waiting: Vec<_> = waiting.collect();
    if !waiting.is_empty() {
        probe(&waiting)?;
    }
    Ok(stale.len())
}

/// Whether a conntrack entry points to a destination that is no longer valid after a change of service endpoints.
fn is_stale(flow: &ConntrackEntry, scan: &ConntrackScan) -> bool {
    let ConntrackScan { changes: delta, drained, local, .. } = scan;
    let ConntrackEntry { protocol, original_dst: (original_dst, port), reply_src, .. } = flow;
    let Some(protocol) = protocol else { return false };
    // A TCP connection stays with a task that is merely draining; UDP flows can move to any task.
    let is_idle = || *protocol == Protocol::Udp && delta.draining.contains(reply_src.ip());
    // For two minutes, the entry would direct the client's retries, and each later connection from the same port.
    let is_waiting = || flow.is_unanswered && drained.contains(reply_src.ip());
    // The client started sending before the published port had a task; the kernel keeps that decision for as long as the
    // client keeps sending.
    let was_unrouted = || {
        local.host.contains(&IpAddr::V4(*original_dst))
            && delta.newly_served_ports.contains(&(*protocol, *port))
    };
    delta.gone.contains(reply_src.ip())
        || if is_dnat(flow) { is_idle() || is_waiting() } else { was_unrouted() }
}

/// Whether this node must reset a stale connection, because its client may be waiting for a task that exited without
/// closing it. The reset is sent by the node that applied destination NAT, or by the client's own node.
fn needs_reset(flow: &ConntrackEntry, delta: &EndpointChanges, local: &LocalAddresses) -> bool {
    let client = flow.client.0;
    let is_near = local.tasks.contains(&client) || local.host.contains(&IpAddr::V4(client));
    flow.is_established && delta.gone.contains(flow.reply_src.ip()) && (is_dnat(flow) || is_near)
}

/// Whether this node has translated the connection's destination.
fn is_dnat(flow: &ConntrackEntry) -> bool {
    flow.original_dst.0 != *flow.reply_src.ip()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(gone: &[u8], back: &[u8]) -> EndpointChanges {
        let all = |numbers: &[u8]| numbers.iter().map(|it| Ipv4Addr::new(10, 0, 0, *it)).collect();
        EndpointChanges { gone: all(gone), serving_again: all(back), ..EndpointChanges::default() }
    }

    fn add(backlog: &mut PendingConntrackScan, gone: &[u8], back: &[u8]) -> bool {
        backlog.add(change(gone, back), LocalAddresses::default())
    }

    #[test]
    fn a_failed_scan_is_repeated_for_a_while_without_the_addresses_that_serve_again() {
        let mut backlog = PendingConntrackScan::default();
        add(&mut backlog, &[1, 2], &[]);
        let mut scan = backlog.take().unwrap();
        add(&mut backlog, &[], &[2]);
        for _ in 0..MAX_RETRIES {
            backlog.retry(scan);
            scan = backlog.take().unwrap();
            assert_eq!(scan.changes, change(&[1], &[]));
        }
        backlog.retry(scan);
        assert!(backlog.take().is_none());
    }

    #[test]
    fn changes_within_the_interval_share_one_scan() {
        let mut backlog = PendingConntrackScan::default();
        assert!(!add(&mut backlog, &[], &[1]), "new tasks make no connection stale");
        assert!(add(&mut backlog, &[1], &[]), "the first change is not kept waiting");
        assert_eq!(backlog.take().map(|it| it.changes), Some(change(&[1], &[])));
        assert!(!add(&mut backlog, &[2, 3], &[]));
        assert!(!add(&mut backlog, &[4], &[3]), "another task has got the address");
        assert_eq!(backlog.take().map(|it| it.changes), Some(change(&[2, 4], &[])));
        assert_eq!(backlog.take().map(|it| it.changes), None, "the pause is over");
        assert!(add(&mut backlog, &[5], &[]));
    }

    #[test]
    fn a_draining_task_has_one_interval_to_answer_its_last_connections() {
        let mut backlog = PendingConntrackScan::default();
        let draining = change(&[1, 2], &[]).gone;
        let drain = EndpointChanges { draining, ..EndpointChanges::default() };
        assert!(backlog.add(drain, LocalAddresses::default()));
        assert_eq!(backlog.take().map(|it| it.drained), Some(BTreeSet::new()));
        assert!(!add(&mut backlog, &[], &[2]), "a task serves again");
        assert_eq!(backlog.take().map(|it| it.drained), Some(change(&[1], &[]).gone));
        assert!(backlog.take().is_none());
    }
}
