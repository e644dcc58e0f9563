//! Docker's rules for the source and the destination of a copy. Pure.

use anyhow::bail;
use swarm_values::local_path::PathSyntax;

/// The source or destination argument of `swarm cp`: a local path, or a path in a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CopyEndpoint<'a> {
    /// A path on this machine, or `-` for a tar archive on a standard stream.
    Local(&'a str),
    /// The name of a container and a path in it.
    Container(&'a str, &'a str),
}

impl<'a> CopyEndpoint<'a> {
    /// Parses the source or destination argument of `swarm cp`. A local path that contains a colon must begin with `/` or
    /// `.`, or on Windows with a drive.
    pub(super) fn parse(text: &'a str, syntax: PathSyntax) -> Self {
        let is_local = text.starts_with(['/', '.']) || syntax.starts_with_drive(text);
        match text.split_once(':').filter(|_| !is_local) {
            Some((container, path)) => Self::Container(container, path),
            None => Self::Local(text),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PathKind {
    Directory,
    /// A regular file, a symbolic link or a special file.
    File,
}

/// How `swarm cp` places the source at the destination path: inside the destination, merged into it, or replacing it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CopyDestinationMode<'a> {
    /// The copied file or directory is created inside the destination directory, under the given name.
    Inside(&'a str),
    /// The entries of the source directory are copied into the destination directory.
    Merge,
    /// The copied file or directory is written to the destination path itself, which is an existing file or does not
    /// exist yet.
    Replace,
}

/// Splits a path into its parent directory and its last component, ignoring trailing slashes.
pub(super) fn split(path: &str) -> (&str, &str) {
    let path = path.trim_end_matches('/');
    match path.rsplit_once('/') {
        Some(("", name)) => ("/", name),
        Some(both) => both,
        None => (".", path),
    }
}

/// Decides whether `swarm cp` copies the source into the destination directory, merges the two directories, or writes to
/// the destination path itself. The destination's kind (file or directory) is `None` if the destination does not exist.
pub(super) fn placement<'a>(
    source: &'a str,
    source_kind: PathKind,
    destination: &str,
    destination_kind: Option<PathKind>,
) -> anyhow::Result<CopyDestinationMode<'a>> {
    Ok(match (source_kind, destination_kind) {
        (_, Some(PathKind::Directory)) => match split(source).1 {
            "" | "." | ".." => CopyDestinationMode::Merge,
            name => CopyDestinationMode::Inside(name),
        },
        (PathKind::Directory, Some(PathKind::File)) => {
            bail!("cannot copy the directory {source} to the file {destination}: name a directory")
        }
        (PathKind::File, None) if destination.ends_with('/') || destination.ends_with("/.") => {
            bail!("the directory {destination} does not exist: create it first")
        }
        (PathKind::File, Some(PathKind::File)) | (_, None) => CopyDestinationMode::Replace,
    })
}

#[cfg(test)]
mod tests {
    use super::CopyDestinationMode::{Inside, Merge, Replace};
    use super::PathKind::{Directory, File};
    use super::*;

    #[test]
    fn destinations_follow_the_rules_of_docker_cp() {
        for (source, destination, expected) in [
            (("/a/f", File), ("new", None), Some(Replace)),
            (("/a/f", File), ("new/", None), None),
            (("/a/f", File), ("old", Some(File)), Some(Replace)),
            (("/a/f", File), ("old", Some(Directory)), Some(Inside("f"))),
            (("/a/d", Directory), ("new/", None), Some(Replace)),
            (("/a/d", Directory), ("old", Some(File)), None),
            (("/a/d/", Directory), ("old", Some(Directory)), Some(Inside("d"))),
            (("/a/d/.", Directory), ("old", Some(Directory)), Some(Merge)),
            (("/a/..", Directory), ("old", Some(Directory)), Some(Merge)),
            (("/", Directory), ("old", Some(Directory)), Some(Merge)),
        ] {
            assert_eq!(
                placement(source.0, source.1, destination.0, destination.1).ok(),
                expected,
                "{source:?} {destination:?}"
            );
        }
    }

    #[test]
    fn a_colon_names_a_container_unless_the_path_is_explicit() {
        assert_eq!(
            CopyEndpoint::parse("web.1/logs:/a:b", PathSyntax::Unix),
            CopyEndpoint::Container("web.1/logs", "/a:b")
        );
        for local in ["./a:b", "/a:b", "a", "-"] {
            assert_eq!(CopyEndpoint::parse(local, PathSyntax::Unix), CopyEndpoint::Local(local));
        }
        assert_eq!(
            CopyEndpoint::parse("c:/a", PathSyntax::Unix),
            CopyEndpoint::Container("c", "/a")
        );
        assert_eq!(CopyEndpoint::parse("c:/a", PathSyntax::Windows), CopyEndpoint::Local("c:/a"));
    }
}
