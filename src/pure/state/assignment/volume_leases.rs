//! Derives the leases of the volumes that at-most-once tasks write to, for their nodes and their standby nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use swarm_domain::node::Reachability;
use swarm_domain::volume::claim::{VolumeClaimRole, VolumeExistenceCertainty};
use swarm_domain::volume::lease::VolumeLease;
use swarm_domain::{Node, NodeId, VolumeClaim};

use crate::{State, Table, View};

pub(super) type LeasesByNode = Table<NodeId, Vec<Arc<VolumeLease>>>;

/// Updates the leases, if anything that they depend on has changed since an earlier state snapshot.
pub(super) fn update(leases: &mut LeasesByNode, view: &View, before: &View) {
    if view.claims.is_empty() && leases.is_empty() || !may_differ(view, before) {
        return;
    }
    let mut by_copy = BTreeMap::new();
    for lease in view.claims.values().filter_map(|claim| lease_of(view, claim)) {
        by_copy.entry((lease.source, lease.volume.clone())).or_insert_with(|| Arc::new(lease));
    }
    let mut by_node: BTreeMap<NodeId, Vec<_>> =
        leases.iter().map(|(node, _)| (*node, Vec::new())).collect();
    for lease in by_copy.values() {
        for node in lease.standby.into_iter().chain([lease.source]) {
            by_node.entry(node).or_default().push(Arc::clone(lease));
        }
    }
    for lease in by_copy.values() {
        let Some(node) = former_standby(view, lease) else { continue };
        let of_node = by_node.entry(node).or_default();
        // A node has one volume of each name.
        if of_node.iter().all(|it| it.volume != lease.volume) {
            of_node
                .push(Arc::new(VolumeLease { standby: Some(node), ..VolumeLease::clone(lease) }));
        }
    }
    for (node, of_node) in by_node {
        leases.set(node, Some(of_node).filter(|it| !it.is_empty()));
    }
}

/// Returns the node that must go on renewing a lease, because the source has not confirmed that the node was withdrawn or
/// replaced. Otherwise a source that lost the leader at that moment would pause writers that can have no successor.
fn former_standby(state: &State, lease: &VolumeLease) -> Option<NodeId> {
    let node = state.node(lease.source)?.fencing_of(&lease.volume)?.standby()?;
    // No task starts on a volume whose lease its node renews.
    let is_in_use = || state.claims_on(node, &lease.volume).next().is_some();
    (lease.standby != Some(node) && state.node(node).is_some() && !is_in_use()).then_some(node)
}

fn may_differ(view: &View, before: &View) -> bool {
    let inputs = |node: &Arc<Node>| {
        (
            node.status.reachability,
            node.writers_stopped_at(),
            node.has_lease_watchdog(),
            node.volume_leases().map(|it| it.held.clone()),
        )
    };
    let mut nodes = view.nodes.differences(&before.nodes).into_iter();
    view.format() != before.format()
        || !view.claims.differences(&before.claims).is_empty()
        || !view.specs.differences(&before.specs).is_empty()
        || nodes.any(|id| view.node(*id).map(inputs) != before.node(*id).map(inputs))
}

/// Returns the lease of a claim's volume; `None` if its writers depend on the leader, or may run twice.
fn lease_of(state: &State, claim: &VolumeClaim) -> Option<VolumeLease> {
    let cluster = state.cluster.as_ref()?;
    let source = state.node(claim.node)?;
    let service = state.service_named(&claim.service)?;
    let mut versions = state.specs.range((service.id, 0)..=(service.id, u64::MAX));
    // A reserved claim is given up if its node is lost, so that a successor may start anywhere.
    let has_data = !claim.detached && claim.presence > VolumeExistenceCertainty::Reserved;
    if !has_data
        || state.data().role(claim) != VolumeClaimRole::Writer
        || !versions.any(|(_, it)| it.spec.is_once())
    {
        return None;
    }
    let standby = claim.standby.as_ref().filter(|it| it.is_for_failover && !it.is_withdrawn);
    if standby.is_some_and(|it| state.node(it.node).is_some() && state.node(it.node).is_none()) {
        return None;
    }
    Some(VolumeLease {
        claim: claim.id,
        volume: claim.volume.clone(),
        source: claim.node,
        standby: standby.and_then(|it| state.node(it.node)).map(|it| it.id),
        network: cluster.default_network,
        is_source_down: source.status.reachability == Reachability::Unreachable,
        has_last_writes: standby.is_some_and(|it| it.has_last_writes_of(source)),
        has_watchdog: source.has_lease_watchdog(),
    })
}
