//! The leader's duty that carries out the decisions of `state/data/failover`: it keeps standby copies up to date, and makes
//! them current when their node is lost.
//!
//! A failover ends like a move: one commit gives all claims of the group to the new node, and `maintenance` then has that
//! node activate its copies.

pub(super) mod request;
mod update;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::access::audit::AuditEvent;
use swarm_domain::volume::claim::{StandbyCopy, VolumeCutover};
use swarm_domain::volume::data_set::{VolumeDataOrigin, VolumeDataSetId};
use swarm_domain::volume::failover::FailoverRecord;
use swarm_domain::{Format, NodeId, Timestamp, VolumeClaim};
use swarm_env::{AsyncTaskScope, Clock, Instant};
use swarm_raft::Store;
use swarm_state::clock::CLOCK_TOLERANCE;
use swarm_state::data::failover::{
    FailoverGroup, FailoverPlan, FailoverStep, StandbyAttempts, standby_on,
};
use swarm_state::{Change, Object, Precondition, State, View};
use tokio::sync::watch;

use super::put_claims;
use super::staging::{changed_meanwhile, install};
use crate::audit::AuditActor;
use crate::{App, ChangeOrigin, Error};

/// How often the leader decides the next step of each group of volumes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The delay before a failed update or failover is retried.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// The largest step of the wall clock that is taken for an error of measurement.
const MAX_CLOCK_STEP: Duration = Duration::from_millis(250);

/// Identifies a group of volumes in any state, by its node and one of its volumes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct FailoverGroupKey {
    node: NodeId,
    volume: String,
}

impl FailoverGroupKey {
    fn find<'a>(&self, state: &'a State) -> Result<FailoverGroup<'a>, Error> {
        FailoverGroup::of(state, self.node, &self.volume).ok_or_else(changed_meanwhile)
    }
}

/// Cancels the updates and failovers of a leader when its term ends, so that they do not compete with the next leader's.
struct TermScope(AsyncTaskScope);

impl Drop for TermScope {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// Measures for how long this leader's wall clock has run without a step forward, and has not been far ahead of cluster time.
struct SteadyClock {
    since: Instant,
    last: (Timestamp, Instant),
}

impl SteadyClock {
    fn new(clock: &dyn Clock) -> Self {
        Self { since: clock.instant(), last: (clock.now(), clock.instant()) }
    }

    fn observe(&mut self, clock: &dyn Clock, lag: Duration) -> Duration {
        let (wall, instant) = (clock.now(), clock.instant());
        let (last_wall, last_instant) = std::mem::replace(&mut self.last, (wall, instant));
        let step = wall.since(last_wall.after(instant.since(last_instant)));
        if step > MAX_CLOCK_STEP || lag > CLOCK_TOLERANCE {
            self.since = instant;
        }
        instant.since(self.since)
    }
}

/// Keeps standby copies up to date and fails volumes over, while this manager is the leader.
pub async fn run(app: App) {
    app.run_while_leading(|store| reconcile(&app, store)).await;
}

async fn reconcile(app: &App, store: Store) {
    let term = TermScope(app.scope.child("volume-failover"));
    let mut attempts: BTreeMap<FailoverGroupKey, watch::Sender<StandbyAttempts>> = BTreeMap::new();
    let (mut steady, mut pause) = (SteadyClock::new(&*app.env.clock), POLL_INTERVAL);
    loop {
        app.env.clock.sleep(std::mem::replace(&mut pause, POLL_INTERVAL)).await;
        let steady_for = steady.observe(&*app.env.clock, store.clock_lag());
        let (view, mut earlier) = (store.view(), std::mem::take(&mut attempts));
        for group in FailoverGroup::all(&view) {
            let key = FailoverGroupKey {
                node: group.node,
                volume: group.copies()[0].volume().to_owned(),
            };
            let of_group = earlier.remove(&key).unwrap_or_default();
            attempts.insert(key.clone(), of_group.clone());
            match next_step(app, &group, &of_group) {
                FailoverStep::Wait => {
                    pause = pause.min(time_to_failover(&group, app.env.clock.now()))
                }
                // The previous leader may have renewed the lost node's lease, and a clock that is ahead ends a fence early.
                FailoverStep::FailOver(plan)
                    if steady_for < plan.delay
                        || app.env.clock.now().since(plan.not_before) < store.clock_lag() => {}
                // One after the other, so that two replicas with volumes of the same name do not get the same node.
                FailoverStep::SetStandby(_) | FailoverStep::RemoveStandby => {
                    if let Err(error) = assign_standby(app, &key, &of_group).await {
                        tracing::warn!(volume = key.volume, %error, "failed to assign a standby node");
                    }
                }
                FailoverStep::UpdateStandby(_) | FailoverStep::FailOver(_) => {
                    let names: Vec<_> =
                        group.volumes().iter().map(|it| format!("{it}/failover")).collect();
                    let Some(lock) = app.volume_locks.lock(group.node, &names) else { continue };
                    let app = app.clone();
                    term.0.spawn("standby", async move {
                        update_or_fail_over(&app, &key, &of_group).await;
                        drop(lock);
                    });
                }
            }
        }
    }
}

/// The time until a group fails over, as far as it is known.
fn time_to_failover(group: &FailoverGroup<'_>, now: Timestamp) -> Duration {
    let plan =
        group.is_lost().then(|| group.plan(now).ok()).flatten().filter(|it| it.not_before > now);
    plan.map_or(Duration::MAX, |it| it.not_before.since(now))
}

fn next_step(
    app: &App,
    group: &FailoverGroup<'_>,
    attempts: &watch::Sender<StandbyAttempts>,
) -> FailoverStep {
    group.next_step(&attempts.borrow(), app.env.clock.now())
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
            FailoverStep::Wait | FailoverStep::UpdateStandby(_) | FailoverStep::FailOver(_) => {
                return Ok(Vec::new());
            }
        };
        let assigned = |claim: &Arc<VolumeClaim>| VolumeClaim {
            standby: node.zip(group.policy()).map(|(node, policy)| standby_on(claim, node, policy)),
            ..VolumeClaim::clone(claim)
        };
        Ok(put_claims(&read.view, group.claims().map(assigned)))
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
                (Err(_), Some(policy)) => it.failed(update, policy, app.env.clock.now()),
                (Err(_), None) => {}
            });
            (update.replaces.unwrap_or(update.to), outcome)
        }
        FailoverStep::FailOver(plan) => (plan.to, fail_over(app, key, &group, plan).await),
        FailoverStep::Wait | FailoverStep::SetStandby(_) | FailoverStep::RemoveStandby => return,
    };
    let Err(error) = outcome else { return };
    tracing::warn!(volume = key.volume, %error, "failed to update or activate a standby copy");
    let failed = |it: StandbyCopy| StandbyCopy { error: error.message.clone(), ..it };
    let origin = ChangeOrigin::daemon();
    let recorded = app
        .change(&origin, |read| Ok(edit_standby(&read.view, &key.find(&read.view)?, to, failed)));
    if let Err(error) = recorded.await {
        tracing::debug!(volume = key.volume, %error, "failed to record the error of a standby copy");
    }
    app.env.clock.sleep(RETRY_DELAY).await;
}

