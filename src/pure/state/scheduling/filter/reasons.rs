//! The reasons why a node cannot take a task, and their messages.

use std::fmt;

use swarm_domain::labels::SPREAD;
use swarm_domain::node::Availability;
use swarm_domain::service::Protocol;
use swarm_domain::service::placement::labels::SKEW;
use swarm_domain::service::placement::spread::{SpreadConstraint, SpreadLimit};
use swarm_domain::service::placement::{Constraint, normal_arch};
use swarm_domain::{Node, ServiceId};

use crate::scheduling::devices::DeviceShortage;
use crate::scheduling::fit::{MAX_NETWORKED_TASKS, MAX_TASKS, ResourceShortfall};

/// A category of reasons why nodes cannot take a task. Most come from the scheduler's filters. The planner itself detects
/// two: no free gateway IP address for the node (`Gateway`), and conflicting volume data on the node (`Data`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodeRejectionCategory {
    /// The node takes no tasks now.
    NotReady,
    /// The node has too little free CPU, memory or generic resources for the task.
    Resources,
    Constraints,
    Taints,
    Platform,
    /// A host port that the task needs is already in use on the node.
    Ports,
    DevicesMissing,
    /// Other tasks on the node hold the devices that the task requests.
    DevicesInUse,
    /// The service has reached its maximum of replicas on the node.
    Replicas,
    /// The task would exceed the maximum skew of a spread label.
    Skew,
    SpreadLabel,
    /// The task would violate a spread constraint.
    Spread,
    /// The node has reached its maximum of tasks on cluster networks.
    Network,
    /// The node has reported no key for encrypted networks.
    Encryption,
    /// The task's network has no free IP address left to give the node a gateway in that network.
    Gateway,
    /// The node has reached its maximum of tasks.
    Engine,
    /// The node has a volume with the name that the task needs, but that volume does not hold the task's current data.
    Data,
}

