//! Volume leases: what keeps two at-most-once tasks from writing to copies of one local volume
//! (docs/operating/failures.md#databases).
//!
//! A node stops such a task only if a successor could start elsewhere. Without a standby copy, none can. With one, the task
//! runs while the leader *or the standby node* renews its lease, and the standby node promises to start no task on its copy
//! until that lease has expired. The managers rely only on what the nodes report that they enforce.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::node::UnreachableReason;
use crate::task::Slot;
use crate::{ClaimId, Nanos, NetworkId, Node, NodeId, ServiceSpec, Task, TaskId, Timestamp};

/// The TCP port on its gateway address at which a standby node renews leases.
pub const LEASE_PORT: u16 = 2378;

/// How a node that reaches no leader keeps a task from running beside its successor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FencingMode {
    /// The node stops the task after `Timing::fence_timeout`.
    Leader,
    /// The node pauses the task after `Timing::volume_lease`, unless this standby node renews the lease.
    Standby(NodeId),
    /// The task keeps running: only its node has its data, or can run it.
    NoSuccessor,
}

impl FencingMode {
    /// The standby node that renews the lease, if any.
    pub const fn standby(self) -> Option<NodeId> {
        match self {
            Self::Standby(node) => Some(node),
            Self::Leader | Self::NoSuccessor => None,
        }
    }

    /// Returns the mode of a task, given what the caller knows of its node's volumes and exemptions; `None` if it may run twice.
    pub fn of_task(
        task: &Task,
        spec: &ServiceSpec,
        of_volume: impl Fn(&str) -> Option<Self>,
        is_exempt: impl FnOnce(&Task) -> bool,
    ) -> Option<Self> {
        let mode = match task.has_self_fencing_volume() {
            true => Self::Leader,
            false => Self::of_slot(spec, task.slot, of_volume)?,
        };
        Some(if is_exempt(task) { Self::NoSuccessor } else { mode })
    }

    /// Returns the mode of a slot's tasks, if they mount no cluster volume.
    pub fn of_slot(
        spec: &ServiceSpec,
        slot: Slot,
        of_volume: impl Fn(&str) -> Option<Self>,
    ) -> Option<Self> {
        if !spec.is_once() {
            return None;
        }
        let modes: Vec<_> =
            spec.written_volumes(slot).map(|it| of_volume(&it).unwrap_or(Self::Leader)).collect();
        // The volumes of a task change their standby node together.
        let common = modes.first().filter(|first| modes.iter().all(|it| it == *first));
        Some(common.copied().unwrap_or(Self::Leader))
    }
}

#[doc(hidden)]
impl ServiceSpec {
    /// The names of the local volumes to which a slot's tasks write.
    pub fn written_volumes(&self, slot: Slot) -> impl Iterator<Item = String> + use<> {
        self.tied_volumes(slot).into_iter().filter(|it| it.tie.is_writer()).map(|it| it.name)
    }
}

/// The lease of one volume, as the managers assign it to the node with the current copy and to the standby node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeLease {
    /// One of the claims of the current copy, which identifies the lease.
    pub claim: ClaimId,
    /// The volume's name on both nodes.
    pub volume: String,
    /// The node with the current copy.
    pub source: NodeId,
    /// The node whose copy would take over, if any.
    pub standby: Option<NodeId>,
    /// The overlay network through which the two nodes reach each other.
    pub network: NetworkId,
    pub is_source_down: bool,
    /// Whether the source is shutting down, and the standby copy has all its writes.
    pub has_last_writes: bool,
    /// Whether the source reports that its writers stop in time without its daemon.
    pub has_watchdog: bool,
}

impl VolumeLease {
    /// How the source fences the volume's writers.
    pub fn mode(&self) -> FencingMode {
        self.standby.map_or(FencingMode::NoSuccessor, FencingMode::Standby)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeLeaseReport {
    /// How the node fences the writers of its volumes. Those that are not listed depend on the leader.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub held: BTreeMap<String, FencingMode>,
    /// The node's standby copies that may take over, by volume.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub expired: BTreeMap<String, ExpiredLease>,
    /// When the node stopped the writers of its volumes with failover, because its host is shutting down.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stopped_at: Option<Timestamp>,
    /// Whether a watchdog and the kernel fence the node's tasks, even if its daemon hangs or has exited.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_watchdog: bool,
    /// When the node gave notice that it does not fence the tasks that depend on the leader, as before its daemon stops.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub suspended_at: Option<Timestamp>,
    /// The tasks that the node does not fence, because the managers have exempted them. After a restore, and until the
    /// node reports again, these are all that may have been exempted since the backup.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub exempt: BTreeSet<TaskId>,
}

impl VolumeLeaseReport {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Dates the renewals that are not in the `known` report. A report that was delayed gets a later time, which never
    /// understates a loss.
    pub fn date(&mut self, known: Option<&Self>, now: Timestamp) {
        for (volume, lease) in &mut self.expired {
            let Some(age) = lease.age else { continue };
            let before = known.and_then(|it| it.expired.get(volume));
            let before = before.filter(|it| (it.source, it.age) == (lease.source, lease.age));
            lease.renewed_at =
                before.map_or_else(|| now.before(age.duration()), |it| it.renewed_at);
        }
    }
}

/// A standby node's statement that its promise has expired, and that it waits for the source no longer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ExpiredLease {
    /// The node that held the lease.
    pub source: NodeId,
    /// The latest time at which the standby node can have renewed the lease.
    pub renewed_at: Timestamp,
    /// How long before the statement that was, from which a manager derives `renewed_at` on the cluster's clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub age: Option<Nanos>,
}

impl Node {
    pub fn volume_leases(&self) -> Option<&VolumeLeaseReport> {
        self.description.as_ref().map(|it| &it.volume_leases)
    }

    /// When the node stopped the writers of its volumes with failover, if its host is shutting down or has done so.
    pub fn writers_stopped_at(&self) -> Option<Timestamp> {
        self.volume_leases()?.stopped_at
    }

    /// Whether the node says that its tasks are fenced without its daemon.
    pub fn has_lease_watchdog(&self) -> bool {
        self.volume_leases().is_some_and(|it| it.has_watchdog)
    }

    /// Whether a task on a node that is down may go on running beyond its lease, because no process there stops it.
    pub fn has_stopped_fencing(&self, mode: FencingMode) -> bool {
        let is_suspended = self.volume_leases().is_some_and(|it| it.suspended_at.is_some());
        let has_exited = self.status.reason() == Some(UnreachableReason::DaemonClosed);
        match mode {
            FencingMode::Leader if is_suspended => self.is_silent(),
            FencingMode::Leader | FencingMode::Standby(_) => {
                has_exited && !self.has_lease_watchdog()
            }
            FencingMode::NoSuccessor => has_exited,
        }
    }

    /// Whether the node says that it follows a task's exemption from fencing.
    pub fn confirms_exemption(&self, task: TaskId) -> bool {
        self.volume_leases().is_some_and(|it| it.exempt.contains(&task))
    }

    /// Whether the node may leave a task unfenced: from the grant of an exemption until the node has confirmed its end.
    pub fn may_exempt(&self, task: &Task) -> bool {
        task.is_fencing_exempt || self.confirms_exemption(task.id)
    }

    /// How the node says that it fences the writers of a volume, if they do not depend on the leader.
    pub fn fencing_of(&self, volume: &str) -> Option<FencingMode> {
        self.volume_leases()?.held.get(volume).copied()
    }
}