/// Returns the changes that edit a group's standby copies on the node `to`.
fn edit_standby(
    state: &State,
    group: &FailoverGroup<'_>,
    to: NodeId,
    edit: impl Fn(StandbyCopy) -> StandbyCopy,
) -> Vec<Change> {
    let edited = |claim: &Arc<VolumeClaim>| {
        let standby =
            Some(edit(claim.standby.clone().filter(|it| it.is_for_failover && it.node == to)?));
        (standby != claim.standby).then(|| VolumeClaim { standby, ..VolumeClaim::clone(claim) })
    };
    put_claims(state, group.claims().filter_map(edited))
}

/// Completes an update of the standby copies on `node` that was interrupted after its commit, so that a user who chooses
/// these copies gets all of them as of the same time. Copies that cannot be completed stay as they are.
pub(super) async fn complete_update(app: &App, view: &View, node: NodeId, volume: &str) {
    for group in FailoverGroup::all(view) {
        let is_meant =
            group.volumes().contains(volume) && group.standby().is_some_and(|it| it.node == node);
        if let Some(copied) = group.copied().filter(|_| is_meant && group.uncertainty().is_none())
            && let Err(error) = install(app, group.copies(), node, copied).await
        {
            tracing::debug!(volume, %error, "failed to install the last update of a standby copy");
        }
    }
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
        match group.next_step(&StandbyAttempts::default(), app.env.clock.now()) {
            FailoverStep::FailOver(now) if (now.to, now.copied) == (plan.to, plan.copied) => {
                failover_changes(app, &read.view, &group, now)
            }
            _ => Err(changed_meanwhile()),
        }
    })
    .await?;
    tracing::warn!(volume = key.volume, node.id = %plan.to, "a volume has failed over to its standby copy");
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
    let (mut changes, mut events) = (Vec::new(), Vec::new());
    for copy in group.copies() {
        let (at, from_host) = (app.env.clock.now(), view.data().host(copy));
        let FailoverPlan { copied, lost_at, fenced_at, .. } = plan;
        let fenced_at = view.format().has(Format::FAILOVER_FENCING_TIME).then_some(fenced_at);
        let record = FailoverRecord { at, from_host, copied, lost_at, fenced_at };
        // The lost node has writes that the standby copy lacks, so neither copy may be updated from the other.
        let data_set = VolumeDataSetId::new(VolumeDataOrigin::Copy, app.env.entropy.id());
        let moved = |claim: &Arc<VolumeClaim>| VolumeClaim {
            data_set: copy.data_set().map(|_| data_set),
            switch: Some(switch.clone()),
            last_failover: Some(record.clone()),
            ..claim.moved(to, at)
        };
        changes.extend(put_claims(view, copy.claims().iter().map(moved)));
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
