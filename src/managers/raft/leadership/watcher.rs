//! Publishes the leader and the members of the group, and starts an early election when the leader's process dies.
//!
//! openraft starts an election only after the leader's lease has expired, which takes seconds. But
//! when the leader's *process* dies, its host closes the connections and refuses new ones at once.
//! On such evidence a voter starts an election marked as a transfer of leadership, which the other voters grant within
//! the lease. Safety does not depend on leases (reads are confirmed by a quorum), so wrong evidence costs no more than
//! one needless election.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::Instant as _;
use openraft::RaftMetrics;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::Fatal;
use openraft::metrics::RaftServerMetrics;
use openraft::raft::TransferLeaderRequest;
use swarm_domain::cluster::timing::Timing;
use swarm_domain::collections::{CollectMap as _, DynSort as _};
use swarm_domain::{NodeId, RaftId};
use swarm_env::{Env, InjectedBug, Instant, LeadershipChange};
use tokio::sync::watch;

use super::watchdog::LeaderHealthWatchdog;
use crate::machine::StateMachine;
use crate::peer::inbound::LeaderContact;
use crate::peer::{PeerTransport, RaftPeer};
use crate::store::Leadership;
use crate::types::{Raft, TypeConfig};

/// The maximum interval between two checks of the Raft group while it has no established leader or a learner is catching
/// up.
const UNSETTLED_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The interval between two checks of the Raft group while it has an established leader and no learners. It can be long
/// because a member's health problems take seconds to show, and an unresponsive leader is detected by a separate timeout.
const SETTLED_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The margin that is added when sleeping until a Raft timeout, so that the timeout has certainly expired at the next
/// check.
const TIMEOUT_MARGIN: Duration = Duration::from_millis(1);
/// The delay between the election attempts of two members after the leader has died, so that the first can win before the
/// next one tries.
const CAMPAIGN_STAGGER_DELAY: Duration = Duration::from_millis(150);
/// The delay between two attempts of one Raft member to be elected leader.
const CAMPAIGN_RETRY_DELAY: Duration = Duration::from_millis(300);
/// The maximum number of campaigns after one leader failure; then openraft's election timeout takes over.
const MAX_CAMPAIGNS: usize = 4;

/// The members of the Raft group. The learners' replication lag and the set of unresponsive members are available only on
/// the leader; all other data is the same on followers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftMembershipStatus {
    /// The raft id of this manager.
    pub me: Option<RaftId>,
    /// The members that vote.
    pub voters: BTreeSet<RaftId>,
    /// The members that only receive the log, with the number of entries that each lags behind.
    pub learners: BTreeMap<RaftId, u64>,
    pub addrs: BTreeMap<RaftId, (NodeId, SocketAddr)>,
    /// The voters and learners that have not responded for longer than an election takes; set only on the leader.
    pub silent: BTreeSet<RaftId>,
    /// Whether a change of voters is under way, which needs quorums of both the old and the new
    /// voters.
    pub is_joint: bool,
}

type Metrics = RaftMetrics<TypeConfig>;
type ServerMetrics = RaftServerMetrics<TypeConfig>;

/// Watches openraft's metrics, and publishes the leader and the members.
pub(crate) struct RaftMetricsWatcher {
    pub(crate) me: RaftId,
    pub(crate) raft: Raft,
    pub(crate) machine: StateMachine,
    pub(crate) env: Env,
    pub(crate) timing: Timing,
    pub(crate) leader_contact: Arc<LeaderContact>,
    pub(crate) leadership: watch::Sender<Leadership>,
    pub(crate) members: watch::Sender<RaftMembershipStatus>,
    pub(crate) watchdog: LeaderHealthWatchdog,
}

impl RaftMetricsWatcher {
    /// Runs until openraft has stopped.
    pub(crate) async fn run(mut self) {
        let mut metrics = self.raft.metrics();
        let mut group = self.raft.server_metrics();
        let mut leading: Option<(u64, Instant)> = None;
        loop {
            let roles = group.borrow_and_update().clone();
            let now = metrics.borrow_and_update().clone();
            if let Err(error) = &now.running_state {
                self.end(error);
                break;
            }
            let is_leader = now.current_leader == Some(self.me.0);
            leading = match leading {
                _ if !is_leader => None,
                Some((term, since)) if term == now.current_term => Some((term, since)),
                Some(_) | None => Some((now.current_term, self.env.clock.instant())),
            };
            let silence = self.silence(&now, leading.map(|(_, since)| since));
            let leadership = self.leadership(&now, silence);
            self.record_metrics(leadership);
            replace(&self.leadership, leadership);
            let members = self.members(&now, leading.map(|(_, since)| since));
            self.watchdog.check(&now, leadership, &members).await;
            let is_settled = is_settled(&roles, &now, leadership, &members);
            replace(&self.members, members);
            // Every heartbeat response changes the metrics, but carries nothing new once the group is settled.
            let woken = if is_settled {
                let too_long = self.timing.leaderless_max.saturating_sub(silence) + TIMEOUT_MARGIN;
                let interval = self.env.clock.aligned_interval(SETTLED_POLL_INTERVAL);
                self.env.clock.timeout(too_long.min(interval), group.changed()).await
            } else {
                self.env.clock.timeout(UNSETTLED_POLL_INTERVAL, metrics.changed()).await
            };
            if matches!(woken, Ok(Err(_))) {
                if let Err(error) = &metrics.borrow_watched().running_state {
                    self.end(error);
                }
                break;
            }
        }
        replace(&self.leadership, Leadership::default());
    }

