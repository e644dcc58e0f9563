//! Finds the Compose files of a stack for which the user has named none, as Docker Compose does.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use swarm_values::{UsageError, env};

/// The names of a project's main file, in order of preference.
const MAIN_FILES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
/// The names of the file that is merged over the main file, in order of preference.
const OVERRIDE_FILES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

/// Returns the files in the variable `COMPOSE_FILE`, or else those of the working directory or its nearest parent that has any.
///
/// # Errors
/// Fails if there is no such file.
pub fn find() -> anyhow::Result<Vec<PathBuf>> {
    if let Some(paths) = env::caller("COMPOSE_FILE").filter(|paths| !paths.is_empty()) {
        return Ok(std::env::split_paths(&paths).collect());
    }
    let current = std::env::current_dir().context("cannot determine the current directory")?;
    let Some(files) = current.ancestors().find_map(in_directory) else {
        bail!(UsageError(format!(
            "there is no compose.yaml or docker-compose.yml in {} or above it: name the stack's \
             file with -c FILE",
            current.display()
        )));
    };
    let shortened = |file: &PathBuf| file.strip_prefix(&current).unwrap_or(file).to_owned();
    Ok(files.iter().map(shortened).collect())
}

/// Returns the main Compose file of a directory, followed by its override file if there is one.
pub fn in_directory(directory: &Path) -> Option<Vec<PathBuf>> {
    let first = |names: [&str; 4]| {
        names.into_iter().map(|name| directory.join(name)).find(|file| file.is_file())
    };
    Some([first(MAIN_FILES)?].into_iter().chain(first(OVERRIDE_FILES)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_preferred_main_file_is_followed_by_its_override_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        std::fs::write(path("compose.override.yaml"), "").unwrap();
        assert_eq!(in_directory(directory.path()), None);
        std::fs::write(path("docker-compose.yml"), "").unwrap();
        std::fs::write(path("compose.yaml"), "").unwrap();
        let expected = vec![path("compose.yaml"), path("compose.override.yaml")];
        assert_eq!(in_directory(directory.path()), Some(expected));
    }
}
