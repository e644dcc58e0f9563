//! The variables of a Compose project. Whatever reads a variable gets it from a [`VariableScope`].
//!
//! The precedence is that of Docker Compose: the shell, then the project's env files, then those of an included project. The
//! variables that the cluster stores for the stack come between the shell and the env files.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use swarm_domain::collections::CollectMap as _;
use swarm_domain::stack::variables::StoredVariables;

use super::dotenv;
use super::project::normalize_path;
use crate::diagnostics::{Diagnostics, SourcePosition};
use crate::{ClientEnvironment, decode};

/// The variable that lists the active profiles, unless the user names them.
pub(crate) const PROFILES_VARIABLE: &str = "COMPOSE_PROFILES";
/// The variable of the shell that lists the env files to read instead of `.env`, unless the user names them.
const ENV_FILES_VARIABLE: &str = "COMPOSE_ENV_FILES";
/// The variable of the shell that turns off the reading of the project's `.env`.
const DISABLE_ENV_FILE_VARIABLE: &str = "COMPOSE_DISABLE_ENV_FILE";
/// The variables that change how files are loaded.
pub(crate) const LOADER_VARIABLES: [&str; 3] =
    [PROFILES_VARIABLE, ENV_FILES_VARIABLE, DISABLE_ENV_FILE_VARIABLE];

/// The variables that a Compose file sees: stored ones and those of env files, over which the shell takes precedence.
#[derive(Clone, Debug, Default)]
pub struct VariableScope {
    declared: Arc<BTreeMap<String, (String, VariableSource)>>,
}

/// Where the value of a variable comes from, in order of precedence.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum VariableSource {
    Shell,
    Stored,
    /// An env file, by its path from the working directory.
    File(PathBuf),
    Unset,
}

/// The names of the variables that stack files use, by their source.
pub type VariablesBySource = BTreeMap<VariableSource, BTreeSet<String>>;

#[derive(Clone, Debug, Default)]
pub struct ProjectVariables {
    /// The scope of the files that no other file includes.
    pub(crate) top_level: VariableScope,
    /// The scopes by the numbers that source positions have for their files.
    pub(super) by_file: BTreeMap<usize, VariableScope>,
    /// The directory of the first file.
    pub(super) project_dir: PathBuf,
    /// The variables that the conversion has read so far.
    pub(super) used: RefCell<VariablesBySource>,
}

/// What the conversion of a loaded Compose project may read: files, and the variables of each place in the project.
#[derive(Clone, Copy)]
pub(crate) struct ProjectInputs<'a> {
    outside: &'a ClientEnvironment<'a>,
    variables: &'a ProjectVariables,
}

impl VariableScope {
    pub(super) fn of_stored(stored: &StoredVariables) -> Self {
        let declared = stored.0.clone().into_iter();
        let declared = declared.map(|(name, value)| (name, (value, VariableSource::Stored)));
        Self { declared: Arc::new(declared.collect_map()) }
    }

    /// Adds the variables of a project. Without `env_files`, they come from the files in `COMPOSE_ENV_FILES`, or else from
    /// `.env` in each of `directories`, of which the first takes precedence.
    #[must_use]
    pub fn with_project(
        self,
        env_files: &[PathBuf],
        directories: &[&Path],
        outside: &ClientEnvironment<'_>,
        log: &Diagnostics,
    ) -> Self {
        let mut env_files = env_files.to_vec();
        if env_files.is_empty() {
            let listed = (outside.variable)(ENV_FILES_VARIABLE).unwrap_or_default();
            env_files.extend(listed.split(',').filter(|it| !it.is_empty()).map(PathBuf::from));
        }
        if !env_files.is_empty() {
            return self.with_env_files(&env_files, outside.dir, outside, log);
        }
        if is_dotenv_disabled(outside, log) {
            return self;
        }
        let mut directories = directories.to_vec();
        directories.dedup();
        let add = |scope: Self, dir: &Path| scope.with_env_files(&[], dir, outside, log);
        directories.into_iter().fold(self, add)
    }

    pub fn get(&self, name: &str, outside: &ClientEnvironment<'_>) -> Option<String> {
        (outside.variable)(name).or_else(|| Some(self.declared.get(name)?.0.clone()))
    }

    /// Returns all variables except those of the shell.
    pub fn declared(&self) -> impl Iterator<Item = (String, String)> {
        self.declared.iter().map(|(name, (value, _))| (name.clone(), value.clone()))
    }

    fn source(&self, name: &str, outside: &ClientEnvironment<'_>) -> VariableSource {
        if (outside.variable)(name).is_some() {
            return VariableSource::Shell;
        }
        self.declared.get(name).map_or(VariableSource::Unset, |(_, source)| source.clone())
    }

