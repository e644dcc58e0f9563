//! Claims: the cluster's record of which copy of a volume is the current one.
//!
//! Each slot of a service has one claim for each of its volumes. Slots that share a copy have claims with the same node and
//! volume; these agree in all that describes the copy, and change together.

use super::data_set::DataSet;
use super::task::Slot;
use super::{ClaimId, Format, Meta, Node, NodeId, Timestamp};

/// How many seconds a standby copy may take before it counts as old.
const STANDBY_TIME: u64 = 600;

/// The fact that the data of one slot of a service lies in a volume of one node.
///
/// A claim names its service instead of referring to it, so that a service that is removed and
/// created again finds its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The id, unique in the cluster.
    pub id: ClaimId,
    /// Times and revisions of the last changes.
    pub meta: Meta,
    /// The name of the service.
    pub service: String,
    /// The slot of the service whose data it is.
    pub slot: Slot,
    /// The volume's name as the service's spec has it, possibly with templates.
    pub source: String,
    /// The node on which the volume lies.
    pub node: NodeId,
    /// The name of that node, for the time when it is removed.
    pub host: String,
    /// The id of that node's engine, by which a host is recognised that has joined again.
    pub engine: String,
    /// The volume's name on that node.
    pub volume: String,
    /// Counts the nodes that have had the data.
    pub generation: u64,
    /// When the data came to the node, or was given up.
    pub since: Timestamp,
    /// Whether the user gave the data up: the next task begins on a node without such a volume.
    pub detached: bool,
    /// The standby copy that is kept up to date, if the user wants one.
    pub standby: Option<Standby>,
    /// The move that has brought the data to the node, until the node's copy is released for containers.
    pub switch: Option<VolumeSwitch>,
    /// What the slot does with the volume; `None` in claims of format 4.
    pub role: Option<ClaimRole>,
    /// The data that the volume holds; `None` in claims of format 4, and for replaceable data.
    pub data_set: Option<DataSet>,
    /// How sure it is that the node has the volume.
    pub presence: Presence,
    /// The copies that were the current one before, one for each node at most.
    pub superseded: Vec<SupersededCopy>,
    /// The work for which no task may use the volume now.
    pub maintenance: Option<Maintenance>,
}

/// What a slot does with the volume of a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClaimRole {
    /// It keeps data there that can be made again. The claim only says where the slot ran last.
    Replaceable,
    /// It reads data that somebody has put there. The claim counts as long as no service writes to a volume of the name.
    Reader,
    /// It writes.
    Writer,
}

/// How sure it is that a node has the volume of a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Presence {
    /// A task was assigned to the node, and none is known to have run. The claim ends if none does.
    Reserved,
    /// A task has run with the volume, or data was brought there.
    #[default]
    Used,
    /// The node has also reported the volume. If it does so no more, the volume is missing.
    Reported,
}

/// A copy of a volume that was the current one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SupersededCopy {
    /// The node that has it.
    pub node: NodeId,
    /// The data that it holds.
    pub data_set: Option<DataSet>,
    /// When it ceased to be the current one.
    pub until: Timestamp,
}

/// Work on the current copy of a volume, for which its tasks stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Maintenance {
    /// The manager that does the work. If it is lost, the leader ends the work.
    pub by: NodeId,
    /// When the work began. The volumes of one move have the same time.
    pub began: Timestamp,
    /// What is done.
    pub work: MaintenanceWork,
}

/// Why the tasks of a volume are stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MaintenanceWork {
    /// The last changes travel to another node.
    Move {
        /// The node that gets the volume.
        to: NodeId,
        /// The most bytes per second; 0 is no limit.
        rate: u64,
    },
    /// A backup takes the place of the data.
    Restore,
}

/// The last part of a volume's move: the claims are with the new node, whose copy still has its marker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeSwitch {
    /// The node that had the data.
    pub from: NodeId,
    /// The manager that ends the move. If it is lost, the leader does.
    pub by: NodeId,
    /// The most bytes per second, in moves that a release of format 4 began.
    pub rate: u64,
    /// The service's constraints before a move that a release of format 4 began.
    pub constraints: Vec<String>,
}

