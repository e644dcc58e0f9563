//! The planner, which decides how the replicated state should change. It consists of pure functions that run as the steps
//! of one planning pass over one snapshot of the cluster state.
//!
//! [`plan`] is a function of the replicated state and of the observations that only the leader holds ([`LeaderObservations`]). It
//! is defined as a full pass; [`ObjectsToReplan`] only lets a pass skip objects that cannot need a change. A pass is a fixpoint:
//! planning again after its changes finds nothing more to do.
//!
//! The order of the steps is: first the nodes (liveness and holds, membership) and the data format version; then, service by
//! service, the tasks that should exist (drain before the orchestrators, so that one pass replaces the tasks that it
//! stops); then addresses and nodes for waiting tasks; then the removal of ended tasks; then gateways and removed
//! networks. `CLUSTER_STEPS`, `SERVICE_STEPS`, `TASK_STEPS` and `NETWORK_STEPS` list them.
//!
//! A plan has state changes, at most one change of the Raft membership, and the time of the next pass. The leader proposes
//! the changes in batches that are tied to its term, and plans again after a conflicting write. `Planner` gives the same
//! plans from incrementally updated caches (`task_usage`, `service_index`); its pass restarts over all services only if
//! preemption could make room for a pending task.
//!
//! The crate is pure: no async, no clock, no randomness. Ids come from `LeaderObservations::seed`.
//!
//! Invariants, with their tests:
//!
//! - Any prefix of a plan is valid. After a plan of up to 5,000 new tasks for a service, or 20 for a node, nothing is left to
//!   plan. Neither the dirty set nor the caches change the result (`plan_holds`).
//! - Everything that must survive an election is in the state (`whatever_happens_the_invariants_hold`).
//! - A device belongs to at most one unfinished task (`no_sequence_of_commands_shares_or_leaks_a_gpu`).
//! - A cluster volume is never shared against its access mode, taken from a container or an unfenced node, or leaked
//!   (`no_sequence_of_commands_shares_or_leaks_a_cluster_volume`).

mod dirty;
mod facts;
mod format;
mod idle;
mod modes;
mod networks;
mod nodes;
mod pass;
mod preview;
mod rotation;
mod scale;
mod schedule;
mod service_plan;
mod slots;
mod update;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, SocketAddrV4};
use std::time::Duration;

pub use dirty::{DirtySet, ObjectsToReplan};
use modes::{attachment, global, instances, job, one_off, replicated};
use networks::{allocate, gateways, publish};
use nodes::{
    degraded, disruption, drain, fence, fencing_exemptions, liveness, membership, node_loss, rejoin,
};
use pass::{PlannerCache, PlanningPass};
pub use preview::preview_node_update;
use slots::{moves, reap, restart, slot_commands, vacancies};
use swarm_domain::cluster::timing::Timing;
use swarm_domain::node::usage::Usage;
use swarm_domain::service::autoscale::ServiceUsage;
use swarm_domain::service::instance::InstanceHealthCheckReport;
use swarm_domain::service::time_zone::TimeZoneDatabase;
use swarm_domain::{Format, NodeId, RaftId, Revision, ServiceId, Timestamp};
use swarm_state::{Change, ObjectKey, View};
use update::{fallback, version_health};
use volumes::{claims, cluster_volumes};

use service_plan::ServicePlan;

/// The planner's inputs that are not replicated, such as time, leases and load. Only the leader holds them.
#[derive(Clone, Debug, Default)]
pub struct LeaderObservations {
    /// The current time on the leader's clock, which never goes backwards.
    pub now: Timestamp,
    /// The seed for the IDs that this planning pass creates. Every planning pass needs a different seed.
    pub seed: [u8; 32],
    /// The time at which this manager became the leader.
    pub leader_since: Timestamp,
    /// Whether the cluster had a leader just before this one.
    pub start: TermStart,
    /// If the log shows that it had none for a while: the time by which the last one had ended.
    pub outage_start: Option<Timestamp>,
    /// The time since which other hosts can reach this leader, not counting its stalls. Heartbeats that were missed
    /// before it do not count.
    pub reachable_since: Timestamp,
    /// The number of recent stalls of the managers. Each one adds the whole length of a node's timeout to it.
    pub stalls: u32,
    /// The time at which this leader's IP address changed; zero if it has not changed since this manager became the
    /// leader.
    pub moved_at: Timestamp,
    pub leases: BTreeMap<NodeId, NodeLivenessLease>,
    pub raft: RaftMembers,
    /// The cluster's timeouts and intervals.
    pub timing: Timing,
    pub loads: BTreeMap<ServiceId, ServiceResourceLoad>,
    /// The measured resource usage of each node's host, where available.
    pub hosts: BTreeMap<NodeId, Usage>,
    /// The results of health checks on service instances outside of the cluster.
    pub checks: BTreeMap<(ServiceId, SocketAddrV4), InstanceHealthCheckReport>,
    /// The time zone rules of the leader's host, with which schedules are evaluated.
    pub time_zones: TimeZoneDatabase,
}

