//! The environment of a service's container, from `env_file` and `environment`.
//!
//! `docker stack deploy` reads an `env_file` verbatim, and Docker Compose replaces variables in it. Here only what is clearly
//! a variable is replaced, and the rest stays verbatim, so that quotes and a `$` in a password are kept.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use swarm_domain::collections::DynSort as _;
use swarm_domain::git_source::MissingInput;

use super::interpolate::{self, UnsetVariablePolicy, VariableLookup};
use super::variables::{ProjectInputs, VariableSource};
use crate::byte_budget::ByteBudget;
use crate::decode;
use crate::diagnostics::{Diagnostics, SourcePosition};
use crate::fields::YamlMappingReader;
use crate::tree::{YamlNode, YamlValue};
use crate::unconverted::compose as unconverted;

/// Variables by name. One without a value is removed from the environment of the image.
type Environment = BTreeMap<String, Option<String>>;

/// The values from a service's env files by name, each with its source, unless its line only names a variable.
type FileVariables = BTreeMap<String, (String, Option<VariableSource>)>;

struct EnvFile {
    path: String,
    is_required: bool,
    /// Whether no variables are replaced in the file's values (`format: raw`).
    is_raw: bool,
    position: SourcePosition,
}

/// Reads the variables of `env_file`, then those of `environment`, and returns them as sorted `NAME=value`.
pub(super) fn read(fields: &YamlMappingReader<'_>, inputs: ProjectInputs<'_>) -> Vec<String> {
    let mut written = fields.values("environment");
    for (name, entry) in fields.get("environment").and_then(YamlNode::map).into_iter().flatten() {
        if let Some(value @ None) = written.get_mut(name) {
            *value = inputs.variable(name, entry.key);
        }
    }
    let mut from_files = FileVariables::new();
    for item in fields.list("env_file") {
        if let Err(message) =
            EnvFile::of(item, fields).read(inputs, &written, &mut from_files, fields.log)
        {
            fields.log.error(item.position, message);
        }
    }
    let mut variables = Environment::new();
    for (name, (value, source)) in from_files {
        if let Some(source) = source.filter(|_| !written.contains_key(&name)) {
            inputs.record(&name, source);
        }
        variables.insert(name, Some(value));
    }
    variables.extend(written);
    let line = |(name, value): (String, Option<String>)| match value {
        None => name,
        // Docker's client fills in an empty value from the shell.
        Some(value) if value.is_empty() => {
            format!("{name}={}", inputs.shell_variable(&name).unwrap_or_default())
        }
        Some(value) => format!("{name}={value}"),
    };
    let mut environment: Vec<String> = variables.into_iter().map(line).collect();
    environment.dyn_sort();
    environment
}

/// Writes the values that a service's `environment` takes from `.env` into the service, for clients that do not read that file.
pub(super) fn write_dotenv_values(service: &mut YamlNode, inputs: ProjectInputs<'_>) {
    let entries = service.get_mut("environment").and_then(YamlNode::map_mut);
    for (name, entry) in entries.into_iter().flatten() {
        if entry.node.value == YamlValue::Null
            && inputs.is_declared(name, entry.key)
            && let Some(text) = inputs.variable(name, entry.key)
        {
            entry.node.value = YamlValue::Text { text, plain: false };
        }
    }
}

impl EnvFile {
    fn of(item: &YamlNode, service: &YamlMappingReader<'_>) -> Self {
        let position = item.position;
        if let Some(path) = item.text() {
            return Self { path: path.to_owned(), is_required: true, is_raw: false, position };
        }
        let fields = YamlMappingReader::new(item, service.path_of("env_file"), service.log);
        let path = fields.text("path").unwrap_or_default();
        let is_required = fields.flag("required") != Some(false);
        fields.report_unconverted(unconverted::ENV_FILE);
        fields.reject_unknown();
        let is_raw = item.get("format").and_then(YamlNode::text) == Some("raw");
        Self { path, is_required, is_raw, position }
    }

    /// Adds this file's variables. The stored ones count as the last lines of the project's `.env`, which may then be missing.
    fn read(
        &self,
        inputs: ProjectInputs<'_>,
        written: &Environment,
        variables: &mut FileVariables,
        log: &Diagnostics,
    ) -> Result<(), String> {
        let path = &self.path;
        let stored = inputs.stored_in_place_of(path);
        match (inputs.read(path, decode::MAX_FILE_SIZE), &stored) {
            (Ok(bytes), _) => decode::text(&bytes)
                .and_then(|text| self.add_variables(&text, inputs, written, variables))
                .map_err(|message| format!("{path}: {message}"))?,
            (Err(_), _) if !self.is_required => {}
            (Err(error), Some(stored)) if error.kind() == ErrorKind::NotFound => {
                if stored.is_empty() {
                    log.record_missing(MissingInput::EnvFile);
                    return Err(format!(
                        "cannot read {path}: {error}: add the file, or store its variables with `swarm stack env set STACK NAME=VALUE`"
                    ));
                }
            }
            (Err(error), _) => return Err(format!("cannot read {path}: {error}")),
        }
        let stored = stored.into_iter().flatten();
        variables.extend(stored.map(|(name, value)| (name, (value, Some(VariableSource::Stored)))));
        Ok(())
    }

