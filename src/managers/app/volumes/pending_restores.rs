//! Keeps the record of a restore in the state while it runs, and finishes the restores whose manager was interrupted.
//!
//! A restore is given up if its node stays away for 15 minutes, if the volume has moved, or after a day. A request's passphrase
//! is only in the memory of the node's daemon. A user's own load command is repeated only if a snapshot precedes it.
//!
//! `controllers/volume_maintenance` takes such a restore over. The record lacks the user's passphrase, which would otherwise stay
//! in the Raft log and in the cluster's backups.

use std::sync::Arc;
use std::time::Duration;

use swarm_dispatcher::RestoreOptions;
use swarm_domain::volume::operation::VolumeOperationKind;
use swarm_domain::volume::restore::PendingRestore;
use swarm_domain::{Cluster, Format, NodeId, Timestamp};
use swarm_state::{Change, Object, Precondition, State, View};

use super::backups::credentials;
use super::maintenance::{VolumeLock, busy, is_lost};
use super::operations::{OperationTracker, RequestedOperation};
use super::restored_services;
use super::restores::{RestoreVolumeRequest, attempt, conclude};
use super::steps::{self, ProgressEvent, ProgressSender};
use super::stored_backups::node_name;
use crate::access::audit::AuditActor;
use crate::error::{ErrorKind, GrpcStatusCode};
use crate::{App, Caller, ChangeOrigin, Error};

/// How often one manager tries a restore whose connection to the node or to the leader breaks.
const MAX_ATTEMPTS: usize = 3;
/// How long a manager that takes over a restore waits for its node, which may have crashed with the earlier manager.
const NODE_RETURN_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// How long a manager waits for the node after a broken connection, while its user waits too.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// The age from which a restore is given up, because nobody expects it any more.
const MAX_AGE: Duration = Duration::from_secs(24 * 3600);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the record of a requested restore, before its backup is chosen.
pub(super) fn draft(
    app: &App,
    caller: &Caller,
    view: &View,
    request: &RestoreVolumeRequest,
) -> Result<PendingRestore, Error> {
    app.tunnels()?;
    Ok(PendingRestore {
        id: format!("{:016x}", app.env.entropy.number()),
        by: app.control.state().node.ok_or_else(Error::no_dispatcher)?,
        account: caller.name().to_owned(),
        began: app.env.clock.now(),
        volume: request.volume.clone(),
        node: request.node,
        holders: holders(view, &request.volume),
        file: String::new(),
        credentials: request.source.secret_name(),
        passphrase_file: String::new(),
        load: None,
    })
}

fn holders(state: &State, volume: &str) -> Vec<NodeId> {
    state.data().current_copies(volume).iter().map(|it| it.node()).collect()
}

/// Marks a restore as running on this manager; `None` if one of that volume is.
fn lock(app: &App, pending: &PendingRestore) -> Option<VolumeLock> {
    app.volume_locks.lock(pending.node, &[format!("{}/restore", pending.volume)])
}

/// Changes the list of the pending restores.
async fn edit(
    app: &App,
    edit: impl Fn(&mut Vec<PendingRestore>) -> Result<(), Error> + Send + Sync,
) -> Result<(), Error> {
    app.change(&ChangeOrigin::daemon(), |read| {
        let stored = read.view.cluster.as_ref().ok_or_else(Error::no_leader)?;
        let mut cluster = Cluster::clone(stored);
        edit(&mut cluster.volume_restores)?;
        let (object, expect) =
            (Object::Cluster(Arc::new(cluster)), Precondition::At(stored.meta.revision));
        Ok(vec![Change::Put { object, expect }])
    })
    .await
}

