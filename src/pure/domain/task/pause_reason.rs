//! Why an agent has paused a task. A restarted agent concludes from it whether the task may resume.
//!
//! The reason is stored as text in [`TaskStatus::message`], which Docker's clients show and other releases read. The
//! texts must therefore never change, and only this file defines them.

use std::fmt;

use super::TaskStatus;

const USER: &str = "paused";
const LEASE_EXPIRED: &str = "paused: the lease of its volume has expired";

/// Why a task was paused, as encoded in the message of its status. `Display` writes the stored text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PauseReason {
    User,
    LeaseExpired,
}

impl PauseReason {
    /// Parses the message of a task's status. Returns `None` if it records no pause.
    pub fn from_message(message: &str) -> Option<Self> {
        match message {
            USER => Some(Self::User),
            LEASE_EXPIRED => Some(Self::LeaseExpired),
            _ => None,
        }
    }
}

impl fmt::Display for PauseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::User => USER,
            Self::LeaseExpired => LEASE_EXPIRED,
        })
    }
}

impl TaskStatus {
    /// Why the task was paused, if it was. A task that fails while it is paused keeps the reason.
    pub fn pause_reason(&self) -> Option<PauseReason> {
        PauseReason::from_message(&self.message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_texts_keep_their_meaning() {
        for (text, reason) in [
            ("paused", PauseReason::User),
            ("paused: the lease of its volume has expired", PauseReason::LeaseExpired),
        ] {
            let status = TaskStatus { message: text.to_owned(), ..TaskStatus::default() };
            assert_eq!(status.pause_reason(), Some(reason));
            assert_eq!(reason.to_string(), text);
        }
        assert_eq!(["", "started", "paused: other"].map(PauseReason::from_message), [None; 3]);
    }
}
