//! Carries out the decisions of `state/volumes/failover`: keeps the standby copies of volumes with failover up to date, and makes
//! them current when their node is lost.
//!
//! A failover ends like a move: one commit gives all claims of the group to the new node, and `volume_maintenance` then has
//! that node activate its copies.

mod update;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use swarm_app::access::audit::AuditActor;
use swarm_app::volumes::failover::FailoverGroupKey;
use swarm_app::volumes::put_claims;
use swarm_app::volumes::staging::{changed_meanwhile, install};
use swarm_app::{App, ChangeOrigin, Error};
use swarm_domain::access::audit::AuditEvent;
use swarm_domain::volume::claim::{StandbyCopy, VolumeCutover};
use swarm_domain::volume::data_set::{VolumeDataOrigin, VolumeDataSetId};
use swarm_domain::volume::failover::FailoverRecord;
use swarm_domain::volume::fault::VolumeFault;
use swarm_domain::{NodeId, Timestamp, VolumeClaim};
use swarm_env::{AsyncTaskScope, Clock};
use swarm_raft::Store;
use swarm_state::volumes::failover::{
    FailoverGroup, FailoverPlan, FailoverStep, StandbyAttempts, standby_on,
};
use swarm_state::{Change, Object, Precondition, View};
use tokio::sync::watch;

use super::steady_clock::SteadyClock;

/// The delay before a failed update or failover is retried.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// What a leader remembers about the volumes with failover during its term.
pub(super) struct FailoverGroups {
    attempts: BTreeMap<FailoverGroupKey, watch::Sender<StandbyAttempts>>,
    steady: SteadyClock,
}

impl FailoverGroups {
    pub(super) fn new(clock: &dyn Clock) -> Self {
        Self { attempts: BTreeMap::new(), steady: SteadyClock::new(clock) }
    }

    /// Takes the next step of each group, the slow ones in `scope`. Returns the time until the next known failover.
    pub(super) async fn step(
        &mut self,
        app: &App,
        store: &Store,
        scope: &AsyncTaskScope,
    ) -> Duration {
        let steady_for = self.steady.observe(&*app.env.clock, store.clock_lag());
        let view = store.view();
        let mut earlier = std::mem::take(&mut self.attempts);
        let mut pause = Duration::MAX;
        for group in FailoverGroup::all(&view) {
            let key = FailoverGroupKey {
                node: group.node,
                volume: group.copies()[0].volume().to_owned(),
            };
            let of_group = earlier.remove(&key).unwrap_or_default();
            self.attempts.insert(key.clone(), of_group.clone());
            match next_step(app, &group, &of_group) {
                FailoverStep::Wait => {
                    pause = pause.min(time_to_failover(&group, app.cluster_time()))
                }
                // The previous leader may have renewed the lost node's lease, and a clock that is ahead ends a fence early.
                FailoverStep::FailOver(plan) if steady_for < plan.delay => {}
                // One after the other, so that two replicas with volumes of the same name do not get the same node.
                FailoverStep::SetStandby(_)
                | FailoverStep::RemoveStandby
                | FailoverStep::WithdrawStandby
                | FailoverStep::ReinstateStandby => {
                    if let Err(error) = assign_standby(app, &key, &of_group).await {
                        tracing::warn!(volume = key.volume, %error, "failed to assign a standby node");
                    }
                }
                FailoverStep::UpdateStandby(_)
                | FailoverStep::StopWriters(_)
                | FailoverStep::FailOver(_) => {
                    let names: Vec<_> =
                        group.volumes().iter().map(|it| format!("{it}/failover")).collect();
                    let Some(lock) = app.volume_locks.lock(group.node, &names) else { continue };
                    let app = app.clone();
                    scope.spawn("standby", async move {
                        update_or_fail_over(&app, &key, &of_group).await;
                        drop(lock);
                    });
                }
            }
        }
        pause
    }
}

/// The time until a group fails over, as far as it is known.
fn time_to_failover(group: &FailoverGroup<'_>, now: Timestamp) -> Duration {
    let plan = group.is_lost().then(|| group.plan(now).ok()).flatten();
    let due = plan.and_then(|it| it.not_before).filter(|at| *at > now);
    due.map_or(Duration::MAX, |at| at.since(now))
}

fn next_step(
    app: &App,
    group: &FailoverGroup<'_>,
    attempts: &watch::Sender<StandbyAttempts>,
) -> FailoverStep {
    group.next_step(&attempts.borrow(), app.cluster_time())
}

