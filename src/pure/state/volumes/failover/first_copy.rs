//! Delays the first standby copy of a new volume. A database cannot start on files that were copied while it created them.

use std::time::Duration;

use swarm_domain::volume::data_set::VolumeDataOrigin;
use swarm_domain::{Task, Timestamp, VolumeClaim};

use super::FailoverGroup;

/// How long the writers must have served, unless the interval of the updates is shorter. Without a probe, a task serves from its
/// start, and a health check may pass while the image's entry point still runs its scripts.
const SETTLING_TIME: Duration = Duration::from_secs(30);
/// The age from which a volume is copied even if its writers do not serve.
const MAX_INITIALIZATION: Duration = Duration::from_secs(600);

impl FailoverGroup<'_> {
    /// Whether the volumes have no standby copies yet, because their first writers may still be creating their files.
    pub fn is_initializing(&self, now: Timestamp) -> bool {
        let Some(policy) = self.policy().filter(|_| self.copied().is_none()) else { return false };
        let is_new = |claim: &VolumeClaim| {
            claim.data_set.is_some_and(|it| it.origin == VolumeDataOrigin::Empty)
                && claim.superseded.iter().all(|it| it.data_set != claim.data_set)
                && now.since(claim.since) < MAX_INITIALIZATION
        };
        let has_settled = |task: &Task| {
            task.status.serves()
                && now.since(task.meta.updated_at) >= policy.every.min(SETTLING_TIME)
        };
        let mut servers = self.writing_tasks().filter(|(_, spec)| !spec.mode.is_job());
        self.claims().any(|it| is_new(it)) && servers.any(|(task, _)| !has_settled(task))
    }
}
