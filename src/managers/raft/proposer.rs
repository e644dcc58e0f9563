//! Group commit: proposals that queue while one entry is being replicated become the next entry.
//!
//! Only the leader proposes. It stamps the time of each entry, so that cluster time follows a
//! single clock, and steps of that clock are not followed (docs/contributing/decisions.md#cluster-time).

pub(crate) mod entry_clock;

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, Fatal};
use openraft::impls::ProgressResponder;
use openraft::vote::leader_id_adv::LeaderId;
use prost::Message;
use swarm_domain::{Format, RaftId, RequestId, Revision, Timestamp};
use swarm_env::{Env, Failpoint, ProposalOutcome};
use swarm_state::{Change, Command, Object, Rejection, State};
use tokio::sync::{mpsc, oneshot, watch};

use self::entry_clock::LogEntryTimestampClock;
use super::leadership::stall_monitor::StallMonitor;
use super::machine::StateMachine;
use super::space::DiskSpaceMonitor;
use super::store::ProposeError;
use super::types::{CommandBatch, CommandOutcomes, Raft, TypeConfig};
use crate::object::Protobuf as _;

/// The maximum number of proposals that may be queued while the previous log entry is being replicated.
pub(super) const QUEUE_CAPACITY: usize = 4_096;
/// The size in bytes at which no further command is added to a log entry.
const ENTRY_SOFT_LIMIT: usize = 100 << 10;
const MAX_COMMANDS_PER_ENTRY: usize = 512;
/// The maximum size of one command, chosen so that a secret or config of 1 MB fits.
pub(super) const MAX_COMMAND_SIZE: usize = 2 << 20;
/// How often a wall clock that has jumped is checked while there are no proposals.
const CLOCK_POLL_INTERVAL: Duration = Duration::from_secs(30);

/// A proposed command that is queued for the next log entry.
#[derive(Debug)]
pub(super) struct Proposal {
    /// The ID of the client request behind this Raft proposal, used to detect a retry of the same request.
    pub(super) request: Option<RequestId>,
    /// The changes to the cluster state that this Raft proposal makes.
    pub(super) changes: Vec<Change>,
    /// The encoded size in bytes of the cluster state changes in this Raft proposal.
    pub(super) size: usize,
    /// The only term in which the command may be proposed; `None` for any term.
    pub(super) term: Option<u64>,
    /// The earliest timestamp that the log entry with this proposal may get.
    pub(super) at: Timestamp,
    /// The channel on which the caller receives the outcome of this Raft proposal.
    pub(super) reply: oneshot::Sender<Result<Revision, ProposeError>>,
}

/// Returns the encoded size that cluster state changes have in the Raft log. Fails if they are too large for one log
/// entry.
pub(super) fn measure(changes: &[Change]) -> Result<usize, ProposeError> {
    let size = changes.iter().map(|change| change.to_message().encoded_len()).sum();
    if size > MAX_COMMAND_SIZE {
        let rule = format!(
            "the request is too large: it would take {size} bytes of the raft log, and the \
             limit is {MAX_COMMAND_SIZE}"
        );
        return Err(ProposeError::Rejected(Rejection::Broken { rule }));
    }
    Ok(size)
}

type Leader = LeaderId<u64, u64>;

/// Groups proposals into entries and proposes the entries to openraft.
pub(super) struct Proposer {
    pub(super) me: RaftId,
    pub(super) raft: Raft,
    pub(super) machine: StateMachine,
    pub(super) env: Env,
    pub(super) space: Arc<DiskSpaceMonitor>,
    pub(super) queue: mpsc::Receiver<Proposal>,
    pub(super) time: LogEntryTimestampClock,
    pub(super) clock_lag: watch::Sender<Duration>,
    pub(super) stalls: Arc<StallMonitor>,
}

impl Proposer {
    /// Batches queued proposals into Raft log entries and proposes them, until every sender of the proposal queue is
    /// dropped.
    pub(super) async fn run(mut self) {
        let mut held = None;
        loop {
            let first = match held.take() {
                Some(proposal) => proposal,
                None => match self.next().await {
                    Some(proposal) => proposal,
                    None => return,
                },
            };
            let group = self.gather(first, &mut held);
            self.propose(group).await;
        }
    }