/// A specific reason why a node cannot take a task.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum NodeRejectionReason<'a> {
    /// The node has never connected.
    Unknown,
    Down,
    Disconnected,
    /// A user has paused or drained the node.
    Unavailable(Availability),
    /// The node cannot run tasks, for the given reason.
    Degraded(&'a str),
    /// The node has too little of a resource.
    Insufficient(ResourceShortfall<'a>),
    Constraint(&'a Constraint),
    InvalidConstraint(&'a str),
    /// The service has an affinity to the named service, which has no task on the node. The boolean tells whether the
    /// named service exists.
    AffinityUnmet(&'a str, bool),
    /// An anti-affinity is not met: the named service runs on the node.
    AntiAffinityUnmet(&'a str),
    /// The given service runs on the node and has an anti-affinity to the task's service.
    AntiAffinityOfOther(ServiceId),
    Taint(&'a str),
    /// The service's image is not available for the node's platform, which this variant holds.
    Platform(&'a Node),
    /// Another task on the node already uses this host port.
    Port(Protocol, u16),
    /// The node could not satisfy this request for devices even without any other task.
    DevicesMissing(DeviceShortage<'a>),
    /// The node cannot satisfy this request for devices, because other tasks hold them.
    DevicesInUse(DeviceShortage<'a>),
    /// The service has reached this maximum of replicas per node.
    Replicas(u64),
    /// Placing the task on the node would exceed this maximum skew of the service's topology spread.
    Skew(u64),
    /// The node lacks the label of this spread constraint.
    MissingSpreadLabel(&'a SpreadConstraint),
    /// The task would violate this spread constraint.
    Spread(&'a SpreadConstraint),
    /// The node has reached its maximum of tasks on cluster networks.
    NetworkTaskLimit,
    TaskLimit,
    /// The node has reported no key for encrypted networks.
    Encryption,
}

impl NodeRejectionCategory {
    /// Returns Docker's message for `count` nodes that the scheduler rejected for a reason of this category.
    pub fn text(self, count: u32) -> String {
        let nodes = if count == 1 { "1 node".to_owned() } else { format!("{count} nodes") };
        match self {
            Self::NotReady => format!("{nodes} not available for new tasks"),
            Self::Resources => format!("insufficient resources on {nodes}"),
            Self::Constraints => format!("scheduling constraints not satisfied on {nodes}"),
            Self::Taints => format!("taints not tolerated on {nodes}"),
            Self::Platform => format!("unsupported platform on {nodes}"),
            Self::Ports => format!("host-mode port already in use on {nodes}"),
            Self::DevicesMissing => format!("requested devices missing on {nodes}"),
            Self::DevicesInUse => format!("requested devices in use on {nodes}"),
            Self::Replicas => "max replicas per node limit exceed".to_owned(),
            Self::Skew => format!("maximum skew ({SKEW}) would be exceeded on {nodes}"),
            Self::SpreadLabel => {
                format!("node label of a spread constraint ({SPREAD}) missing on {nodes}")
            }
            Self::Spread => format!("spread constraint ({SPREAD}) not satisfied on {nodes}"),
            Self::Network => {
                format!(
                    "limit of {MAX_NETWORKED_TASKS} tasks on cluster networks reached on {nodes}"
                )
            }
            Self::Engine => {
                format!("limit of {MAX_TASKS} tasks per engine reached on {nodes}")
            }
            Self::Encryption => {
                format!("no key for encrypted networks on {nodes}")
            }
            Self::Gateway => {
                format!("no address left in the service's network for a gateway on {nodes}")
            }
            Self::Data => format!("its volume holds other data on {nodes}"),
        }
    }
}

impl fmt::Display for NodeRejectionReason<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown => f.write_str("has not connected yet"),
            Self::Down => f.write_str("down"),
            Self::Disconnected => f.write_str("its agent is disconnected"),
            Self::Unavailable(Availability::Drain) => f.write_str("drained"),
            Self::Unavailable(_) => f.write_str("paused"),
            Self::Degraded(why) => write!(f, "cannot run tasks: {why}"),
            Self::Insufficient(lack) => lack.fmt(f),
            Self::Constraint(constraint) => f.write_str(&constraint.unmet()),
            Self::InvalidConstraint(text) => write!(f, "{text:?} is not a valid constraint"),
            Self::AffinityUnmet(name, true) => write!(f, "no task of {name} runs there"),
            Self::AffinityUnmet(name, false) => write!(f, "there is no service {name}"),
            Self::AntiAffinityUnmet(name) => write!(f, "{name} runs there"),
            Self::AntiAffinityOfOther(_) => {
                f.write_str("another service on the node has an anti-affinity to this service")
            }
            Self::Taint(taint) => write!(f, "its taint {taint} is not tolerated"),
            Self::Platform(node) => {
                let platform = node.description.as_ref().map(|it| &it.platform);
                let (os, arch) =
                    platform.map_or(("", ""), |it| (it.os.as_str(), normal_arch(&it.architecture)));
                write!(f, "there is no image for {os}/{arch}")
            }
            Self::Port(protocol, port) => write!(f, "port {port}/{} is taken", protocol.as_str()),
            Self::DevicesMissing(request) => match request.available() {
                0 => write!(f, "needs {request}, but its engine offers no such device"),
                count => write!(f, "needs {request}, but its engine offers only {count}"),
            },
            Self::DevicesInUse(request) => match request.available() {
                0 => write!(f, "needs {request}, which other tasks hold"),
                count => write!(f, "needs {request}, but other tasks hold all except {count}"),
            },
            Self::Replicas(most) => write!(f, "has {most} of its tasks, the maximum per node"),
            Self::Skew(skew) => {
                write!(f, "placing it here would exceed the maximum skew of {skew}")
            }
            Self::MissingSpreadLabel(constraint) => {
                write!(f, "has no {}, which a spread constraint requires", constraint.key)
            }
            Self::Spread(SpreadConstraint { key, limit: SpreadLimit::MaxSkew(skew) }) => {
                write!(f, "one more task would exceed the maximum skew of {skew} for {key}")
            }
            Self::Spread(SpreadConstraint { key, limit: SpreadLimit::MaxReplicas(most) }) => {
                write!(f, "one more task would exceed the maximum of {most} per value of {key}")
            }
            Self::NetworkTaskLimit => {
                write!(f, "has {MAX_NETWORKED_TASKS} tasks, the maximum on cluster networks")
            }
            Self::TaskLimit => write!(f, "has {MAX_TASKS} tasks, the maximum per engine"),
            Self::Encryption => f.write_str("has no key for encrypted networks"),
        }
    }
}
