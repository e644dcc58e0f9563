//! Reports whether the nodes that the managers do not hear still respond (`state/network/silent_nodes`).
//!
//! Each network is probed by itself, because a silent host has no tunnel to a node that has joined one since. Only the first
//! few nodes of a network probe, so that the number of reports does not grow with the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::node::outage::SilentNodeProbe;
use swarm_domain::{AssignmentSet, NetworkId, NodeId, ServiceId};
use swarm_env::Env;

use crate::channels::ConnectivityInputs;
use crate::{OverlayDriver, ProbeOutcome};

/// The number of a network's nodes that report on its silent nodes.
const WITNESSES: usize = 16;
/// The first result must reach the managers before a replacement serves.
const FIRST_TIMEOUT: Duration = Duration::from_millis(150);
const TIMEOUT: Duration = Duration::from_millis(1_200);
const INTERVAL: Duration = Duration::from_secs(1);
/// The number of consecutive failed probes after which a node that has responded is reported as unresponsive.
const FAILURE_THRESHOLD: u8 = 3;

/// A silent node, and a network in which it has tasks.
type ProbeTarget = (NodeId, NetworkId);

/// The nodes that have suspect endpoints, for each endpoint set with any.
#[derive(Debug, Default)]
struct SuspectIndex {
    set: Arc<AssignmentSet>,
    suspects: BTreeMap<(NetworkId, ServiceId), Vec<NodeId>>,
}

impl SuspectIndex {
    fn update(&mut self, set: Arc<AssignmentSet>) {
        for key in set.endpoints.differences(&self.set.endpoints) {
            let endpoints = set.endpoints.get(key).into_iter().flat_map(|it| &it.endpoints);
            let nodes: Vec<_> = endpoints.filter(|it| it.suspect).map(|it| it.node).collect();
            if nodes.is_empty() {
                self.suspects.remove(key);
            } else {
                self.suspects.insert(*key, nodes);
            }
        }
        self.set = set;
    }

    fn targets_of(&self, witness: NodeId) -> Vec<ProbeTarget> {
        let mut by_network: BTreeMap<NetworkId, BTreeSet<NodeId>> = BTreeMap::new();
        for ((network, _), nodes) in &self.suspects {
            by_network.entry(*network).or_default().extend(nodes);
        }
        let mut targets = Vec::new();
        for (network, silent) in by_network {
            let others = self.set.gateways_in(network).filter(|it| !silent.contains(&it.node));
            if others.take(WITNESSES).any(|it| it.node == witness) {
                targets.extend(silent.iter().map(|node| (*node, network)));
            }
        }
        targets.truncate(SilentNodeProbe::MAX_REPORTED);
        targets
    }
}

/// Counts a target's consecutive failures; `None` while it has not been probed.
fn failures_after(before: Option<u8>, outcome: ProbeOutcome) -> Option<u8> {
    match outcome {
        ProbeOutcome::Response => Some(0),
        ProbeOutcome::NoResponse => {
            Some(before.map_or(FAILURE_THRESHOLD, |it| it.saturating_add(1)))
        }
        ProbeOutcome::NotSent => before,
    }
}

async fn probe(
    overlay: &dyn OverlayDriver,
    set: &AssignmentSet,
    own: NodeId,
    target: ProbeTarget,
) -> ProbeOutcome {
    let (other, network) = target;
    match set.network_node(network, own).zip(set.network_node(network, other)) {
        Some((own, other)) => overlay.probe_gateway(own.gateway, other.gateway).await,
        None => ProbeOutcome::NotSent,
    }
}

/// Probes the silent nodes for as long as the agent runs. Without any, it sends and reports nothing.
pub(crate) async fn run(
    env: Env,
    overlay: Arc<dyn OverlayDriver>,
    channels: Arc<ConnectivityInputs>,
    node: NodeId,
) {
    let mut sets = channels.assignments.set.subscribe();
    let mut index = SuspectIndex::default();
    let mut failures: BTreeMap<ProbeTarget, u8> = BTreeMap::new();
    let (mut probed, mut due) = (Vec::new(), env.clock.instant());
    loop {
        index.update(Arc::clone(&sets.borrow_and_update()));
        let targets = index.targets_of(node);
        if targets != probed || !targets.is_empty() && env.clock.instant() >= due {
            let (env, overlay, set) = (&env, &*overlay, &*index.set);
            let probes = targets.iter().copied().map(|target| {
                let before = failures.get(&target).copied();
                let timeout = if before.is_some() { TIMEOUT } else { FIRST_TIMEOUT };
                async move {
                    let outcome =
                        env.clock.timeout(timeout, probe(overlay, set, node, target)).await;
                    Some((
                        target,
                        failures_after(before, outcome.unwrap_or(ProbeOutcome::NoResponse))?,
                    ))
                }
            });
            let counted = join_all(probes).await;
            failures = counted.into_iter().flatten().collect_map();
            publish(&channels, &failures);
            (probed, due) = (targets, env.clock.instant().after(INTERVAL));
        }
        if probed.is_empty() {
            sets.changed().await.ok();
        } else {
            env.clock.timeout(due.since(env.clock.instant()), sets.changed()).await.ok();
        }
    }
}

fn publish(channels: &ConnectivityInputs, failures: &BTreeMap<ProbeTarget, u8>) {
    let results = failures.iter().map(|(&(node, network), count)| SilentNodeProbe {
        node,
        network,
        responds: *count < FAILURE_THRESHOLD,
    });
    let results: Vec<_> = results.collect();
    channels.network.connectivity.send_if_modified(|known| {
        let is_new = known.silent_nodes != results;
        known.silent_nodes = results;
        is_new
    });
}
