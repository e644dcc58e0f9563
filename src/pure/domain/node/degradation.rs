//! What it means for its tasks that a node is degraded (docs/operating/failures.md#a-host-that-runs-out-of-something).

use serde::{Deserialize, Serialize};

use super::{Availability, Description, Node, Reachability};

/// The kind of fault that a degraded node reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DegradationKind {
    /// The host is short of a resource, or has a fault that affects only some tasks. Tasks may still start, so the node gets
    /// those that no other node can take.
    Shortage,
    NoEngine,
    /// The host is shutting down, and hands over its volumes with failover or its part in their leases.
    ShuttingDown,
    /// Another fault keeps all tasks from starting.
    #[serde(other)]
    Unusable,
}

impl Description {
    /// The kind of the node's fault; `None` if it is not degraded. A fault of an unknown kind makes it unusable.
    pub fn degradation(&self) -> Option<DegradationKind> {
        (!self.degraded.is_empty()).then(|| self.degraded_kind.unwrap_or(DegradationKind::Unusable))
    }

    /// Whether the node has no fault, or only a shortage.
    pub fn can_start_tasks(&self) -> bool {
        matches!(self.degradation(), None | Some(DegradationKind::Shortage))
    }

    /// Describes the fault and its effect, as the rest of a sentence about the node; `None` if it is not degraded.
    pub fn degradation_message(&self) -> Option<String> {
        Some(format!("{}: {}", self.degradation()?.effect(), self.degraded))
    }
}

impl DegradationKind {
    /// The effect of the fault, as the rest of a sentence about the node.
    pub const fn effect(self) -> &'static str {
        match self {
            Self::Shortage => "gets only tasks that can run nowhere else",
            Self::NoEngine | Self::ShuttingDown | Self::Unusable => "cannot run tasks",
        }
    }
}

impl Node {
    /// The kind of fault that the node has last reported; `None` if it is not degraded.
    pub fn degradation(&self) -> Option<DegradationKind> {
        self.description.as_ref()?.degradation()
    }

    /// Whether the node has last reported that its container engine does not respond.
    pub fn has_lost_engine(&self) -> bool {
        self.degradation() == Some(DegradationKind::NoEngine)
    }

    /// Whether the node has last reported that its host is shutting down.
    pub fn is_shutting_down(&self) -> bool {
        self.degradation() == Some(DegradationKind::ShuttingDown)
    }

    /// Whether the node is short of a resource, and so is the last choice for a task or a volume.
    pub fn has_shortage(&self) -> bool {
        self.degradation() == Some(DegradationKind::Shortage)
    }

    /// Whether the node accepts new tasks, if only as the last choice: it is active, reachable and can start them.
    pub fn takes_tasks(&self) -> bool {
        self.spec.availability == Availability::Active
            && self.status.reachability == Reachability::Reachable
            && self.description.as_ref().is_some_and(Description::can_start_tasks)
    }

    /// Whether the node takes tasks and is short of nothing, so that a task that works may be given up for one there.
    pub fn takes_tasks_without_shortage(&self) -> bool {
        self.takes_tasks() && !self.has_shortage()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_of_an_unknown_kind_excludes_the_node() {
        let can_start = |json| serde_json::from_str::<Description>(json).unwrap().can_start_tasks();
        assert!(can_start("{}"));
        assert!(can_start(r#"{"Degraded": "x", "DegradedKind": "shortage"}"#));
        assert!(!can_start(r#"{"Degraded": "x", "DegradedKind": "no-engine"}"#));
        assert!(!can_start(r#"{"Degraded": "x", "DegradedKind": "of-a-later-release"}"#));
        assert!(!can_start(r#"{"Degraded": "x"}"#));
    }
}