    fn end(&self, why: &Fatal<TypeConfig>) {
        match why {
            Fatal::Stopped => {}
            // The cause is a disk error, as a rule. The process ends, because a manager without
            // Raft is worse than none.
            error => self.env.device.abort_on_failure("raft has failed", error),
        }
    }

    fn record_metrics(&self, next: Leadership) {
        let (before, meters) = (*self.leadership.borrow(), &self.env.metrics);
        match (before.is_self, next.is_self) {
            (false, true) => meters.raft_leadership_terms.with_label(LeadershipChange::Won).inc(),
            (true, false) => meters.raft_leadership_terms.with_label(LeadershipChange::Lost).inc(),
            _ => {}
        }
        let led = |now: Leadership| now.leader.map(|(leader, _)| (now.term, leader));
        if led(next).is_some() && led(next) != led(before) {
            meters.raft_leader_changes.inc();
        }
    }

    /// The time since the leader's last message; on the leader, since a quorum last responded.
    fn silence(&self, metrics: &Metrics, leading_since: Option<Instant>) -> Duration {
        let membership = metrics.membership_config.membership();
        match leading_since {
            None => self.leader_contact.silence(&self.env),
            Some(_) if membership.voter_ids().count() <= 1 => Duration::ZERO,
            Some(since) => {
                let leads_for = self.env.clock.instant().since(since);
                let acked = metrics.last_quorum_acked.as_ref().map(|at| at.elapsed());
                acked.map_or(leads_for, |acked| acked.min(leads_for))
            }
        }
    }

    fn leadership(&self, metrics: &Metrics, silence: Duration) -> Leadership {
        let term = metrics.current_term;
        let nobody = Leadership { term, leader: None, is_self: false };
        let membership = metrics.membership_config.membership();
        let Some(leader) = metrics.current_leader else { return nobody };
        let Some(node) = membership.get_node(&leader) else { return nobody };
        let known = Leadership { term, leader: Some((RaftId(leader), node.addr)), is_self: false };
        if silence > self.timing.leaderless_max {
            return nobody;
        }
        // The view is complete once an entry of this leader's own term is applied, as all earlier
        // entries are then applied, too.
        let own = self
            .machine
            .last()
            .is_some_and(|last| last.leader_id.term == term && last.leader_id.node_id == self.me.0);
        // Another leader may exist until a quorum has confirmed this one.
        let is_alone = membership.voter_ids().count() <= 1;
        let confirmed = is_alone || metrics.last_quorum_acked.is_some();
        let is_ready = own && confirmed || self.env.faults.has(InjectedBug::LeaderTooEarly);
        Leadership { is_self: leader == self.me.0 && is_ready, ..known }
    }

    fn members(&self, metrics: &Metrics, leading_since: Option<Instant>) -> RaftMembershipStatus {
        let membership = metrics.membership_config.membership();
        let last = metrics.last_log_index.unwrap_or_default();
        let leads_for = leading_since.map(|since| self.env.clock.instant().since(since));
        let is_silent = |id: &u64| {
            let Some(leads_for) = leads_for else { return false };
            let at = metrics.heartbeat.as_ref().and_then(|all| all.get(id));
            let silence = at.and_then(Option::as_ref).map(|at| at.elapsed());
            silence.map_or(leads_for, |silence| silence.min(leads_for)) > self.timing.election_max
        };
        // An unresponsive learner counts as not caught up: as a voter, it would be missing from the quorum at once.
        let lag = |id: u64| {
            let matched = metrics.replication.as_ref().and_then(|all| all.get(&id)).copied();
            let matched = matched.flatten().filter(|_| !is_silent(&id));
            matched.map_or(u64::MAX, |matched| last.saturating_sub(matched.index))
        };
        RaftMembershipStatus {
            me: Some(self.me),
            voters: membership.voter_ids().map(RaftId).collect(),
            learners: membership
                .non_write_voter_ids()
                .map(|id| (RaftId(id), lag(id)))
                .collect_map(),
            addrs: membership
                .nodes()
                .map(|(id, node)| (RaftId(*id), (node.node, node.addr)))
                .collect_map(),
            silent: membership
                .voter_ids()
                .chain(membership.non_write_voter_ids())
                .filter(|id| *id != self.me.0 && is_silent(id))
                .map(RaftId)
                .collect(),
            is_joint: membership.get_joint_config().len() > 1,
        }
    }
}

