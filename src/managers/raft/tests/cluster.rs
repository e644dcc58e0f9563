//! Tests of groups with one and with three members.

mod compaction;
mod failover;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use swarm_domain::cluster::timing::Timing;
use swarm_domain::{ConfigId, Format, NodeId, RaftId, RequestId, Timestamp};
use swarm_env::disk::LogStorageFormat;
use swarm_env::{AsyncTaskScope, Env, FileSystemStorage};
use swarm_state::{Change, ObjectKey, Precondition, Rejection, View};

use super::net::Net;
use super::{config_change, entry_of, node_change};
use crate::{
    CompactionPolicy, Error, Leadership, ProposalOrigin, ProposeError, RaftMemberHandle,
    RaftSettings, ReadError, epoch, salvage, seed_new_group, start,
};

const LONG: Duration = Duration::from_secs(10);
const SHORT: Duration = Duration::from_millis(1_500);

struct Cluster {
    dir: tempfile::TempDir,
    net: Arc<Net>,
    env: Env,
    scope: AsyncTaskScope,
    compaction: CompactionPolicy,
}

fn addr(number: u8) -> SocketAddr {
    ([10, 0, 0, number], 2377).into()
}

fn settings(dir: &Path, number: u8) -> RaftSettings {
    RaftSettings {
        dir: dir.join(format!("m{number}")),
        raft_id: RaftId(number.into()),
        node: NodeId::from_bytes([number; 16]),
        addr: addr(number),
        timing: Timing::DEFAULT,
        key: [number; 32],
        compaction: CompactionPolicy::DEFAULT,
    }
}

impl Cluster {
    fn on(kind: LogStorageFormat) -> Self {
        Self::over(kind, Net { tells_of_ends: true, ..Net::default() })
    }

    fn over(kind: LogStorageFormat, net: Net) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let env = Env { device: Arc::new(FileSystemStorage::new(kind)), ..Env::system() };
        Self {
            dir,
            net: Arc::new(net),
            env,
            scope: AsyncTaskScope::root("test"),
            compaction: CompactionPolicy::DEFAULT,
        }
    }

    async fn start(&self, number: u8) -> RaftMemberHandle {
        let link = self.net.link(addr(number));
        let settings =
            RaftSettings { compaction: self.compaction, ..settings(self.dir.path(), number) };
        let handle = start(settings, self.env.clone(), link, &self.scope).await.unwrap();
        self.net.add(addr(number), handle.inbound());
        handle
    }

    async fn stop(&self, number: u8, handle: RaftMemberHandle) {
        handle.shutdown().await;
        self.net.remove(addr(number));
    }

    /// Stops a member as `kill -9` would, without notifying the other members.
    async fn kill(&self, number: u8, handle: RaftMemberHandle) {
        self.net.remove(addr(number));
        handle.kill().await;
    }

    async fn one(&self) -> RaftMemberHandle {
        let handle = self.start(1).await;
        handle.bootstrap(vec![node_change(1)]).await.unwrap();
        handle
    }

    async fn three(&self) -> [RaftMemberHandle; 3] {
        let first = self.one().await;
        let mut all = vec![first.clone()];
        for number in 2..=3 {
            all.push(self.start(number).await);
            self.join(&first, number).await;
        }
        all.try_into().unwrap()
    }

    async fn join(&self, leader: &RaftMemberHandle, number: u8) {
        let id = RaftId(number.into());
        leader.add_learner(id, NodeId::from_bytes([number; 16]), addr(number)).await.unwrap();
        leader.promote(id).await.unwrap();
        let mut members = leader.members();
        members.wait_for(|members| members.voters.contains(&id)).await.unwrap();
    }
}

fn configs(view: &View) -> usize {
    view.configs.len()
}

async fn put(handle: &RaftMemberHandle, number: u64) -> Result<u64, ProposeError> {
    let store = handle.store();
    store.propose(None, vec![config_change(number, 200)], LONG).await.map(|revision| revision.0)
}

async fn leads(handle: &RaftMemberHandle) {
    let mut leadership = handle.store().leadership();
    let env = Env::system();
    env.clock.timeout(LONG, leadership.wait_for(|now| now.is_self)).await.unwrap().unwrap();
}

