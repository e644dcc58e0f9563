//! Volume claims: the cluster's record of which node holds the current copy of a service's volume.
//!
//! Each slot (replica) of a service has one volume claim for each of its volumes. Slots that share a copy have claims
//! with the same node and volume; these claims agree in all fields that describe the copy, and change together.
//!
//! Each field has one writer:
//!
//! | field | writer |
//! |---|---|
//! | a new claim, `role`, `presence`, `usage` | `planner/volumes/claims`; for an imported service `app/services/import` |
//! | `node`, `data_set`, `superseded`, `detached` | the same for a new volume; `app/volumes` for a move, use, restore or detach |
//! | `standby` | `app/volumes/standby` |
//! | `maintenance`, `switch` | `app/volumes/moves` and `app/volumes/replacement` |
//! | `failover`, `last_failover`; the standby copy and the move of a failover | `controllers/standby/failover` |
//! | the failover policy that a command sets | `app/volumes/failover` |
//! | `vanished_in_use` | `app/volumes/deleted`, when the service is removed |
//! | the claim's removal with its volume | `app/volumes/space` and `app/volumes/deleted` |

use super::data_set::VolumeDataSetId;
use super::failover::{FailoverPolicy, FailoverRecord};
use super::usage::VolumeUsage;
use crate::task::Slot;
use crate::{ClaimId, Meta, Node, NodeId, Timestamp};

/// The time in seconds that is allowed for updating a volume's standby copy (a replica on another node) before the copy
/// counts as stale.
const STANDBY_GRACE_SECONDS: u64 = 600;

/// A volume claim: a record that binds one slot (replica) of a service to the node and volume that hold its data.
///
/// A claim refers to its service by name instead of ID, so a service that is removed and created again finds its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeClaim {
    /// The id, unique in the cluster.
    pub id: ClaimId,
    /// The timestamps and revisions of the volume claim's creation and last changes.
    pub meta: Meta,
    /// The name of the service that uses the volume; empty if a user created the volume on a chosen node and it belongs
    /// to no service.
    pub service: String,
    /// The service replica (task slot) that owns the volume's data.
    pub slot: Slot,
    /// The volume's name as the service's spec has it, possibly with templates.
    pub source: String,
    pub node: NodeId,
    /// The node's host name, kept in case the node is removed.
    pub host: String,
    /// The ID of the node's engine, which identifies a host that has rejoined the cluster.
    pub engine: String,
    /// The volume's name on the node that holds it, with templates expanded.
    pub volume: String,
    /// A counter that increases each time the data moves to another node.
    pub generation: u64,
    /// When the data arrived on the node, or was detached.
    pub since: Timestamp,
    /// Whether the user has detached the service from this data with `volume detach`. The next task then starts on a node
    /// that does not have the volume.
    pub detached: bool,
    /// The standby copy of the volume: a regularly updated replica on another node, if the user configured one.
    pub standby: Option<StandbyCopy>,
    /// Set during the final phase of moving the volume to this node, until containers may start on the node's copy.
    pub switch: Option<VolumeCutover>,
    /// Whether the service replica writes to the volume, only reads it, or keeps data in it that can be recreated; `None`
    /// in records written with data format version 4.
    pub role: Option<VolumeClaimRole>,
    /// The ID of the data that the volume holds, which changes when the data is replaced, as by a restore. It is `None`
    /// in records written with data format version 4, and for data that can be recreated.
    pub data_set: Option<VolumeDataSetId>,
    /// How certain it is that the node has the volume.
    pub presence: VolumeExistenceCertainty,
    /// The copies of the volume on other nodes that were once the current copy and are now outdated, at most one per
    /// node.
    pub superseded: Vec<SupersededCopy>,
    /// The move or restore during which no task may use the volume.
    pub maintenance: Option<VolumeMaintenance>,
    /// The failover policy that `volume copy --failover` has set. It takes precedence over the services' labels.
    pub failover: Option<FailoverPolicy>,
    /// The automatic failover by which this copy has become the current one, if any.
    pub last_failover: Option<FailoverRecord>,
    /// Whether the volume was already missing when the service was removed, so that no user has deleted it as unused.
    pub vanished_in_use: bool,
    /// How the service has last used the volume.
    pub usage: VolumeUsage,
}

/// How a service replica uses a volume whose location the cluster records: it writes to the volume, only reads it, or
/// keeps data in it that can be recreated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum VolumeClaimRole {
    /// The replica keeps data in the volume that can be recreated. The cluster's record of the volume only notes the node
    /// on which the replica last ran.
    Replaceable,
    /// The replica only reads the volume, whose data was put there by other means. This record of the volume's location
    /// applies only as long as no service writes to a volume of that name.
    Reader,
    /// The service replica writes to the volume.
    Writer,
}

