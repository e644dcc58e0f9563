//! The environment of a service's container, from `env_file` and `environment`.
//!
//! `docker stack deploy` reads an `env_file` verbatim, and Docker Compose replaces variables in it. Here only what is clearly
//! a variable is replaced, and the rest stays verbatim, so that quotes and a `$` in a password are kept.

use std::collections::BTreeMap;

use swarm_domain::collections::DynSort as _;

use super::interpolate::{self, UnsetVariablePolicy, VariableLookup};
use super::variables::ProjectInputs;
use crate::decode;
use crate::diagnostics::SourcePosition;
use crate::fields::YamlMappingReader;
use crate::tree::{YamlNode, YamlValue};
use crate::unconverted::compose as unconverted;

/// Variables by name. One without a value is removed from the environment of the image.
type Environment = BTreeMap<String, Option<String>>;

/// An item of a service's `env_file`.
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
    let mut variables = Environment::new();
    for item in fields.list("env_file") {
        let file = EnvFile::of(item, fields);
        let path = &file.path;
        match inputs.read(path, decode::MAX_FILE_SIZE) {
            Ok(bytes) => {
                let added = decode::text(&bytes)
                    .and_then(|text| file.add_variables(&text, inputs, &written, &mut variables));
                if let Err(message) = added {
                    fields.log.error(item.position, format!("{path}: {message}"));
                }
            }
            Err(error) if file.is_required => {
                fields.log.error(item.position, format!("cannot read {path}: {error}"));
            }
            Err(_) => {}
        }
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
            && inputs.is_in_env_file(name, entry.key)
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

    /// Adds the `NAME=value` lines of this file to `variables`. `written` is the service's `environment`.
    fn add_variables(
        &self,
        text: &str,
        inputs: ProjectInputs<'_>,
        written: &Environment,
        variables: &mut Environment,
    ) -> Result<(), String> {
        let mut bytes_left = 2 * decode::MAX_FILE_SIZE;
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
            let of_service = |name: &str| written.get(name).or_else(|| variables.get(name));
            let lookup = |name: &str| {
                inputs.variable(name, self.position).or_else(|| of_service(name)?.clone())
            };
            let is_declared = |name: &str| {
                inputs.is_in_env_file(name, self.position) || of_service(name).is_some()
            };
            let value = match value {
                None => inputs.variable(name, self.position),
                Some(value) if self.is_raw || value.starts_with('\'') => Some(value.to_owned()),
                Some(value) => {
                    Some(replace_variables(value, &lookup, &is_declared, bytes_left).ok_or_else(
                        || format!("line {number}: the values exceed 8 MiB in total"),
                    )?)
                }
            };
            // A name without a value is omitted if there is no such variable.
            if let Some(value) = value {
                bytes_left = bytes_left.saturating_sub(value.len());
                variables.insert(name.to_owned(), Some(value));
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
