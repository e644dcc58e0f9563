//! Moves volumes to another node, together with their services.
//!
//! ```text
//!   check ─▶ passes while the services run ─▶ maintenance: tasks stop ─▶ last pass ─▶ the claims change node
//!     ─▶ the new copies lose their markers ─▶ tasks start ─▶ the old copies get markers
//! ```
//!
//! Until the volume claims point to the new node, the data stays on the source node, and after a failure the tasks start
//! there again. No task starts before the new node has activated its copies of all volumes of the move. Each step is
//! recorded in the volume claims, so that another manager can resume the move.

use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use swarm_dispatcher::{TunnelError, VolumeCopyPassKind, VolumeCopyRole, VolumeTransfer};
use swarm_domain::container::RegistryAuth;
use swarm_domain::volume::claim::{
    MaintenanceOperation, SupersededCopy, VolumeCutover, VolumeMaintenance,
};
use swarm_domain::{Node, NodeId, TaskState, VolumeClaim};
use swarm_state::volumes::group::{VolumeGroup, VolumeGroupMember};
use swarm_state::{Change, State};

use super::destination::{self, DestinationChoice};
use super::maintenance::{self, busy, check_jobs, check_users, has_tasks};
use super::put_claims;
use super::relocation::{self, VolumeGroupSplitPolicy};
use super::steps::{ProgressEvent, ProgressSender};
use super::transfers::{NodeToNodeVolumeTransfer, check_route, is_transient};
use super::users::tasks_using;
use crate::{App, ChangeOrigin, Error};

/// How long a request waits for a volume move that another manager performs.
const MOVE_COMPLETION_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// The number of times that the final copy of a volume move is retried while the services are stopped. `RETRY_DELAY`
/// between the attempts is short, because agents reconnect to another manager within seconds.
const RETRIES: u32 = 12;
const RETRY_DELAY: Duration = Duration::from_millis(700);

/// A validated plan to move volumes to another node.
#[derive(Clone, Debug)]
pub(super) struct MovePlan {
    pub(super) from: NodeId,
    pub(super) to: NodeId,
    /// The name of the destination node.
    pub(super) host: String,
    /// The volumes that move together; the requested volume comes first.
    pub(super) volumes: Vec<String>,
    pub(super) services: Vec<String>,
    /// The images of the services, with the credentials to pull them.
    images: Vec<(String, Option<RegistryAuth>)>,
    /// The volume claims (the records of which node holds a service's data) for the moved volumes. The list is empty for
    /// a volume that no service has used.
    claims: Vec<Arc<VolumeClaim>>,
}

impl MovePlan {
    /// Plans the move of a volume, together with the other volumes that must stay on the same node because services use
    /// them together.
    pub(super) fn new(state: &State, volume: &str, from: NodeId, to: &Node) -> Result<Self, Error> {
        let data = state.data();
        let group = VolumeGroup::of(data, data.claimed_copy(from, volume).into_iter().collect());
        let mut volumes: Vec<String> =
            group.copies.iter().map(|it| it.volume().to_owned()).collect();
        if volumes.is_empty() {
            volumes.push(volume.to_owned());
        }
        for volume in &volumes {
            check_route(state, volume, from, to)?;
            check_users(state, from, volume)?;
        }
        let claims: Vec<_> = group.copies.iter().flat_map(|it| it.claims()).cloned().collect();
        let moved: Vec<_> = claims.iter().map(|it| it.moved(to, state.clock)).collect();
        relocation::check(state, to, &moved, VolumeGroupSplitPolicy::AcceptIfStopped)?;
        let images = images_of(&group.members);
        Ok(Self {
            from,
            to: to.id,
            host: to.title(),
            volumes,
            services: group.services(),
            images,
            claims,
        })
    }

    /// Plans a volume move to the best node that can take the volume. The nodes in `except` are left out.
    pub(super) fn to_best_node(
        state: &State,
        volume: &str,
        from: NodeId,
        except: &[NodeId],
    ) -> Result<Self, Error> {
        let mut nodes = ranked_destinations(state, volume, from);
        nodes.retain(|it| !except.contains(&it.id) && it.takes_tasks());
        let mut refusal = None;
        for node in nodes {
            match Self::new(state, volume, from, node) {
                Ok(plan) => return Ok(plan),
                Err(error) => refusal = refusal.or(Some(error)),
            }
        }
        Err(refusal.unwrap_or_else(|| {
            Error::conflict(format!(
                "volume {volume} cannot be moved, because no other node accepts tasks"
            ))
        }))
    }

    /// Refuses the move while one of its volumes is being moved or restored.
    pub(super) fn check_not_busy(&self, state: &State) -> Result<(), Error> {
        let is_busy = |it: &&String| {
            state.data().claimed_copy(self.from, it).is_some_and(|it| it.is_in_maintenance())
        };
        self.volumes.iter().find(is_busy).map_or(Ok(()), |volume| Err(busy(volume)))
    }
}

