//! Transfers a volume to another node, as a copy or together with its services.
//!
//! A client that disconnects cancels a copy, but not a move whose tasks are already stopping: such a move is completed or
//! rolled back.

use std::time::Duration;

use swarm_dispatcher::{
    TransferProgress, TransferRequest, TransferStart, TunnelError, VolumeCopyPassKind,
    VolumeCopyRole, VolumeTransfer,
};
use swarm_domain::access::Permission;
use swarm_domain::container::RegistryAuth;
use swarm_domain::volume::claim::StandbyCopy;
use swarm_domain::{Node, NodeId, Timestamp};
use swarm_state::volumes::copies::CurrentVolumeCopy;
use swarm_state::volumes::lineage::ClaimUncertainty;
use swarm_state::{State, View};

use super::choices::source_node;
use super::destination::{DestinationChoice, announce};
use super::maintenance::is_lost;
use super::moves::{self, MovePlan, await_end, is_under_way};
use super::staging::{next_serial, record_version, recorded_version};
use super::steps::{self, ProgressEvent, ProgressReceiver, ProgressSender};
use super::users::{qualified_name, tasks_using};
use super::{failover, standby};
use crate::{App, Caller, Error, lookup};

/// The maximum number of incremental copy rounds that a volume transfer runs while containers still write to the volume.
const MAX_LIVE_COPY_ROUNDS: u32 = 5;
/// If an incremental copy round takes less than this time, few changes remain, so the service can be stopped or paused
/// for the final round.
const SHORT_COPY_ROUND_THRESHOLD: Duration = Duration::from_millis(1_500);
/// The maximum number of attempts at a volume copy whose connection is interrupted. `RETRY_DELAY` is the delay between
/// the attempts.
const MAX_ATTEMPTS: u32 = 20;
const RETRY_DELAY: Duration = Duration::from_secs(3);

/// The purpose of a volume transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VolumeTransferMode {
    /// The volume is copied, and services continue to use the original.
    Copy,
    /// The new copy becomes the current one, and the services move with it.
    Move,
    /// A dry run, which only reports whether a move is possible and to which node.
    PlanMove,
}

/// The value of the destination parameter that lets the manager choose the destination node of a volume move. No node can
/// have this name.
const BEST_NODE: &str = "*";

/// A request to copy or move a volume, with its parameters as the user wrote them.
#[derive(Clone, Copy, Debug)]
pub struct VolumeTransferRequest<'a> {
    pub volume: &'a str,
    pub purpose: VolumeTransferMode,
    /// The source node of the volume transfer, which the user must name if several nodes have a volume of that name.
    pub from: Option<&'a str>,
    pub to: Option<&'a str>,
    /// The bandwidth limit in bytes per second.
    pub limit: Option<&'a str>,
    /// The interval in seconds at which a standby copy is updated.
    pub every: Option<&'a str>,
    /// Whether the services fail over to the standby copy automatically.
    pub failover: bool,
    /// The maximum age in seconds of a standby copy for an automatic failover.
    pub max_age: Option<&'a str>,
}

#[derive(Debug)]
pub struct NodeToNodeVolumeTransfer {
    pub app: App,
    pub volume: String,
    pub from: NodeId,
    pub to: NodeId,
    /// The container images that the destination node pulls in advance, with their registry credentials.
    pub images: Vec<(String, Option<RegistryAuth>)>,
    /// The bandwidth limit in bytes per second; 0 is no limit.
    pub rate: u64,
    pub steps: ProgressSender,
    /// If set, the destination node writes into a staging directory and keeps its standby version of this time intact.
    pub staged_beside: Option<Timestamp>,
    /// The serial that the source stores for the new version of a standby copy; 0 for none.
    pub next_serial: u64,
}

/// Starts to copy or move a volume to another node.
pub fn begin(
    app: &App,
    caller: &Caller,
    view: &View,
    request: VolumeTransferRequest<'_>,
) -> Result<ProgressReceiver, Error> {
    caller.authorize(Permission::Admin)?;
    let rate = request.limit.unwrap_or("0").parse();
    let rate = rate.map_err(|_| Error::invalid("limit: expected a number of bytes per second"))?;
    let to = request.to.ok_or_else(|| Error::invalid("to: the destination node is required"))?;
    match request.purpose {
        VolumeTransferMode::Copy => begin_copy(app, view, request, lookup::node(view, to)?, rate),
        VolumeTransferMode::Move | VolumeTransferMode::PlanMove => {
            let to = (to != BEST_NODE).then(|| lookup::node(view, to)).transpose()?;
            begin_move(app, view, request, to.map(AsRef::as_ref), rate)
        }
    }
}

