//! The leader's control loop, the async tasks that run only while this manager is the leader, and the tables that feed
//! them.
//!
//! ```text
//! elected ─▶ observe ─▶ planner::plan ─▶ propose (this term only) ─▶ effect ─▶ wait ─┐
//!               ▲                                                                    │
//!               └──────── an event, a lease, a member, a due timer ◀─────────────────┘
//! ```
//!
//! One plan is in flight at a time: the planner runs again when the last proposal is applied on this manager, or the
//! leadership is lost. A proposal whose outcome is unknown is followed by an empty one in the same term: once the empty
//! one is applied, the first one is decided, too.
//!
//! The leader's in-memory state (`observations`) is lost when its leadership term ends; the loss only delays decisions.

mod address;
mod clock;
mod clock_check;
mod freshness;
mod health_checks;
mod injected_bugs;
mod lease_transport;
mod leases;
mod loads;
mod observations;
mod stalls;
mod state_events;
mod timers;

pub use lease_transport::{
    DialManager, GrpcLeaseTransport, LeaseError, LeaseRenewalGrpcService, LeaseSender,
    LeaseTransport,
};
pub use leases::{LeaseRenewal, LeaseResponse, LeaseTable};
pub use loads::{ServiceLoadTable, autoscaled_services};

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_domain::cluster::timing::Timing;
use swarm_domain::{ServiceId, Timestamp};
use swarm_env::{AsyncTaskScope, Env, InjectedBug, Instant};
use swarm_planner::{
    LeaderObservations, ObjectsToReplan, Plan, Planner, RaftMembershipOrLeaderChange, TermStart,
};
use swarm_raft::{Leadership, ProposalOrigin, ProposeError, Store};
use swarm_state::{Change, Object, ObjectKey, View};
use tokio::sync::broadcast::error::RecvError;

use self::timers::ReplanTimers;
use address::LeaderAddress;
use health_checks::ExternalInstanceHealthChecks;
use injected_bugs::shut_down_all_outdated_tasks;
use observations::{PlannerInputBuilder, TermOrigin};

/// How long the leader waits for a proposed batch of changes to be applied, before it proposes an empty batch to find out
/// the outcome.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the leader keeps proposing the batches of one plan before it plans again. The limit keeps a large plan from
/// delaying the replacement of tasks on lost nodes. It is safe to stop a plan after any batch.
const PLAN_EXECUTION_TIMEOUT: Duration = Duration::from_secs(1);
/// A plan that took long is proposed for this multiple of its time, so that a large backlog is not mostly planned in vain.
const EXECUTION_TO_PLANNING_RATIO: u32 = 4;
/// The bounds of the pause after a pass that has found nothing to do. The pause is as long as the pass.
const MIN_PAUSE_AFTER_EMPTY_PLAN: Duration = Duration::from_millis(30);
const MAX_PAUSE_AFTER_EMPTY_PLAN: Duration = Duration::from_millis(250);
/// Timeout for a change of the Raft group's membership or leadership; after it, the leader plans again.
const RAFT_GROUP_CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a manager that has stopped acting as the leader waits for Raft to report a new leader. During a leadership
/// transfer, the old leader accepts no log entries but still counts as the leader; without this delay, it would restart
/// its control loop continuously.
const DEPOSED_DELAY: Duration = Duration::from_millis(50);
/// The number of consecutive plans of the planner that may be rejected before the leader starts to back off between
/// attempts. A plan is rejected if a user or an agent has changed one of its objects first.
const MAX_CONSECUTIVE_REJECTIONS: u32 = 8;
const REJECTION_BACKOFF: Duration = Duration::from_millis(50);
/// How often an idle leader examines all objects, so that a missed event delays a decision but
/// never loses it.
const FULL_RECONCILE_INTERVAL: Duration = Duration::from_secs(30);