/// Returns the nodes other than `from`: first those with an earlier copy to update, then those with the fewest tasks.
pub(super) fn ranked_destinations<'a>(
    state: &'a State,
    volume: &str,
    from: NodeId,
) -> Vec<&'a Arc<Node>> {
    let mut nodes: Vec<_> = state.nodes.values().filter(|it| it.id != from).collect();
    nodes.sort_by_cached_key(|node| {
        let tasks = state.tasks_on(node.id).filter(|it| it.is_live()).count();
        (node.has_shortage(), state.data().other_copy(node.id, volume).is_none(), tasks)
    });
    nodes
}

/// The images of the given service replicas, each once and with the credentials to pull it.
pub fn images_of(members: &[VolumeGroupMember]) -> Vec<(String, Option<RegistryAuth>)> {
    let mut images = Vec::new();
    for (image, auth) in members.iter().flat_map(|it| it.spec.task_template.images()) {
        if images.iter().all(|(known, _)| known != image) {
            images.push((image.to_owned(), auth));
        }
    }
    images
}

#[derive(Debug)]
pub(super) struct RunningVolumeMove {
    app: App,
    from: NodeId,
    to: NodeId,
    volumes: Vec<String>,
    /// The bandwidth limit in bytes per second; 0 is no limit.
    rate: u64,
    steps: ProgressSender,
}

/// Copies the images and volumes of a move while its services run, and returns the open transfers.
pub(super) async fn copy_while_running(
    app: &App,
    plan: &MovePlan,
    rate: u64,
    steps: &ProgressSender,
) -> Result<Vec<VolumeTransfer>, Error> {
    let MovePlan { from, to, volumes, images, .. } = plan.clone();
    let work =
        RunningVolumeMove { app: app.clone(), from, to, volumes, rate, steps: steps.clone() };
    let (mut sessions, mut images) = (Vec::new(), Some(images));
    for volume in &work.volumes {
        let transfer = NodeToNodeVolumeTransfer {
            images: images.take().unwrap_or_default(),
            ..work.transfer(volume)
        };
        super::stored_backups::warn_of_missing_directory(app, volume, to, steps).await?;
        sessions.push(transfer.live_passes().await?);
    }
    Ok(sessions)
}

pub(super) async fn run(
    app: App,
    plan: MovePlan,
    choice: DestinationChoice,
    rate: u64,
    steps: ProgressSender,
) -> Result<(), Error> {
    let (plan, sessions) = destination::fill(&app, plan, choice, rate, &steps).await?;
    let sessions: Vec<_> = sessions.into_iter().map(Some).collect();
    let MovePlan { from, to, volumes, .. } = plan.clone();
    let work = RunningVolumeMove { app, from, to, volumes, rate, steps };
    maintenance::await_jobs(&work.app, from, &work.volumes).await?;
    let lock =
        work.app.volume_locks.lock(from, &work.volumes).ok_or_else(|| busy(&work.volumes[0]))?;
    let (clock, steps) = (&work.app.env.clock, &work.steps);
    let began = clock.instant();
    if plan.claims.is_empty() {
        steps.report(ProgressEvent::Switching(Vec::new()));
        work.move_unclaimed(sessions).await?;
    } else {
        let (mark, services) = work.stop_services().await?;
        steps.report(ProgressEvent::Switching(services));
        let finished = work.finish(mark, sessions).await;
        drop(lock);
        match finished {
            // The leader may have been lost; in that case a manager resumes the move in the background.
            Err(error) if is_under_way(&work.app.store()?.view(), &work.volumes[0], to) => {
                steps.report(ProgressEvent::Interrupted(error));
                await_end(&work.app, &work.volumes[0], to).await?;
            }
            other => other?,
        }
    }
    steps.report(ProgressEvent::Moved(clock.instant().since(began)));
    work.mark_sources().await;
    Ok(())
}

/// Resumes an interrupted volume move from its record in the cluster state, taking over from the manager that started the
/// move.
pub async fn resume(
    app: &App,
    claim: &VolumeClaim,
    volumes: Vec<String>,
    own: NodeId,
) -> Result<(), Error> {
    let (steps, _unread) = ProgressSender::new();
    let work =
        |from, to, rate| RunningVolumeMove { app: app.clone(), from, to, volumes, rate, steps };
    match (claim.maintenance, &claim.switch) {
        (
            Some(lost @ VolumeMaintenance { work: MaintenanceOperation::Move { to, rate }, .. }),
            _,
        ) => {
            // The lost manager may return, and then finds that it no longer owns the move.
            let mark = VolumeMaintenance { by: own, ..lost };
            maintenance::edit(app, lost, |it| VolumeClaim { maintenance: Some(mark), ..it })
                .await?;
            let work = work(claim.node, to, rate);
            work.finish(mark, work.volumes.iter().map(|_| None).collect()).await
        }
        (_, Some(switch)) => work(switch.from, claim.node, switch.rate).release().await,
        (_, None) => Ok(()),
    }
}

