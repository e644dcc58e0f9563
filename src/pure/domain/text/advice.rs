//! The host on which a command in a message must be run. Messages reach the command line as text, so [`CommandHost`] both
//! writes these words and reads them back.
//!
//! To add a command to a message:
//!
//! 1. Put it in backticks, with placeholders in capitals. Quote users' text with `domain/text/shell`, and name nodes and volumes
//!    with `state/references`. If a flag replaces a list or a label, repeat the present entries.
//! 2. Write a `CommandHost` after a command for another host. `console/advice` adds the user's `--host` or `--context` to the
//!    other commands, or marks them with the role that the user lacks.
//! 3. Add a case that pastes it to `tests/operator/pasted_advice`, or to `tests/e2e/pasted_advice` if it needs hosts.
//!    `tests/support/advice_cases.rs` describes the format, and `tests/e2e/pasted_advice/alarms.rs` accounts for every kind of
//!    alarm.
//! 4. Run `cargo test --test operator pasted_advice`. It also parses each `swarm` command in the source's messages, and runs
//!    those that only read. The short tier plays at most 24 cases.

use std::fmt;

/// The host of an advised command, which a message states right after that command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandHost {
    ThisNode,
    ThatNode,
    AnyManager,
    OtherManager,
    WorkingManager,
    UnlockedManager,
    LeadingManager,
}

impl CommandHost {
    const ALL: [Self; 7] = [
        Self::ThisNode,
        Self::ThatNode,
        Self::AnyManager,
        Self::OtherManager,
        Self::WorkingManager,
        Self::UnlockedManager,
        Self::LeadingManager,
    ];

    const fn as_str(self) -> &'static str {
        match self {
            Self::ThisNode => "here",
            Self::ThatNode => "there",
            Self::AnyManager => "on a manager",
            Self::OtherManager => "on another manager",
            Self::WorkingManager => "on a working manager",
            Self::UnlockedManager => "on an unlocked manager",
            Self::LeadingManager => "on the leader",
        }
    }

    /// Reads the host from the text that follows a command's closing backtick.
    pub fn read(text: &str) -> Option<Self> {
        let text = text.strip_prefix(' ')?;
        Self::ALL.into_iter().find(|host| {
            text.strip_prefix(host.as_str()).is_some_and(|it| !it.starts_with(char::is_alphabetic))
        })
    }
}

impl fmt::Display for CommandHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::CommandHost;

    #[test]
    fn a_written_host_is_read_back() {
        for host in CommandHost::ALL {
            assert_eq!(CommandHost::read(&format!(" {host}, then wait")), Some(host));
        }
        assert_eq!(CommandHost::read(" therefore fails"), None);
    }
}