async fn one_member_keeps_everything_over_a_restart(kind: LogStorageFormat) {
    let cluster = Cluster::on(kind);
    let handle = cluster.one().await;
    assert!(matches!(handle.bootstrap(vec![]).await, Err(Error::AlreadyInitialized)));
    for number in 0..30 {
        put(&handle, number).await.unwrap();
    }
    let again = put(&handle, 7).await;
    assert!(again.is_ok(), "the same object again is a retry: {again:?}");
    let delete = Change::Delete {
        key: ObjectKey::Config(ConfigId::from_bytes([9; 16])),
        expect: Precondition::Present,
    };
    handle.store().propose(None, vec![delete], LONG).await.unwrap();
    let stale = handle.store().view();
    let missing = Change::JoinManager { node: NodeId::from_bytes([99; 16]), addr: addr(99) };
    let rejected = handle.store().propose(None, vec![missing], LONG).await;
    assert!(matches!(rejected, Err(ProposeError::Rejected(_))), "{rejected:?}");
    let view = handle.store().read_index(LONG).await.unwrap();
    assert_eq!(configs(&view), 30);
    assert!(view.position > stale.position);
    cluster.stop(1, handle).await;

    let handle = cluster.start(1).await;
    leads(&handle).await;
    let found = handle.store().view();
    assert_eq!(configs(&found), 30);
    assert!(found.objects().eq(view.objects()));
    put(&handle, 100).await.unwrap();
    cluster.kill(1, handle).await;

    let handle = cluster.start(1).await;
    leads(&handle).await;
    assert_eq!(configs(&handle.store().view()), 31);
}

async fn queued_proposals_share_one_entry_and_all_complete(kind: LogStorageFormat) {
    let cluster = Cluster::on(kind);
    let handle = cluster.one().await;
    let before = handle.store().view().position.index;
    let mut waiting = tokio::task::JoinSet::new();
    for number in 0..1_000 {
        let handle = handle.clone();
        waiting.spawn(async move { put(&handle, number).await.unwrap() });
    }
    let mut indexes = std::collections::BTreeSet::new();
    while let Some(index) = waiting.join_next().await {
        indexes.insert(index.unwrap());
    }
    let view = handle.store().view();
    assert_eq!(configs(&view), 1_000);
    let entries = view.position.index - before;
    assert!(entries < 300, "{entries} entries for 1000 proposals");
    assert_eq!(indexes.len() as u64, entries);
    // Every config has the time of the entry that created it.
    let times: Vec<_> = view.configs.values().map(|config| config.meta.created_at).collect();
    assert!(times.iter().all(|time| time.0 > 0));
}

async fn proposals_are_bound_to_a_term_and_to_a_size(kind: LogStorageFormat) {
    let cluster = Cluster::on(kind);
    let handle = cluster.one().await;
    let store = handle.store();
    let term = store.leadership().borrow().term;
    // The entry of a plan gets the plan's time if the machine's clock is behind that time.
    let planned = store.view().clock.after(Duration::from_secs(5));
    store
        .propose_in_term(ProposalOrigin { term, at: planned }, vec![config_change(1, 10)], LONG)
        .await
        .unwrap();
    assert!(store.view().clock >= planned);
    let other = store
        .propose_in_term(
            ProposalOrigin { term: term + 1, at: Timestamp::default() },
            vec![config_change(2, 10)],
            LONG,
        )
        .await;
    assert_eq!(other, Err(ProposeError::NotLeader));
    let large = store.propose(None, vec![config_change(3, 3 << 20)], LONG).await;
    let Err(ProposeError::Rejected(Rejection::Broken { rule })) = large else {
        panic!("{large:?}")
    };
    assert!(rule.contains("too large"), "{rule}");
    // A config of the largest size is accepted.
    store.propose(None, vec![config_change(4, 1_000_000)], LONG).await.unwrap();
    cluster.stop(1, handle).await;
    let handle = cluster.start(1).await;
    leads(&handle).await;
    assert_eq!(configs(&handle.store().view()), 2);
}

