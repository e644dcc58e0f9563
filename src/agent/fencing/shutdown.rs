//! Prepares the leases for a stop of the daemon, or of the whole host.
//!
//! Before its host shuts down, a node stops the writers of its volumes with failover and reports that. The leader then updates
//! the standby copies once more, so that no write is lost, and fails over as soon as the node is gone.

use std::time::Duration;

use swarm_domain::AssignmentSet;
use swarm_domain::volume::lease::VolumeLease;

use crate::AgentHandle;
use crate::fencing::status::DaemonStopProgress;
use crate::shared_state::ClusterLeaveProgress;
use crate::stop_order::TaskStopOrdering;

/// The time for copying the last writes, beyond that which the writers may take to stop.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(45);
/// How long the agent may take to find a manager on another node.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the managers get to record that the daemon stops, if a task depends on it. This allows for an election.
const SUSPENSION_TIMEOUT: Duration = Duration::from_secs(15);
/// The same if no task does.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(3);

impl AgentHandle {
    /// Prepares the at-most-once tasks to go on running without the daemon.
    pub async fn prepare_daemon_stop(&self) {
        let mut progress = self.shared.daemon_stop.subscribe();
        self.shared.daemon_stop.send_replace(DaemonStopProgress::Requested);
        let prepared =
            async { drop(progress.wait_for(|it| *it == DaemonStopProgress::Prepared).await) };
        let config = self.lease_config(&self.shared.assignments.borrow(), &[].into());
        let is_vital =
            config.depends_on_leader() && !self.shared.volume_leases.borrow().is_suspended;
        let timeout = if is_vital { SUSPENSION_TIMEOUT } else { NOTICE_TIMEOUT };
        if self.deps.env.clock.timeout(timeout, prepared).await.is_err() && is_vital {
            tracing::warn!(
                "no leader has recorded this stop: at-most-once tasks without a local volume will be fenced"
            );
        }
    }

    fn leases_with_standby<'s>(
        &self,
        set: &'s AssignmentSet,
    ) -> impl Iterator<Item = &'s VolumeLease> {
        set.volume_leases()
            .map(|it| &**it)
            .filter(|it| it.source == self.settings.node && it.standby.is_some())
    }

    /// Stops the writers of the volumes with failover, and waits until the standby copies have their last writes.
    pub(crate) async fn hand_over_volumes(&self) {
        let shared = &self.shared;
        let clock = &self.deps.env.clock;
        if self.leases_with_standby(&shared.assignments.borrow()).next().is_none() {
            return;
        }
        let mut connected = shared.connected.subscribe();
        let own = *shared.addr.borrow();
        let is_connected =
            async { connected.wait_for(|it| it.is_some_and(|it| it.ip() != own)).await.is_ok() };
        if clock.timeout(CONNECT_TIMEOUT, is_connected).await != Ok(true) {
            return tracing::warn!(
                "no manager responds: the standby copies of volumes lack their last writes"
            );
        }
        shared.leaving.send_replace(ClusterLeaveProgress::StoppingTasks);
        let mut changes = shared.task_changes.subscribe();
        let mut sets = shared.assignments.subscribe();
        let has_writers = || {
            let set = shared.assignments.borrow().clone();
            let config = self.lease_config(&set, &[].into());
            config
                .writers
                .values()
                .flat_map(|it| &it.volumes)
                .any(|it| config.held.contains_key(it))
        };
        let limit = {
            let set = shared.assignments.borrow();
            let writers = TaskStopOrdering::of(&set, |task| !task.volumes.is_empty());
            writers.total_timeout().saturating_add(HANDOVER_TIMEOUT)
        };
        let handover = async {
            while has_writers() && changes.changed().await.is_ok() {}
            self.edit_volume_leases(|it| it.stopped_at = Some(clock.now()));
            drop(
                sets.wait_for(|set| self.leases_with_standby(set).all(|it| it.has_last_writes))
                    .await,
            );
        };
        match clock.timeout(limit, handover).await {
            Ok(()) => tracing::info!("the standby copies of volumes have their last writes"),
            Err(_) => tracing::warn!(
                "timed out copying the last writes of volumes to their standby nodes"
            ),
        }
    }
}
