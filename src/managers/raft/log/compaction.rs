//! Purges the Raft log, and takes a snapshot when its entries are too large: openraft only counts them.
//!
//! openraft's own purging must stay off. A leader postpones a purge while it sends the entries to a follower, and openraft panics
//! if the next snapshot then makes it schedule a shorter one.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use swarm_env::Env;
use tokio::sync::watch;

use super::RaftLog;
use crate::handle::CompactionPolicy;
use crate::types::Raft;

const SIZE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The fewest entries that are purged from a log within its size limit.
const MIN_PURGED_ENTRIES: u64 = 256;

/// Runs until Raft has stopped. `built` has the index of the last snapshot that this member has taken.
pub(crate) async fn run(
    raft: Raft,
    log: RaftLog,
    mut built: watch::Receiver<u64>,
    policy: CompactionPolicy,
    env: Env,
) -> Option<()> {
    let (mut metrics, mut was_too_large) = (raft.metrics(), false);
    loop {
        tokio::select! {
            biased;
            changed = built.changed() => changed.ok()?,
            () = env.clock.tick(SIZE_POLL_INTERVAL) => {}
        }
        let expected = *built.borrow_and_update();
        let snapshot = loop {
            let known = metrics.borrow_watched().snapshot.map_or(0, |id| id.index);
            if known >= expected {
                break known;
            }
            metrics.changed().await.ok()?;
        };
        let (purged, is_too_large) =
            (log.purged().map_or(0, |id| id.index), log.bytes() >= policy.bytes);
        let last_unneeded = snapshot.saturating_sub(policy.kept);
        // The kept entries go only if the log is still too large without the older ones.
        if last_unneeded >= purged + MIN_PURGED_ENTRIES {
            raft.trigger().purge_log(last_unneeded).await.ok()?;
        } else if is_too_large && was_too_large && snapshot > purged {
            raft.trigger().purge_log(snapshot).await.ok()?;
        } else if is_too_large {
            raft.trigger().snapshot().await.ok()?;
        }
        was_too_large = is_too_large;
    }
}