/// The leader's control loop, with everything that it needs during a leadership term.
#[derive(Clone, Debug)]
pub struct LeaderLoop {
    env: Env,
    timing: Timing,
    raft: swarm_raft::RaftMemberHandle,
    store: Store,
    leases: LeaseTable,
    loads: ServiceLoadTable,
    checks: ExternalInstanceHealthChecks,
    scope: AsyncTaskScope,
}

/// The leader's in-memory tables of what agents report: node leases and service loads.
#[derive(Clone, Debug)]
pub struct PlannerObservations {
    pub leases: LeaseTable,
    /// The resources that tasks of autoscaled services use.
    pub loads: ServiceLoadTable,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TermEndReason {
    /// This manager is no longer the leader.
    Deposed,
    /// Cluster time was set. The loop starts anew, so that grace periods and fences start anew, too.
    ClockSet,
    /// The cluster state store has shut down.
    Stopped,
}

impl LeaderLoop {
    /// Creates the control loop that a manager runs while it is the leader.
    pub fn new(
        env: Env,
        timing: Timing,
        raft: swarm_raft::RaftMemberHandle,
        reports: PlannerObservations,
        scope: AsyncTaskScope,
    ) -> Self {
        let (store, checks) = (raft.store(), ExternalInstanceHealthChecks::default());
        let PlannerObservations { leases, loads } = reports;
        Self { env, timing, raft, store, leases, loads, checks, scope }
    }

    /// Checks the health of external service instances while this manager leads.
    pub async fn run_health_checks(self) {
        health_checks::run(self.env, self.store, self.checks, self.scope).await;
    }

    /// Notifies the lease table as soon as this manager loses its quorum. The control loop may end only seconds later, as it
    /// waits for its last proposal.
    pub async fn track_quorum(self) {
        let mut leadership = self.store.leadership();
        loop {
            self.leases.update_leadership(&leadership.borrow_and_update());
            if leadership.changed().await.is_err() {
                return;
            }
        }
    }

    /// Runs the control loop in each term in which this manager leads.
    pub async fn run(self) {
        let mut leadership = self.store.leadership();
        let mut start = TermStart::Cold;
        loop {
            let mut is_elected = |now: &Leadership| {
                if now.leader.is_some_and(|(id, _)| Some(id) != self.raft.members().borrow().me)
                    && !now.is_self
                {
                    start = TermStart::Succession;
                }
                now.is_self
            };
            let Ok(elected) = leadership.wait_for(&mut is_elected).await.map(|now| *now) else {
                return;
            };
            tracing::info!(term = elected.term, "this manager is now the leader");
            // The nodes write entries as soon as they connect, which may be before the first plan.
            let origin = TermOrigin::new(start, &self.store.view(), self.env.clock.now());
            self.leases.open();
            let ended = self.run_term_while_current(elected.term, origin).await;
            start = TermStart::Succession;
            self.leases.close();
            if ended == TermEndReason::ClockSet {
                continue;
            }
            tracing::info!(term = elected.term, ?ended, "this manager is no longer the leader");
            if ended == TermEndReason::Stopped {
                return;
            }
            self.env.clock.timeout(DEPOSED_DELAY, leadership.changed()).await.ok();
        }
    }

