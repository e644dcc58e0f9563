//! Decides what an uploaded relative path becomes, from a description of the path and without I/O.

use swarm_domain::admission::MountAccess;
use swarm_domain::secret::{MAX_CONFIG_BYTES, MAX_SECRET_BYTES};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PathContent {
    Missing,
    /// A directory that has no files, apart from placeholders such as `.gitkeep`.
    EmptyDirectory,
    Directory,
    File {
        size: u64,
        /// Whether only its owner may read the file, or its name or content suggests credentials.
        is_confidential: bool,
    },
    /// A socket, a named pipe or a device.
    SpecialFile,
}

/// What a relative path has been in earlier deployments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EarlierPathUse {
    None,
    Volume,
    UploadedContent,
}

/// The facts that determine what a relative path becomes.
#[derive(Clone, Copy, Debug)]
pub(super) struct PathDescription {
    pub(super) content: PathContent,
    /// [`MountAccess::Write`] if any container mounts the path itself as writable.
    pub(super) access: MountAccess,
    /// Whether a container mounts a directory below the path as writable.
    pub(super) has_writable_subdirectory: bool,
    /// Whether a directory above the path becomes a volume.
    pub(super) is_below_volume: bool,
    pub(super) earlier: EarlierPathUse,
}

/// The kind of object that a relative path becomes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PathConversion {
    Config,
    Secret,
    Image,
    Volume,
    /// The path becomes a subpath of the volume of a directory above it, so that both show the same data.
    VolumeSubpath,
}

/// The reason why a relative path cannot be uploaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum PathRefusal {
    #[error(
        "the directory has files and is mounted writable: add `:ro` to upload the files, or mount a \
         named volume to keep what the service writes"
    )]
    WritableDirectory,
    #[error(
        "the path does not exist on this machine: create it, or write an absolute path to mount it \
         from the nodes"
    )]
    Missing,
    #[error(
        "a socket, named pipe or device cannot be uploaded: write an absolute path to mount it from \
         the nodes"
    )]
    SpecialFile,
}

/// Returns what a relative path becomes. Fails if no object of the cluster would behave like the bind mount.
pub(super) fn convert(path: PathDescription) -> Result<PathConversion, PathRefusal> {
    use PathContent::{Directory, EmptyDirectory, File, Missing, SpecialFile};
    let is_writable = path.access == MountAccess::Write;
    let is_written = is_writable || path.has_writable_subdirectory;
    match (path.content, path.earlier) {
        (SpecialFile, _) => Err(PathRefusal::SpecialFile),
        (File { size, is_confidential }, _) => {
            let (object, limit) = if is_confidential {
                (PathConversion::Secret, MAX_SECRET_BYTES)
            } else {
                (PathConversion::Config, MAX_CONFIG_BYTES)
            };
            Ok(if (1..limit as u64).contains(&size) { object } else { PathConversion::Image })
        }
        // A file that has vanished must not turn into an empty volume.
        (Missing, EarlierPathUse::UploadedContent) => Err(PathRefusal::Missing),
        (Missing | EmptyDirectory, EarlierPathUse::Volume) => Ok(PathConversion::Volume),
        // The directory has been filled on this machine, such as by `docker compose up`.
        (Directory, EarlierPathUse::Volume) if is_written => Ok(PathConversion::Volume),
        _ if path.is_below_volume => Ok(PathConversion::VolumeSubpath),
        (Missing | EmptyDirectory, _) if is_written => Ok(PathConversion::Volume),
        (Missing, _) => Err(PathRefusal::Missing),
        (Directory, _) if is_writable => Err(PathRefusal::WritableDirectory),
        (Directory | EmptyDirectory, _) => Ok(PathConversion::Image),
    }
}
