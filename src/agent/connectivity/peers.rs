//! Finds the nodes that do not respond through the overlay network, usually because a firewall drops its UDP packets.
//!
//! A probe is a TCP connection to the DNS port of the other node's gateway. It takes the same path as the traffic of
//! tasks, no network policy applies to it, and the kernel responds to it under every release. Each round probes a fixed
//! number of nodes in turn, so a node's cost does not grow with the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use swarm_domain::node::connectivity::{ConnectivityFailures, OverlayPath, OverlayTransport};
use swarm_domain::{AssignmentSet, Network, NetworkId, NetworkNode, NodeId};
use swarm_env::Env;

use crate::shared_state::SharedState;
use crate::{OverlayDriver, ProbeOutcome};

/// The interval between two rounds of the probes that test the overlay network's connectivity to other nodes.
const ROUND_INTERVAL: Duration = Duration::from_secs(4);
/// The timeout of a probe. It allows for one lost SYN packet, which is retransmitted after one second.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of overlay network paths to other nodes that each round probes, in addition to the paths that have failed
/// before.
const PATHS_PER_ROUND: usize = 4;
/// The number of consecutive failed probes after which an overlay network path to another node is reported as broken.
const FAILURE_THRESHOLD: u32 = 3;

/// The source and destination of a connectivity probe: the gateway addresses of this node and of the other node in a
/// shared overlay network.
type Gateways = (Ipv4Addr, Ipv4Addr);

/// Chooses the overlay network paths to other nodes that are probed next, and counts their failures.
#[derive(Debug)]
struct OverlayProbeSchedule {
    /// The overlay network path that was probed last in round-robin order.
    cursor: OverlayPath,
    /// The number of consecutive failed probes of each overlay network path that is currently failing.
    failures: BTreeMap<OverlayPath, u32>,
}

impl OverlayProbeSchedule {
    /// Creates a round-robin probe schedule that starts after this node's own ID, so that the nodes of a cluster start
    /// with different peers.
    const fn new(node: NodeId) -> Self {
        let cursor = OverlayPath { node, transport: OverlayTransport::Vxlan };
        Self { cursor, failures: BTreeMap::new() }
    }

    /// Returns the overlay network paths to probe in this round: all that have failed, and the next few in round-robin
    /// order.
    fn next_round(&mut self, paths: &BTreeMap<OverlayPath, Gateways>) -> Vec<OverlayPath> {
        self.failures.retain(|path, _| paths.contains_key(path));
        let later = paths.range((Bound::Excluded(self.cursor), Bound::Unbounded));
        let in_turn = later.chain(paths.range(..=self.cursor)).map(|(path, _)| *path);
        let room = ConnectivityFailures::MAX_PEERS.saturating_sub(self.failures.len());
        let passing = in_turn.filter(|path| !self.failures.contains_key(path));
        let mut round: Vec<_> = passing.take(PATHS_PER_ROUND.min(room)).collect();
        self.cursor = round.last().copied().unwrap_or(self.cursor);
        round.extend(self.failures.keys());
        round
    }

    fn record(&mut self, path: OverlayPath, outcome: ProbeOutcome) {
        match outcome {
            ProbeOutcome::NoResponse => *self.failures.entry(path).or_default() += 1,
            ProbeOutcome::Response | ProbeOutcome::NotSent => drop(self.failures.remove(&path)),
        }
    }

    fn failed_paths(&self) -> Vec<OverlayPath> {
        let failed = self.failures.iter().filter(|(_, count)| **count >= FAILURE_THRESHOLD);
        failed.map(|(path, _)| *path).collect()
    }
}

/// Probes the nodes with which this node shares a network that has a service, for as long as the agent runs.
pub(crate) async fn run(
    env: Env,
    overlay: Arc<dyn OverlayDriver>,
    shared: Arc<SharedState>,
    node: NodeId,
) {
    let mut sets = shared.assignments.subscribe();
    sets.mark_changed();
    let (mut schedule, mut paths) = (OverlayProbeSchedule::new(node), BTreeMap::new());
    loop {
        env.clock.sleep(env.clock.aligned_interval(ROUND_INTERVAL)).await;
        if sets.has_changed().unwrap_or_default() {
            let set = Arc::clone(&sets.borrow_and_update());
            paths = self::paths(&set, node, |it| set.endpoints_in(it).next().is_some());
        }
        let round = schedule.next_round(&paths);
        let outcomes =
            join_all(round.iter().map(|path| probe(&env, &*overlay, paths[path], PROBE_TIMEOUT)))
                .await;
        round.into_iter().zip(outcomes).for_each(|(path, outcome)| schedule.record(path, outcome));
        let failed = schedule.failed_paths();
        shared.connectivity.send_if_modified(|known| {
            let is_new = known.peers != failed;
            known.peers = failed;
            is_new
        });
    }
}

