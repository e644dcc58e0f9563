//! Finds the Compose files of a stack for which the user has named none, as Docker Compose does.

use std::path::{Path, PathBuf};

use swarm_manifest::{ClientEnvironment, Diagnostics, VariableScope};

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
/// Variables come from the shell, then from `env_files` or the working directory's `.env`.
pub(super) fn find(
    env_files: &[PathBuf],
    outside: &ClientEnvironment<'_>,
) -> anyhow::Result<Vec<PathBuf>> {
    let log = Diagnostics::default();
    let variables = VariableScope::default().with_project(env_files, &[outside.dir], outside, &log);
    log.finish()?;
    let variable = |name| variables.get(name, outside).filter(|value| !value.is_empty());
    if let Some(paths) = variable("COMPOSE_FILE") {
        return Ok(match variable("COMPOSE_PATH_SEPARATOR") {
            Some(separator) => paths.split(&separator).map(PathBuf::from).collect(),
            None => std::env::split_paths(&paths).collect(),
        });
    }
    let files = outside.dir.ancestors().find_map(in_directory).unwrap_or_default();
    let shortened = |file: &PathBuf| file.strip_prefix(outside.dir).unwrap_or(file).to_owned();
    Ok(files.iter().map(shortened).collect())
}

/// Returns the main Compose file of a directory, followed by its override file if there is one.
fn in_directory(directory: &Path) -> Option<Vec<PathBuf>> {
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

    #[test]
    fn dotenv_names_the_files_unless_the_shell_does_or_it_is_a_directory() {
        let directory = tempfile::tempdir().unwrap();
        let dir = directory.path();
        let found = |shell: Option<&str>| {
            let read = |path: &Path, _: usize| std::fs::read(path);
            let variable = |name: &str| shell.filter(|_| name == "COMPOSE_FILE").map(str::to_owned);
            find(&[], &ClientEnvironment { read: &read, variable: &variable, dir }).unwrap()
        };
        std::fs::write(dir.join("compose.yaml"), "").unwrap();
        std::fs::write(dir.join(".env"), "COMPOSE_FILE=a.yml,b.yml\nCOMPOSE_PATH_SEPARATOR=,")
            .unwrap();
        assert_eq!(found(None), ["a.yml", "b.yml"].map(PathBuf::from));
        assert_eq!(found(Some("c.yml")), [PathBuf::from("c.yml")]);
        std::fs::remove_file(dir.join(".env")).unwrap();
        std::fs::create_dir(dir.join(".env")).unwrap();
        assert_eq!(found(None), [PathBuf::from("compose.yaml")]);
    }
}
