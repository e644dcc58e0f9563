//! Makes the CSI calls that cluster volumes are waiting for. `state::cluster_volumes::operations`
//! makes the decisions.
//!
//! The calls go through tunnels to the nodes' plugins (`agent/csi`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use swarm_app::{App, ChangeOrigin, Error, RequestStateSnapshot};
use swarm_domain::cluster_volume::csi::{CsiError, CsiErrorKind, CsiResponse};
use swarm_domain::cluster_volume::{ClusterVolumeOperation, name_in_storage};
use swarm_domain::node::Reachability;
use swarm_domain::{ClusterVolumeId, NodeId};
use swarm_env::{ExponentialBackoff, Instant};
use swarm_raft::Store;
use swarm_state::View;

use crate::periodic::run_while_leading;

/// The backoff before an operation is repeated.
const BACK_OFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(500), Duration::from_secs(30));
/// The delay before a call that the plugin has refused as invalid is repeated, in case the plugin was replaced.
const INVALID_CALL_DELAY: Duration = Duration::from_secs(300);
const MAX_CONCURRENT_CALLS: usize = 64;

/// An operation on a volume, and whether the volume or snapshot is being removed. Removal thus ends the backoff.
type RetryKey = (ClusterVolumeId, ClusterVolumeOperation, bool);

/// When an operation that is still due after an attempt is repeated.
struct Retry {
    at: Instant,
    back_off: ExponentialBackoff,
}

/// Reconciles the cluster volumes while this manager is the leader.
pub(crate) async fn run(app: App) {
    run_while_leading(&app, |store| reconcile(&app, store)).await;
}

async fn reconcile(app: &App, store: Store) {
    let (clock, mut views) = (&app.env.clock, store.watch());
    let (mut calls, mut busy) = (FuturesUnordered::new(), BTreeSet::new());
    let mut retries: BTreeMap<RetryKey, Retry> = BTreeMap::new();
    let mut known_plugins = BTreeSet::new();
    loop {
        let (view, now) = (views.borrow_and_update().clone(), clock.instant());
        let due = due_operations(&view);
        retries.retain(|key, _| due.contains(key));
        if !due.is_empty() {
            let plugins = working_plugins(&view);
            // A plugin that is back ends the backoff of the calls that have failed without it.
            if !plugins.is_subset(&known_plugins) {
                retries.clear();
            }
            known_plugins = plugins;
        }
        for key in due {
            let is_ready = retries.get(&key).is_none_or(|it| it.at <= now);
            // CSI allows one call at a time for each volume.
            if is_ready && busy.len() < MAX_CONCURRENT_CALLS && busy.insert(key.0) {
                calls.push(attempt(app, key));
            }
        }
        let next = retries.values().map(|it| it.at).filter(|at| *at > now).min();
        tokio::select! {
            biased;
            Some((key, min_delay)) = calls.next() => {
                busy.remove(&key.0);
                let retry = retries.entry(key).or_insert(Retry { at: now, back_off: BACK_OFF });
                retry.at = clock.instant().after(retry.back_off.advance_with_jitter(&app.env).max(min_delay));
            }
            changed = views.changed() => if changed.is_err() { return },
            () = clock.sleep(next.unwrap_or(now).since(now)), if next.is_some() => {}
        }
    }
}

/// Returns the plugins that respond on reachable nodes, each with its node.
fn working_plugins(view: &View) -> BTreeSet<(NodeId, String)> {
    let mut found = BTreeSet::new();
    for node in view.nodes.values().filter(|it| it.status.reachability == Reachability::Reachable) {
        let plugins = node.description.iter().flat_map(|it| &it.csi_plugins);
        found.extend(
            plugins.filter(|it| it.error.is_none()).map(|it| (node.id, it.plugin_name.clone())),
        );
    }
    found
}

fn due_operations(view: &View) -> BTreeSet<RetryKey> {
    let mut due = BTreeSet::new();
    for volume in view.cluster_volumes.values() {
        let is_removing =
            volume.status.removing || volume.status.snapshots.values().any(|it| it.removing);
        due.extend(view.due_operations(volume).into_iter().map(|it| (volume.id, it, is_removing)));
    }
    due
}

/// Makes one attempt at an operation. Returns the minimum delay before the next one.
async fn attempt(app: &App, key: RetryKey) -> (RetryKey, Duration) {
    let min_delay = match Box::pin(call_and_record(app, key.0, &key.1)).await {
        Ok(Some(error)) if error.kind == CsiErrorKind::Invalid => INVALID_CALL_DELAY,
        Ok(_) => Duration::ZERO,
        Err(error) => {
            tracing::debug!(volume.id = %key.0, %error, "cannot read or record the state of a cluster volume");
            Duration::ZERO
        }
    };
    (key, min_delay)
}

/// Carries out an operation if it is still due, and records its result. Returns the plugin's error, if any.
async fn call_and_record(
    app: &App,
    id: ClusterVolumeId,
    operation: &ClusterVolumeOperation,
) -> Result<Option<CsiError>, Error> {
    // The read needs a quorum, so a deposed leader makes no further call.
    let RequestStateSnapshot { store, view, .. } = app.read_to_change().await?;
    let volume = view.cluster_volumes.get(&id);
    let Some(volume) = volume.filter(|it| view.due_operations(it).contains(operation)) else {
        return Ok(None);
    };
    let result: Result<CsiResponse, CsiError> = match view.csi_request(volume, operation) {
        Ok((node, request)) => {
            let tunnels = app.tunnels()?;
            tokio::select! {
                biased;
                result = tunnels.call_csi_plugin(node, &request) => result,
                () = wait_until_down(&store, node) => {
                    Err(CsiError::indeterminate("the node went down during the call"))
                }
            }
        }
        Err(error) => Err(error),
    };
    if let Err(error) = &result
        && volume.failure(operation).is_none_or(|it| it.message != error.message)
    {
        tracing::warn!(volume.name = volume.spec.name, ?operation, %error, "a CSI call failed: will retry");
    }
    let record = |read: &RequestStateSnapshot| {
        let volume = read.view.cluster_volumes.get(&id);
        Ok(volume
            .and_then(|it| read.view.record_csi_result(it, operation, &result))
            .into_iter()
            .collect())
    };
    app.change(&ChangeOrigin::daemon(), record).await?;
    if result.as_ref().is_err_and(|it| !it.is_definite())
        && store.view().cluster_volumes.get(&id).is_none()
    {
        let storage_name = name_in_storage(id);
        tracing::warn!(
            volume.name = volume.spec.name,
            storage_name,
            "a removed cluster volume may remain in the storage system"
        );
    }
    Ok(result.err())
}

async fn wait_until_down(store: &Store, node: NodeId) {
    let is_down = |view: &View| {
        view.node(node).is_none_or(|it| it.status.reachability == Reachability::Unreachable)
    };
    store.watch().wait_for(is_down).await.ok();
}