/// How a leadership term began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum TermStart {
    /// This manager has taken over from another leader, or from an earlier term of its own.
    #[default]
    Succession,
    /// This manager has started and found no leader, as after a power failure. Other hosts may still be booting.
    Cold,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct ServiceResourceLoad {
    pub load: ServiceUsage,
    /// If an autoscaled service has more replicas than its load requires: the time since which that has been so, and the
    /// number of replicas that would have been sufficient.
    pub low: Option<(Timestamp, u64)>,
}

/// A node's liveness lease, which its heartbeats renew. The node counts as reachable while the lease is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct NodeLivenessLease {
    /// The time of the lease's last renewal, on the leader's clock.
    pub renewed_at: Timestamp,
    /// The time since the last renewal, or since the end of the session, in which no manager was listening.
    pub unobserved: Duration,
    /// The time of the last report, if the node's manager has stopped reporting while the lease was valid. The node's
    /// silence is then unknown.
    pub unreported_since: Option<Timestamp>,
    /// The cluster state revision up to which the node's agent has applied its assignments (tasks, secrets and
    /// endpoints).
    pub applied: Revision,
    /// The time at which the node's session closed; `None` while the session is open.
    pub closed_at: Option<Timestamp>,
    /// Whether the node is leaving the cluster. If its agent's session is also closed, the node has already left.
    pub left: bool,
    /// The newest data format version that the node's binary supports.
    pub format: Format,
    /// The time at which the leader first saw the current session of the node's agent. The node has run the same binary
    /// since then.
    pub since: Timestamp,
}

/// The Raft group as its leader sees it.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct RaftMembers {
    /// The Raft IDs of the voting members of the Raft group.
    pub voters: BTreeSet<RaftId>,
    /// The Raft learners (non-voting members), each with the number of log entries by which it lags; `u64::MAX` for a
    /// learner that does not respond.
    pub learners: BTreeMap<RaftId, u64>,
    /// The address of each member, as recorded in the Raft configuration.
    pub addrs: BTreeMap<RaftId, SocketAddr>,
    /// The raft id of the leader itself.
    pub me: Option<RaftId>,
    /// Voters that have not responded for longer than an election takes.
    pub silent: BTreeSet<RaftId>,
    /// Whether a change of voters was interrupted: decisions need quorums of both the old and the
    /// new voters (Raft paper, section 6).
    pub is_joint: bool,
}

/// An idempotent change of Raft membership or leadership, which the leader makes outside of the replicated state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaftMembershipOrLeaderChange {
    /// Adds a manager to the Raft group as a learner (non-voting member), or updates the address of an existing member.
    AddLearner {
        /// The Raft ID of the manager to add as a learner.
        raft_id: RaftId,
        /// The address of the new Raft learner's cluster management port, 2377.
        addr: SocketAddr,
        /// The node ID of the manager to add as a Raft learner.
        node: NodeId,
    },
    Promote {
        /// The Raft ID of the learner to promote to voter.
        raft_id: RaftId,
    },
    /// Remove a voter or learner from the Raft group.
    Remove {
        /// The Raft ID of the member to remove from the Raft group.
        raft_id: RaftId,
    },
    /// Transfer leadership to another voter.
    TransferLeader {
        /// The Raft ID of the voter that is to become the leader.
        to: RaftId,
    },
    /// Leaves Raft joint consensus, which finishes an interrupted change of voters.
    LeaveJoint,
}

/// The result of one run of the planner: state changes to propose, an optional change of Raft membership or leadership,
/// messages for users, and timers for the next run.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct Plan {
    /// The batches of cluster state changes to propose to Raft, in order. Each batch is applied atomically, and the state
    /// is valid after each one. A batch is at most about 80 KiB encoded.
    pub changes: Vec<Vec<Change>>,
    /// The Raft membership or leadership change to make once the changes are committed, if any.
    pub effect: Option<RaftMembershipOrLeaderChange>,
    /// Messages for users about decisions that could not be carried out.
    pub notes: Vec<(ObjectKey, String)>,
    /// The time at which the planner must run again even if nothing changes: that of the earliest timer or lease.
    pub wake_at: Option<Timestamp>,
    /// The times at which objects must be examined again. A due timer marks its object dirty: [`ObjectsToReplan::due`].
    pub timers: Vec<(Timestamp, ObjectKey)>,
}

impl Plan {
    /// Whether the planner found nothing to do now.
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty() && self.effect.is_none()
    }
}

