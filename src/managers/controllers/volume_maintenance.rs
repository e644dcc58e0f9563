//! Finishes the volume moves and restores whose manager was interrupted, and has nodes mark their outdated copies.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use swarm_app::App;
use swarm_app::volumes::maintenance::{end, is_lost, mark_superseded, unmark_if_current};
use swarm_app::volumes::{moves, pending_restores};
use swarm_domain::node::Role;
use swarm_domain::volume::claim::{MaintenanceOperation, SupersededCopy, VolumeMaintenance};
use swarm_domain::{NodeId, VolumeClaim};
use swarm_raft::StateFreshness;
use swarm_state::{State, View};

/// How often a manager checks for volume moves and restores that were interrupted and must be finished.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The delay before an interrupted volume move or restore that could not be finished is retried.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// The delay before retrying a request that a node mark its copy of a volume as outdated.
const MARK_RETRY_DELAY: Duration = Duration::from_secs(60);

/// Whether this manager must finish an interrupted volume operation that the manager `by` started. A manager finishes its
/// own operations after a restart. The leader also finishes those of managers that are unreachable, demoted or removed.
fn is_responsible_for(state: &State, by: NodeId, own: NodeId, leader: Option<NodeId>) -> bool {
    let is_manager = state.node(by).is_some_and(|node| node.spec.role == Role::Manager);
    by == own || leader == Some(own) && (!is_manager || is_lost(state, by))
}

/// Periodically finishes interrupted volume moves and restores. On the leader, also instructs nodes to mark their
/// outdated copies of volumes.
pub(crate) async fn run(app: App) {
    loop {
        app.env.clock.tick(POLL_INTERVAL).await;
        let (Some(store), Some(own)) = (app.store.borrow().clone(), app.control.state().node)
        else {
            continue;
        };
        if store.freshness().get() != StateFreshness::Current {
            continue;
        }
        let (view, leads) = (store.view(), store.leadership().borrow().is_self);
        let restores = view.cluster.iter().flat_map(|it| &it.volume_restores);
        for restore in
            restores.filter(|it| is_responsible_for(&view, it.by, own, leads.then_some(own)))
        {
            if let Err(error) = pending_restores::resume(&app, restore, own).await {
                tracing::debug!(volume = restore.volume, %error, "cannot take over a restore");
            }
        }
        for claim in view.claims.values() {
            if claim
                .maintenance_manager()
                .is_some_and(|by| is_responsible_for(&view, by, own, leads.then_some(own)))
            {
                resume(&app, &view, claim, own);
            }
            for copy in claim.superseded.iter().filter(|it| leads && lacks_marker(&view, claim, it))
            {
                let Some(lock) =
                    app.volume_locks.lock(copy.node, &[format!("{}/marker", claim.volume)])
                else {
                    continue;
                };
                let (own, volume, copy) = (app.clone(), claim.volume.clone(), *copy);
                app.scope.spawn("superseded-copy", async move {
                    let is_marked = mark_superseded(&own, &volume, copy).await;
                    if let Err(error) = unmark_if_current(&own, copy.node, &volume).await {
                        tracing::debug!(volume, %error, "failed to check a marked copy of a volume");
                    }
                    if !is_marked {
                        own.env.clock.sleep(MARK_RETRY_DELAY).await;
                    }
                    drop(lock);
                });
            }
        }
    }
}

/// Resumes an interrupted volume move or restore, as recorded in the volume's claim (the record of which node holds the
/// data). The operation runs in a separate async task, so that unresponsive nodes do not delay other services.
fn resume(app: &App, view: &View, claim: &Arc<VolumeClaim>, own: NodeId) {
    let is_alike = |it: &&Arc<VolumeClaim>| {
        let source = |claim: &VolumeClaim| claim.switch.as_ref().map(|it| it.from);
        (it.node, it.maintenance, source(it)) == (claim.node, claim.maintenance, source(claim))
    };
    let volumes: BTreeSet<String> =
        view.claims.values().filter(is_alike).map(|it| it.volume.clone()).collect();
    let volumes: Vec<String> = volumes.into_iter().collect();
    let source = claim.switch.as_ref().map_or(claim.node, |it| it.from);
    let Some(lock) = app.volume_locks.lock(source, &volumes) else { return };
    let (work, claim) = (app.clone(), Arc::clone(claim));
    app.scope.spawn("volume-work", async move {
        tracing::info!(volume = claim.volume, host = claim.host, "resuming an interrupted volume move or restore");
        let ended = match claim.maintenance {
            // The node aborts the exchange when its manager is gone. The next attempt stops the tasks again.
            Some(mark @ VolumeMaintenance { work: MaintenanceOperation::Restore, .. }) => end(&work, mark).await,
            Some(_) | None => moves::resume(&work, &claim, volumes, own).await,
        };
        if let Err(error) = ended {
            tracing::warn!(volume = claim.volume, %error, "failed to finish an interrupted volume move or restore");
            work.env.clock.sleep(RETRY_DELAY).await;
        }
        drop(lock);
    });
}

fn lacks_marker(state: &State, claim: &VolumeClaim, copy: &SupersededCopy) -> bool {
    let data = state.data();
    // A move that cannot finish falls back to this copy.
    claim.switch.is_none()
        // Slots that had the node earlier have records, too: their data set would let their copies overwrite this one.
        && data.superseded(copy.node, &claim.volume).as_ref() == Some(copy)
        && !is_lost(state, copy.node)
        && data
            .reported(copy.node, &claim.volume)
            .is_some_and(|it| it.marker.is_none() && !it.empty)
        && data.claimed_copy(copy.node, &claim.volume).is_none()
        // The copy may have become current again after the backup from which the cluster was restored.
        && data.uncertainties(&claim.volume).is_empty()
        && !data.has_lost_claims(copy.node, &claim.volume)
}

#[cfg(test)]
mod tests {
    use swarm_domain::Node;
    use swarm_domain::node::Reachability;
    use swarm_state::fixtures::{commit, create, node, node_id};

    use super::*;

    #[test]
    fn leader_takes_over_maintenance_only_from_a_lost_manager() {
        let mut state = State::default();
        let manager = |number, reachability| {
            let mut node: Node = node(number);
            node.spec.role = Role::Manager;
            node.status.reachability = reachability;
            create(node)
        };
        let nodes = vec![
            manager(1, Reachability::Reachable),
            manager(2, Reachability::Unreachable),
            create(node(3)),
        ];
        commit(&mut state, nodes).0.unwrap();
        let falls = |by, own, leads: bool| {
            is_responsible_for(&state, node_id(by), node_id(own), leads.then_some(node_id(own)))
        };
        assert!(falls(1, 1, false), "after a restart");
        assert!(!falls(1, 4, true), "the manager lives");
        assert!(falls(2, 4, true) && !falls(2, 4, false), "a lost one's");
        assert!(falls(3, 4, true), "a worker's, which was a manager");
        assert!(falls(9, 4, true), "a removed one's");
    }
}