pub(super) async fn run(
    app: &App,
    pending: PendingRestore,
    backup: RestoreOptions,
    steps: &ProgressSender,
) -> Result<(), Error> {
    let RestoreOptions { file, passphrase_file, .. } = backup.clone();
    let pending = PendingRestore { file, passphrase_file, ..pending };
    let view = app.store()?.view();
    let is_repeatable = view.format().has(Format::RESUMED_RESTORES)
        && view.node(pending.node).is_some_and(|it| it.agent_supports(Format::RESUMED_RESTORES));
    if !is_repeatable {
        let former = attempt(app, &pending, backup, steps).await?;
        return conclude(app, &pending, former, steps).await;
    }
    let lock = lock(app, &pending).ok_or_else(|| busy(&pending.volume))?;
    edit(app, |all| {
        if all.iter().any(|it| (it.node, &it.volume) == (pending.node, &pending.volume)) {
            return Err(busy(&pending.volume));
        }
        all.push(pending.clone());
        Ok(())
    })
    .await?;
    let backup = RestoreOptions { id: pending.id.clone(), ..backup };
    let first = attempt(app, &pending, backup.clone(), steps).await;
    let outcome = repeat_if_interrupted(app, &pending, &backup, first, steps).await;
    end(app, &pending, lock).await;
    conclude(app, &pending, outcome?, steps).await
}

/// Removes the record of a restore that has ended. It must not stay, or a restore that has failed would be made later.
async fn end(app: &App, pending: &PendingRestore, lock: VolumeLock) {
    async fn remove(app: &App, pending: &PendingRestore) -> Result<(), Error> {
        let remove = |all: &mut Vec<PendingRestore>| {
            all.retain(|it| (&it.id, it.by) != (&pending.id, pending.by));
            Ok(())
        };
        edit(app, remove).await
    }
    if remove(app, pending).await.is_ok() {
        return;
    }
    let (own, pending) = (app.clone(), pending.clone());
    app.scope.spawn("restore record", async move {
        while remove(&own, &pending).await.is_err() {
            own.env.clock.sleep(POLL_INTERVAL).await;
        }
        drop(lock);
    });
}

/// Repeats an attempt that the loss of a daemon has interrupted. The connection to the node may pass through any manager.
async fn repeat_if_interrupted(
    app: &App,
    pending: &PendingRestore,
    backup: &RestoreOptions,
    mut outcome: Result<Option<String>, Error>,
    steps: &ProgressSender,
) -> Result<Option<String>, Error> {
    for _ in 1..MAX_ATTEMPTS {
        let Some(error) = outcome.as_ref().err().filter(|it| is_interruption(it)) else { break };
        steps.report(ProgressEvent::Interrupted(error.clone()));
        await_node(app, pending, RECONNECT_TIMEOUT).await?;
        outcome = repeat(app, pending, backup.clone(), steps).await;
    }
    outcome
}

/// Makes another attempt, unless the node has finished a load without its manager.
async fn repeat(
    app: &App,
    pending: &PendingRestore,
    backup: RestoreOptions,
    steps: &ProgressSender,
) -> Result<Option<String>, Error> {
    if let Some(load) = &pending.load {
        if app.tunnels()?.has_loaded(pending.node, backup.clone()).await? {
            return Ok(None);
        }
        // Unlike a preset, a user's command may add to what it has loaded before.
        if load.command.is_some() && load.skips_snapshot {
            return Err(Error::conflict(
                "the load was interrupted, and its command is not repeated without a snapshot: check the data, and restore again",
            ));
        }
        // The database may have crashed with the manager. If it does not return, the load says so.
        let view = app.store()?.view();
        let (services, _) = restored_services::of_volume(&view, pending.node, &pending.volume);
        restored_services::await_working(app, &services).await.ok();
    }
    attempt(app, pending, backup, steps).await
}

const fn is_interruption(error: &Error) -> bool {
    matches!(
        error.kind,
        ErrorKind::ConnectionLost
            | ErrorKind::Timeout
            | ErrorKind::Control(GrpcStatusCode::Unavailable)
    )
}