async fn assign_standby(
    app: &App,
    key: &FailoverGroupKey,
    attempts: &watch::Sender<StandbyAttempts>,
) -> Result<(), Error> {
    app.change(&ChangeOrigin::daemon(), |read| {
        let group = key.find(&read.view)?;
        let node = match next_step(app, &group, attempts) {
            FailoverStep::SetStandby(node) => read.view.node(node),
            FailoverStep::RemoveStandby => None,
            step @ (FailoverStep::WithdrawStandby | FailoverStep::ReinstateStandby) => {
                let is_withdrawn = step == FailoverStep::WithdrawStandby;
                let node = group.standby().ok_or_else(changed_meanwhile)?.node;
                let verb = if is_withdrawn { "withdrawing" } else { "reinstating" };
                tracing::info!(volume = key.volume, node.id = %node, "{verb} a standby copy");
                return Ok(edit_standby(&group, node, |it| StandbyCopy { is_withdrawn, ..it }));
            }
            FailoverStep::Wait
            | FailoverStep::UpdateStandby(_)
            | FailoverStep::StopWriters(_)
            | FailoverStep::FailOver(_) => {
                return Ok(Vec::new());
            }
        };
        let assigned = |claim: &Arc<VolumeClaim>| VolumeClaim {
            standby: node.zip(group.policy()).map(|(node, policy)| standby_on(claim, node, policy)),
            ..VolumeClaim::clone(claim)
        };
        Ok(put_claims(group.claims().map(assigned)))
    })
    .await
}

/// Carries out a step that needs the nodes, and records its error in the claims.
async fn update_or_fail_over(
    app: &App,
    key: &FailoverGroupKey,
    attempts: &watch::Sender<StandbyAttempts>,
) {
    let Ok(read) = app.read_to_change().await else { return };
    let Ok(group) = key.find(&read.view) else { return };
    let (to, outcome) = match next_step(app, &group, attempts) {
        FailoverStep::UpdateStandby(update) => {
            let outcome = update::run(app, key, &group, update).await;
            attempts.send_modify(|it| match (&outcome, group.policy()) {
                (Ok(()), _) => it.succeeded(update),
                (Err(_), Some(policy)) => it.failed(update, policy, app.cluster_time()),
                (Err(_), None) => {}
            });
            let outcome = match outcome {
                Ok(()) => finish_handover(app, key).await,
                failed => failed,
            };
            (update.replaces.unwrap_or(update.to), outcome)
        }
        FailoverStep::StopWriters(fault) => {
            if let Err(error) = stop_writers(app, &group, fault).await {
                tracing::warn!(volume = key.volume, %error, "failed to stop the writers of a volume");
            }
            return;
        }
        FailoverStep::FailOver(plan) => (plan.to, fail_over(app, key, &group, plan).await),
        FailoverStep::Wait
        | FailoverStep::SetStandby(_)
        | FailoverStep::RemoveStandby
        | FailoverStep::WithdrawStandby
        | FailoverStep::ReinstateStandby => return,
    };
    let Err(error) = outcome else { return };
    tracing::warn!(volume = key.volume, %error, "failed to update or activate a standby copy");
    let failed = |it: StandbyCopy| StandbyCopy { error: error.message.clone(), ..it };
    let origin = ChangeOrigin::daemon();
    let recorded = app.change(&origin, |read| Ok(edit_standby(&key.find(&read.view)?, to, failed)));
    if let Err(error) = recorded.await {
        tracing::debug!(volume = key.volume, %error, "failed to record the error of a standby copy");
    }
    // A handover does not wait for the retry of an update from before it, and neither does the check of a source whose standby
    // copy has turned out to be newer.
    let situation = |it: &FailoverGroup<'_>| (it.handover_cause(), it.copied());
    for _ in 0..RETRY_DELAY.as_secs() {
        let now = app.store().and_then(|it| Ok(situation(&key.find(&it.view())?)));
        if now.is_ok_and(|it| it != situation(&group)) {
            break;
        }
        app.env.clock.sleep(Duration::from_secs(1)).await;
    }
}

/// Fails over at once if an update has brought the last writes, since the services are down meanwhile.
async fn finish_handover(app: &App, key: &FailoverGroupKey) -> Result<(), Error> {
    let view = app.store()?.view();
    let Ok(group) = key.find(&view) else { return Ok(()) };
    match group.next_step(&StandbyAttempts::default(), app.cluster_time()) {
        FailoverStep::FailOver(plan) if plan.is_lossless => fail_over(app, key, &group, plan).await,
        _ => Ok(()),
    }
}