fn begin_copy(
    app: &App,
    view: &View,
    request: VolumeTransferRequest<'_>,
    to: &Node,
    rate: u64,
) -> Result<ProgressReceiver, Error> {
    let volume = request.volume.to_owned();
    let from = source_node(view, &volume, request.from, Some(to.id))?;
    if let Some(steps) = failover::begin(app, view, request, rate, from, to)? {
        return Ok(steps);
    }
    if let Some(steps) = standby::begin(app, view, request, rate, from, to)? {
        return Ok(steps);
    }
    check_route(view, &volume, from, to)?;
    let (own, to) = (app.clone(), to.id);
    Ok(steps::begin(app, |steps| async move {
        let transfer = NodeToNodeVolumeTransfer {
            app: own,
            volume,
            from,
            to,
            images: Vec::new(),
            rate,
            steps,
            staged_beside: None,
            next_serial: 0,
        };
        let session = transfer.live_passes().await?;
        Ok(transfer.complete(Some(session), VolumeCopyPassKind::Paused).await?)
    }))
}

/// Starts a move. The command is idempotent: it waits for a move that is in progress, and succeeds if the move has finished.
fn begin_move(
    app: &App,
    view: &View,
    request: VolumeTransferRequest<'_>,
    to: Option<&Node>,
    rate: u64,
) -> Result<ProgressReceiver, Error> {
    let (own, volume, data) = (app.clone(), request.volume.to_owned(), view.data());
    let is_real = request.purpose == VolumeTransferMode::Move;
    if let Some(to) = to.map(|it| it.id).filter(|to| is_real && is_under_way(view, &volume, *to)) {
        return Ok(steps::begin(app, |_| async move { await_end(&own, &volume, to).await }));
    }
    let from = source_node(view, &volume, request.from, to.map(|it| it.id))?;
    let has_arrived = |to: &Node| {
        let is_usable = data.current_copy(to.id, &volume).is_some_and(|it| data.is_usable(&it));
        let has_left =
            data.superseded(from, &volume).is_some() && data.claimed_copy(from, &volume).is_none();
        is_usable && (has_left || from == to.id && request.from.is_none())
    };
    if to.is_some_and(has_arrived) {
        return Ok(steps::begin(app, |_| async { Ok(()) }));
    }
    let (plan, choice) = match to {
        Some(to) => (MovePlan::new(view, &volume, from, to)?, DestinationChoice::User),
        None => (MovePlan::to_best_node(view, &volume, from, &[])?, DestinationChoice::Manager),
    };
    plan.check_not_busy(view)?;
    Ok(steps::begin(app, |steps| async move {
        if is_real {
            return moves::run(own, plan, choice, rate, steps).await;
        }
        announce(&plan, &steps).await;
        Ok(())
    }))
}

