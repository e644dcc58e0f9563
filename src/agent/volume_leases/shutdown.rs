//! Hands volumes with failover over to their standby nodes before the host shuts down, so that no write is lost.
//!
//! The node stops their writers and reports that. The leader then updates the standby copies once more, and fails over as
//! soon as the node is gone.

use std::time::Duration;

use swarm_domain::AssignmentSet;
use swarm_domain::volume::lease::VolumeLease;

use super::holder::writers;
use crate::AgentHandle;
use crate::shared_state::ClusterLeaveProgress;

/// The time for stopping the writers and copying their last writes. Systemd gives the whole shutdown 90 s.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(45);
/// How long the agent may take to find a manager on another node.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

impl AgentHandle {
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
            self.leases_with_standby(&set).any(|it| !writers(shared, &set, &it.volume).is_empty())
        };
        let handover = async {
            while has_writers() && changes.changed().await.is_ok() {}
            self.edit_volume_leases(|it| it.stopped_at = Some(clock.now()));
            drop(
                sets.wait_for(|set| self.leases_with_standby(set).all(|it| it.has_last_writes))
                    .await,
            );
        };
        match clock.timeout(HANDOVER_TIMEOUT, handover).await {
            Ok(()) => tracing::info!("the standby copies of volumes have their last writes"),
            Err(_) => tracing::warn!(
                "timed out copying the last writes of volumes to their standby nodes"
            ),
        }
    }
}
