//! The request to pause a container for a while, such as for the last pass of a volume copy.

use std::path::PathBuf;

use tokio::sync::watch;

use crate::Error;

/// A pause of one container that ends when it is no longer needed, or when this process dies or hangs.
#[derive(Debug)]
pub struct TemporaryPause {
    /// The engine's ID of the container.
    pub container: String,
    /// A file that contains the container's ID for as long as this pause may be in effect.
    pub record: PathBuf,
    /// Reports how the pause has begun. The pause lasts until all receivers are dropped.
    pub status: watch::Sender<TemporaryPauseStatus>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TemporaryPauseStatus {
    /// The container is not paused yet.
    Pending,
    /// The container was paused, for this request or earlier by a user.
    Paused,
    /// The container has exited or was removed.
    NotRunning,
    /// The container could not be paused.
    Failed(Error),
}
