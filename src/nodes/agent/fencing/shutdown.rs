//! Prepares the leases for a stop of the daemon, or of the whole host.
//!
//! Before its host shuts down, a node that takes part in a volume lease reports that. It then gets no more tasks, and the
//! leader withdraws its standby copies. It stops the writers of its own volumes with failover, and waits until the leader has
//! copied their last writes (`state/volumes/failover/handover`).
//!
//! It waits for up to 45 s beyond the tasks' grace periods. A shutdown of the standby host does not interrupt the service, even
//! if that host is the only manager.

use std::time::Duration;

use swarm_domain::AssignmentSet;
use swarm_domain::node::Description;
use swarm_domain::volume::lease::VolumeLease;

use crate::AgentHandle;
use crate::channels::ClusterLeaveProgress;
use crate::fencing::status::DaemonStopProgress;
use crate::stop_order::TaskStopOrdering;

/// The time for copying the last writes, beyond that which the writers may take to stop.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(45);
/// For how long a handover waits without a session, which allows for an election. All hosts may be shutting down.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the managers get to record that the daemon stops, if a task depends on it. This allows for an election.
const SUSPENSION_TIMEOUT: Duration = Duration::from_secs(15);
/// The same if no task does.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(3);

impl AgentHandle {
    /// Prepares the at-most-once tasks to go on running without the daemon.
    pub async fn prepare_daemon_stop(&self) {
        let mut progress = self.channels.fencing.daemon_stop.subscribe();
        self.channels.fencing.daemon_stop.send_replace(DaemonStopProgress::Requested);
        let prepared =
            async { drop(progress.wait_for(|it| *it == DaemonStopProgress::Prepared).await) };
        let config = self.lease_config(&self.channels.assignments.set.borrow(), &[].into());
        let is_vital = config.depends_on_leader()
            && !self.channels.fencing.volume_leases.borrow().is_suspended;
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

    /// Prepares the volumes with failover for a shutdown of the host.
    pub async fn hand_over_volumes(&self) {
        if self.channels.assignments.set.borrow().volume_leases().all(|it| it.standby.is_none()) {
            return;
        }
        self.channels.fencing.edit_volume_leases(|it| it.is_host_shutting_down = true);
        let limit = {
            let set = self.channels.assignments.set.borrow();
            if self.leases_with_standby(&set).next().is_none() {
                return;
            }
            let writers = TaskStopOrdering::of(&set, |task| !task.volumes.is_empty());
            writers.total_timeout().saturating_add(HANDOVER_TIMEOUT)
        };
        tokio::select! {
            biased;
            () = self.stop_writers_and_await_copies() => {
                tracing::info!("the standby copies of volumes have their last writes, or are withdrawn");
            }
            () = self.await_lasting_disconnection() => {
                tracing::warn!("no manager responds: the standby copies of volumes lack their last writes");
            }
            () = self.deps.env.clock.sleep(limit) => {
                tracing::warn!("timed out copying the last writes of volumes to their standby nodes");
            }
        }
    }

    async fn stop_writers_and_await_copies(&self) {
        let channels = &self.channels;
        // The managers must not learn of a writer's end before the shutdown, or they would assign its successor to this node.
        let is_reported =
            |it: &Option<Description>| it.as_ref().is_some_and(|it| !it.can_start_tasks());
        drop(channels.reports.description.subscribe().wait_for(is_reported).await);
        drop(channels.session.connected.subscribe().wait_for(Option::is_some).await);
        channels.session.leaving.send_replace(ClusterLeaveProgress::StoppingTasks);
        let mut changes = channels.tasks.changes.subscribe();
        let has_writers = || {
            let set = channels.assignments.set.borrow().clone();
            let config = self.lease_config(&set, &[].into());
            let mut written = config.writers.values().flat_map(|it| &it.volumes);
            written.any(|it| config.held.contains_key(it))
        };
        while has_writers() && changes.changed().await.is_ok() {}
        self.channels
            .fencing
            .edit_volume_leases(|it| it.stopped_at = Some(self.deps.env.clock.now()));
        let mut sets = channels.assignments.set.subscribe();
        drop(sets.wait_for(|set| self.leases_with_standby(set).all(|it| it.has_last_writes)).await);
    }

    async fn await_lasting_disconnection(&self) {
        let mut connected = self.channels.session.connected.subscribe();
        loop {
            drop(connected.wait_for(Option::is_none).await);
            let returned = async { drop(connected.wait_for(Option::is_some).await) };
            if self.deps.env.clock.timeout(CONNECT_TIMEOUT, returned).await.is_err() {
                return;
            }
        }
    }
}
