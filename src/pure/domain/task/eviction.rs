//! The reasons for which the cluster stops a task although no user has changed or stopped the task's service.

use crate::ServiceId;

/// The reason why the cluster has taken a task off its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EvictionReason {
    /// A task of the given service, which has a higher priority, needed the task's resources.
    Preempted(ServiceId),
    NodeDrained,
    NodeDown,
    NodeRemoved,
    /// The task's node no longer met the service's placement rules, such as its constraints.
    PlacementRules,
    /// A volume of the task was moved, restored or detached, or its current data is on another node.
    VolumeUnavailable,
    /// Rebalancing moved the task's replica to another node.
    Rebalanced,
}

impl EvictionReason {
    /// The reason's name in the API's tasks and events. The names never change.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Preempted(_) => "preempted",
            Self::NodeDrained => "node-drained",
            Self::NodeDown => "node-down",
            Self::NodeRemoved => "node-removed",
            Self::PlacementRules => "placement-rules",
            Self::VolumeUnavailable => "volume-unavailable",
            Self::Rebalanced => "rebalanced",
        }
    }

    /// Describes the reason for users. `name_of` returns the name of a service, or `None` if the service is gone or the
    /// reader may not see it.
    pub fn describe(self, name_of: impl FnOnce(ServiceId) -> Option<String>) -> String {
        match self {
            Self::Preempted(by) => match name_of(by) {
                Some(name) => return format!("preempted by {name}, which has a higher priority"),
                None => "preempted by a service with a higher priority",
            },
            Self::NodeDrained => "node drained",
            Self::NodeDown => "node down",
            Self::NodeRemoved => "node removed",
            Self::PlacementRules => "the node no longer meets the placement rules",
            Self::VolumeUnavailable => "its volume was moved, restored or detached",
            Self::Rebalanced => "moved by rebalancing",
        }
        .to_owned()
    }
}
