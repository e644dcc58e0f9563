//! Determines by when the lost node of a failover has stopped writing, from what the two nodes say that they enforce.

use std::time::Duration;

use swarm_domain::cluster::timing::Timing;
use swarm_domain::volume::failover::seconds_rounded_up;
use swarm_domain::volume::lease::FencingMode;
use swarm_domain::{Node, NodeId, ServiceSpec, Task, Timestamp};

use super::{FailoverGroup, FailoverObstacle, down_since};

/// What limits the writes of a node that is down.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WriterFencing {
    /// The time after the node was found to be down, and after `renewed_at`, by which it has certainly stopped its writers.
    pub(super) delay: Duration,
    /// When the standby node last renewed a lease of the group; zero if it never did.
    pub(super) renewed_at: Timestamp,
}

impl<'a> FailoverGroup<'a> {
    /// The longest time for which the group's node could go on writing after it was found to be down, in seconds and rounded
    /// up; `None` if nothing limits it.
    #[must_use]
    pub fn fencing_seconds(&self) -> Option<u64> {
        self.check_services().ok()?;
        let standby = self.standby().map(|it| it.node).unwrap_or_default();
        self.fencing_delay(self.state.node(self.node)?, standby).ok().map(seconds_rounded_up)
    }

    pub(super) fn fencing(
        &self,
        source: &Node,
        standby: &Node,
    ) -> Result<WriterFencing, FailoverObstacle> {
        let mut fencing = WriterFencing {
            delay: self.fencing_delay(source, standby.id)?,
            ..WriterFencing::default()
        };
        let is_leased = |volume: &&str| {
            down_since(source).is_some()
                && source.fencing_of(volume) == Some(FencingMode::Standby(standby.id))
        };
        for volume in self.volumes().into_iter().filter(is_leased) {
            let expired = standby
                .volume_leases()
                .and_then(|it| it.expired.get(volume))
                .filter(|it| it.source == source.id);
            let reached = || FailoverObstacle::SourceResponds {
                source: source.title(),
                standby: standby.title(),
            };
            fencing.renewed_at = fencing.renewed_at.max(expired.ok_or_else(reached)?.renewed_at);
        }
        Ok(fencing)
    }

    /// The tasks that may write to the group's volumes, each with its own spec version, which is what its node goes by.
    pub(super) fn writing_tasks(&self) -> impl Iterator<Item = (&'a Task, &'a ServiceSpec)> {
        let state = self.state;
        let tasks = state.tasks_on(self.node).filter(|it| it.may_run());
        let tasks = tasks.filter_map(|it| Some((&**it, &*state.spec(it.service, it.spec)?.spec)));
        tasks.filter(|(task, spec)| self.is_written_through(&spec.tied_volumes(task.slot)))
    }

    fn fencing_delay(&self, source: &Node, standby: NodeId) -> Result<Duration, FailoverObstacle> {
        let of_volume = |volume: &str| source.fencing_of(volume);
        let timing = Timing::DEFAULT;
        let delay = |mode, spec: &ServiceSpec| match mode {
            Some(FencingMode::Standby(node)) if node == standby => {
                Some(timing.volume_lease_expiry())
            }
            // This delay counts from the node's last heartbeat, which was at least one lease before it was found to be down.
            Some(FencingMode::Leader) => {
                Some(timing.fencing_delay(spec.stop_time()).saturating_sub(timing.lease))
            }
            Some(FencingMode::Standby(_) | FencingMode::NoSuccessor) | None => None,
        };
        let members = self
            .writers()
            .map(|it| delay(FencingMode::of_slot(&it.spec, it.slot, of_volume), &it.spec));
        let mut longest = members.flatten().max().unwrap_or_else(|| timing.volume_lease_expiry());
        if down_since(source).is_none() {
            return Ok(longest);
        }
        if source.has_stopped_fencing(FencingMode::Standby(standby)) {
            return Err(FailoverObstacle::DaemonExited {
                host: source.title(),
                removal: self.state.node_removal_command(source),
            });
        }
        for (task, spec) in self.writing_tasks() {
            let unfenced = || FailoverObstacle::UnfencedTask {
                service: spec.name.clone(),
                host: source.title(),
                removal: self.state.node_removal_command(source),
            };
            let mode = FencingMode::of_task(task, spec, of_volume, |it| source.may_exempt(it))
                .filter(|it| spec.is_once() && !source.has_stopped_fencing(*it));
            longest = longest.max(delay(mode, spec).ok_or_else(unfenced)?);
        }
        Ok(longest)
    }
}
