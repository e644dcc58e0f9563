//! Mounts of a file or directory inside a volume: `VolumeOptions.Subpath` of Docker, `subPath` of Kubernetes.
//!
//! The agent mounts subpaths itself (`agent/mounts/subpaths`), because Docker Engine has them only from version 26.

use serde_json::{Value, json};

use crate::container::{Mount, MountKind};

/// The field of `VolumeOptions` with the path inside the volume.
const SUBPATH: &str = "Subpath";
/// The field of a mount that makes the agent create a missing subpath as a directory. Docker has no such field.
const CREATE_SUBPATH: &str = "CreateSubpath";

/// What happens to a task if the subpath of one of its mounts does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissingSubpathPolicy {
    /// The task fails, as in Docker.
    Fail,
    /// The subpath is created as a directory, as in Kubernetes.
    Create,
}

/// Checks that the text of a subpath cannot refer to anything outside its volume.
pub fn check(subpath: &str) -> Result<(), String> {
    let problem = if subpath.starts_with('/') {
        "is absolute: remove the leading slash"
    } else if subpath.split('/').any(|component| component == "..") {
        "contains '..': use a path inside the volume"
    } else if subpath.chars().any(char::is_control) {
        "contains control characters: remove them"
    } else {
        return Ok(());
    };
    Err(format!("the subpath {subpath:?} {problem}"))
}

/// Whether two subpaths of one volume can show the same files: one contains the other, or one has a template. The empty
/// subpath stands for the whole volume.
pub fn overlap(one: &str, other: &str) -> bool {
    let is_name = |component: &&str| !matches!(*component, "" | ".");
    let mut pairs = one.split('/').filter(is_name).zip(other.split('/').filter(is_name));
    one.contains("{{") || other.contains("{{") || pairs.all(|(one, other)| one == other)
}

#[doc(hidden)]
impl Mount {
    /// The path inside the volume that is mounted, before template expansion; `None` if the whole volume is mounted.
    pub fn subpath(&self) -> Option<&str> {
        let subpath = self.extra.get("VolumeOptions")?.get(SUBPATH)?.as_str()?;
        (self.kind == MountKind::Volume && !subpath.is_empty()).then_some(subpath)
    }

    /// Whether the task fails or the directory is created if the mount's subpath does not exist. A per-task volume, such
    /// as an `emptyDir`, starts empty, so its subpaths are always created.
    pub fn missing_subpath_policy(&self) -> MissingSubpathPolicy {
        if self.is_task_volume() || self.extra.get(CREATE_SUBPATH) == Some(&Value::Bool(true)) {
            MissingSubpathPolicy::Create
        } else {
            MissingSubpathPolicy::Fail
        }
    }

    /// The mount's subpath, if it is created when it does not exist.
    pub fn created_subpath(&self) -> Option<&str> {
        self.subpath().filter(|_| self.missing_subpath_policy() == MissingSubpathPolicy::Create)
    }

    /// Whether this mount shows only files that another mount shows too. A directory below the other's subpath does not
    /// count, because it may be a symbolic link to any part of the volume.
    pub fn is_contained_in(&self, other: &Self) -> bool {
        self.source == other.source
            && (other.subpath().is_none() || other.subpath() == self.subpath())
    }

    /// Restricts a volume mount to a subpath that is created if it does not exist.
    pub fn set_created_subpath(&mut self, subpath: &str) {
        let options = self.extra.entry("VolumeOptions".to_owned()).or_insert_with(|| json!({}));
        if let Value::Object(options) = options {
            options.insert(SUBPATH.to_owned(), subpath.into());
        }
        self.extra.insert(CREATE_SUBPATH.to_owned(), true.into());
    }

    /// Makes a volume mount show the whole volume.
    pub fn remove_subpath(&mut self) {
        self.extra.remove(CREATE_SUBPATH);
        if let Some(Value::Object(options)) = self.extra.get_mut("VolumeOptions") {
            options.remove(SUBPATH);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subpaths_overlap_if_one_contains_the_other() {
        for (one, other) in [("", "a"), ("a", "a/b"), ("./a/", "a"), ("{{.Task.ID}}", "a")] {
            assert!(overlap(one, other) && overlap(other, one), "{one} {other}");
        }
        assert!(!overlap("a", "ab") && !overlap("a/b", "a/c"));
    }

    #[test]
    fn a_subpath_is_relative_and_has_no_parent_component() {
        assert_eq!(check("a/..b/c"), Ok(()));
        for wrong in ["/a", "..", "a/../b", "a\n"] {
            assert!(check(wrong).is_err(), "{wrong}");
        }
    }
}
