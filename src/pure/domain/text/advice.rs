//! The host on which a command in a message must be run. Messages reach the command line as text, so [`CommandHost`] both
//! writes these words and reads them back.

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
