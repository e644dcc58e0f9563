//! Tests of snapshots and of purging the log.

use super::*;

fn cluster(compaction: CompactionPolicy) -> Cluster {
    Cluster { compaction, ..Cluster::on(LogStorageFormat::default()) }
}

async fn wait_for_purge(handle: &RaftMemberHandle) {
    let wait = handle.inbound().raft.wait(Some(LONG * 3));
    wait.metrics(|now| now.purged.is_some(), "purged").await.unwrap();
}

#[tokio::test]
async fn a_log_with_many_entries_is_purged_except_for_the_kept_ones() {
    let cluster = cluster(CompactionPolicy { entries: 290, kept: 20, ..CompactionPolicy::DEFAULT });
    let handle = cluster.one().await;
    for number in 0..300 {
        put(&handle, number).await.unwrap();
    }
    wait_for_purge(&handle).await;
    assert_eq!(handle.progress().purged, handle.progress().snapshot - 20);
}

#[tokio::test]
async fn a_log_with_large_entries_is_purged_up_to_its_snapshot() {
    let cluster = cluster(CompactionPolicy { bytes: 100_000, ..CompactionPolicy::DEFAULT });
    let handle = cluster.one().await;
    let large = handle.store().propose(None, vec![config_change(1, 200_000)], LONG).await.unwrap();
    let wait = handle.inbound().raft.wait(Some(LONG * 3));
    wait.metrics(|now| now.purged.is_some_and(|id| id.index >= large.0), "purged").await.unwrap();
}

#[tokio::test]
async fn a_leader_takes_a_snapshot_while_a_silent_follower_postpones_a_purge() {
    let cluster = cluster(CompactionPolicy { kept: 20, ..CompactionPolicy::DEFAULT });
    let [leader, _second, _third] = cluster.three().await;
    let raft = leader.inbound().raft;
    cluster.net.cut(addr(3));
    for number in 0..283 {
        let index = put(&leader, number).await.unwrap();
        if number >= 280 {
            raft.trigger().snapshot().await.unwrap();
            let wait = raft.wait(Some(LONG));
            wait.metrics(|now| now.snapshot.is_some_and(|id| id.index >= index), "snapshot")
                .await
                .unwrap();
            raft.trigger().purge_log(index).await.unwrap();
        }
    }
    cluster.net.heal(addr(3));
    wait_for_purge(&leader).await;
    assert_eq!(configs(&leader.store().read_index(LONG).await.unwrap()), 283);
}