async fn stop_writers(
    app: &App,
    group: &FailoverGroup<'_>,
    fault: VolumeFault,
) -> Result<(), Error> {
    let tasks: Vec<_> = group.writing_tasks().map(|(task, _)| task).collect();
    Ok(app.tunnels()?.stop_writers(group.node, &tasks, fault).await?)
}

/// Returns the changes that edit a group's standby copies on the node `to`.
fn edit_standby(
    group: &FailoverGroup<'_>,
    to: NodeId,
    edit: impl Fn(StandbyCopy) -> StandbyCopy,
) -> Vec<Change> {
    let edited = |claim: &Arc<VolumeClaim>| {
        let standby =
            Some(edit(claim.standby.clone().filter(|it| it.is_for_failover && it.node == to)?));
        (standby != claim.standby).then(|| VolumeClaim { standby, ..VolumeClaim::clone(claim) })
    };
    put_claims(group.claims().filter_map(edited))
}

async fn fail_over(
    app: &App,
    key: &FailoverGroupKey,
    group: &FailoverGroup<'_>,
    plan: FailoverPlan,
) -> Result<(), Error> {
    install(app, group.copies(), plan.to, plan.copied).await?;
    app.change(&ChangeOrigin::daemon(), |read| {
        let group = key.find(&read.view)?;
        match group.next_step(&StandbyAttempts::default(), app.cluster_time()) {
            FailoverStep::FailOver(now) if (now.to, now.copied) == (plan.to, plan.copied) => {
                failover_changes(app, &read.view, &group, now)
            }
            _ => Err(changed_meanwhile()),
        }
    })
    .await?;
    let (node, is_lossless) = (plan.to, plan.is_lossless);
    tracing::warn!(volume = key.volume, node.id = %node, is_lossless, "a volume has failed over to its standby copy");
    Ok(())
}

/// Returns the changes that make the standby copies of a group the current ones, with their audit records.
fn failover_changes(
    app: &App,
    view: &View,
    group: &FailoverGroup<'_>,
    plan: FailoverPlan,
) -> Result<Vec<Change>, Error> {
    let to = view.node(plan.to).ok_or_else(changed_meanwhile)?;
    let by = app.control.state().node.ok_or_else(Error::no_leader)?;
    let switch = VolumeCutover { from: group.node, by, rate: 0, constraints: Vec::new() };
    let mut changes = Vec::new();
    let mut events = Vec::new();
    for copy in group.copies() {
        let at = app.cluster_time();
        let from_host = view.data().host(copy);
        let FailoverPlan { copied, lost_at, fenced_at, .. } = plan;
        let record = FailoverRecord { at, from_host, copied, lost_at, fenced_at: Some(fenced_at) };
        // If the old node has writes that the standby copy lacks, neither copy may be updated from the other.
        let diverged = VolumeDataSetId::new(VolumeDataOrigin::Copy, app.env.entropy.id());
        let data_set = copy.data_set().map(|it| if plan.is_lossless { it } else { diverged });
        let moved = |claim: &Arc<VolumeClaim>| VolumeClaim {
            data_set,
            switch: Some(switch.clone()),
            last_failover: Some(record.clone()),
            ..claim.moved(to, at)
        };
        changes.extend(put_claims(copy.claims().iter().map(moved)));
        events.push(audit_event(copy.volume(), &to.title(), &record));
    }
    // Writing the lost node unchanged makes the commit fail if the node has just come back.
    changes.extend(view.node(group.node).map(|node| Change::Put {
        object: Object::Node(Arc::clone(node)),
        expect: Precondition::At(node.meta.revision),
    }));
    let actor = AuditActor::new("swarm".to_owned(), String::new(), String::new());
    changes.extend(app.records_of_events(view, &actor, events));
    Ok(changes)
}

fn audit_event(volume: &str, to_host: &str, record: &FailoverRecord) -> AuditEvent {
    let values = BTreeMap::from([
        ("from".to_owned(), record.from_host.clone()),
        ("to".to_owned(), to_host.to_owned()),
        ("missing-seconds".to_owned(), record.missing_seconds().to_string()),
        ("copy-age-seconds".to_owned(), record.copy_age_seconds().to_string()),
    ]);
    let [action, what, name] = ["failover", "volume", volume].map(str::to_owned);
    AuditEvent { action, what, name, values, ..AuditEvent::default() }
}
