//! Determines by when the lost node of a failover has stopped writing, from what the two nodes say that they enforce.

use std::time::Duration;

use swarm_domain::cluster::timing::Timing;
use swarm_domain::volume::failover::seconds_rounded_up;
use swarm_domain::volume::lease::FencingMode;
use swarm_domain::{Node, NodeId, ServiceSpec, Task, Timestamp};

use super::{FailoverGroup, FailoverObstacle, down_since};
use crate::volumes::group::VolumeGroupMember;

/// What limits the writes of a node that is down.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WriterFencing {
    /// The time after the node was found to be down, and after `renewed_at`, by which it has certainly stopped its writers.
    pub(super) delay: Duration,
    /// The latest time at which the standby node can have renewed a lease of the group.
    pub(super) renewed_at: Timestamp,
}

impl<'a> FailoverGroup<'a> {
    /// The longest time for which the group's node could go on writing after it was found to be down, in seconds and rounded
    /// up; `None` if nothing limits it.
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
        // A writer with such a lease runs on without the managers. Only the standby node knows when it last renewed it.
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
    pub fn writing_tasks(&self) -> impl Iterator<Item = (&'a Task, &'a ServiceSpec)> {
        let state = self.state;
        let tasks = state.tasks_on(self.node).filter(|it| it.may_run());
        let tasks = tasks.filter_map(|it| Some((&**it, &*state.spec(it.service, it.spec)?.spec)));
        tasks.filter(|(task, spec)| self.is_written_through(&spec.tied_volumes(task.slot)))
    }

    pub(super) fn has_writing_task(&self) -> bool {
        self.writing_tasks().next().is_some()
    }

    fn fencing_delay(&self, source: &Node, standby: NodeId) -> Result<Duration, FailoverObstacle> {
        let of_member = |it: &VolumeGroupMember| {
            let mode = FencingMode::of_slot(&it.spec, it.slot, |volume| source.fencing_of(volume));
            delay_of(mode?, &it.spec, standby)
        };
        let longest = self.writers().filter_map(of_member).max();
        let longest = longest.unwrap_or_else(|| Timing::DEFAULT.volume_lease_expiry());
        if down_since(source).is_none() {
            return Ok(longest);
        }
        let (host, removal) = (source.title(), self.state.node_removal_command(source));
        if source.has_stopped_fencing(FencingMode::Standby(standby)) {
            return Err(FailoverObstacle::DaemonExited { host, removal });
        }
        match self.task_fencing_delay(source, standby) {
            Ok(of_tasks) => Ok(longest.max(of_tasks)),
            Err(spec) => {
                Err(FailoverObstacle::UnfencedTask { service: spec.name.clone(), host, removal })
            }
        }
    }

    /// The longest delay among the tasks that may write, or else the spec of one that its node would not stop.
    pub(super) fn task_fencing_delay(
        &self,
        source: &Node,
        standby: NodeId,
    ) -> Result<Duration, &'a ServiceSpec> {
        let mut longest = Duration::ZERO;
        for (task, spec) in self.writing_tasks() {
            let of_volume = |volume: &str| source.fencing_of(volume);
            let mode = FencingMode::of_task(task, spec, of_volume, |it| source.may_exempt(it))
                .filter(|it| spec.is_once() && !source.has_stopped_fencing(*it));
            longest = longest.max(mode.and_then(|it| delay_of(it, spec, standby)).ok_or(spec)?);
        }
        Ok(longest)
    }
}

/// How long a task may write after its node was found to be down; `None` if that has no bound.
fn delay_of(mode: FencingMode, spec: &ServiceSpec, standby: NodeId) -> Option<Duration> {
    let timing = Timing::DEFAULT;
    match mode {
        FencingMode::Standby(node) if node == standby => Some(timing.volume_lease_expiry()),
        // This delay counts from the node's last heartbeat, which was at least one lease before it was found to be down.
        FencingMode::Leader => {
            Some(timing.fencing_delay(spec.stop_time()).saturating_sub(timing.lease))
        }
        FencingMode::Standby(_) | FencingMode::NoSuccessor => None,
    }
}