async fn followers_forward_and_read_their_own_writes(kind: LogStorageFormat) {
    let cluster = Cluster::on(kind);
    let all = cluster.three().await;
    for (number, handle) in (0..).zip(&all) {
        let index = put(handle, number).await.unwrap();
        let view = handle.store().view();
        assert!(view.position.index >= index);
        assert_eq!(configs(&view), usize::try_from(number).unwrap() + 1);
    }
    let rejected = Change::JoinManager { node: NodeId::from_bytes([99; 16]), addr: addr(99) };
    let request = Some(RequestId::from_bytes([1; 16]));
    let rejected = all[2].store().propose(request, vec![rejected], LONG).await;
    assert!(matches!(rejected, Err(ProposeError::Rejected(_))), "{rejected:?}");
    put(&all[0], 50).await.unwrap();
    for handle in &all {
        let view = handle.store().read_index(LONG).await.unwrap();
        assert_eq!(configs(&view), 4, "a read sees every write before it");
    }
    let not_here = all[1]
        .store()
        .propose_in_term(ProposalOrigin { term: 1, at: Timestamp::default() }, vec![], LONG)
        .await;
    assert_eq!(not_here, Err(ProposeError::NotLeader));
}

async fn a_late_learner_gets_a_snapshot(kind: LogStorageFormat) {
    let cluster = Cluster::on(kind);
    let first = cluster.one().await;
    for number in 0..700 {
        put(&first, number).await.unwrap();
    }
    first.compact_now().await;
    let second = cluster.start(2).await;
    let mut events = second.store().events();
    cluster.join(&first, 2).await;
    put(&second, 1_000).await.unwrap();
    let (here, there) = (second.store().view(), first.store().view());
    assert_eq!(configs(&here), 701);
    assert!(here.objects().eq(there.objects()));
    let told = events.recv().await.unwrap();
    assert!(told.len() >= 700, "the snapshot is told as events: {}", told.len());
    // Both members restart from their snapshots.
    cluster.stop(2, second).await;
    cluster.kill(1, first).await;
    let (first, second) = (cluster.start(1).await, cluster.start(2).await);
    put(&first, 1_001).await.unwrap();
    put(&second, 1_002).await.unwrap();
    assert_eq!(configs(&second.store().view()), 703);
}

async fn members_can_be_added_and_removed(kind: LogStorageFormat) {
    let cluster = Cluster::on(kind);
    let [first, second, third] = cluster.three().await;
    let members = first.members().borrow().clone();
    assert_eq!(members.me, Some(RaftId(1)));
    assert_eq!(members.voters, [1, 2, 3].map(RaftId).into());
    assert_eq!(members.addrs[&RaftId(2)], (NodeId::from_bytes([2; 16]), addr(2)));
    assert!(members.learners.is_empty() && members.silent.is_empty());
    assert!(matches!(second.remove(RaftId(3)).await, Err(Error::NotLeader)));

    first.transfer(RaftId(2)).await.unwrap();
    leads(&second).await;
    assert!(matches!(second.remove(RaftId(2)).await, Err(Error::NotLeader)), "hands over instead");
    let mut leadership = first.store().leadership();
    let others = |id: RaftId| id == RaftId(1) || id == RaftId(3);
    let next = leadership.wait_for(|now| now.leader.is_some_and(|(id, _)| others(id)));
    let next = next.await.unwrap().leader.unwrap().0;
    let leader = if next == RaftId(1) { &first } else { &third };
    leads(leader).await;
    leader.remove(RaftId(2)).await.unwrap();
    leader.remove(RaftId(2)).await.unwrap();
    let mut members = leader.members();
    members.wait_for(|members| members.addrs.len() == 2).await.unwrap();
    cluster.kill(2, second).await;
    put(&first, 1).await.unwrap();
    put(&third, 2).await.unwrap();
}

async fn unresponsive_learner_is_not_caught_up(kind: LogStorageFormat) {
    let cluster = Cluster::on(kind);
    let first = cluster.one().await;
    let second = RaftId(2);
    first.add_learner(second, NodeId::from_bytes([2; 16]), addr(2)).await.unwrap();
    let mut members = first.members();
    let known = members.wait_for(|members| members.learners.contains_key(&second)).await;
    assert_eq!(known.unwrap().learners[&second], u64::MAX, "it would be missed as a voter");
    put(&first, 1).await.unwrap();
    let handle = cluster.start(2).await;
    assert!(members.wait_for(|it| it.learners[&second] < 10).await.unwrap().silent.is_empty());
    cluster.kill(2, handle).await;
    let lost = members.wait_for(|members| members.learners[&second] == u64::MAX).await;
    assert_eq!(lost.unwrap().silent, [second].into());
}

