//! The errors of a member of the Raft group.

use std::io;
use std::path::PathBuf;

use swarm_domain::node::advice::REPLACE_NODE;

use super::store::ProposeError;

/// An error in starting a Raft member, or in changing the Raft group.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The Raft data on disk is not the data that was written. This member must stop participating, because it could vote
    /// in a way that loses entries that it acknowledged before.
    #[error(
        "the raft data in {} is damaged: {what}; to protect the swarm this manager takes no part in \
         it any more. To replace it, {REPLACE_NODE}",
        dir.display()
    )]
    Corrupt { dir: PathBuf, what: String },
    /// The Raft data on disk was written by a newer release, so this release cannot read it. The data is not damaged.
    #[error(
        "the raft data in {} was written by a newer release: {what}. Nothing is lost: install \
         that release again and start the daemon; until then this manager does not participate. \
         Without that release, {REPLACE_NODE}",
        dir.display()
    )]
    Newer { dir: PathBuf, what: String },
    /// The Raft data on disk was encrypted with a different key than the one given.
    #[error(
        "the raft data cannot be read with this key; restore the key file that belongs to it, or \
         {REPLACE_NODE}"
    )]
    WrongKey,
    /// The Raft data on disk belongs to a different Raft member.
    #[error(
        "the raft data belongs to member {found}, not {expected}; restore the state directory \
         as a whole, or {REPLACE_NODE}"
    )]
    WrongMember { expected: u64, found: u64 },
    #[error("the raft data in {} is in use by another process: is a daemon running already?", dir.display())]
    Locked { dir: PathBuf },
    /// The file system reported an error.
    #[error("could not open {what}: {source}")]
    Io {
        what: String,
        /// The error of the file system.
        #[source]
        source: io::Error,
    },
    /// This member already belongs to a Raft group.
    #[error("this node is already part of a swarm")]
    AlreadyInitialized,
    /// The last voting member of the Raft group cannot be removed.
    #[error("the last manager cannot be removed; use `swarm leave --force` to end the swarm")]
    LastVoter,
    /// This member is not the leader, and only the leader can change the Raft group's membership.
    #[error("this manager is not the leader")]
    NotLeader,
    /// Another membership change is in progress.
    #[error("another change of the managers is in progress; try again")]
    Busy,
    /// openraft refused the Raft membership change as invalid.
    #[error("invalid change of the managers: {0}")]
    Membership(String),
    /// The initial state of a new cluster could not be committed to the Raft log.
    #[error("could not write to the swarm: {0}")]
    Propose(#[from] ProposeError),
    #[error("raft has stopped: {0}")]
    Stopped(String),
}

impl Error {
    pub(super) fn io(what: &str, source: io::Error) -> Self {
        Self::Io { what: what.to_owned(), source }
    }
}