    async fn run_term(&self, term: u64, started: Instant, origin: TermOrigin) -> TermEndReason {
        let mut leadership = self.store.leadership();
        let (mut events, mut members) = (self.store.events(), self.raft.members());
        let base = self.store.view().time_of_new_term(self.env.clock.now());
        let mut observations = PlannerInputBuilder::new(base, started);
        observations.origin = origin;
        let (mut timers, mut planner) = (ReplanTimers::default(), Planner::default());
        let mut dirty = ObjectsToReplan::All;
        let mut full_pass_due = started.after(FULL_RECONCILE_INTERVAL);
        let (mut rejections, mut clock_check) = (0, clock_check::ClockCheck::default());
        loop {
            let leads = |now: &Leadership| now.is_self && now.term == term;
            if !leads(&leadership.borrow_and_update()) {
                return TermEndReason::Deposed;
            }
            // Timers are checked in every iteration, not only after a wait: events may keep coming.
            let now = self.env.clock.instant();
            dirty.merge(timers.due(observations.time_of(now)));
            if now >= full_pass_due {
                full_pass_due = now.after(FULL_RECONCILE_INTERVAL);
                dirty = ObjectsToReplan::All;
                let view = self.store.view();
                self.leases.prune(now, FULL_RECONCILE_INTERVAL, |node| view.node(node).is_none());
                if self.correct_clock(&mut clock_check, &mut observations, term).await {
                    return TermEndReason::ClockSet;
                }
            }
            let group = members.borrow_and_update().clone();
            let address = LeaderAddress::of(&group, &self.env);
            observations.record_address(now, address);
            let (at, plan) = self.pass(&mut planner, &mut observations, &dirty, group).await;
            timers.renew(&plan.timers, plan.wake_at);
            let (has_one_batch, took) =
                (plan.changes.len() <= 1, self.env.clock.instant().since(now));
            let outcome = self.execute(ProposalOrigin { term, at }, plan, took).await;
            self.report_outcome(outcome);
            rejections = if outcome == PlanOutcome::Rejected { rejections + 1 } else { 0 };
            if rejections > MAX_CONSECUTIVE_REJECTIONS {
                self.env.clock.sleep(REJECTION_BACKOFF).await;
            }
            dirty = match outcome {
                PlanOutcome::Applied => ObjectsToReplan::none(),
                PlanOutcome::Replan | PlanOutcome::Rejected if has_one_batch => dirty,
                // A part of the plan may have been applied, and have left a gateway without a task.
                PlanOutcome::Replan | PlanOutcome::Rejected => ObjectsToReplan::All,
                PlanOutcome::Deposed => return TermEndReason::Deposed,
            };
            // Events that queued while the plan was executed make up the next pass's batch.
            if state_events::drain(&mut events, &self.store, &mut dirty)
                || outcome != PlanOutcome::Applied
            {
                continue;
            }
            let due = self.keep_log_recent(&observations, term).await.min(full_pass_due);
            let wake = timers.first().map_or(due, |at| observations.instant_of(at).min(due));
            let pause = wake.since(self.env.clock.instant());
            tokio::select! {
                biased;
                changed = leadership.changed() => if changed.is_err() { return TermEndReason::Stopped },
                event = events.recv() => match event {
                    Ok(batch) => dirty.merge(ObjectsToReplan::from_events(&self.store.view(), &batch)),
                    Err(RecvError::Lagged(_)) => dirty = ObjectsToReplan::All,
                    Err(RecvError::Closed) => return TermEndReason::Stopped,
                },
                () = self.leases.changed() => {}
                due = self.due() => due.into_iter().for_each(|it| dirty.mark(ObjectKey::Service(it))),
                changed = members.changed() => if changed.is_err() { return TermEndReason::Stopped },
                () = address.changed(&self.env, &self.timing) => {}
                () = self.env.clock.sleep(pause) => {}
            }
        }
    }

    /// Tells the check of this manager's fitness whether planning makes progress.
    fn report_outcome(&self, outcome: PlanOutcome) {
        match outcome {
            PlanOutcome::Rejected => self.raft.plan_rejected(),
            PlanOutcome::Applied | PlanOutcome::Replan | PlanOutcome::Deposed => {
                self.raft.plan_applied()
            }
        }
    }

    /// Waits for services whose measured load or health checks call for a new plan.
    async fn due(&self) -> BTreeSet<ServiceId> {
        tokio::select! {
            biased;
            due = self.loads.due() => due,
            due = self.checks.due() => due,
        }
    }

    /// Returns the cluster's timeouts and intervals, which a test may alter by injecting a bug.
    fn timing(&self, view: &View) -> Timing {
        let faults = self.env.faults;
        let mut timing = view.timing(self.timing);
        if faults.has(InjectedBug::LeaderWithoutGracePeriod) {
            (timing.new_leader_grace, timing.restart_grace) = (Duration::ZERO, Duration::ZERO);
        }
        if faults.has(InjectedBug::AddressFreedEarly) {
            timing.address_quarantine = Duration::ZERO;
        }
        timing
    }