impl RunningVolumeMove {
    fn transfer(&self, volume: &str) -> NodeToNodeVolumeTransfer {
        let Self { app, from, to, rate, steps, .. } = self;
        let (volume, images) = (volume.to_owned(), Vec::new());
        NodeToNodeVolumeTransfer {
            app: app.clone(),
            volume,
            from: *from,
            to: *to,
            images,
            rate: *rate,
            steps: steps.clone(),
            staged_beside: None,
            next_serial: 0,
        }
    }

    fn target<'a>(&self, state: &'a State) -> Result<&'a Arc<Node>, Error> {
        state.node(self.to).ok_or_else(|| Error::not_found("node", &self.to.to_string()))
    }

    /// Stops the services of a volume move by marking the volumes as in maintenance. First validates the move again,
    /// because copying the data may have taken hours.
    async fn stop_services(&self) -> Result<(VolumeMaintenance, Vec<String>), Error> {
        let mark = maintenance::begin(
            &self.app,
            MaintenanceOperation::Move { to: self.to, rate: self.rate },
        )?;
        let mut services = Vec::new();
        self.app.change(&ChangeOrigin::daemon(), |read| {
            let state = &read.view;
            let plan = MovePlan::new(state, &self.volumes[0], self.from, self.target(state)?)?;
            let has_all = plan.volumes.len() == self.volumes.len() && plan.volumes.iter().all(|it| self.volumes.contains(it));
            if !has_all || plan.claims.is_empty() {
                return Err(Error::conflict("the volumes of the services changed during the move: run the command again"));
            }
            if let Some(claim) = plan.claims.iter().find(|it| it.is_in_maintenance()) {
                return Err(busy(&claim.volume));
            }
            check_jobs(state, self.from, &self.volumes)?;
            services = plan.services;
            Ok(put_claims( plan.claims.iter().map(|it| VolumeClaim { maintenance: Some(mark), ..VolumeClaim::clone(it) })))
        })
        .await?;
        Ok((mark, services))
    }

    /// Copies the last changes once the tasks have stopped, and lets the tasks start on the new node.
    async fn finish(
        &self,
        mark: VolumeMaintenance,
        sessions: Vec<Option<VolumeTransfer>>,
    ) -> Result<(), Error> {
        let switched = async {
            maintenance::await_stop(&self.app, self.from, &self.volumes).await?;
            self.last_passes(sessions).await?;
            self.app.change(&ChangeOrigin::daemon(), |read| self.switch(&read.view, mark)).await
        };
        if let Err(error) = switched.await {
            maintenance::end(&self.app, mark).await?;
            let text = format!(
                "{error}; the data stays where it was; run the same command again to resume the \
                 move"
            );
            return Err(Error::unavailable(text));
        }
        self.release().await
    }

    async fn last_passes(&self, sessions: Vec<Option<VolumeTransfer>>) -> Result<(), Error> {
        let last_pass = async |(volume, mut session): (&String, Option<VolumeTransfer>)| {
            let (transfer, mut retries) = (self.transfer(volume), 0);
            loop {
                match transfer.complete(session.take(), VolumeCopyPassKind::Last).await {
                    Err(error) if is_transient(&error) && retries < RETRIES => retries += 1,
                    ended => return ended,
                }
                self.app.env.clock.sleep(RETRY_DELAY).await;
            }
        };
        let passes: Vec<_> = self.volumes.iter().zip(sessions).map(last_pass).collect();
        Ok(try_join_all(passes).await.map(drop)?)
    }

    /// Returns the changes to the volume claims (the records of which node holds a service's data) that switch services
    /// to the volume copies on the move's destination node.
    fn switch(&self, state: &State, mark: VolumeMaintenance) -> Result<Vec<Change>, Error> {
        let claims = |volume| state.claims_on(self.from, volume).filter(|it| !it.detached);
        let is_held = |volume| {
            claims(volume).next().is_some() && claims(volume).all(|it| it.maintenance == Some(mark))
        };
        let is_taken = |volume: &String| state.data().current_copy(self.to, volume).is_some();
        let volumes = || self.volumes.iter().map(String::as_str);
        if !volumes().all(is_held)
            || self.volumes.iter().any(is_taken)
            || has_tasks(state, self.from, &self.volumes)
        {
            return Err(Error::conflict(
                "another command or manager has changed the volume meanwhile",
            ));
        }
        let to = self.target(state)?;
        let switch =
            VolumeCutover { from: self.from, by: mark.by, rate: 0, constraints: Vec::new() };
        let moved = |it: &Arc<VolumeClaim>| VolumeClaim {
            switch: Some(switch.clone()),
            ..it.moved(to, state.clock)
        };
        Ok(put_claims(volumes().flat_map(claims).map(moved)))
    }

    /// Instructs the destination node to activate its copies of the volumes, and lets the tasks start. If that node lacks
    /// a complete copy, the tasks start on the source node instead, whose data is unchanged.
    async fn release(&self) -> Result<(), Error> {
        let tunnels = self.app.tunnels()?;
        let released: Vec<_> = self
            .volumes
            .iter()
            .map(|it| tunnels.adopt(self.to, it, VolumeCopyRole::Active))
            .collect();
        let refusal = match try_join_all(released).await {
            Ok(_) => None,
            Err(TunnelError::Refused(text)) => Some(text),
            Err(error) => {
                return Err(Error::unavailable(format!(
                    "{error}; the move continues when the destination node responds"
                )));
            }
        };
        self.app
            .change(&ChangeOrigin::daemon(), |read| {
                let state = &read.view;
                let claims =
                    self.volumes.iter().flat_map(|volume| state.claims_on(self.to, volume));
                let claims =
                    claims.filter(|it| it.switch.as_ref().is_some_and(|it| it.from == self.from));
                // In a move that an earlier release began, tasks do not wait for this step.
                let has_started = |volume: &String| {
                    tasks_using(state, self.to, volume)
                        .any(|(it, _)| it.status.state >= TaskState::Starting)
                };
                let source = state
                    .node(self.from)
                    .filter(|_| refusal.is_some() && !self.volumes.iter().any(has_started));
                Ok(put_claims(claims.map(|claim| match source {
                    Some(source) => claim.moved(source, state.clock),
                    None => VolumeClaim { switch: None, ..VolumeClaim::clone(claim) },
                })))
            })
            .await?;
        refusal.map_or(Ok(()), |text| {
            Err(Error::unavailable(format!("{text}; the data stays where it was")))
        })
    }

    /// Moves a volume that the cluster does not yet track as any service's data, so that the first service that uses the
    /// volume finds it on the destination node.
    async fn move_unclaimed(&self, sessions: Vec<Option<VolumeTransfer>>) -> Result<(), Error> {
        let (volume, tunnels) = (&self.volumes[0], self.app.tunnels()?);
        self.last_passes(sessions).await?;
        let copy =
            SupersededCopy { node: self.from, data_set: None, until: self.app.env.clock.now() };
        let view = self.app.read_to_change().await?.view;
        if view.data().claimed_copy(self.from, volume).is_some() {
            return Err(Error::conflict(
                "a service started to use the volume during the move: run the command again",
            ));
        }
        maintenance::mark_superseded(&self.app, volume, copy).await;
        Ok(tunnels.adopt(self.to, volume, VolumeCopyRole::Active).await?)
    }

    /// Instructs the source node of a finished volume move to mark its copies as outdated at once. If the volumes are
    /// later moved back, those copies only need an incremental update.
    async fn mark_sources(&self) {
        let Ok(read) = self.app.read_to_change().await else { return };
        for volume in &self.volumes {
            if let Some(copy) = read.view.data().superseded(self.from, volume) {
                maintenance::mark_superseded(&self.app, volume, copy).await;
            }
        }
    }
}