async fn interrupted_joint_consensus_is_completed(kind: LogStorageFormat) {
    let cluster = Cluster::on(kind);
    let first = cluster.one().await;
    let (second, third) = (RaftId(2), RaftId(3));
    first.add_learner(second, NodeId::from_bytes([2; 16]), addr(2)).await.unwrap();
    first.add_learner(third, NodeId::from_bytes([3; 16]), addr(3)).await.unwrap();
    let mut members = first.members();
    // The caller gives up in joint consensus: the new voters do not run yet, so the change cannot end.
    let learners = [second, third];
    let cut_short =
        cluster.env.clock.timeout(Duration::from_millis(100), first.promote_all(&learners));
    assert!(cut_short.await.is_err());
    assert!(members.wait_for(|members| members.is_joint).await.unwrap().voters.contains(&second));
    let _second = cluster.start(2).await;
    put(&first, 1).await.unwrap();
    assert!(members.borrow().is_joint);
    first.leave_joint().await.unwrap();
    members.wait_for(|members| !members.is_joint).await.unwrap();
    first.leave_joint().await.unwrap();
    put(&first, 2).await.unwrap();
}

async fn damaged_data_is_refused_with_instructions(kind: LogStorageFormat) {
    let cluster = Cluster::on(kind);
    let handle = cluster.one().await;
    put(&handle, 1).await.unwrap();
    cluster.stop(1, handle).await;
    let floor = cluster.dir.path().join("m1/floor");
    let kept = std::fs::read(&floor).unwrap();
    std::fs::remove_file(&floor).unwrap();
    let again = || async {
        let link = cluster.net.link(addr(1));
        let settings = settings(cluster.dir.path(), 1);
        start(settings, cluster.env.clone(), link, &cluster.scope).await
    };
    let refused = again().await.unwrap_err().to_string();
    assert!(refused.contains("swarm node replace"), "{refused}");
    std::fs::write(&floor, kept).unwrap();
    let mut other = settings(cluster.dir.path(), 1);
    other.key = [77; 32];
    let link = cluster.net.link(addr(1));
    let refused = start(other, cluster.env.clone(), link, &cluster.scope).await;
    assert!(matches!(refused, Err(Error::WrongKey)), "{refused:?}");
    let handle = again().await.unwrap();
    leads(&handle).await;
    let metrics = handle.metrics();
    assert!(metrics.borrow_watched().running_state.is_ok());
}

async fn acknowledged_writes_survive_any_order_of_crashes(kind: LogStorageFormat) {
    let cluster = Cluster::on(kind);
    let mut all: Vec<Option<RaftMemberHandle>> =
        cluster.three().await.into_iter().map(Some).collect();
    let mut written = 0;
    // Each member dies alone, then two at once (which leaves no quorum), then all three.
    for dead in [vec![0], vec![1], vec![2], vec![0, 1], vec![1, 2], vec![0, 1, 2]] {
        for round in 0..10 {
            let through = all[round % 3].as_ref().unwrap();
            let change = config_change(written, 3_000);
            let store = through.store();
            while store.propose(None, vec![change.clone()], LONG).await.is_err() {}
            written += 1;
        }
        for index in &dead {
            let number = u8::try_from(*index).unwrap() + 1;
            cluster.kill(number, all[*index].take().unwrap()).await;
        }
        for index in dead {
            let number = u8::try_from(index).unwrap() + 1;
            all[index] = Some(cluster.start(number).await);
        }
        for handle in all.iter().flatten() {
            let view = loop {
                if let Ok(view) = handle.store().read_index(LONG).await {
                    break view;
                }
            };
            assert_eq!(configs(&view) as u64, written);
        }
    }
    let [first, second, third] = [0, 1, 2].map(|index| all[index].as_ref().unwrap().store());
    let view = first.read_index(LONG).await.unwrap();
    for other in [second, third] {
        let other = other.read_index(LONG).await.unwrap();
        assert!(other.objects().eq(view.objects()));
    }
}