/// How certain it is that a volume exists on the node that the cluster has recorded for it, ordered from least to most
/// certain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum VolumeExistenceCertainty {
    /// A task that uses the volume was assigned to the node, but none is known to have run there. The record of the
    /// volume's location is removed if no task runs there.
    Reserved,
    /// A task has run with the volume, or data was copied there.
    #[default]
    Used,
    /// The node has listed the volume in its reports, so the volume certainly exists. If the node stops reporting it, the
    /// volume counts as missing.
    Reported,
}

/// An outdated copy of a volume: one that used to be the current copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SupersededCopy {
    pub node: NodeId,
    /// The ID of the data that the outdated copy holds, if known.
    pub data_set: Option<VolumeDataSetId>,
    /// When the copy stopped being the current one.
    pub until: Timestamp,
}

/// A move or restore of a volume's current copy, during which its tasks are stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VolumeMaintenance {
    /// The manager that performs the volume move or restore. If this manager is lost, the leader ends the operation.
    pub by: NodeId,
    /// When the operation began. All volumes of one move have the same time.
    pub began: Timestamp,
    /// Whether the volume is being moved or restored.
    pub work: MaintenanceOperation,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MaintenanceOperation {
    /// The volume is being moved: its last changes are being copied to the new node.
    Move {
        to: NodeId,
        /// The bandwidth limit in bytes per second; 0 means unlimited.
        rate: u64,
    },
    /// The data is being replaced from a backup.
    Restore,
}

/// The cutover phase of a volume move. The cluster already records the new node as the volume's location, but the copy
/// there still has the marker file that keeps containers from starting on it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeCutover {
    /// The node from which the volume is being moved.
    pub from: NodeId,
    /// The manager that completes the volume move. If this manager is lost, the leader completes the move.
    pub by: NodeId,
    /// The bandwidth limit in bytes per second, for moves started by a release with data format version 4.
    pub rate: u64,
    /// The service's placement constraints before the move, for moves started by a release with data format version 4.
    pub constraints: Vec<String>,
}

/// A copy of a volume on another node that is updated regularly.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct StandbyCopy {
    /// The node that holds the standby copy (a regularly updated replica) of the volume.
    pub node: NodeId,
    /// The name of the node that holds the volume's standby copy (a regularly updated replica); empty in records written
    /// with data format version 4.
    pub host: String,
    /// The Docker Engine ID of the node that holds the volume's standby copy (a regularly updated replica); empty in
    /// records written with data format version 4.
    pub engine: String,
    /// The interval between updates of the volume's standby copy, in seconds.
    pub every: u64,
    /// The bandwidth limit in bytes per second; 0 means unlimited.
    pub rate: u64,
    /// The point in time whose data the volume's standby copy holds; zero if no copy has been made yet.
    pub copied: Timestamp,
    /// The error of the last attempt to update the standby copy; empty if it succeeded.
    pub error: String,
    /// Whether the copy is kept for automatic failover, which then chooses its node and updates it.
    pub is_for_failover: bool,
    /// If the copy was made for a handover, after the writers had stopped: the time that identifies their stop.
    pub after_stop: Option<Timestamp>,
    /// Whether the copy could not take over, so that the volume's writers run without a lease.
    pub is_withdrawn: bool,
    /// The number that the source has stored beside the volume when it last sent a standby copy; 0 if it stored none. It grows
    /// with each update, so a source with a lower one has lost writes that such a copy has.
    pub serial: u64,
}

impl StandbyCopy {
    /// Whether the copy has every write of a node that is shutting down, or has done so.
    pub fn has_last_writes_of(&self, source: &Node) -> bool {
        self.after_stop.is_some() && self.after_stop == source.writers_stopped_at()
    }

    /// Returns what remains of the standby copy once the copy on `node` is the current one, of which it knows no serial.
    pub fn for_data_on(&self, node: NodeId) -> Option<Self> {
        (self.node != node).then(|| Self { serial: 0, after_stop: None, ..self.clone() })
    }

    pub const fn is_due(&self, now: Timestamp) -> bool {
        now.since(self.copied).as_secs() >= self.every
    }

    /// Whether the standby copy has its own schedule, rather than that of a failover group, and is due for an update.
    #[doc(hidden)]
    pub const fn is_scheduled_and_due(&self, now: Timestamp) -> bool {
        !self.is_for_failover && self.is_due(now)
    }

