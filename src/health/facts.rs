//! The facts from which health is judged.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::domain::node::Node;
use crate::domain::{Format, NodeId, Timestamp};
use crate::state::State;

/// All facts that this node knows at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Facts<'a> {
    /// The present time.
    pub now: Timestamp,
    /// Facts about this node.
    pub local: &'a OwnFacts,
    /// The replicated state, on a manager whose store is open. It may be out of date.
    pub state: Option<&'a State>,
}

/// The present role or phase of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NodePart {
    /// The node is in no swarm.
    #[default]
    Outside,
    /// The node's daemon has just started.
    Starting,
    /// The node is joining a swarm.
    Joining,
    /// A worker.
    Worker,
    /// A manager.
    Manager,
    /// A manager that waits for its unlock key.
    Locked,
    /// The node cannot work in its role; the error tells why.
    Broken,
}

/// Free space on the disk of a manager's log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Room {
    /// Free bytes.
    pub free: u64,
    /// Why nothing is written any more, as text for users; `None` if writing works.
    pub lack: Option<String>,
}

/// The file system with the least free space among those that hold a node's state, containers and volumes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DataDisk {
    /// The directory by which it was found.
    pub path: String,
    /// Free bytes.
    pub free: u64,
}

/// The period in which a certificate is valid.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Validity {
    /// Start of the period.
    pub from: Timestamp,
    /// End of the period.
    pub until: Timestamp,
}

impl Validity {
    /// Whether less than a fifth of the certificate's lifetime is left: it should have been renewed
    /// long ago.
    #[must_use]
    pub const fn is_late(&self, now: Timestamp) -> bool {
        let life = self.until.0.saturating_sub(self.from.0);
        self.until.0.saturating_sub(now.0) < life / 5
    }
}

/// Facts that a node knows about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OwnFacts {
    /// The node's ID, once it has joined.
    pub node: Option<NodeId>,
    /// The address at which other nodes reach this node.
    pub addr: Option<IpAddr>,
    /// The node's host name.
    pub name: String,
    /// The node's role or phase.
    pub part: NodePart,
    /// Why the node cannot work in its role.
    pub error: String,
    /// Whether the node knows a leader; only on a manager whose store is open.
    pub is_led: Option<bool>,
    /// Whether the node's agent has a session with a manager; `None` outside a swarm.
    pub is_connected: Option<bool>,
    /// Whether the managers report that this node was removed from the swarm.
    pub is_removed: bool,
    /// Why the node cannot run tasks; empty if it can.
    pub degraded: String,
    /// Free space for a manager's log.
    pub room: Option<Room>,
    /// Free space for containers and volumes, once it is measured.
    pub data_disk: Option<DataDisk>,
    /// Why the node is not fit to lead, as texts for users; empty if it is fit.
    pub unfit_reasons: Vec<String>,
    /// Whether the node's clock was set by more than the accepted step.
    pub has_clock_stepped: bool,
    /// The validity of the node's certificate.
    pub certificate: Option<Validity>,
    /// Nodes whose identity two agents use; only on the leader.
    pub contested: BTreeSet<NodeId>,
    /// The newest format that each connected node's program knows; only on the leader.
    pub formats: Option<BTreeMap<NodeId, Format>>,
    /// Text about a missing backup, if backups are scheduled.
    pub backup_overdue: Option<String>,
}

/// The name of a node for users: its own name, else its host name, else its ID.
#[must_use]
pub fn name_of(node: &Node) -> String {
    node.title()
}
