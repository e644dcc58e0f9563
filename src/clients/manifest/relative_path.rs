//! The sources of bind mounts that a Compose file gives as relative paths. Their specs name absolute paths, as with
//! Docker's client; a deployment from another machine replaces these mounts (`client/stack/relative_paths`).

use std::path::{Path, PathBuf};

/// A file or directory that a Compose file names by a relative path.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RelativePath {
    /// The absolute path on the machine that reads the Compose file.
    pub local: PathBuf,
    /// The path from the directory of the first Compose file, such as `./site`. It is the same on every machine.
    pub name: String,
}

/// A bind mount whose source is a relative path in the Compose file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelativeMount {
    /// The sidecar or init container that has the mount; empty for the main container.
    pub auxiliary: String,
    /// The path of the mount in the container.
    pub target: String,
    /// The source of the mount.
    pub path: RelativePath,
}

impl RelativePath {
    /// Names an absolute path by its position relative to the project's directory. Neither path has `.` or `..`.
    pub(super) fn new(local: PathBuf, project_dir: &Path) -> Self {
        let pairs = local.components().zip(project_dir.components());
        let shared = pairs.take_while(|(one, other)| one == other).count();
        let mut parts = vec!["..".into(); project_dir.components().count() - shared];
        if parts.is_empty() {
            parts.push(".".into());
        }
        parts.extend(local.iter().skip(shared).map(|part| part.to_string_lossy()));
        let name = parts.join("/");
        Self { local, name }
    }
}