/// Starts an election at once when the leader's process has evidently ended, instead of waiting for the election timeout.
pub(crate) struct FastFailover {
    pub(crate) me: RaftId,
    pub(crate) raft: Raft,
    pub(crate) env: Env,
    pub(crate) link: Arc<dyn PeerTransport>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) may_campaign: Arc<AtomicBool>,
}

impl FastFailover {
    /// Starts a Raft election whenever the leader's process is found to have ended. Runs until the async task that
    /// watches openraft's metrics has stopped.
    pub(crate) async fn run(mut self) {
        loop {
            let leader = self.leadership.borrow_and_update().leader;
            let Some((id, addr)) = leader.filter(|(id, _)| *id != self.me) else {
                if self.leadership.changed().await.is_err() {
                    return;
                }
                continue;
            };
            let other = |now: &Leadership| now.leader.is_some_and(|now| now != (id, addr));
            let is_dead = tokio::select! {
                biased;
                changed = self.leadership.wait_for(other) => {
                    if changed.is_err() {
                        return;
                    }
                    false
                }
                () = self.link.closed(RaftPeer { id, addr }) => true,
            };
            if is_dead {
                self.campaign(id).await;
            }
        }
    }

    /// Starts Raft elections after the leader's process has ended. The remaining voters take turns in the order of their
    /// Raft IDs.
    async fn campaign(&self, dead: RaftId) {
        let Some(rank) = self.rank(dead) else { return };
        tracing::warn!(leader = %dead, rank, "the leader's process has ended");
        self.env.clock.sleep(CAMPAIGN_STAGGER_DELAY.saturating_mul(rank)).await;
        for _ in 0..MAX_CAMPAIGNS {
            let (vote, leader) = {
                let metrics = self.raft.metrics();
                let metrics = metrics.borrow_watched();
                (metrics.vote, metrics.current_leader)
            };
            // A member that is not fit to lead does not campaign.
            if !self.may_campaign.load(Ordering::Relaxed) {
                return;
            }
            // While another member is a candidate, this member does not compete with it.
            let is_open = leader == Some(dead.0) || vote.leader_id.node_id == self.me.0;
            if leader.is_some_and(|leader| leader != dead.0) {
                return;
            }
            if is_open {
                let request = TransferLeaderRequest::new(vote, self.me.0, None);
                match self.raft.handle_transfer_leader(request).await {
                    Ok(Ok(())) => {}
                    Ok(Err(error)) => tracing::debug!(%error, "cannot start an election now"),
                    Err(error) => {
                        tracing::warn!(%error, "could not start an election");
                        return;
                    }
                }
            }
            self.env.clock.sleep(self.env.entropy.jitter(CAMPAIGN_RETRY_DELAY)).await;
        }
    }

    /// Returns this member's position, in the order of Raft IDs, among the voters other than the failed leader; `None` if
    /// this member is a learner.
    fn rank(&self, dead: RaftId) -> Option<u32> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let mut voters: Vec<u64> = membership.voter_ids().filter(|id| *id != dead.0).collect();
        voters.dyn_sort();
        let rank = voters.iter().position(|id| *id == self.me.0)?;
        u32::try_from(rank).ok()
    }
}

/// Whether the Raft group is stable: it has a known leader and no learners. If this member is the leader, it must also
/// have applied the first entry of its own term.
///
/// Then only a role change or an unresponsive member can change the published leader and members. openraft publishes the
/// metrics after the roles, so a difference between the two means that they are about to change.
fn is_settled(
    roles: &ServerMetrics,
    metrics: &Metrics,
    leadership: Leadership,
    members: &RaftMembershipStatus,
) -> bool {
    let agree = roles.vote == metrics.vote
        && roles.state == metrics.state
        && roles.current_leader == metrics.current_leader
        && roles.membership_config == metrics.membership_config;
    let is_ready = leadership.is_self == (metrics.current_leader == Some(metrics.id));
    agree && leadership.leader.is_some() && is_ready && members.learners.is_empty()
}

fn replace<T: PartialEq>(published: &watch::Sender<T>, next: T) {
    published.send_if_modified(|now| {
        let changes = *now != next;
        if changes {
            *now = next;
        }
        changes
    });
}
