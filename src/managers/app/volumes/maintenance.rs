//! Stops the tasks that use volumes during a move or a restore. `controllers/volume_maintenance` finishes such an
//! operation if the manager that started it is lost.
//!
//! The volume claims record that a volume is in maintenance and which manager performs the operation. The planner stops
//! the volume's tasks and starts no new ones.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_dispatcher::VolumeCopyRole;
use swarm_domain::node::Reachability;
use swarm_domain::volume::claim::{MaintenanceOperation, SupersededCopy, VolumeMaintenance};
use swarm_domain::volume::mount::VolumeAffinity;
use swarm_domain::{NodeId, VolumeClaim};
use swarm_state::{State, View};

use super::put_claims;
use super::users::{tasks_using, tie_of, yields_to_maintenance};
use crate::{App, ChangeOrigin, Error};

/// How long a volume move or restore waits for the volume's tasks to stop. It is longer than any usual stop grace period.
const STOP_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// How long an operation waits for jobs that use its volumes to finish.
const JOB_TIMEOUT: Duration = Duration::from_secs(60);

/// The volume copies that this manager has locked for an operation.
#[derive(Clone, Debug, Default)]
pub struct VolumeLocks(Arc<Mutex<BTreeSet<(NodeId, String)>>>);

/// A lock on volume copies; dropping it releases the lock.
#[derive(Debug)]
pub struct VolumeLock {
    all: VolumeLocks,
    copies: Vec<(NodeId, String)>,
}

impl VolumeLocks {
    /// Locks some volumes of a node; `None` if one of them is locked.
    pub fn lock(&self, node: NodeId, volumes: &[String]) -> Option<VolumeLock> {
        let copies: Vec<_> = volumes.iter().map(|it| (node, it.clone())).collect();
        let mut locked = self.0.lock();
        if copies.iter().any(|it| locked.contains(it)) {
            return None;
        }
        locked.extend(copies.iter().cloned());
        Some(VolumeLock { all: self.clone(), copies })
    }
}

impl Drop for VolumeLock {
    fn drop(&mut self) {
        let mut locked = self.all.0.lock();
        locked.retain(|it| !self.copies.contains(it));
    }
}

/// The error for a volume on which another operation is in progress.
pub(super) fn busy(volume: &str) -> Error {
    Error::conflict(format!(
        "volume {volume} is being moved or restored: try again when the service that uses it is \
         running"
    ))
}

/// Creates the maintenance record for a volume move or restore that this manager starts now. While volumes have this
/// record, the tasks that use them stay stopped.
pub(super) fn begin(app: &App, work: MaintenanceOperation) -> Result<VolumeMaintenance, Error> {
    let by = app.control.state().node.ok_or_else(Error::no_leader)?;
    Ok(VolumeMaintenance { by, began: app.env.clock.now(), work })
}

/// Rejects a move or restore of a volume if a task uses the volume and cannot be stopped automatically for the operation.
pub(super) fn check_users(state: &State, node: NodeId, volume: &str) -> Result<(), Error> {
    let is_claimed = state.data().claimed_copy(node, volume).is_some();
    let mut users = tasks_using(state, node, volume).filter(|(task, _)| task.is_live());
    let is_replaceable = state.data().current_copies(volume).is_empty();
    let stays = users.find(|(task, spec)| match tie_of(state, task, spec, volume) {
        // A reader does not follow data that counts as replaceable.
        Some(VolumeAffinity::Reads) => !is_claimed || is_replaceable,
        Some(_) => !is_claimed,
        None => true,
    });
    stays.map_or(Ok(()), |(_, spec)| {
        let (service, host) =
            (&spec.name, state.node(node).map(|it| it.title()).unwrap_or_default());
        let stop = match spec.replicas() {
            Some(_) => format!("`swarm service scale {service}=0`"),
            None => format!("`swarm service update --constraint-add 'node.id!={node}' {service}`"),
        };
        Err(Error::conflict(format!(
            "{service} uses the volume {volume} on {host} but is not stopped automatically for \
             this operation: stop it first, for example with {stop}"
        )))
    })
}

/// Fails if a job uses one of the volumes. A job is not interrupted, since it might not be run again.
pub(super) fn check_jobs(state: &State, node: NodeId, volumes: &[String]) -> Result<(), Error> {
    let mut users = volumes.iter().flat_map(|volume| tasks_using(state, node, volume));
    users
        .find(|(task, spec)| task.is_live() && spec.mode.is_job() && task.status.error.is_empty())
        .map_or(Ok(()), |(_, spec)| {
            let name = &spec.name;
            Err(Error::conflict(if spec.is_one_off() {
                format!(
                    "the one-off task {name} uses the volume now: try again when it has ended, or \
                     end it with `swarm service rm {name}`"
                )
            } else {
                format!("the job {name} uses the volume now: try again when it has ended")
            }))
        })
}