/// The planning steps that concern the cluster as a whole, such as node liveness and Raft membership.
const CLUSTER_STEPS: [fn(&mut PlanningPass<'_>); 6] = [
    liveness::decide,
    membership::decide,
    rejoin::decide,
    format::decide,
    rotation::decide,
    cluster_volumes::remove_stopped_users,
];

/// The planning steps that decide which tasks one service should have.
const SERVICE_STEPS: [fn(&mut PlanningPass<'_>, &mut ServicePlan); 23] = [
    claims::decide,
    fence::decide,
    scale::decide,
    drain::decide,
    degraded::decide,
    cluster_volumes::evict_tasks,
    claims::release,
    slot_commands::decide,
    fallback::decide,
    one_off::decide,
    job::decide,
    replicated::decide,
    global::decide,
    slot_commands::remove_obsolete,
    drain::replace,
    node_loss::decide,
    update::decide,
    moves::decide,
    version_health::decide,
    claims::record_usage,
    restart::decide,
    attachment::decide,
    instances::decide,
];

/// The planning steps that handle all tasks that wait for an address or a node, or have ended.
const TASK_STEPS: [fn(&mut PlanningPass<'_>, &mut [ServicePlan]); 6] = [
    publish::decide,
    allocate_and_schedule,
    moves::cancel_unschedulable,
    cluster_volumes::release_unused,
    fencing_exemptions::decide,
    reap::decide,
];

/// The planning steps that update the networks that tasks have joined and left.
const NETWORK_STEPS: [fn(&mut PlanningPass<'_>, &[ServicePlan]); 2] =
    [gateways::decide, networks::decide];

/// Assigns IP addresses and nodes to pending tasks, and repeats this while another round may place more tasks. That
/// happens in four cases: a network's last free addresses were reserved for per-node gateways that turned out not to be
/// needed; a chosen node could not get a gateway address; the nodes have capacity for more tasks; or tasks were
/// preempted, so that their services need new ones.
fn allocate_and_schedule(pass: &mut PlanningPass<'_>, plans: &mut [ServicePlan]) {
    let progress = |pass: &PlanningPass<'_>, plans: &[ServicePlan]| {
        (allocate::waiting(pass, plans), pass.new_gateways.len())
    };
    loop {
        allocate::decide(pass, plans);
        let before = progress(pass, plans);
        let victims = schedule::decide(pass, plans);
        if pass.needs_all_services {
            return;
        }
        for plan in &victims {
            decide(pass, &mut plans[*plan]);
        }
        if !victims.is_empty() {
            continue;
        }
        gateways::allocate_gateways(pass, plans);
        let again =
            std::mem::take(&mut pass.allocator.try_again) && progress(pass, plans) != before;
        if !vacancies::adjust_to_capacity(pass, plans) && !again {
            vacancies::report_waiting_count(pass, plans);
            return;
        }
    }
}

/// Decides how the cluster state should change. This is a pure function: equal arguments give equal plans.
pub fn plan(view: &View, observed: &LeaderObservations, dirty: &ObjectsToReplan) -> Plan {
    Planner::default().plan(view, observed, dirty)
}

/// An incremental planner. It plans as [`plan`] does, but caches indexes between planning passes, so that the cost of a
/// pass depends on what has changed and not on the number of services and tasks.
#[derive(Clone, Debug, Default)]
pub struct Planner {
    memory: PlannerCache,
}

impl Planner {
    /// Decides how the cluster state should change.
    pub fn plan(
        &mut self,
        view: &View,
        observed: &LeaderObservations,
        dirty: &ObjectsToReplan,
    ) -> Plan {
        if let Some(plan) = run(PlanningPass::new(view, observed, dirty, &mut self.memory), dirty) {
            return plan;
        }
        let mut pass = PlanningPass::new(view, observed, dirty, &mut self.memory);
        pass.has_all_services = true;
        run(pass, dirty).unwrap_or_default()
    }
}

/// Runs all planning steps. Returns `None` if only the changed services were loaded and a step needs the other services
/// too.
fn run(mut pass: PlanningPass<'_>, dirty: &ObjectsToReplan) -> Option<Plan> {
    for step in CLUSTER_STEPS {
        step(&mut pass);
    }
    let mut plans = dirty::plans(&mut pass, dirty);
    for plan in &mut plans {
        decide(&mut pass, plan);
    }
    for step in TASK_STEPS {
        step(&mut pass, &mut plans);
        if pass.needs_all_services {
            return None;
        }
    }
    for step in NETWORK_STEPS {
        step(&mut pass, &plans);
    }
    Some(pass.finish(plans))
}

fn decide(pass: &mut PlanningPass<'_>, plan: &mut ServicePlan) {
    // A rollback changes the desired spec, so all steps run once more. A rollback is never rolled back itself, so the
    // loop ends.
    let mut decided = None;
    while decided != Some(plan.service.current) {
        decided = Some(plan.service.current);
        for step in SERVICE_STEPS {
            step(pass, plan);
        }
        // The disruption budget is checked last, because the other steps may stop tasks, too. They then run once more to
        // replace the evicted tasks.
        if decided == Some(plan.service.current) && disruption::evict(pass, plan) {
            decided = None;
        }
    }
}
