//! Tests of the next election after a leader dies, falls silent, stops or restarts.

use super::*;

/// The shortest of up to three attempts to stay below a limit, each on a new cluster: a busy disk
/// is slow only sometimes, but a member that waits for an election timeout is slow each time.
async fn fastest(limit: Duration, attempt: impl AsyncFn() -> Duration) -> Duration {
    let mut took = attempt().await;
    for _ in 1..3 {
        if took >= limit {
            took = took.min(attempt().await);
        }
    }
    took
}

async fn dead_leader_is_replaced_within_a_second(kind: LogStorageFormat) {
    let limit = Duration::from_millis(1_000);
    let attempt = async || {
        let cluster = Cluster::on(kind);
        let [first, second, third] = cluster.three().await;
        put(&second, 1).await.unwrap();
        let started = cluster.env.clock.instant();
        cluster.kill(1, first).await;
        put(&second, 2).await.unwrap();
        let took = cluster.env.clock.instant().since(started);
        put(&third, 3).await.unwrap();
        // The dead leader restarts as a follower and catches up.
        let first = cluster.start(1).await;
        put(&first, 4).await.unwrap();
        assert_eq!(configs(&first.store().view()), 4);
        for (number, member) in (1..).zip([first, second, third]) {
            cluster.kill(number, member).await;
        }
        took
    };
    let took = fastest(limit, attempt).await;
    assert!(took < limit, "the next write took {took:?}");
}

async fn partitioned_leader_is_replaced_and_steps_down(kind: LogStorageFormat) {
    let cluster = Cluster::over(kind, Net::default());
    let [first, second, third] = cluster.three().await;
    put(&first, 1).await.unwrap();
    cluster.net.cut(addr(1));
    let started = cluster.env.clock.instant();
    // Proposals on their way to the silent leader have an unknown outcome; repeating them is safe.
    let store = second.store();
    while store.propose(None, vec![config_change(2, 200)], SHORT).await.is_err() {}
    let took = cluster.env.clock.instant().since(started);
    assert!(took < Duration::from_secs(8), "the next write took {took:?}");
    // The old leader is cut off, so it returns errors instead of outdated state.
    let lost = first.store().propose(None, vec![config_change(9, 10)], SHORT).await;
    assert!(matches!(lost, Err(ProposeError::NoLeader | ProposeError::Unknown)), "{lost:?}");
    let read = first.store().read_index(SHORT).await;
    assert!(matches!(read, Err(ReadError::NoLeader | ReadError::Timeout)), "{read:?}");
    assert_eq!(first.store().leadership().borrow().leader, None);
    cluster.net.heal(addr(1));
    put(&third, 3).await.unwrap();
    let view = first.store().read_index(LONG).await.unwrap();
    assert!(view.configs.get(&ConfigId::from_bytes([0; 16])).is_none());
    assert!((3..=4).contains(&configs(&view)));
}

/// A leader has no election timeout, which must apply again once the member does not lead any more.
async fn former_leader_campaigns_again(kind: LogStorageFormat) {
    let cluster = Cluster::over(kind, Net::default());
    let [first, second, third] = cluster.three().await;
    put(&first, 1).await.unwrap();
    cluster.net.cut(addr(1));
    let other = |id: u64| move |now: &Leadership| now.leader.is_some_and(|(it, _)| it.0 != id);
    let mut seen = second.store().leadership();
    let led = cluster.env.clock.timeout(LONG, seen.wait_for(other(1))).await.unwrap();
    let (leader, at) = led.unwrap().leader.unwrap();
    cluster.net.heal(addr(1));
    put(&first, 2).await.unwrap();
    second.disable_elections();
    third.disable_elections();
    cluster.net.cut(at);
    let mut seen = first.store().leadership();
    let led = seen.wait_for(other(leader.0));
    let led = cluster.env.clock.timeout(LONG, led).await.unwrap();
    assert_eq!(led.unwrap().leader, Some((RaftId(1), addr(1))));
}

/// Followers may have committed entries that the leader lost in a crash. In its old term, the
/// leader could give the same ids to other entries.
async fn a_leader_that_restarts_is_elected_again(kind: LogStorageFormat) {
    let cluster = Cluster::over(kind, Net::default());
    let [first, _second, _third] = cluster.three().await;
    put(&first, 1).await.unwrap();
    let before = first.store().leadership().borrow().term;
    // The leader restarts before the followers' election timeout.
    cluster.kill(1, first).await;
    let first = cluster.start(1).await;
    let mut leadership = first.store().leadership();
    let led = leadership.wait_for(|now| now.leader.is_some());
    let term = cluster.env.clock.timeout(LONG, led).await.unwrap().unwrap().term;
    assert!(term > before, "led on in term {term}");
    put(&first, 2).await.unwrap();
}

async fn stopping_leader_transfers_leadership(kind: LogStorageFormat) {
    let limit = Duration::from_millis(500);
    let attempt = async || {
        let cluster = Cluster::on(kind);
        let [first, second, third] = cluster.three().await;
        cluster.stop(1, first).await;
        let started = cluster.env.clock.instant();
        put(&third, 1).await.unwrap();
        let took = cluster.env.clock.instant().since(started);
        cluster.kill(2, second).await;
        cluster.kill(3, third).await;
        took
    };
    let took = fastest(limit, attempt).await;
    assert!(took < limit, "the next write took {took:?}");
}

super::super::over_both! {
    dead_leader_is_replaced_within_a_second,
    partitioned_leader_is_replaced_and_steps_down,
    former_leader_campaigns_again,
    a_leader_that_restarts_is_elected_again,
    stopping_leader_transfers_leadership,
}