async fn wait_until(
    app: &App,
    timeout: Duration,
    is_reached: impl FnMut(&View) -> bool + Send,
) -> Result<Option<View>, Error> {
    let mut views = app.store()?.watch();
    let reached = async { views.wait_for(is_reached).await.map(|view| view.clone()) };
    match app.env.clock.timeout(timeout, reached).await {
        Ok(Ok(view)) => Ok(Some(view)),
        Ok(Err(_)) => Err(Error::no_leader()),
        Err(_) => Ok(None),
    }
}

/// Waits a limited time for the jobs that use the volumes to finish.
pub(super) async fn await_jobs(app: &App, node: NodeId, volumes: &[String]) -> Result<(), Error> {
    wait_until(app, JOB_TIMEOUT, |view| check_jobs(view, node, volumes).is_ok()).await.map(drop)
}

/// Whether any task that must stop before the volumes are moved or restored may still be running.
pub(super) fn has_tasks(state: &State, node: NodeId, volumes: &[String]) -> bool {
    volumes.iter().any(|volume| {
        tasks_using(state, node, volume)
            .any(|(task, spec)| yields_to_maintenance(state, task, spec, volume))
    })
}

/// Waits until the tasks that use the volumes of a move or restore have stopped.
pub(super) async fn await_stop(app: &App, node: NodeId, volumes: &[String]) -> Result<(), Error> {
    let is_held = |view: &View| {
        volumes.iter().all(|volume| view.claims_on(node, volume).any(|it| it.maintenance.is_some()))
    };
    // This manager's own copy of the state may be behind.
    app.read_to_change().await?;
    let is_over =
        |view: &View| !has_tasks(view, node, volumes) || is_lost(view, node) || !is_held(view);
    match wait_until(app, STOP_TIMEOUT, is_over).await? {
        Some(view) if !has_tasks(&view, node, volumes) => Ok(()),
        Some(view) if is_lost(&view, node) => {
            Err(Error::unavailable("the node with the volume is down"))
        }
        Some(_) => {
            Err(Error::conflict("another command has changed which copy of the volume is current"))
        }
        None => Err(Error::unavailable(
            "timed out waiting for the tasks that use the volume to stop: see `swarm service ps SERVICE`",
        )),
    }
}

pub fn is_lost(state: &State, node: NodeId) -> bool {
    state.node(node).is_none_or(|it| it.status.reachability == Reachability::Unreachable)
}

/// Applies the closure `edit` to the volume claims (the records of which node holds a service's data) that take part in
/// the given move or restore, and stores the result.
pub(super) async fn edit(
    app: &App,
    mark: VolumeMaintenance,
    edit: impl Fn(VolumeClaim) -> VolumeClaim + Send + Sync,
) -> Result<(), Error> {
    app.change(&ChangeOrigin::daemon(), |read| {
        let claims = read.view.claims.values().filter(|it| it.maintenance == Some(mark));
        Ok(put_claims(claims.map(|it| edit(VolumeClaim::clone(it)))))
    })
    .await
}

/// Ends the maintenance of volumes for a move or restore by removing the maintenance record from their volume claims. The
/// tasks that use the volumes then start again on the same node.
pub async fn end(app: &App, mark: VolumeMaintenance) -> Result<(), Error> {
    edit(app, mark, |claim| VolumeClaim { maintenance: None, ..claim }).await
}

/// Instructs a node to mark its copy of a volume as outdated, by writing a marker into the copy. Returns whether that
/// succeeded.
pub async fn mark_superseded(app: &App, volume: &str, copy: SupersededCopy) -> bool {
    let marked = async { Ok::<_, Error>(app.tunnels()?.supersede(volume, copy).await?) }.await;
    marked
        .inspect_err(
            |error| tracing::debug!(volume, %error, "failed to mark an outdated copy of a volume"),
        )
        .is_ok()
}

/// Takes back [`mark_superseded`] if a command has made the copy current meanwhile: the node may have written the marker after
/// that command had it removed.
pub async fn unmark_if_current(app: &App, node: NodeId, volume: &str) -> Result<(), Error> {
    let copy = app.read_to_change().await?.view.data().claimed_copy(node, volume);
    if copy.is_some_and(|it| !it.is_in_maintenance()) {
        app.tunnels()?.adopt(node, volume, VolumeCopyRole::Active).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {

    use swarm_state::fixtures::node_id;

    use super::*;

    #[test]
    fn a_copy_is_locked_once() {
        let (all, volumes) = (VolumeLocks::default(), ["a".to_owned(), "b".to_owned()]);
        let first = all.lock(node_id(1), &volumes);
        assert!(first.is_some() && all.lock(node_id(1), &volumes[1..]).is_none());
        assert!(all.lock(node_id(2), &volumes).is_some());
        drop(first);
        assert!(all.lock(node_id(1), &volumes).is_some());
    }
}
