//! Completes the rotation of the root certificate: once every node trusts the new root, it replaces
//! the old one.
//!
//! A node that is down delays only the switch: every connected node already has a certificate of
//! the next root, and all nodes accept each other (docs/contributing/decisions.md#root-rotation). Removing the
//! node ends the delay. The progress is stored only in the nodes' confirmations, so that any leader
//! can continue.

use swarm_domain::cluster::TrustBundle;
use swarm_state::ObjectKey;

use super::pass::PlanningPass;

pub(super) fn decide(pass: &mut PlanningPass<'_>) {
    let Some(cluster) = pass.cluster() else { return };
    let Some(rotation) = &cluster.trust.rotation else { return };
    let generation = cluster.trust.generation;
    let next = rotation.next.clone();
    let waits = pass.nodes.iter().filter(|node| node.trust < generation).count();
    if waits > 0 {
        let text = format!(
            "root CA rotation is waiting: {waits} nodes do not trust the new root certificate yet"
        );
        pass.note(ObjectKey::Cluster, text);
        return;
    }
    pass.edit_cluster(|cluster| {
        // An attacker with the old root's key, which is a reason to rotate the root, may have the key of the join tokens,
        // too. The new root's key is the only secret here that was never in use before; a token, which is an HMAC under
        // it, does not reveal it.
        cluster.token_key = next.key_pem.clone();
        cluster.authority = next;
        cluster.trust = TrustBundle { generation: generation + 1, rotation: None };
    });
}