    /// Waits for the next queued Raft proposal; `None` once every sender is dropped. If the wall clock has jumped, it is
    /// checked again every `CLOCK_POLL_INTERVAL` during the wait, because there may be no proposal to trigger that check.
    async fn next(&mut self) -> Option<Proposal> {
        loop {
            let env = self.env.clone();
            tokio::select! {
                biased;
                proposal = self.queue.recv() => return proposal,
                () = env.clock.sleep(CLOCK_POLL_INTERVAL), if self.time.is_alarmed => {}
            }
            if let Some(term) = self.leader_term() {
                self.stamp(term, self.machine.clock());
            } else {
                // Another member leads now and checks its own clock.
                self.reset_clock();
            }
        }
    }

    /// The term in which this member leads; `None` if it does not lead.
    fn leader_term(&self) -> Option<u64> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        (metrics.current_leader == Some(self.me.0)).then_some(metrics.current_term)
    }

    /// Returns the timestamp for an entry, and publishes how it compares with the wall clock.
    fn stamp(&mut self, term: u64, earliest: Timestamp) -> Timestamp {
        let views = self.machine.views();
        self.time.enter_term(&self.env, term, || State::clone(&views.borrow()));
        let wall = self.env.clock.now();
        let stamp = self.time.stamp(&self.env, earliest);
        self.clock_lag.send_replace(wall.since(stamp));
        if self.time.is_alarmed {
            self.stalls.set_clock_stepped();
        } else {
            self.stalls.clear_clock_stepped();
        }
        stamp
    }

    fn reset_clock(&mut self) {
        self.time = LogEntryTimestampClock::default();
        self.clock_lag.send_replace(Duration::ZERO);
        self.stalls.clear_clock_stepped();
    }

    /// Collects the queued proposals for the next log entry. A proposal that does not fit is stored in `held` for the
    /// entry after it.
    fn gather(&mut self, first: Proposal, held: &mut Option<Proposal>) -> Vec<Proposal> {
        let mut size = first.size;
        let mut is_full = needs_own_entry(&first);
        let mut group = vec![first];
        while !is_full && size < ENTRY_SOFT_LIMIT && group.len() < MAX_COMMANDS_PER_ENTRY {
            let Ok(next) = self.queue.try_recv() else { break };
            let fits = next.term == group[0].term && !needs_own_entry(&next);
            if !fits || size + next.size > MAX_COMMAND_SIZE {
                *held = Some(next);
                break;
            }
            size += next.size;
            is_full = false;
            group.push(next);
        }
        // A caller that stopped waiting has already received an unknown outcome, so its proposal is dropped.
        group.retain(|proposal| !proposal.reply.is_closed());
        group
    }

    async fn propose(&mut self, group: Vec<Proposal>) {
        let group = self.refuse_for_lack_of_space(group);
        let Some(first) = group.first() else { return };
        let term = first.term;
        let current = self.leader_term().filter(|current| term.is_none_or(|term| term == *current));
        let Some(current) = current else {
            return self.refuse(group, &ProposeError::NotLeader);
        };
        // The entry must not be earlier than the timestamps that its plans have written into
        // objects.
        let planned = group.iter().map(|proposal| proposal.at).fold(self.machine.clock(), Ord::max);
        let sets_clock = first.changes.iter().any(|it| matches!(it, Change::SetClockBack(_)));
        let proposed_at = self.stamp(current, planned);
        let mut responses = Vec::with_capacity(group.len());
        let commands = group.into_iter().map(|proposal| {
            responses.push(proposal.reply);
            Command { proposed_at, request: proposal.request, changes: proposal.changes }
        });
        let commands: Vec<Command> = commands.collect();
        let batch = CommandBatch { format: self.format(&commands), commands: Arc::new(commands) };
        // The entry must be of the term that stamped the time and for which the plans were made.
        let leader = Leader { term: current, node_id: self.me.0 };
        let Env { faults, clock, metrics, .. } = &self.env;
        faults.hit_async(Failpoint::ProposerBefore, &**clock).await;
        let began = clock.instant();
        let written = self.write(batch, leader).await;
        metrics.raft_commit.observe(clock.instant().since(began));
        let outcomes = match written {
            Ok(outcomes) => {
                faults.hit_async(Failpoint::ProposerAfter, &**clock).await;
                outcomes.0.into_iter().map(|it| it.map_err(ProposeError::from)).collect()
            }
            Err(error) => vec![Err(error); responses.len()],
        };
        for (response, outcome) in responses.into_iter().zip(outcomes) {
            metrics.raft_proposals.with_label(outcome_label(&outcome)).inc();
            response.send(outcome).ok();
        }
        if sets_clock {
            self.reset_clock();
        }
    }

    /// Refuses the Raft proposals for which the disk has no space, and returns the others. Proposals that revoke
    /// someone's access to the cluster are accepted even on a full disk, because they cannot wait. So are those that keep
    /// tasks running, if no other manager could take over.
    fn refuse_for_lack_of_space(&self, group: Vec<Proposal>) -> Vec<Proposal> {
        let Some(reason) = self.space.space_error() else { return group };
        let view = self.machine.views().borrow().clone();
        let runs_tasks = view.managers().count() == 1 && self.space.has_room_for_tasks();
        let (accepted, refused) = group.into_iter().partition(|proposal: &Proposal| {
            runs_tasks && keeps_tasks_running(proposal, &view)
                || view.only_revokes_access(&proposal.changes)
                    && self.space.make_room_for_revocation()
        });
        self.refuse(refused, &ProposeError::NoSpace(reason));
        accepted
    }

    fn refuse(&self, group: Vec<Proposal>, error: &ProposeError) {
        for proposal in group {
            self.env.metrics.raft_proposals.with_label(ProposalOutcome::Refused).inc();
            proposal.reply.send(Err(error.clone())).ok();
        }
    }

    /// Returns the data format version that the cluster will use once the proposals of the next Raft log entry are
    /// applied.
    fn format(&self, commands: &[Command]) -> Format {
        let changes = commands.iter().flat_map(|command| &command.changes);
        let raised = changes.filter_map(|change| match change {
            Change::Put { object: Object::Cluster(cluster), .. } => Some(cluster.format),
            _ => None,
        });
        // A plan may be committed before an outdated format is raised. Older managers must not accept it either.
        raised.fold(self.machine.format().max(Format::OLDEST), Format::max)
    }

    async fn write(
        &self,
        batch: CommandBatch,
        leader: Leader,
    ) -> Result<CommandOutcomes, ProposeError> {
        let (responder, completed) = ProgressResponder::complete_only();
        let request = self.raft.write(batch).with_leader(leader).responder(responder);
        let stopped = |error: Fatal<TypeConfig>| ProposeError::Unavailable(error.to_string());
        request.await.map_err(stopped)?;
        match completed.await {
            Ok(Ok(written)) => Ok(written.data),
            Ok(Err(error)) => Err(propose_error(&error)),
            Err(_) => Err(ProposeError::Unknown), // openraft has stopped
        }
    }
}