/// A copy of a volume on another node that is updated regularly.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Standby {
    /// The node with the copy.
    pub node: NodeId,
    /// The name of that node; empty in claims of format 4.
    pub host: String,
    /// The id of that node's engine; empty in claims of format 4.
    pub engine: String,
    /// The seconds between two copies.
    pub every: u64,
    /// The most bytes per second; 0 is no limit.
    pub rate: u64,
    /// The time whose data the copy has; zero if there is none yet.
    pub copied: Timestamp,
    /// Why the last attempt failed; empty if it did not.
    pub error: String,
}

impl Standby {
    /// Whether the next copy should begin.
    #[must_use]
    pub const fn is_due(&self, now: Timestamp) -> bool {
        now.since(self.copied).as_secs() >= self.every
    }

    /// Whether the copy is so old that somebody should know.
    #[must_use]
    pub const fn is_old(&self, now: Timestamp) -> bool {
        now.since(self.copied).as_secs() > self.every.saturating_mul(2).saturating_add(STANDBY_TIME)
    }

    /// The same wish with a node's id, name and engine.
    #[must_use]
    pub fn on(self, node: &Node) -> Self {
        Self { node: node.id, host: node.title(), engine: engine_of(node), ..self }
    }
}

fn engine_of(node: &Node) -> String {
    node.description.as_ref().map(|it| it.engine.id.clone()).unwrap_or_default()
}

/// Whether a node is the host that had a name and an engine before it left the cluster. Copies of one machine may have engines
/// with one id, so the name counts, too.
#[must_use]
pub fn is_same_host(node: &Node, (host, engine): (&str, &str)) -> bool {
    !engine.is_empty() && engine_of(node) == engine && node.title() == host
}

impl Claim {
    /// The manager that moves or restores the volume now.
    #[must_use]
    pub fn manager_at_work(&self) -> Option<NodeId> {
        self.maintenance.map(|it| it.by).or_else(|| Some(self.switch.as_ref()?.by))
    }

    /// The first claim of a slot on a volume of a node.
    #[must_use]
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
            presence: Presence::Used,
            superseded: Vec::new(),
            maintenance: None,
        }
    }

    /// Whether a move or a restore keeps tasks from using the volume now.
    #[must_use]
    pub const fn is_in_maintenance(&self) -> bool {
        self.maintenance.is_some() || self.switch.is_some()
    }

    /// The claim after the copy on a node has become the current one.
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
            standby: self.standby.clone().filter(|it| it.node != node.id),
            switch: None,
            presence: Presence::Used,
            superseded,
            maintenance: None,
            ..self.clone()
        }
    }

    /// The claim after its data was given up. The standby copy is not updated any more: it may be the best one that is left.
    #[must_use]
    pub fn given_up(&self, at: Timestamp) -> Self {
        Self {
            since: at.max(self.since),
            detached: true,
            standby: None,
            switch: None,
            superseded: self.with_own_copy_superseded(at),
            maintenance: None,
            ..self.clone()
        }
    }

    fn with_own_copy_superseded(&self, until: Timestamp) -> Vec<SupersededCopy> {
        let mut all = self.superseded.clone();
        if !self.detached && self.presence != Presence::Reserved {
            all.retain(|it| it.node != self.node);
            all.push(SupersededCopy { node: self.node, data_set: self.data_set, until });
        }
        all
    }

    /// The claim without what a format does not have.
    #[must_use]
    pub fn in_format(self, format: Format) -> Self {
        if format.has(Format::DATA_SETS) {
            return self;
        }
        let unnamed = |it| Standby { host: String::new(), engine: String::new(), ..it };
        Self {
            standby: self.standby.map(unnamed),
            role: None,
            data_set: None,
            presence: Presence::Used,
            superseded: Vec::new(),
            maintenance: None,
            ..self
        }
    }
}
