//! Why a node is not reachable. Fencing and failover conclude from it whether the node's containers may still run.
//!
//! The reason is stored as text in [`NodeStatus::message`], which Docker's clients show and other releases read. The
//! texts must therefore never change, and only this file defines them.

use super::NodeStatus;

/// Docker's wording.
const HEARTBEAT_FAILURE: &str = "heartbeat failure";
const DAEMON_CLOSED: &str = "the node's agent closed its session and did not come back";
const LEFT: &str = "the node left the swarm, or its host went down";
const MANAGER_ADDRESS_UNKNOWN: &str = "it does not know the new address of the only manager";

/// Why a node is not reachable, as encoded in the message of its status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnreachableReason {
    /// The node's heartbeats stopped.
    HeartbeatFailure,
    /// The node's daemon exited while its host kept running.
    DaemonClosed,
    /// The node left the swarm or its host went down, so its containers have stopped too.
    Left,
    /// The address of the only manager has changed, and the node cannot learn of it.
    ManagerAddressUnknown,
}

impl NodeStatus {
    /// Parses the status message. Returns `None` if it is empty or unknown to this release.
    pub fn reason(&self) -> Option<UnreachableReason> {
        match self.message.as_str() {
            HEARTBEAT_FAILURE => Some(UnreachableReason::HeartbeatFailure),
            DAEMON_CLOSED => Some(UnreachableReason::DaemonClosed),
            LEFT => Some(UnreachableReason::Left),
            MANAGER_ADDRESS_UNKNOWN => Some(UnreachableReason::ManagerAddressUnknown),
            _ => None,
        }
    }

    /// Replaces the status message; `None` clears it.
    pub fn set_reason(&mut self, reason: Option<UnreachableReason>) {
        let message = match reason {
            Some(UnreachableReason::HeartbeatFailure) => HEARTBEAT_FAILURE,
            Some(UnreachableReason::DaemonClosed) => DAEMON_CLOSED,
            Some(UnreachableReason::Left) => LEFT,
            Some(UnreachableReason::ManagerAddressUnknown) => MANAGER_ADDRESS_UNKNOWN,
            None => "",
        };
        message.clone_into(&mut self.message);
    }
}

#[cfg(test)]
mod tests {
    use super::UnreachableReason::{DaemonClosed, HeartbeatFailure, Left, ManagerAddressUnknown};
    use super::*;

    #[test]
    fn stored_texts_keep_their_meaning() {
        let mut status = NodeStatus { message: "another text".to_owned(), ..NodeStatus::default() };
        assert_eq!(status.reason(), None);
        for (text, reason) in [
            ("heartbeat failure", Some(HeartbeatFailure)),
            ("the node's agent closed its session and did not come back", Some(DaemonClosed)),
            ("the node left the swarm, or its host went down", Some(Left)),
            ("it does not know the new address of the only manager", Some(ManagerAddressUnknown)),
            ("", None),
        ] {
            status.set_reason(reason);
            assert_eq!(status.message, text);
            assert_eq!(status.reason(), reason);
        }
    }
}
