//! Keeps enough copies of each cluster image. `state::image_replication` makes the decisions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use swarm_app::cluster_images::{inventories, update};
use swarm_app::{App, ChangeOrigin, Error, RequestStateSnapshot};
use swarm_domain::cluster_image::ClusterImage;
use swarm_domain::cluster_image::blob_store::BlobStoreError;
use swarm_domain::collections::{CollectMap as _, DynSort as _};
use swarm_domain::{Node, NodeId};
use swarm_env::Instant;
use swarm_raft::Store;
use swarm_state::images::replication::{
    HOLDER_GRACE_PERIOD, ImageHolderPolicy, ImageReplicationStep, blob_store_nodes,
};
use swarm_state::{Event, Object};
use tokio::sync::broadcast::error::RecvError;

use crate::periodic::run_while_leading;

/// How often the holders are asked whether they still have their blobs, and failed copies are retried.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// Keeps the copies of cluster images while this manager is the leader.
pub(crate) async fn run(app: App) {
    run_while_leading(&app, |store| replicate_on_changes(&app, store)).await;
}

async fn replicate_on_changes(app: &App, store: Store) {
    let (clock, mut views) = (&app.env.clock, store.watch());
    let (mut failed, mut next_poll) = (BTreeSet::new(), clock.instant());
    let mut silent_since = BTreeMap::new();
    while views.wait_for(|view| !view.cluster_images.is_empty()).await.is_ok() {
        if clock.instant() >= next_poll {
            failed.clear();
            next_poll = clock.instant().after(POLL_INTERVAL);
        }
        let (mut events, failed_before) = (store.events(), failed.len());
        if let Err(error) = replicate(app, &mut failed, &mut silent_since).await {
            tracing::debug!(%error, "failed to check the copies of cluster images");
        }
        if failed.len() > failed_before && clock.instant() < next_poll {
            // Other nodes can take the place of those that have failed.
            continue;
        }
        let changed = async {
            loop {
                match events.recv().await {
                    Ok(batch) if !batch.iter().any(affects_holders) => {}
                    Ok(_) | Err(RecvError::Lagged(_)) => return,
                    Err(RecvError::Closed) => std::future::pending().await,
                }
            }
        };
        clock.timeout(next_poll.since(clock.instant()), changed).await.ok();
    }
}

fn affects_holders(event: &Event) -> bool {
    match (&event.object, &event.before) {
        (Object::Node(node), Some(Object::Node(before))) => {
            let facts = |it: &Node| (it.status.reachability, it.description.is_some());
            node.spec != before.spec || facts(node) != facts(before)
        }
        (Object::Node(_) | Object::ClusterImage(_), _) => true,
        _ => false,
    }
}

/// Takes the next step for each image, beginning with those that have the fewest copies. Adds the nodes that could not
/// store a copy to `failed`. `silent_since` has the reachable nodes that do not list their blobs.
async fn replicate(
    app: &App,
    failed: &mut BTreeSet<NodeId>,
    silent_since: &mut BTreeMap<NodeId, Instant>,
) -> Result<(), Error> {
    let RequestStateSnapshot { store, view, .. } = app.read_to_change().await?;
    let (now, instant) = (app.env.clock.now(), app.env.clock.instant());
    let unfit =
        silent_since.iter().filter(|(_, since)| instant.since(**since) >= HOLDER_GRACE_PERIOD);
    let policy = ImageHolderPolicy::new(&view).without(&unfit.map(|(node, _)| *node).collect());
    let mut nodes: BTreeSet<_> =
        blob_store_nodes(&view).filter(|it| silent_since.contains_key(it)).collect();
    let mut images = Vec::new();
    for image in view.cluster_images.values() {
        let intended = policy.intended_holders(image, failed, now);
        nodes.extend(policy.nodes_to_inspect(image, &intended));
        images.push((ClusterImage::clone(image), intended));
    }
    images.dyn_sort_by_key(|(image, _)| image.holders.len());
    let inventories = inventories(&app.tunnels()?, nodes.clone()).await;
    nodes.retain(|node| !inventories.contains_key(node));
    *silent_since = nodes
        .into_iter()
        .map(|it| (it, silent_since.get(&it).copied().unwrap_or(instant)))
        .collect_map();
    for (image, intended) in images {
        let result = match policy.next_step(&image, &intended, &inventories) {
            None => continue,
            Some(ImageReplicationStep::DropHolders(dropped)) => {
                let change = update(ClusterImage { holders: &image.holders - &dropped, ..image });
                app.propose(&store, &ChangeOrigin::daemon(), vec![change]).await.map(drop)
            }
            Some(ImageReplicationStep::Copy { mut targets, sources }) => {
                targets.retain(|node| !failed.contains(node));
                copy(app, &image, &targets, &sources, failed).await
            }
        };
        if let Err(error) = result {
            tracing::debug!(%error, "failed to record the holders of a cluster image");
        }
    }
    Ok(())
}

/// Copies an image's blobs to the targets, and records those that have synced them as holders.
async fn copy(
    app: &App,
    image: &ClusterImage,
    targets: &[NodeId],
    sources: &BTreeSet<NodeId>,
    failed: &mut BTreeSet<NodeId>,
) -> Result<(), Error> {
    let (tunnels, blobs) = (app.tunnels()?, image.content.blobs());
    let copies: Vec<_> =
        targets.iter().map(|node| tunnels.replicate_blobs(*node, &blobs, sources)).collect();
    let (results, mut added) = (join_all(copies).await, BTreeSet::new());
    for (node, result) in targets.iter().copied().zip(results) {
        let Err(error) = result else {
            added.insert(node);
            continue;
        };
        tracing::warn!(node.id = %node, image = %image.reference(), %error, "failed to copy a cluster image");
        if !matches!(error, BlobStoreError::NoSource(_)) {
            failed.insert(node);
        }
    }
    if added.is_empty() {
        return Ok(());
    }
    let add_holders = |read: &RequestStateSnapshot| {
        let current = read.view.cluster_image(&image.repository, image.digest);
        let change =
            current.map(|it| update(ClusterImage { holders: &it.holders | &added, ..it.clone() }));
        Ok(change.into_iter().collect())
    };
    app.change(&ChangeOrigin::daemon(), add_holders).await
}