/// Whether a proposal is the planner's, which alone is bound to a term, or only has reports of nodes and the claims that a
/// failover changes.
fn keeps_tasks_running(proposal: &Proposal, state: &State) -> bool {
    let is_needed = |change: &Change| match change {
        Change::ReportTask { .. }
        | Change::ReportNode { .. }
        | Change::ReportTrust { .. }
        | Change::Put { object: Object::Claim(_), .. } => true,
        // A failover also checks that the lost node is unchanged.
        Change::Put { object: Object::Node(node), .. } => state.node(node.id) == Some(node),
        _ => false,
    };
    let mut changes =
        proposal.changes.iter().filter(|it| !matches!(it, Change::Note { .. })).peekable();
    proposal.term.is_some() || changes.peek().is_some() && changes.all(is_needed)
}

/// Whether a proposal needs a Raft log entry of its own. A proposal that adds a manager does, because the index of that
/// entry becomes the new manager's Raft ID. So does one that sets the clock back, because all commands of an entry have the
/// same time.
fn needs_own_entry(proposal: &Proposal) -> bool {
    let mut changes = proposal.changes.iter();
    changes.any(|change| matches!(change, Change::JoinManager { .. } | Change::SetClockBack(_)))
}

const fn outcome_label(outcome: &Result<Revision, ProposeError>) -> ProposalOutcome {
    match outcome {
        Ok(_) => ProposalOutcome::Applied,
        Err(ProposeError::Rejected(_)) => ProposalOutcome::Rejected,
        Err(ProposeError::Unknown) => ProposalOutcome::Unknown,
        Err(
            ProposeError::NoLeader
            | ProposeError::NotLeader
            | ProposeError::NoSpace(_)
            | ProposeError::Unavailable(_),
        ) => ProposalOutcome::Refused,
    }
}

fn propose_error(error: &ClientWriteError<TypeConfig>) -> ProposeError {
    match error {
        ClientWriteError::ForwardToLeader(_) | ClientWriteError::PreconditionFailed(_) => {
            ProposeError::NotLeader
        }
        ClientWriteError::LogEntryDiscarded(_) => ProposeError::Unknown,
        ClientWriteError::ChangeMembershipError(_) => ProposeError::Unavailable(error.to_string()),
    }
}
