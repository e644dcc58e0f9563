//! Fencing: how a node keeps an at-most-once task from running beside its successor (docs/operating/failures.md#databases).
//!
//! A task without a local volume may run while the leader acknowledges the node's heartbeats. The writer of a volume with
//! failover may run while the leader or the standby node renews the *volume lease* (`domain/volume/lease`). When that ends, five
//! layers stop the task. Each covers a fault of those above it, and the managers wait for the last deadline.
//!
//! | layer | code | acts | covers |
//! |---|---|---|---|
//! | graceful stop | `leader_timeout`, `runner/at_most_once` | 20 s after the last acknowledgement | a partition |
//! | the engine pauses | `runner/volume_lease` | 10 s after the last renewal | a partition; the task can resume |
//! | the watchdog freezes or kills | `watchdog/containers` | 0.8 s or the grace period later | a daemon or engine that hangs |
//! | the kernel drops packets | `overlay/packet_deadline` | at the watchdog's deadline | a watchdog that hangs, too |
//! | a shell kills | `watchdog/kill_timer` | 2 s later, without a local volume | writes to a share, which the host sends |
//!
//! `supervisor` keeps the watchdog running, sends it its configuration (`config`), and publishes its decisions (`status`).
//! `suspension` lifts the deadlines while no successor can start, and `lost_sources` is the standby node's part. `shutdown`,
//! `disk_probe` and `writer_stop` let volumes leave a node that is up. The managers' part is in `planner/nodes/fence` and
//! `state/volumes/failover`.

mod config;
mod disk_probe;
mod leader_timeout;
mod lost_sources;
mod shutdown;
pub(crate) mod status;
mod supervisor;
mod suspension;
pub mod watchdog;
pub(crate) mod writer_stop;

use self::leader_timeout::FencingMonitor;
pub(crate) use self::leader_timeout::{has_at_most_once_task, millis};
use super::AgentHandle;
use super::channels::FencingInputs;

impl AgentHandle {
    /// Publishes the leases that follow from the journal, and then keeps them up to date. No task runner may exist yet.
    pub(super) async fn spawn_fencing(&self) {
        let (lost, lost_sources) = tokio::sync::watch::channel([].into());
        let supervisor = supervisor::WatchdogSupervisor::start(self.clone(), lost_sources).await;
        // Tasks need their leases while they stop, which is after `work` has ended.
        self.scope.spawn("lease watchdog", supervisor.run());
        self.work.spawn("volume disk probes", disk_probe::run(self.clone()));
        self.work.spawn("lease source probes", lost_sources::run(self.clone(), lost));
        let monitor = FencingMonitor::new(
            self.deps.env.clone(),
            FencingInputs::of(&self.channels),
            &self.settings,
        );
        self.work.spawn("fencing", monitor.run());
    }
}