/// Checks that the volume on the node `from` is a valid source for a transfer, and that the transfer would not overwrite
/// a service's data on the node `to`.
pub(super) fn check_route(
    state: &State,
    volume: &str,
    from: NodeId,
    to: &Node,
) -> Result<(), Error> {
    let data = state.data();
    let source = state.node(from).ok_or_else(|| {
        Error::conflict(format!(
            "the node with volume {volume} was removed: `swarm status` lists the recovery options"
        ))
    })?;
    let (here, there) = (qualified_name(source, volume), qualified_name(to, volume));
    let refused = |text: String| Err(Error::conflict(text));
    if from == to.id {
        return Err(Error::invalid(format!("{volume} is on {} already", to.title())));
    }
    let is_involved = |it: &ClaimUncertainty| {
        it.claimed.as_ref().is_some_and(|copy| copy.node() == from)
            || it.newer.iter().any(|copy| [from, to.id].contains(&copy.node))
    };
    if let Some(uncertainty) = data.uncertainties(volume).into_iter().find(is_involved) {
        return refused(swarm_health::volumes::lineage::advice(data, &uncertainty));
    }
    if data.claimed_copy(from, volume).is_some_and(|it| data.is_missing(&it)) {
        return refused(format!(
            "{here} is missing from its node: `swarm status` lists the recovery options"
        ));
    }
    let has_current = !data.current_copies(volume).is_empty();
    match data.other_copy(from, volume) {
        // The last report of a copy that has just become current may still show its marker; the node checks the marker
        // itself.
        _ if data.current_copy(from, volume).is_some() => {}
        None if !has_current => {}
        other => {
            let kind = other.map(|it| format!(" (it is {})", it.kind.as_str())).unwrap_or_default();
            return refused(format!(
                "{here} is not the current copy{kind}: `swarm volume ls` shows which is"
            ));
        }
    }
    if let Some(copy) = data.claimed_copy(to.id, volume) {
        let owner = copy.claims().iter().find_map(|claim| claim.owner());
        let owner = owner.map(|owner| format!(" of {owner}")).unwrap_or_default();
        return refused(format!("{there} has the data{owner}: choose another node"));
    }
    if let Some((_, spec)) = tasks_using(state, to.id, volume).find(|(task, _)| task.is_live()) {
        return refused(format!("{} uses {there}: choose another node", spec.name));
    }
    Ok(())
}

/// Whether a failed volume transfer may succeed if it is retried.
pub(super) const fn is_transient(error: &TunnelError) -> bool {
    matches!(error, TunnelError::Broken(_) | TunnelError::Unavailable(_))
}

impl NodeToNodeVolumeTransfer {
    pub fn staged(
        app: &App,
        copy: &CurrentVolumeCopy,
        standby: &StandbyCopy,
        steps: ProgressSender,
    ) -> Self {
        // Only with failover can a committed version still be in the staging directory.
        let committed = copy.standby().filter(|it| it.is_for_failover).map(|it| it.copied);
        Self {
            app: app.clone(),
            volume: copy.volume().to_owned(),
            from: copy.node(),
            to: standby.node,
            images: Vec::new(),
            rate: standby.rate,
            steps,
            staged_beside: Some(committed.unwrap_or_default()),
            next_serial: next_serial(app, copy),
        }
    }

    /// Opens a transfer session between the two nodes. First checks again that the transfer would overwrite no service's
    /// data, because a retry may come minutes after the command.
    async fn connect(&self) -> Result<VolumeTransfer, TunnelError> {
        let broken = |error: Error| TunnelError::Broken(error.message);
        let view = self.app.read_to_change().await.map_err(broken)?.view;
        let Self { volume, from, to, images, .. } = self;
        let lost = [from, to].into_iter().find(|node| is_lost(&view, **node));
        let Some(target) = view.node(*to).filter(|_| lost.is_none()) else {
            let host = lost.and_then(|node| view.node(*node)).map(|it| it.title());
            return Err(match host {
                Some(host) => TunnelError::Refused(format!("node {host} is down")),
                None => TunnelError::Refused(
                    "one of the two nodes was removed from the swarm".to_owned(),
                ),
            });
        };
        check_route(&view, volume, *from, target).map_err(|it| TunnelError::Refused(it.message))?;
        let copy = view.data().claimed_copy(*from, volume);
        let route = TransferRequest {
            volume: volume.clone(),
            from: *from,
            to: *to,
            images: images.clone(),
            staged_beside: self.staged_beside,
            serial: copy.as_ref().map_or(0, CurrentVolumeCopy::serial),
            next_serial: self.next_serial,
            recorded: copy.as_ref().and_then(|it| recorded_version(&view, it, *to)),
            data_set: copy.as_ref().and_then(CurrentVolumeCopy::data_set),
            lineage: view.data().lineage_on(*from, volume),
            keeps_superseded: view.data().is_superseded_before_restore(*to, volume),
            is_target_superseded: view.data().other_copy(*to, volume).is_some_and(|_| {
                view.data().reported(*to, volume).is_some_and(|it| it.marker.is_none())
            }),
        };
        match self.app.tunnels().map_err(broken)?.start_transfer(&route).await? {
            TransferStart::Started(transfer) => Ok(transfer),
            TransferStart::Unrecorded(version) => {
                record_version(&self.app, &route, version).await.map_err(broken)?;
                Err(TunnelError::Refused(format!(
                    "the standby copy on {} is newer than the managers had recorded: try again",
                    target.title()
                )))
            }
        }
    }

