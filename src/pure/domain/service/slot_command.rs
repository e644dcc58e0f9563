//! User commands for individual slots of a service: stop, start, restart, remove and move.

use crate::task::Slot;
use crate::{NodeId, Service};

/// A user's command for one replica (task slot) of a service, such as stop, restart or move. The planner carries it out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaStopStartCommand {
    pub slot: Slot,
    /// The action that the user requested for the replica, such as stop, restart or move.
    pub action: ReplicaCommandKind,
    /// The target node of a move.
    pub to: Option<NodeId>,
}

/// An action that a user can request for one replica (task slot) of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaCommandKind {
    /// Stop the replica and keep it without a task until a user starts it again. This action persists; the other actions
    /// are carried out once.
    Stopped,
    /// Start a task now, even if the restart policy would not.
    Start,
    /// Replace the task with another of the same version.
    Restart,
    /// Scale the service down by removing this slot.
    Remove,
    /// Start a task on another node, and stop the current one once the new one works.
    Move,
}

impl Service {
    /// Returns the service with a user's command, such as stop or restart, recorded for one replica (task slot). It
    /// replaces any earlier command for that replica.
    #[must_use]
    pub fn with_slot_command(&self, slot: Slot, action: ReplicaCommandKind) -> Self {
        let mut next = self.clone();
        next.slot_commands.retain(|command| command.slot != slot);
        next.slot_commands.push(ReplicaStopStartCommand { slot, action, to: None });
        next
    }

    /// Returns the service with a command recorded to move one replica (task slot) to another node, unless that replica
    /// already has a command.
    #[must_use]
    pub fn with_move(mut self, slot: Slot, to: NodeId) -> Self {
        if self.slot_commands.iter().all(|command| command.slot != slot) {
            self.slot_commands.push(ReplicaStopStartCommand {
                slot,
                action: ReplicaCommandKind::Move,
                to: Some(to),
            });
        }
        self
    }

    pub fn moves_to(&self, slot: Slot) -> Option<NodeId> {
        self.slot_commands.iter().find(|command| command.slot == slot)?.to
    }

    pub fn stopped_slots(&self) -> impl Iterator<Item = Slot> + '_ {
        let stopped = self
            .slot_commands
            .iter()
            .filter(|command| command.action == ReplicaCommandKind::Stopped);
        stopped.map(|command| command.slot)
    }

    pub fn is_stopped(&self, slot: Slot) -> bool {
        self.stopped_slots().any(|stopped| stopped == slot)
    }
}
