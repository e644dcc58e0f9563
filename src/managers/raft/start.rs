//! Starts a member from its directory: opens the log and the snapshots, starts openraft and the async tasks.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::storage::RaftLogStorage;
use openraft::{Config, SnapshotPolicy};
use swarm_domain::RaftId;
use swarm_domain::node::advice::REPLACE_NODE;
use swarm_env::disk::{OpenError, RaftLogStorageBackend};
use swarm_env::{AsyncTaskScope, Env};
use tokio::sync::{mpsc, oneshot, watch};

use super::freshness::FreshnessRecorder;
use super::handle::{RaftMemberHandle, RaftSettings};
use super::leadership::heartbeater::LeaderHeartbeatTask;
use super::leadership::stall_monitor::StallMonitor;
use super::leadership::watchdog::LeaderHealthWatchdog;
use super::leadership::watcher::{FastFailover, RaftMembershipStatus, RaftMetricsWatcher};
use super::log::{RaftLog, RaftLogOpenOptions, compaction, log_writer};
use super::machine::StateMachine;
use super::machine::snapshots::SnapshotStore;
use super::peer::inbound::{InboundRpcHandler, LeaderContact};
use super::peer::{PeerFactory, PeerTransport, forwarder};
use super::proposer::entry_clock::LogEntryTimestampClock;
use super::proposer::{self, Proposal, Proposer};
use super::replica::{self, LocalReplica, ReadBatcher, ReadWaiter};
use super::space::DiskSpaceMonitor;
use super::store::{Leadership, Store};
use super::types::{Executor, Raft};
use super::{Error, codec};

/// openraft's deadline for a heartbeat, in heartbeat intervals. `peer` sets a shorter one.
const HEARTBEAT_DEADLINE_INTERVALS: u32 = 2;
/// How long a starting Raft member waits for another process to release the lock on the Raft log.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);

/// Starts a member from the content of its directory. A member with an empty directory waits until a leader adds it, or
/// for [`RaftMemberHandle::bootstrap`]. Fails with [`Error`]; after [`Error::Corrupt`] this member must not be started again
/// with this directory.
pub async fn start(
    settings: RaftSettings,
    env: Env,
    link: Arc<dyn PeerTransport>,
    scope: &AsyncTaskScope,
) -> Result<RaftMemberHandle, Error> {
    let scope = scope.child("raft");
    let stored = |error| Error::io("the directory of the raft log", error);
    env.device.private_dir(&settings.dir).map_err(stored)?;
    let space = Arc::new(DiskSpaceMonitor::new(&settings.dir, &env));
    space.poll();
    let (log, closed) = open_log(&settings, &env, &scope).await?;
    let machine = open_machine(&settings, &env, &scope, &log)?;
    let last = log.clone().get_log_state().await.map_err(stored)?.last_log_id.max(machine.last());
    let log_end = last.as_ref().map(codec::position).unwrap_or_default();
    let recorder =
        FreshnessRecorder::open(&settings.dir, log_end, &env, &scope).await.map_err(stored)?;
    let config = Arc::new(config(&settings)?);
    let (members, members_seen) = watch::channel(RaftMembershipStatus::default());
    let network = PeerFactory {
        link: Arc::clone(&link),
        heartbeat_timeout: settings.timing.raft_heartbeat,
        members: members_seen.clone(),
        machine: machine.clone(),
    };
    // This seed determines the random numbers of openraft and of the async tasks that openraft starts.
    let raft = Raft::new(settings.raft_id.0, config, network, log.clone(), machine.clone());
    let raft = Executor::scope(env.entropy.number(), raft)
        .await
        .map_err(|error| Error::Stopped(error.to_string()))?;
    // The metrics are empty until openraft's task has run.
    let size = raft
        .with_raft_state(|it| it.membership_state.effective().membership().nodes().count())
        .await
        .map_err(|error| Error::Stopped(error.to_string()))?;
    let freshness = recorder.monitor(size).await.map_err(stored)?;
    elect_if_alone(&raft, settings.raft_id).await;
    let (proposals, proposal_queue) = mpsc::channel(proposer::QUEUE_CAPACITY);
    let (reads, read_queue) = mpsc::channel(replica::READ_QUEUE_CAPACITY);
    let forwarded = forwarder::start(&env, &link, &scope);
    let local = Arc::new(LocalReplica {
        forwarded,
        me: settings.raft_id,
        env: env.clone(),
        machine,
        link,
        leadership: watch::Sender::new(Leadership::default()),
        clock_lag: watch::Sender::default(),
        proposals,
        reads,
    });
    let leader_contact = Arc::new(LeaderContact::new(&env));
    let inbound =
        InboundRpcHandler { raft: raft.clone(), local: Arc::clone(&local), space, leader_contact };
    let stalls = log.stalls();
    let queues =
        RaftMemberTaskChannels { proposals: proposal_queue, reads: read_queue, members, stalls };
    spawn(&inbound, queues, &settings, &scope);
    let compact = compaction::run(
        raft,
        log.clone(),
        local.machine.built_snapshots(),
        settings.compaction,
        env,
    );
    scope.spawn("compact", compact.map(drop));
    let store = Store::new(local).with_freshness(freshness);
    scope.spawn("freshness", recorder.run(store.clone(), members_seen.clone()));
    Ok(RaftMemberHandle::new(settings, (store, inbound), members_seen, scope, log, closed))
}