/// Waits until a restore can be tried again: its node answers, and the tasks that the last attempt has stopped are released.
async fn await_node(app: &App, pending: &PendingRestore, timeout: Duration) -> Result<(), Error> {
    let PendingRestore { volume, node, .. } = pending;
    let wait = async {
        loop {
            app.env.clock.sleep(POLL_INTERVAL).await;
            let (Ok(read), Ok(tunnels)) = (app.read_to_change().await, app.tunnels()) else {
                continue;
            };
            if let Some(reason) = reason_to_give_up(&read.view, pending, app.env.clock.now()) {
                return Err(Error::conflict(format!(
                    "the interrupted restore is given up: {reason}"
                )));
            }
            if !is_lost(&read.view, *node)
                && !read.view.claims_on(*node, volume).any(|it| it.is_in_maintenance())
                && tunnels.has_volume(*node, volume).await.is_ok()
            {
                return Ok(());
            }
        }
    };
    app.env.clock.timeout(timeout, wait).await.map_err(|_| {
        let host = app.store().map(|it| node_name(&it.view(), *node)).unwrap_or_default();
        Error::unavailable(format!(
            "the interrupted restore is given up: node {host} does not answer"
        ))
    })?
}

/// Returns why an interrupted restore may no longer be what its user wants.
fn reason_to_give_up(
    state: &State,
    pending: &PendingRestore,
    now: Timestamp,
) -> Option<&'static str> {
    let is_known = |node: &NodeId| *node == pending.node || pending.holders.contains(node);
    if state.last_restore().is_some_and(|it| it.at >= pending.began) {
        Some("the cluster was restored or recovered since")
    } else if now.since(pending.began) > MAX_AGE {
        Some("it began more than a day ago")
    } else if !holders(state, &pending.volume).iter().all(is_known) {
        Some("the volume has moved to another node since")
    } else {
        None
    }
}

/// Takes over a restore, unless this manager runs it. Its outcome goes to the volume's operations and to the audit log.
pub async fn resume(app: &App, stored: &PendingRestore, own: NodeId) -> Result<(), Error> {
    let Some(lock) = lock(app, stored) else { return Ok(()) };
    app.dispatcher()?;
    let pending = PendingRestore { by: own, ..stored.clone() };
    edit(app, |all| {
        let record = all.iter_mut().find(|it| *it == stored);
        record.ok_or_else(|| Error::conflict("the restore has ended"))?.by = own;
        Ok(())
    })
    .await?;
    tracing::info!(volume = pending.volume, file = pending.file, "resuming an interrupted restore");
    let requested = RequestedOperation {
        kind: VolumeOperationKind::Restore,
        volume: pending.volume.clone(),
        destination: None,
        backup: Some(pending.file.clone()),
        has_own_command: pending.load.as_ref().is_some_and(|it| it.command.is_some()),
    };
    let who = if pending.account.is_empty() { "root" } else { &pending.account };
    let actor = AuditActor::new(who.to_owned(), String::new(), "manager".to_owned());
    let by = ChangeOrigin { actor: Some(actor), ..ChangeOrigin::daemon() };
    let own = app.clone();
    let events = steps::begin(app, |steps| async move {
        let outcome = continue_attempts(&own, &pending, &steps).await;
        end(&own, &pending, lock).await;
        conclude(&own, &pending, outcome?, &steps).await
    });
    OperationTracker::new(app, &by, requested, events).map(OperationTracker::detach)
}

async fn continue_attempts(
    app: &App,
    pending: &PendingRestore,
    steps: &ProgressSender,
) -> Result<Option<String>, Error> {
    await_node(app, pending, NODE_RETURN_TIMEOUT).await?;
    let PendingRestore { id, volume, file, passphrase_file, .. } = pending.clone();
    // The user's permission for the secret was checked at the beginning.
    let secret = pending.credentials.as_deref();
    let credentials = credentials(&Caller::Root, &app.store()?.view(), &volume, secret)?;
    let backup = RestoreOptions {
        id,
        volume,
        file,
        credentials,
        passphrase_file,
        ..RestoreOptions::default()
    };
    let first = repeat(app, pending, backup.clone(), steps).await;
    repeat_if_interrupted(app, pending, &backup, first, steps).await
}