    /// Whether the volume's standby copy has gone without an update for long enough to warn about it.
    pub const fn is_stale(&self, now: Timestamp) -> bool {
        now.since(self.copied).as_secs()
            > self.every.saturating_mul(2).saturating_add(STANDBY_GRACE_SECONDS)
    }

    /// Returns the settings of this standby copy (a regularly updated replica of a volume) for a copy on the given node.
    #[must_use]
    pub fn on_node(self, node: &Node) -> Self {
        Self { node: node.id, host: node.title(), engine: engine_of(node), ..self }
    }
}

fn engine_of(node: &Node) -> String {
    node.description.as_ref().map(|it| it.engine.id.clone()).unwrap_or_default()
}

/// Whether a node is the same host that left the cluster under this name and engine ID. Cloned machines may share an
/// engine ID, so the name must match too.
pub fn is_same_host(node: &Node, (host, engine): (&str, &str)) -> bool {
    !engine.is_empty() && engine_of(node) == engine && node.title() == host
}

impl VolumeClaim {
    /// The manager that is currently moving or restoring the volume.
    pub fn maintenance_manager(&self) -> Option<NodeId> {
        self.maintenance.map(|it| it.by).or_else(|| Some(self.switch.as_ref()?.by))
    }

    /// Creates the first volume claim for a service replica: the record of the node and the volume that hold the
    /// replica's data.
    pub fn new(id: ClaimId, (service, slot): (&str, Slot), volume: &str, node: &Node) -> Self {
        Self {
            id,
            meta: Meta::default(),
            service: service.to_owned(),
            slot,
            source: volume.to_owned(),
            node: node.id,
            host: node.title(),
            engine: engine_of(node),
            volume: volume.to_owned(),
            generation: 1,
            since: Timestamp::default(),
            detached: false,
            standby: None,
            switch: None,
            role: None,
            data_set: None,
            presence: VolumeExistenceCertainty::Used,
            superseded: Vec::new(),
            maintenance: None,
            failover: None,
            last_failover: None,
            vanished_in_use: false,
            usage: VolumeUsage::default(),
        }
    }

    /// Returns the volume claim (the record of a volume's location) for a volume that a user has created on a chosen
    /// node. The claim belongs to no service. As with the claim of a removed service, services that later mount the
    /// volume are scheduled on that node.
    pub fn reservation(id: ClaimId, volume: &str, node: &Node, data_set: VolumeDataSetId) -> Self {
        let claim = Self::new(id, ("", Slot::Number(1)), volume, node);
        Self { role: Some(VolumeClaimRole::Writer), data_set: Some(data_set), ..claim }
    }

    /// Returns the service and replica that own the volume's data, such as `db.1`; `None` if a user created the volume on
    /// a chosen node and it belongs to no service.
    pub fn owner(&self) -> Option<String> {
        (!self.service.is_empty())
            .then(|| super::lineage::VolumeLineage::key(&self.service, self.slot))
    }

    /// Whether a move or a restore keeps tasks from using the volume now.
    pub const fn is_in_maintenance(&self) -> bool {
        self.maintenance.is_some() || self.switch.is_some()
    }

    /// Returns this record of a volume's location as it is once the copy on `node` has become the volume's current copy.
    #[must_use]
    pub fn moved(&self, node: &Node, at: Timestamp) -> Self {
        let mut superseded = self.with_own_copy_superseded(at);
        superseded.retain(|it| it.node != node.id);
        Self {
            node: node.id,
            host: node.title(),
            engine: engine_of(node),
            generation: self.generation.saturating_add(1),
            since: at.max(self.since),
            detached: false,
            standby: self.standby.as_ref().and_then(|it| it.for_data_on(node.id)),
            switch: None,
            presence: VolumeExistenceCertainty::Used,
            superseded,
            maintenance: None,
            last_failover: None,
            ..self.clone()
        }
    }

    /// Returns this record of a volume's location as it is after `volume detach` has separated the service from its data.
    /// The standby copy on another node is no longer updated, since it may be the best remaining copy of the data.
    #[must_use]
    pub fn to_detached(&self, at: Timestamp) -> Self {
        Self {
            since: at.max(self.since),
            detached: true,
            standby: None,
            switch: None,
            superseded: self.with_own_copy_superseded(at),
            maintenance: None,
            failover: None,
            last_failover: None,
            ..self.clone()
        }
    }

    fn with_own_copy_superseded(&self, until: Timestamp) -> Vec<SupersededCopy> {
        let mut all = self.superseded.clone();
        if !self.detached && self.presence != VolumeExistenceCertainty::Reserved {
            all.retain(|it| it.node != self.node);
            all.push(SupersededCopy { node: self.node, data_set: self.data_set, until });
        }
        all
    }
}
