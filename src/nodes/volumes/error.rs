//! Why a volume operation has failed. The text of each error is a message for users.

use std::fmt::Display;
use std::io;
use std::sync::Arc;

use swarm_transport::TunnelError;

#[derive(Clone, Debug, thiserror::Error)]
pub enum VolumeError {
    /// An I/O error, with the path or the operation that it concerns.
    #[error("{subject}: {error}")]
    Io { subject: String, error: Arc<io::Error> },
    #[error(transparent)]
    Engine(#[from] swarm_runtime::Error),
    #[error(transparent)]
    Tunnel(#[from] TunnelError),
    /// The object store cannot be reached, or has responded with an error.
    #[error("{0}")]
    ObjectStore(String),
    /// A user's command for a dump, a backup or a restore has failed.
    #[error("{0}")]
    Command(String),
    /// A check has failed: the request, the data or the state of the volume does not permit the operation.
    #[error("{0}")]
    Refused(String),
    /// The daemon, the peer or a thread of the operation has stopped.
    #[error("{0}")]
    Interrupted(&'static str),
    /// Another error, with the file or the step that it concerns.
    #[error("{subject}: {error}")]
    Context { subject: String, error: Box<Self> },
    /// A command has failed after it began to load a dump.
    #[error("{0}; a part of the dump may have been loaded")]
    PartlyLoaded(Box<Self>),
    /// Both sides of a copy within this node have failed.
    #[error("{target}; {sender}")]
    BothSides { target: Box<Self>, sender: Box<Self> },
}

impl VolumeError {
    pub(crate) fn io(subject: impl Display, error: impl Into<io::Error>) -> Self {
        Self::Io { subject: subject.to_string(), error: Arc::new(error.into()) }
    }

    pub(crate) fn context(self, subject: impl Display) -> Self {
        Self::Context { subject: subject.to_string(), error: Box::new(self) }
    }
}

/// The checks of `domain` return their reason as text.
impl From<String> for VolumeError {
    fn from(reason: String) -> Self {
        Self::Refused(reason)
    }
}

/// The manager shows the message, and does not retry.
impl From<VolumeError> for TunnelError {
    fn from(error: VolumeError) -> Self {
        Self::Refused(error.to_string())
    }
}