    /// Runs the planner once on the current state. Returns the timestamp of the planner's inputs, and the plan.
    async fn pass(
        &self,
        planner: &mut Planner,
        observations: &mut PlannerInputBuilder,
        dirty: &ObjectsToReplan,
        members: swarm_raft::RaftMembershipStatus,
    ) -> (Timestamp, Plan) {
        let view = self.store.view();
        let now = self.env.clock.instant();
        let leases = self.leases.snapshot(now);
        observations.advance_to(now, view.clock);
        let mut observed = observations.observed(now, self.timing(&view), &leases, members);
        self.leases.set_heartbeat_interval(observed.timing.agent_heartbeat);
        observed.seed = self.env.entropy.key();
        observed.loads = observations.loads(&self.loads.snapshot());
        observed.time_zones = self.env.time_zones.database();
        observed.hosts = self.loads.hosts();
        observed.checks = self.checks.snapshot();
        self.raft.pass_started();
        let mut plan = self.plan(planner, &view, &observed, dirty).await;
        self.raft.pass_finished();
        if self.env.faults.has(InjectedBug::UpdateAtOnce) {
            plan.changes.extend(
                Some(shut_down_all_outdated_tasks(&view)).filter(|batch| !batch.is_empty()),
            );
        }
        let took = self.env.clock.instant().since(now);
        self.env.metrics.plan_pass.observe(took);
        let raised = plan.changes.iter().flatten().find_map(|change| match change {
            Change::Put { object: Object::Cluster(cluster), .. } => Some(cluster.format),
            _ => None,
        });
        if let Some(format) = raised.filter(|format| *format > view.format()) {
            tracing::info!(
                version = format.version(),
                "all managers are upgraded; raising the cluster version"
            );
        }
        for (object, note) in &plan.notes {
            tracing::debug!(?object, note, "planner note");
        }
        (observed.now, plan)
    }

    async fn plan(
        &self,
        planner: &mut Planner,
        view: &View,
        observed: &LeaderObservations,
        dirty: &ObjectsToReplan,
    ) -> Plan {
        if !view.is_large() {
            return planner.plan(view, observed, dirty);
        }
        let (view, observed, dirty) = (view.clone(), observed.clone(), dirty.clone());
        let mut moved = std::mem::take(planner);
        let planned = self.scope.blocking(move || (moved.plan(&view, &observed, &dirty), moved));
        // Without a plan, the planner has panicked and the process ends.
        let (plan, back) = planned.await.unwrap_or_default();
        *planner = back;
        plan
    }

    /// Proposes a plan's batches of changes to Raft, and performs its change of Raft membership or leadership, if it has
    /// one.
    async fn execute(
        &self,
        planned: ProposalOrigin,
        plan: Plan,
        planning_time: Duration,
    ) -> PlanOutcome {
        let limit = PLAN_EXECUTION_TIMEOUT.max(planning_time * EXECUTION_TO_PLANNING_RATIO);
        if plan.is_empty() && planning_time > MIN_PAUSE_AFTER_EMPTY_PLAN {
            // A stream of reports that need no decision must not keep a core busy.
            self.env.clock.sleep(planning_time.min(MAX_PAUSE_AFTER_EMPTY_PLAN)).await;
        }
        let mut outcome = PlanOutcome::Applied;
        let meters = &self.env.metrics;
        let started = self.env.clock.instant();
        for batch in plan.changes {
            if self.env.clock.instant().since(started) > limit {
                return PlanOutcome::Replan;
            }
            let changes = batch.len();
            match self.propose(planned, batch).await {
                Ok(()) => {
                    meters.plan_changes.add(u64::try_from(changes).unwrap_or_default());
                    // A large plan makes progress even if a later batch is rejected.
                    self.raft.plan_applied();
                }
                Err(ProposeError::Rejected(rejection)) => {
                    // Users and agents may change objects after the plan's view of the state was
                    // taken.
                    tracing::debug!(%rejection, "a plan conflicted with a concurrent change; planning again");
                    meters.plan_overtaken.inc();
                    return PlanOutcome::Rejected;
                }
                // Later batches depend on this one, and its outcome is unknown.
                Err(ProposeError::Unknown) => return PlanOutcome::Replan,
                Err(ProposeError::NoSpace(why)) => {
                    tracing::error!(
                        why,
                        "cannot write the planner's changes to the Raft log: will retry"
                    );
                    self.env.clock.sleep(Duration::from_secs(1)).await;
                    return PlanOutcome::Replan;
                }
                Err(error) => {
                    tracing::debug!(%error, "the planner's changes were not accepted");
                    return PlanOutcome::Deposed;
                }
            }
        }
        if let Some(effect) = plan.effect {
            outcome = outcome.and(self.perform(effect).await);
        }
        outcome
    }

