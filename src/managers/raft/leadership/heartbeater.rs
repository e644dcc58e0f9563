//! The leader's heartbeats.
//!
//! They are sent here, not by openraft's timer, so that they share a wakeup with the daemon's other timers, and so that a
//! manager without peers does not wake up at all.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use swarm_domain::RaftId;
use swarm_env::Env;

use crate::types::Raft;

/// The async task that sends Raft heartbeats while this member is the leader of a group with other members.
pub(crate) struct LeaderHeartbeatTask {
    pub(crate) me: RaftId,
    pub(crate) raft: Raft,
    pub(crate) env: Env,
    pub(crate) interval: Duration,
}

impl LeaderHeartbeatTask {
    /// Runs until openraft has stopped.
    pub(crate) async fn run(self) {
        let mut group = self.raft.server_metrics();
        loop {
            let (leads, has_others) = {
                let now = group.borrow_and_update();
                let members = now.membership_config.membership().nodes().count();
                (now.current_leader == Some(self.me.0), members > 1)
            };
            let changed = if leads && has_others {
                if self.raft.trigger().heartbeat().await.is_err() {
                    return;
                }
                self.env
                    .clock
                    .timeout(self.env.clock.aligned_interval(self.interval), group.changed())
                    .await
            } else {
                Ok(group.changed().await)
            };
            if matches!(changed, Ok(Err(_))) {
                return;
            }
        }
    }
}
