//! An at-most-once task stops when its node is partitioned from the cluster, and starts only while the leader
//! acknowledges the node's heartbeats. The writer of a local volume follows that volume's lease instead (`volume_lease`).

use swarm_domain::TaskState;
use swarm_domain::volume::lease::FencingMode;
use swarm_runtime::ContainerPhase;

use super::TaskRunner;
use super::volume_lease::LeaseEnd;
use crate::fencing::status::LeaderContact;
use crate::step::{DesiredTaskState, ObservedContainer};
use crate::task_assignment::TaskAssignment;

/// Tracks whether an at-most-once task must stop because its node was partitioned from the leader (fenced) after the task
/// started.
#[derive(Debug, Default)]
pub(super) struct TaskFencing {
    /// How many times the node had been fenced (partitioned from the leader for too long) before this task started.
    count_at_start: u64,
    /// Whether the task is stopping because its node was partitioned from the leader for too long after the task started.
    pub(super) is_fenced: bool,
    /// Why the lease of the task's volume has ended the task, if it has.
    pub(super) lease_end: Option<LeaseEnd>,
}

impl TaskRunner {
    /// Sets an at-most-once task's desired state to `Stop` if its node was partitioned from the leader for too long after
    /// the task started. This is final, because the managers may have started a replacement meanwhile.
    pub(super) fn apply_fencing(&mut self, wanted: &mut TaskAssignment) {
        let runs = matches!(self.seen, ObservedContainer::Present(ContainerPhase::Running(_)));
        if wanted.fencing() != Some(FencingMode::Leader)
            || !runs && self.status.state < TaskState::Starting
        {
            self.fencing.count_at_start = wanted.contact.fence_count;
        } else if wanted.contact.fence_count > self.fencing.count_at_start {
            self.fencing.is_fenced |=
                wanted.goal <= DesiredTaskState::Run && !self.status.state.is_terminal();
            self.drained = true;
            wanted.goal = wanted.goal.max(DesiredTaskState::Stop);
        }
    }

    /// Completes when this task must stop because its node has been partitioned from the leader for too long.
    pub(super) async fn wait_for_fencing(&self, wanted: &TaskAssignment) {
        let mut contact = self.context.channels.fencing.contact.subscribe();
        let follows_leader = wanted.fencing() == Some(FencingMode::Leader);
        let is_later =
            |it: &LeaderContact| follows_leader && it.fence_count > self.fencing.count_at_start;
        let has_ended = contact.wait_for(is_later).await.is_err();
        if has_ended {
            std::future::pending().await
        }
    }

    /// Completes when the watchdog would stop the task's containers in the daemon's place, if the task needs that.
    pub(super) fn wait_for_watchdog(
        &self,
        wanted: &TaskAssignment,
    ) -> impl Future<Output = ()> + use<> {
        let mut leases = self.context.channels.fencing.volume_leases.subscribe();
        let is_exempt = wanted.fencing().is_none_or(|it| it == FencingMode::NoSuccessor);
        let task = self.task;
        async move { drop(leases.wait_for(|it| is_exempt || it.watched.contains(&task)).await) }
    }

    /// The error text of a task that was shut down; empty for a regular stop.
    pub(super) fn shutdown_error(&self) -> String {
        if let Some(end) = self.fencing.lease_end {
            return end.message().to_owned();
        }
        if !self.fencing.is_fenced {
            return self.kill_message();
        }
        let seconds = self.context.timing.fence_timeout.as_secs();
        let is_once = self.wanted.borrow().inputs.as_ref().is_none_or(|it| it.spec.is_once());
        let reason =
            if is_once { "the service runs at most once" } else { "its cluster volume may move" };
        format!("stopped: this node was cut off from the swarm for {seconds} s, and {reason}")
    }
}