    /// Proposes a batch of changes and waits until it is either committed or certain never to be.
    /// [`ProposeError::Unknown`] means that one of the two has happened, but only the cluster state shows which.
    async fn propose(
        &self,
        planned: ProposalOrigin,
        batch: Vec<Change>,
    ) -> Result<(), ProposeError> {
        let outcome = self.store.propose_in_term(planned, batch, PROPOSE_TIMEOUT).await;
        if outcome != Err(ProposeError::Unknown) {
            return outcome.map(|_| ());
        }
        loop {
            tracing::warn!(term = planned.term, "a proposal timed out; waiting for its outcome");
            let later = self.store.propose_in_term(planned, Vec::new(), PROPOSE_TIMEOUT).await;
            if later != Err(ProposeError::Unknown) {
                return later.and(Err(ProposeError::Unknown));
            }
        }
    }

    /// Changes the membership or the leader of the Raft group. The change is idempotent, and a later run of the planner
    /// repeats it if it fails.
    async fn perform(&self, effect: RaftMembershipOrLeaderChange) -> PlanOutcome {
        tracing::info!(?effect, "changing the raft group");
        let raft = &self.raft;
        let act = async {
            match effect {
                RaftMembershipOrLeaderChange::AddLearner { raft_id, addr, node } => {
                    raft.add_learner(raft_id, node, addr).await
                }
                RaftMembershipOrLeaderChange::Promote { raft_id } => raft.promote(raft_id).await,
                RaftMembershipOrLeaderChange::Remove { raft_id } => raft.remove(raft_id).await,
                RaftMembershipOrLeaderChange::TransferLeader { to } => raft.transfer(to).await,
                RaftMembershipOrLeaderChange::LeaveJoint => raft.leave_joint().await,
            }
        };
        match self.env.clock.timeout(RAFT_GROUP_CHANGE_TIMEOUT, act).await {
            Ok(Ok(())) => PlanOutcome::Replan,
            Ok(Err(error)) => {
                tracing::warn!(%error, ?effect, "cannot change the Raft group");
                self.env.clock.sleep(self.env.entropy.jitter(Duration::from_millis(500))).await;
                PlanOutcome::Replan
            }
            Err(_) => {
                tracing::warn!(?effect, "changing the raft group timed out");
                PlanOutcome::Replan
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PlanOutcome {
    /// All state changes that the planner proposed were applied.
    Applied,
    /// The leader stopped before it had proposed all planned changes, or it attempted a change of Raft membership or
    /// leadership. The planner must run again.
    Replan,
    /// A batch of planned state changes was rejected because an object had changed in the meantime.
    Rejected,
    /// This manager is no longer the leader.
    Deposed,
}

impl PlanOutcome {
    const fn and(self, next: Self) -> Self {
        match self {
            Self::Applied => next,
            Self::Replan | Self::Rejected | Self::Deposed => self,
        }
    }
}