    /// Runs the final round of copying a volume. Afterwards the destination node has a complete copy that is marked as a
    /// standby copy, so that no container starts on it.
    pub(super) async fn complete(
        &self,
        session: Option<VolumeTransfer>,
        kind: VolumeCopyPassKind,
    ) -> Result<(), TunnelError> {
        let mut session = match session {
            Some(session) => session,
            None => self.connect().await?,
        };
        self.pass(&mut session, kind).await?;
        session.end(VolumeCopyRole::Standby).await
    }

    /// Copies the volume in incremental rounds while containers still write to it, until few changes remain. Resumes
    /// after a broken connection.
    pub(super) async fn live_passes(&self) -> Result<VolumeTransfer, Error> {
        let mut tries = 0;
        loop {
            let error = match self.try_live_passes().await {
                Ok(session) => return Ok(session),
                Err(error) => error,
            };
            tries += 1;
            if !is_transient(&error) || tries >= MAX_ATTEMPTS || self.steps.is_abandoned() {
                return Err(error.into());
            }
            self.steps.report(ProgressEvent::Interrupted(error.into()));
            self.app.env.clock.sleep(RETRY_DELAY).await;
        }
    }

    async fn try_live_passes(&self) -> Result<VolumeTransfer, TunnelError> {
        let clock = &self.app.env.clock;
        let mut session = self.connect().await?;
        if let Some(kept) = session.kept() {
            let text = format!(
                "the destination node already had a volume {} with different data, which is \
                 kept as the volume {kept}",
                self.volume
            );
            self.steps.report(ProgressEvent::Warning(text));
        }
        let mut before = Duration::MAX;
        for _ in 0..MAX_LIVE_COPY_ROUNDS {
            let began = clock.instant();
            let passed = tokio::select! {
                biased;
                () = self.steps.abandoned() => {
                    return Err(TunnelError::Refused("the volume transfer was canceled, because the client disconnected".to_owned()));
                }
                passed = self.pass(&mut session, VolumeCopyPassKind::Live) => passed?,
            };
            let took = clock.instant().since(began);
            if passed.damaged.is_none() && has_converged(before, took) {
                break;
            }
            before = took;
        }
        Ok(session)
    }

    /// Runs one copy round over the volume's files. The final round is repeated if the data that is read back from the
    /// destination's disk differs from what was sent.
    async fn pass(
        &self,
        session: &mut VolumeTransfer,
        kind: VolumeCopyPassKind,
    ) -> Result<TransferProgress, TunnelError> {
        let report = |progress| self.steps.report(ProgressEvent::Passing(kind, progress));
        for _ in 0..3 {
            let passed = session.pass(kind, self.rate, report).await?;
            report(passed.clone());
            match &passed.damaged {
                Some(path) if kind != VolumeCopyPassKind::Live => {
                    tracing::warn!(
                        path,
                        "a file in the destination volume differs from what was sent"
                    );
                }
                _ => return Ok(passed),
            }
        }
        let text = "the data read back from the destination node's disk differs from what was written: \
             check the disk";
        Err(TunnelError::Refused(text.to_owned()))
    }
}

/// Whether the next copy round can be the final one, given the durations of the previous two rounds. A service is down
/// for about as long as the final round takes, and another round reduces that downtime only while the rounds keep getting
/// shorter.
fn has_converged(before: Duration, took: Duration) -> bool {
    took < SHORT_COPY_ROUND_THRESHOLD || took > before / 5 * 3
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn live_passes_continue_while_they_shorten_the_downtime() {
        let seconds = Duration::from_secs;
        assert!(has_converged(Duration::MAX, seconds(1)), "a small volume");
        assert!(!has_converged(Duration::MAX, seconds(60)));
        assert!(!has_converged(seconds(60), seconds(8)));
        assert!(
            has_converged(seconds(8), seconds(7)),
            "the service writes as fast as it is copied"
        );
    }
}
