//! Finds the cgroup of a container, for the settings that the engine does not offer.

use std::path::{Path, PathBuf};

const CONTAINER_ID_LENGTH: usize = 64;

const ROOT: &str = "/sys/fs/cgroup";

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Cgroup {
    V1(PathBuf),
    V2(PathBuf),
}

impl Cgroup {
    /// Parses the text of `/proc/PID/cgroup`. A process may be in a cgroup below that of its container.
    pub(super) fn parse(cgroups: &str, controller: &str, container: &str) -> Option<Self> {
        let path_of = |controller: &str| {
            let mut lines = cgroups.lines().filter_map(|it| it.split_once(':')?.1.split_once(':'));
            let (_, path) = lines.find(|(names, _)| names.split(',').any(|it| it == controller))?;
            let is_named = |it: &&Path| {
                let name = it.file_name().map(|name| name.to_string_lossy());
                is_container_id(container) && name.is_some_and(|name| name.contains(container))
            };
            Path::new(path.trim_start_matches('/')).ancestors().filter(is_named).last()
        };
        let v1 = path_of(controller).map(|it| Self::V1(Path::new(ROOT).join(controller).join(it)));
        v1.or_else(|| path_of("").map(|it| Self::V2(Path::new(ROOT).join(it))))
    }
}

/// Whether a text is a whole container ID. A shorter one could occur in the name of any cgroup.
pub fn is_container_id(text: &str) -> bool {
    text.len() == CONTAINER_ID_LENGTH && text.bytes().all(|it| it.is_ascii_hexdigit())
}