/// Probes some paths once, and returns the nodes that have a path and respond on each.
pub(crate) async fn responding(
    env: &Env,
    overlay: &dyn OverlayDriver,
    paths: &BTreeMap<OverlayPath, Gateways>,
    timeout: Duration,
) -> BTreeSet<NodeId> {
    let probes = paths
        .iter()
        .map(|(path, it)| async { (path.node, probe(env, overlay, *it, timeout).await) });
    let outcomes = join_all(probes).await;
    let mut responding: BTreeSet<_> = outcomes.iter().map(|(node, _)| *node).collect();
    for (node, _) in outcomes.iter().filter(|(_, outcome)| *outcome != ProbeOutcome::Response) {
        responding.remove(node);
    }
    responding
}

/// Returns the overlay network paths to the nodes with which this node shares one of the selected networks.
fn paths(
    set: &AssignmentSet,
    node: NodeId,
    is_selected: impl Fn(NetworkId) -> bool,
) -> BTreeMap<OverlayPath, Gateways> {
    let networks = set.networks().filter(|it| is_selected(it.id));
    paths_through(
        set,
        node,
        networks.flat_map(|network| set.gateways_in(network.id).map(move |it| (network, it))),
    )
}

/// Returns the overlay network paths to some nodes.
pub(crate) fn paths_to(
    set: &AssignmentSet,
    node: NodeId,
    others: &BTreeSet<NodeId>,
) -> BTreeMap<OverlayPath, Gateways> {
    let pairs =
        set.networks().flat_map(|network| others.iter().map(move |other| (network, *other)));
    paths_through(
        set,
        node,
        pairs.filter_map(|(network, other)| Some((network, set.network_node(network.id, other)?))),
    )
}

fn paths_through<'a>(
    set: &AssignmentSet,
    node: NodeId,
    gateways: impl Iterator<Item = (&'a Arc<Network>, &'a Arc<NetworkNode>)>,
) -> BTreeMap<OverlayPath, Gateways> {
    let mut paths = BTreeMap::new();
    let Some(own) = set.peer(node) else { return paths };
    for (network, part) in gateways.filter(|(_, part)| part.node != node) {
        let Some((own_part, peer)) = set.network_node(network.id, node).zip(set.peer(part.node))
        else {
            continue;
        };
        let is_encrypted = network.is_encrypted() || own.nat.is_some() || peer.nat.is_some();
        let transport =
            if is_encrypted { OverlayTransport::WireGuard } else { OverlayTransport::Vxlan };
        let path = OverlayPath { node: part.node, transport };
        paths.entry(path).or_insert((own_part.gateway, part.gateway));
    }
    paths
}

async fn probe(
    env: &Env,
    overlay: &dyn OverlayDriver,
    (own, other): Gateways,
    timeout: Duration,
) -> ProbeOutcome {
    env.clock
        .timeout(timeout, overlay.probe_gateway(own, other))
        .await
        .unwrap_or(ProbeOutcome::NoResponse)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(number: u8) -> OverlayPath {
        OverlayPath { node: NodeId::from_bytes([number; 16]), transport: OverlayTransport::Vxlan }
    }

    fn paths(count: u8) -> BTreeMap<OverlayPath, Gateways> {
        (1..=count).map(|it| (path(it), (Ipv4Addr::LOCALHOST, Ipv4Addr::LOCALHOST))).collect()
    }

    #[test]
    fn rounds_have_a_fixed_size_and_cover_all_paths() {
        let (mut schedule, paths) = (OverlayProbeSchedule::new(path(50).node), paths(100));
        let rounds: Vec<_> = (0..25).map(|_| schedule.next_round(&paths)).collect();
        assert!(rounds.iter().all(|round| round.len() == PATHS_PER_ROUND));
        assert_eq!(rounds.into_iter().flatten().collect::<BTreeSet<_>>().len(), 100);
    }

    #[test]
    fn path_is_reported_from_its_third_failure_until_it_responds_or_is_unused() {
        let (mut schedule, all) = (OverlayProbeSchedule::new(path(0).node), paths(100));
        for expected in [vec![], vec![], vec![path(1), path(2)]] {
            for probed in schedule.next_round(&all) {
                let is_closed = probed <= path(2);
                let outcome =
                    if is_closed { ProbeOutcome::NoResponse } else { ProbeOutcome::Response };
                schedule.record(probed, outcome);
            }
            assert_eq!(schedule.failed_paths(), expected);
        }
        schedule.record(path(1), ProbeOutcome::Response);
        assert_eq!(schedule.failed_paths(), [path(2)]);
        assert_eq!(schedule.next_round(&paths(1)), [path(1)]);
        assert_eq!(schedule.failed_paths(), []);
    }
}