    /// Adds the `NAME=value` lines of this file to `variables`. `written` is the service's `environment`.
    fn add_variables(
        &self,
        text: &str,
        inputs: ProjectInputs<'_>,
        written: &Environment,
        variables: &mut FileVariables,
    ) -> Result<(), String> {
        let mut bytes_left = 2 * decode::MAX_FILE_SIZE;
        // A value is looked up twice: to see whether it is set, and to insert it.
        let lookups = ByteBudget::of_bytes(2 * bytes_left);
        for (number, line) in (1..).zip(decode::with_unix_line_endings(text).lines()) {
            let line = line.trim_start();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let line = line.strip_prefix("export ").map_or(line, str::trim_start);
            let (name, value) =
                line.split_once('=').map_or((line, None), |(name, value)| (name, Some(value)));
            if name.is_empty() || name.contains(char::is_whitespace) {
                return Err(format!("line {number} is not of the form NAME=value"));
            }
            let of_service = |name: &str| {
                written
                    .get(name)
                    .map(Option::as_ref)
                    .or_else(|| Some(Some(&variables.get(name)?.0)))
            };
            let lookup = |name: &str| {
                lookups.look_up(|| {
                    inputs
                        .variable_if_set(name, self.position)
                        .or_else(|| of_service(name)?.cloned())
                })
            };
            let is_declared =
                |name: &str| inputs.is_declared(name, self.position) || of_service(name).is_some();
            let too_large = || format!("line {number}: the values exceed 8 MiB in total");
            let source = value.map(|_| inputs.file_source(&self.path));
            let value = match value {
                None => lookups.look_up(|| inputs.variable_if_set(name, self.position)),
                Some(value) if self.is_raw || value.starts_with('\'') => Some(value.to_owned()),
                Some(value) => Some(
                    replace_variables(value, &lookup, &is_declared, bytes_left)
                        .ok_or_else(too_large)?,
                ),
            };
            if lookups.is_exceeded() {
                return Err(too_large());
            }
            // A name without a value is omitted if there is no such variable.
            if let Some(value) = value {
                bytes_left = bytes_left.saturating_sub(value.len());
                variables.insert(name.to_owned(), (value, source));
            }
        }
        Ok(())
    }
}

/// Replaces `${NAME}` if the variable is set or has a default, and `$NAME` if a file declares the variable. Returns `None` if
/// the result exceeds `max_bytes`.
fn replace_variables(
    value: &str,
    lookup: VariableLookup<'_>,
    is_declared: &dyn Fn(&str) -> bool,
    max_bytes: usize,
) -> Option<String> {
    let (mut result, mut rest) = (String::new(), value);
    while let Some(start) = rest.find('$') {
        let (before, expression) = rest.split_at(start);
        let expression = &expression[..expression_length(expression)];
        let inner = expression[1..].trim_start_matches('{');
        let (name, modifier) = inner.split_at(name_length(inner));
        let is_variable = if expression.starts_with("${") {
            lookup(name).is_some() || modifier.starts_with(":-") || modifier.starts_with('-')
        } else {
            is_declared(name)
        };
        let expanded = (is_variable && !before.ends_with('\\')).then(|| {
            interpolate::expand(expression, UnsetVariablePolicy::Kept, lookup, &mut |_| {}).ok()
        });
        result.push_str(before);
        result.push_str(expanded.flatten().as_deref().unwrap_or(expression));
        if result.len() > max_bytes {
            return None;
        }
        rest = &rest[start + expression.len()..];
    }
    Some(result + rest)
}

/// Returns the length of the `$$`, `${…}`, `$NAME` or lone `$` with which a text begins.
fn expression_length(text: &str) -> usize {
    if text.starts_with("$$") {
        return 2;
    }
    if !text.starts_with("${") {
        return 1 + name_length(&text[1..]);
    }
    let mut depth = 0;
    let end = text.match_indices(['{', '}']).find(|(_, brace)| {
        depth += if *brace == "{" { 1 } else { -1 };
        depth == 0
    });
    end.map_or(text.len(), |(offset, _)| offset + 1)
}

fn name_length(text: &str) -> usize {
    text.find(|it: char| it != '_' && !it.is_ascii_alphanumeric()).unwrap_or(text.len())
}