/// Whether a move of the volume to the node `to` has reached the phase in which the volume's services are stopped.
pub(super) fn is_under_way(state: &State, volume: &str, to: NodeId) -> bool {
    state.claim_table.on_volume(volume).any(|claim| {
        let work = claim.maintenance.map(|it| it.work);
        matches!(work, Some(MaintenanceOperation::Move { to: node, .. }) if node == to)
            || claim.node == to && claim.switch.is_some()
    })
}

/// Waits for the end of a move that another manager performs.
pub(super) async fn await_end(app: &App, volume: &str, to: NodeId) -> Result<(), Error> {
    let clock = &app.env.clock;
    let ended = async {
        loop {
            clock.sleep(RETRY_DELAY).await;
            let Ok(store) = app.store() else { continue };
            let view = store.view();
            if !is_under_way(&view, volume, to) {
                return Some(view.data().claimed_copy(to, volume).is_some());
            }
            if view.claims_on(to, volume).any(|it| it.switch.is_some())
                && maintenance::is_lost(&view, to)
            {
                return None;
            }
        }
    };
    match clock.timeout(MOVE_COMPLETION_TIMEOUT, ended).await {
        Ok(Some(true)) => Ok(()),
        Ok(Some(false)) => Err(Error::unavailable(
            "the volume move was aborted, and the data stays where it was: see `swarm status` \
             for details",
        )),
        Ok(None) | Err(_) => Err(Error::unavailable(
            "the volume move continues when its nodes respond: see `swarm status` for recovery \
             options",
        )),
    }
}