/// Starts an election at once if this member is the only voter: no other member can lead. openraft does that itself, unless
/// the member's last vote was for another one.
async fn elect_if_alone(raft: &Raft, me: RaftId) {
    let would_wait = {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().voter_ids().eq([me.0])
            && metrics.vote.leader_id.node_id != me.0
    };
    if would_wait && let Err(error) = raft.trigger().elect(false).await {
        tracing::warn!(%error, "could not start an election");
    }
}

/// The channel ends that a Raft member's background tasks take at startup: receivers of their work queues, and senders
/// for the state that they publish.
struct RaftMemberTaskChannels {
    proposals: mpsc::Receiver<Proposal>,
    reads: mpsc::Receiver<ReadWaiter>,
    members: watch::Sender<RaftMembershipStatus>,
    stalls: Arc<StallMonitor>,
}

fn spawn(
    inbound: &InboundRpcHandler,
    queues: RaftMemberTaskChannels,
    settings: &RaftSettings,
    scope: &AsyncTaskScope,
) {
    let InboundRpcHandler { raft, local, space, leader_contact } = inbound.clone();
    let (me, env) = (local.me, local.env.clone());
    let proposer = Proposer {
        me,
        raft: raft.clone(),
        machine: local.machine.clone(),
        env: env.clone(),
        space: Arc::clone(&space),
        queue: queues.proposals,
        time: LogEntryTimestampClock::default(),
        clock_lag: local.clock_lag.clone(),
        stalls: Arc::clone(&queues.stalls),
    };
    scope.spawn("propose", proposer.run());
    scope.spawn("raise format", super::outdated_format::raise(Arc::clone(&local)));
    let timeout = settings.timing.election_max * 4;
    let reader =
        ReadBatcher { local: Arc::clone(&local), raft: raft.clone(), queue: queues.reads, timeout };
    scope.spawn("read", reader.run());
    let interval = settings.timing.raft_heartbeat;
    scope.spawn(
        "heartbeater",
        LeaderHeartbeatTask { me, raft: raft.clone(), env: env.clone(), interval }.run(),
    );
    let watchdog =
        LeaderHealthWatchdog::new(raft.clone(), env.clone(), queues.stalls, Arc::clone(&space));
    let successor = FastFailover {
        me,
        raft: raft.clone(),
        env: env.clone(),
        link: Arc::clone(&local.link),
        leadership: local.leadership.subscribe(),
        may_campaign: watchdog.may_campaign(),
    };
    scope.spawn("succeed", successor.run());
    let watcher = RaftMetricsWatcher {
        me,
        raft,
        machine: local.machine.clone(),
        env: env.clone(),
        timing: settings.timing,
        leader_contact,
        leadership: local.leadership.clone(),
        members: queues.members,
        watchdog,
    };
    scope.spawn("watch", watcher.run());
    scope.spawn("space", space.watch(env, scope.clone()));
}