async fn salvaged_member_keeps_all_its_entries(kind: LogStorageFormat) {
    let cluster = Cluster::on(kind);
    let members = cluster.three().await;
    put(&members[0], 1).await.unwrap();
    let index = put(&members[0], 2).await.unwrap();
    let before = members[1].store().applied(index, &cluster.env.clock, LONG).await;
    assert_eq!(configs(&before), 2);
    for (member, number) in members.into_iter().zip(1..) {
        cluster.kill(number, member).await;
    }
    let old = settings(cluster.dir.path(), 2);
    let salvaged = salvage(&old, &cluster.env, &cluster.scope).await.unwrap();
    assert!(salvaged.last >= before.position && salvaged.committed <= salvaged.last.index);
    let objects = |view: &View| view.objects().collect::<Vec<_>>();
    assert_eq!(objects(&salvaged.view), objects(&before));

    let number = epoch(cluster.env.clock.now(), salvaged.term);
    let dir = cluster.dir.path().join("alone");
    let alone = RaftSettings { dir, raft_id: RaftId(number), ..old };
    let extra = vec![config_change(3, 10)];
    seed_new_group(&alone, &cluster.env, &cluster.scope, &salvaged.view, extra).await.unwrap();
    // The new member starts from the seeded directory, then again from the data of its first run.
    for round in 0..2 {
        let link = cluster.net.link(addr(2));
        let started = start(alone.clone(), cluster.env.clone(), link, &cluster.scope).await;
        let handle = started.unwrap();
        cluster.net.add(addr(2), handle.inbound());
        leads(&handle).await;
        let view = handle.store().read_index(LONG).await.unwrap();
        assert!(view.position.term >= number && number > salvaged.term);
        assert!(view.position.index > salvaged.last.index + 1_000, "no index is used again");
        assert_eq!(configs(&view), 3 + round);
        put(&handle, 20 + u64::try_from(round).unwrap()).await.unwrap();
        cluster.kill(2, handle).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_rejects_entries_in_a_newer_format() {
    let cluster = Cluster::on(LogStorageFormat::Sled);
    let [leader, follower, _] = cluster.three().await;
    put(&leader, 1).await.unwrap();
    let newer = Format(Format::NEWEST.0 + 1);
    assert_eq!(*follower.newer_format_error().borrow(), None);
    let before = follower.progress();
    let refused = follower.inbound().append(&entry_of(newer)).await.unwrap_err().to_string();
    let told = "a newer release wrote it; upgrade this manager";
    assert!(refused.contains(told), "{refused}");
    assert!(follower.newer_format_error().borrow().as_ref().unwrap().contains(told));
    assert_eq!(follower.progress().term, before.term, "not even the term of it was taken");
    put(&leader, 2).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_raises_an_outdated_format_on_all_members() {
    for format in (1..Format::OLDEST.0).map(Format) {
        let cluster = Cluster::on(LogStorageFormat::Segments);
        let members = cluster.three().await;
        let outdated = swarm_domain::Cluster { format, ..swarm_state::fixtures::cluster() };
        let limit = Duration::from_secs(10);
        let created = vec![swarm_state::fixtures::create(outdated)];
        members[0].store().propose(None, created, limit).await.unwrap();
        members[1].store().watch().wait_for(|view| view.cluster.is_some()).await.unwrap();
        put(&members[1], 1).await.unwrap();
        assert_eq!(members[1].store().view().format(), Format::OLDEST, "a follower's write waits");
    }
}

super::over_both! {
    one_member_keeps_everything_over_a_restart,
    queued_proposals_share_one_entry_and_all_complete,
    proposals_are_bound_to_a_term_and_to_a_size,
    followers_forward_and_read_their_own_writes,
    a_late_learner_gets_a_snapshot,
    members_can_be_added_and_removed,
    unresponsive_learner_is_not_caught_up,
    interrupted_joint_consensus_is_completed,
    damaged_data_is_refused_with_instructions,
    acknowledged_writes_survive_any_order_of_crashes,
    salvaged_member_keeps_all_its_entries,
}

#[tokio::test]
async fn concurrent_proposals_of_a_follower_each_get_their_own_outcome() {
    let cluster = Cluster::on(LogStorageFormat::default());
    let [_first, second, _third] = cluster.three().await;
    let (store, before) = (second.store(), configs(&second.store().view()));
    let propose = async |number: u8| {
        // Every third one expects a config that does not exist.
        let expect = if number.is_multiple_of(3) {
            swarm_state::Precondition::Present
        } else {
            swarm_state::Precondition::Absent
        };
        let change = swarm_state::fixtures::put(swarm_state::fixtures::config(number), expect);
        let outcome = store.propose(None, vec![change], Duration::from_secs(30)).await;
        assert_eq!(
            matches!(outcome, Err(ProposeError::Rejected(_))),
            number.is_multiple_of(3),
            "{outcome:?}"
        );
    };
    futures::future::join_all((1..=150).map(propose)).await;
    assert_eq!(configs(&store.view()), before + 100);
}
