//! Derives the watchdog's configuration from the assignments and the statuses of tasks.

use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::collections::CollectMap as _;
use swarm_domain::volume::lease::{FencingMode, LEASE_PORT, VolumeLease};
use swarm_domain::{AssignmentSet, NodeId, Task, TaskState};

use super::status::WriterStopMode;
use crate::AgentHandle;
use crate::fencing::watchdog::config::{
    GrantedLease, LeasePeer, SourceStatus, WatchdogConfig, WriterConfig,
};

impl AgentHandle {
    /// How this node fences the writers of each of its leased volumes.
    pub(super) fn fencing_modes(&self, set: &AssignmentSet) -> BTreeMap<String, FencingMode> {
        let own = set.volume_leases().filter(|it| it.source == self.settings.node);
        own.map(|it| (it.volume.clone(), it.mode())).collect_map()
    }

    /// Returns the configuration without the leader's acknowledgement, and without a suspension.
    pub(super) fn lease_config(
        &self,
        set: &AssignmentSet,
        lost: &BTreeSet<NodeId>,
    ) -> WatchdogConfig {
        let own = self.settings.node;
        let modes = self.fencing_modes(set);
        let mut config = WatchdogConfig {
            lease: self.settings.timing.volume_lease,
            expiry: self.settings.timing.volume_lease_expiry(),
            is_releasing: self.is_releasing_leases(),
            writers: set
                .tasks()
                .filter_map(|it| Some((it.id, self.writer(set, &modes, it)?)))
                .collect_map(),
            ..WatchdogConfig::default()
        };
        for lease in set.volume_leases() {
            let Some(standby) = lease.standby else { continue };
            if lease.source == own {
                config.held.insert(lease.volume.clone(), peer(set, lease, standby));
            } else if standby == own {
                let status = match lease.is_source_down {
                    true if lost.contains(&lease.source) => SourceStatus::Lost,
                    true => SourceStatus::Down,
                    false => SourceStatus::Up,
                };
                let source = peer(set, lease, lease.source);
                config.granted.insert(lease.volume.clone(), GrantedLease { source, status });
                config.listener = peer(set, lease, own).addr;
            }
        }
        config
    }

    fn writer(
        &self,
        set: &AssignmentSet,
        modes: &BTreeMap<String, FencingMode>,
        task: &Task,
    ) -> Option<WriterConfig> {
        let spec = &set.spec(task.service, task.spec)?.spec;
        let of_volume = |volume: &str| modes.get(volume).copied();
        let mode = FencingMode::of_task(task, spec, of_volume, |it| it.is_fencing_exempt)?;
        let status = self.channels.tasks.status(task.id)?;
        if !(TaskState::Starting..=TaskState::Running).contains(&status.state) {
            return None;
        }
        let others =
            self.channels.tasks.auxiliary_containers().remove(&task.id).unwrap_or_default();
        let stop = self.channels.fencing.volume_leases.borrow().stops.get(&task.id).copied();
        Some(WriterConfig {
            mode,
            volumes: spec.written_volumes(task.slot).collect(),
            containers: status.container.map(|it| it.id).into_iter().chain(others).collect(),
            timeout: self.settings.timing.fence_timeout.saturating_add(spec.stop_time()),
            is_running: status.state == TaskState::Running,
            must_be_killed: stop == Some(WriterStopMode::Kill),
        })
    }
}

/// A node grants a lease at its gateway address, and asks for one from there.
fn peer(set: &AssignmentSet, lease: &VolumeLease, node: NodeId) -> LeasePeer {
    let addr = set.network_node(lease.network, node).map(|it| (it.gateway, LEASE_PORT).into());
    LeasePeer { node, addr }
}