    /// Returns this scope with the variables that it lacks from env files, or else from `.env` in `dir`. Later files
    /// override earlier ones.
    pub(super) fn with_env_files(
        &self,
        files: &[PathBuf],
        dir: &Path,
        outside: &ClientEnvironment<'_>,
        log: &Diagnostics,
    ) -> Self {
        let (default, is_default) = ([dir.join(".env")], files.is_empty());
        let (mut variables, mut declared) = (BTreeMap::new(), BTreeMap::new());
        for path in if is_default { &default } else { files } {
            let path = normalize_path(outside.dir, path);
            let bytes = match (outside.read)(&path, decode::MAX_FILE_SIZE) {
                Ok(bytes) => bytes,
                // A directory named `.env` is usually a Python environment.
                Err(error)
                    if is_default
                        && matches!(
                            error.kind(),
                            ErrorKind::NotFound | ErrorKind::IsADirectory
                        ) =>
                {
                    continue;
                }
                Err(error) => {
                    let message = format!("cannot read {}: {error}", path.display());
                    log.error(SourcePosition::default(), message);
                    continue;
                }
            };
            match parse_env_file(&bytes, &|name| self.get(name, outside), variables.clone()) {
                Ok(read) => {
                    let source = VariableSource::of_file(&path, outside);
                    let new = read.iter().filter(|(name, it)| variables.get(*name) != Some(*it));
                    declared
                        .extend(new.map(|(name, it)| (name.clone(), (it.clone(), source.clone()))));
                    variables = read;
                }
                Err((line, message)) => {
                    let message = format!("{}:{line}: {message}", path.display());
                    log.error(SourcePosition::default(), message);
                }
            }
        }
        declared.extend(BTreeMap::clone(&self.declared));
        Self { declared: Arc::new(declared) }
    }
}

impl VariableSource {
    fn of_file(path: &Path, outside: &ClientEnvironment<'_>) -> Self {
        Self::File(path.strip_prefix(outside.dir).unwrap_or(path).to_owned())
    }
}

impl ProjectVariables {
    /// Whether a path is a `.env` in or above the project's directory, for which the stored variables stand in.
    pub(crate) fn is_project_dotenv(&self, path: &str) -> bool {
        self.project_dir.ancestors().any(|dir| dir.join(".env") == Path::new(path))
    }
}

/// Adds the variables of a `.env` file to those of earlier files. A reference to a variable is first given to `lookup`.
pub fn parse_env_file(
    bytes: &[u8],
    lookup: &dyn Fn(&str) -> Option<String>,
    earlier: BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>, (usize, String)> {
    let text = decode::text(bytes).map_err(|message| (1, message))?;
    dotenv::parse(&decode::with_unix_line_endings(&text), lookup, earlier)
}

fn is_dotenv_disabled(outside: &ClientEnvironment<'_>, log: &Diagnostics) -> bool {
    let value = (outside.variable)(DISABLE_ENV_FILE_VARIABLE).unwrap_or_default();
    match value.to_lowercase().as_str() {
        "1" | "t" | "true" => true,
        "" | "0" | "f" | "false" => false,
        _ => {
            let message = format!("{DISABLE_ENV_FILE_VARIABLE}: use true or false, not {value:?}");
            log.error(SourcePosition::default(), message);
            false
        }
    }
}

impl<'a> ProjectInputs<'a> {
    pub(crate) const fn new(
        outside: &'a ClientEnvironment<'a>,
        variables: &'a ProjectVariables,
    ) -> Self {
        Self { outside, variables }
    }

    /// Reads a file up to a size limit.
    pub(super) fn read(self, path: &str, max_bytes: usize) -> std::io::Result<Vec<u8>> {
        (self.outside.read)(Path::new(path), max_bytes)
    }

    pub(super) fn variable(self, name: &str, position: SourcePosition) -> Option<String> {
        self.record(name, self.scope_at(position).source(name, self.outside));
        self.scope_at(position).get(name, self.outside)
    }

    /// Like [`Self::variable`], for a text that is a variable's name only if that is set. It may be a part of a password.
    pub(super) fn variable_if_set(self, name: &str, position: SourcePosition) -> Option<String> {
        self.scope_at(position).get(name, self.outside).and_then(|_| self.variable(name, position))
    }

    /// Whether a variable is stored, or an env file of the project, such as `.env`, defines it for a position.
    pub(super) fn is_declared(self, name: &str, position: SourcePosition) -> bool {
        self.scope_at(position).declared.contains_key(name)
    }

    /// Returns the stored variables if an `env_file` is the project's `.env`, and `None` for other files.
    pub(super) fn stored_in_place_of(self, path: &str) -> Option<BTreeMap<String, String>> {
        let declared = self.variables.top_level.declared.iter();
        let stored = declared.filter(|(_, (_, source))| *source == VariableSource::Stored);
        let stored = stored.map(|(name, (value, _))| (name.clone(), value.clone()));
        self.variables.is_project_dotenv(path).then(|| stored.collect_map())
    }

    pub(super) fn file_source(self, path: &str) -> VariableSource {
        VariableSource::of_file(Path::new(path), self.outside)
    }

    pub(super) fn record(self, name: &str, source: VariableSource) {
        self.variables.used.borrow_mut().entry(source).or_default().insert(name.to_owned());
    }

    pub(super) fn take_used_variables(self, log: &Diagnostics) -> VariablesBySource {
        for used in log.variable_uses().iter().filter(|it| it.name != "PWD") {
            self.record(&used.name, self.scope_at(used.position).source(&used.name, self.outside));
        }
        self.variables.used.take()
    }

    /// Returns a variable of the shell, for the places where only `docker stack deploy` reads one, and Compose does not.
    pub(super) fn shell_variable(self, name: &str) -> Option<String> {
        (self.outside.variable)(name)
    }

    fn scope_at(self, position: SourcePosition) -> &'a VariableScope {
        self.variables.by_file.get(&position.file).unwrap_or(&self.variables.top_level)
    }
}