/// Opens the state machine and checks that the log continues where the newest snapshot ends.
pub(super) fn open_machine(
    settings: &RaftSettings,
    env: &Env,
    scope: &AsyncTaskScope,
    log: &RaftLog,
) -> Result<StateMachine, Error> {
    let dir = settings.dir.join("snapshots");
    let snapshots = SnapshotStore::open(dir, &settings.key, env)?;
    let machine = StateMachine::open(snapshots, scope.clone(), env.clone())?;
    if log.purged().map(|id| id.index) > machine.last().map(|id| id.index) {
        let what = "the snapshot that the log builds on is missing".to_owned();
        return Err(Error::Corrupt { dir: settings.dir.clone(), what });
    }
    // openraft would stop at an entry of a newer format without saying what to do.
    let newer = log.find_newer_format(machine.last().map(|id| id.index));
    match newer.map_err(|error| Error::io("the raft log", error))? {
        Some(what) => Err(Error::Newer { dir: settings.dir.clone(), what }),
        None => Ok(machine),
    }
}

/// Opens the log; waits up to `LOCK_TIMEOUT` for another process to close it.
pub(super) async fn open_log(
    settings: &RaftSettings,
    env: &Env,
    scope: &AsyncTaskScope,
) -> Result<(RaftLog, oneshot::Receiver<()>), Error> {
    let until = env.clock.instant().after(LOCK_TIMEOUT);
    loop {
        let (dir, key, raft_id) = (settings.dir.clone(), settings.key, settings.raft_id.0);
        let (world, writers) = (env.clone(), scope.clone());
        let opened = scope
            .blocking(move || {
                let is_intact =
                    |copy: &dyn RaftLogStorageBackend| log_writer::is_intact(&world, copy, &dir);
                let opened = crate::storage::open(&*world.device, &dir.join("log"), &is_intact);
                let disk = opened.map_err(|error| match error {
                    OpenError::Locked => Error::Locked { dir: dir.clone() },
                    OpenError::Damaged(what) => Error::Corrupt { dir: dir.clone(), what },
                    OpenError::Io(error) => Error::io(
                        &format!("the raft log (if its disk does not recover, {REPLACE_NODE})"),
                        error,
                    ),
                })?;
                RaftLog::open(
                    &world,
                    &writers,
                    disk,
                    &RaftLogOpenOptions { dir: &dir, key: &key, raft_id },
                )
            })
            .await;
        match opened {
            Some(Err(Error::Locked { .. })) if env.clock.instant() < until => {
                env.clock.sleep(Duration::from_millis(50)).await;
            }
            Some(result) => return result,
            None => {
                let what = "the database cannot be read".to_owned();
                return Err(Error::Corrupt { dir: settings.dir.clone(), what });
            }
        }
    }
}

/// Builds openraft's configuration. This crate sends the Raft heartbeats itself (`heartbeater`), so `heartbeat_interval`
/// only sets the deadline of openraft's calls.
///
/// A restarted leader must be elected again (`enable_leader_restore`): followers may have committed
/// entries that it sent them and lost itself in a power cut. In its old term it would give the same
/// ids to other entries, and no member could tell the two apart.
fn config(settings: &RaftSettings) -> Result<Config, Error> {
    let RaftSettings { timing, compaction, .. } = settings;
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let config = Config {
        cluster_name: "swarm".to_owned(),
        heartbeat_interval: millis(timing.raft_heartbeat * HEARTBEAT_DEADLINE_INTERVALS),
        enable_tick: false,
        enable_heartbeat: false,
        election_timeout_min: millis(timing.election_min),
        election_timeout_max: millis(timing.election_max),
        install_snapshot_timeout: 60_000,
        max_payload_entries: 256,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(compaction.entries),
        // Only the module `compaction` purges.
        max_in_snapshot_log_to_keep: u64::MAX,
        enable_pre_vote: Some(true),
        enable_leader_restore: Some(false),
        ..Config::default()
    };
    config.validate().map_err(|error| Error::Stopped(error.to_string()))
}
