//! Pauses the containers of a task while the lease of its volume has expired, and resumes or kills them afterwards.
//!
//! A paused task that has no successor loses nothing but time. It never gets a stop signal: to handle that, it would have to
//! run, perhaps beside its successor. The task's status records the pause, so that a restarted agent knows of it.
//!
//! If the node reaches a leader again, but for 5 s still not the standby node, the task is killed. It is then restarted on this
//! node, unless the volume has failed over meanwhile.

use std::time::Duration;

use swarm_domain::TaskState;
use swarm_domain::task::PauseReason;
use swarm_domain::volume::lease::FencingMode;
use swarm_runtime::{Error, FenceAction, PauseState};

use super::TaskRunner;
use crate::fencing::status::{VolumeLeaseState, WriterStopMode};
use crate::fencing::writer_stop::STOPPED_FOR_FAILOVER;
use crate::step::{DesiredTaskState, ObservedContainer};
use crate::task_assignment::TaskAssignment;

/// How often a pause is repeated. The end of a volume copy's pause, or a user of the engine, could undo it.
const ENFORCE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LeaseEnd {
    Killed,
    HostShutdown,
    VolumeFault,
}

impl LeaseEnd {
    pub(super) const fn message(self) -> &'static str {
        match self {
            Self::Killed => {
                "stopped: this node reached neither the managers nor the standby node of its volume"
            }
            Self::HostShutdown => "stopped: the host was shut down",
            Self::VolumeFault => STOPPED_FOR_FAILOVER,
        }
    }
}

/// Completes when the lease of a task's volume expires, which interrupts whatever its runner does.
pub(super) async fn expiry(mut wanted: tokio::sync::watch::Receiver<TaskAssignment>) {
    if wanted.wait_for(|it| it.lease_state() >= Some(VolumeLeaseState::Expired)).await.is_err() {
        std::future::pending().await
    }
}

/// Completes when the leader has made a new request to stop a task. The runner may be waiting for an engine whose disk hangs.
pub(super) async fn stop_request(
    mut wanted: tokio::sync::watch::Receiver<TaskAssignment>,
    known: Option<WriterStopMode>,
) {
    if wanted.wait_for(|it| it.requested_stop() > known).await.is_err() {
        std::future::pending().await
    }
}

impl TaskRunner {
    fn has_started(&self) -> bool {
        (TaskState::Starting..=TaskState::Running).contains(&self.status.state)
    }

    /// Whether the task may be writing under a lease that has not expired yet.
    pub(super) fn is_leased(&self, wanted: &TaskAssignment) -> bool {
        self.has_started() && wanted.lease_state().is_some_and(|it| it < VolumeLeaseState::Expired)
    }

    /// Carries out what the lease of the task's volume demands. Returns whether the runner may take its next step.
    pub(super) async fn enforce_lease(&mut self, wanted: &mut TaskAssignment) -> bool {
        let is_paused = self.status.pause_reason() == Some(PauseReason::LeaseExpired);
        let state = wanted.lease_state();
        let is_wanted = wanted.goal <= DesiredTaskState::Run;
        let stop = wanted.requested_stop().filter(|_| !self.status.state.is_terminal());
        if stop.is_some() {
            self.fencing.lease_end.get_or_insert(LeaseEnd::VolumeFault);
        }
        if stop == Some(WriterStopMode::Kill)
            || stop.is_some() && self.status.state < TaskState::Starting
        {
            return self.end_without_engine().await;
        }
        if !self.has_started() && state == Some(VolumeLeaseState::Released) && is_wanted {
            // The handover would wait for a task that never starts.
            self.fencing.lease_end.get_or_insert(LeaseEnd::HostShutdown);
        }
        if self.has_started() && self.fencing.lease_end != Some(LeaseEnd::Killed) {
            match state {
                Some(VolumeLeaseState::Expired) if is_wanted => {
                    return self.pause_for_lease(wanted).await;
                }
                Some(VolumeLeaseState::Valid | VolumeLeaseState::Released) if is_paused => {
                    return self.resume_after_lease().await;
                }
                Some(VolumeLeaseState::Expired | VolumeLeaseState::Revoked) => {
                    return self.kill_for_lease().await;
                }
                None if is_paused && wanted.fencing() == Some(FencingMode::NoSuccessor) => {
                    return self.resume_after_lease().await;
                }
                None if is_paused => return self.kill_for_lease().await,
                Some(VolumeLeaseState::Released) if is_wanted => {
                    self.fencing.lease_end = Some(LeaseEnd::HostShutdown)
                }
                Some(VolumeLeaseState::Valid | VolumeLeaseState::Released) | None => {}
            }
        }
        if self.fencing.lease_end.is_some() {
            wanted.goal = wanted.goal.max(DesiredTaskState::Stop);
            self.drained = true;
        }
        true
    }

    /// Reports the end of a task as soon as it cannot run any more. The engine may never confirm that.
    async fn end_without_engine(&mut self) -> bool {
        let (task, mut leases) =
            (self.task, self.context.channels.fencing.volume_leases.subscribe());
        let has_ended = !self.has_started()
            || tokio::select! {
                biased;
                () = async { drop(leases.wait_for(|it| it.killed.contains(&task)).await) } => true,
                is_killed = self.fence(FenceAction::Kill) => is_killed,
            };
        if has_ended {
            self.report_state(TaskState::Shutdown).await;
        }
        false
    }

    async fn pause_for_lease(&mut self, wanted: &mut TaskAssignment) -> bool {
        wanted.is_paused = true;
        self.update_probes(wanted);
        self.publish_local(wanted);
        if self.status.pause_reason() != Some(PauseReason::LeaseExpired) {
            tracing::warn!(task.id = %self.task, "neither the leader nor the standby node responds: pausing a task");
            let status = self.status_now(
                self.status.state,
                PauseReason::LeaseExpired.to_string(),
                self.status.error.clone(),
            );
            self.publish(status).await;
        }
        self.fence(FenceAction::Set(PauseState::Paused)).await;
        tokio::select! {
            biased;
            Ok(()) = self.wanted.changed() => {}
            () = self.hint.notified() => {}
            () = self.context.env.clock.sleep(ENFORCE_INTERVAL) => {}
        }
        false
    }

    async fn resume_after_lease(&mut self) -> bool {
        if self.fence(FenceAction::Set(PauseState::Resumed)).await {
            self.report_state(self.status.state).await;
        }
        false
    }

    async fn kill_for_lease(&mut self) -> bool {
        if self.fence(FenceAction::Kill).await {
            self.fencing.lease_end = Some(LeaseEnd::Killed);
        }
        false
    }

    /// Returns whether the action has succeeded, and otherwise waits before the next attempt.
    async fn fence(&mut self, action: FenceAction) -> bool {
        self.seen = ObservedContainer::Unknown;
        match self.context.runtime.fence(self.task, action).await {
            Ok(()) | Err(Error::Missing) => true,
            Err(error) => {
                tracing::warn!(task.id = %self.task, ?action, %error, "cannot enforce the lease of a volume: will retry");
                self.context.env.clock.sleep(self.back_off.advance()).await;
                false
            }
        }
    }
}
