//! The environment variables of a container, and commands that refer to them as `$(NAME)`.
//!
//! These references may expand to 8 MiB in one container.

use std::collections::BTreeMap;

use swarm_domain::Labels;
use swarm_values::files::SecretOrConfigRef;

use super::object::{ALL_KEYS, DataEntries, ObjectStore};
use super::pod::PodContext;
use super::references::{VariableExpansionToken, tokenize};
use super::resource::{self, ResourceFieldValue};
use super::{indexed_job, statefulset, unused_fields};
use crate::byte_budget::ByteBudget;
use crate::diagnostics::SourcePosition;
use crate::fields::YamlMappingReader;
use crate::unconverted::kubernetes as unconverted;

/// How much `$(NAME)` may copy in one container. A variable can double the one before it.
const MAX_EXPANDED_BYTES: usize = 8 << 20;

/// A segment of an environment variable's value: literal text, a downward API value or a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
enum EnvValueSegment {
    Text(String),
    /// A downward API value, as a template that the task's node expands.
    Template(String),
    /// A secret, by its name in the swarm, with its content if the manifests contain it.
    Secret {
        name: String,
        data: Option<Vec<u8>>,
    },
}

#[derive(Debug)]
pub(super) struct EnvVariablesByName(BTreeMap<String, Vec<EnvValueSegment>>, ByteBudget);

impl Default for EnvVariablesByName {
    fn default() -> Self {
        Self(BTreeMap::new(), ByteBudget::of_bytes(MAX_EXPANDED_BYTES))
    }
}

/// Environment variables in the form that a container spec stores them.
#[derive(Debug, Default)]
pub(super) struct ContainerEnvironment {
    pub(super) lines: Vec<String>,
    pub(super) secrets: Vec<SecretOrConfigRef>,
}

/// The kind of object that a value is read from: a ConfigMap or a Secret.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EnvSourceKind {
    ConfigMap,
    Secret,
}

impl EnvSourceKind {
    const fn kind_name(self) -> &'static str {
        match self {
            Self::ConfigMap => "ConfigMap",
            Self::Secret => "Secret",
        }
    }

    fn find<'s>(
        self,
        store: &'s ObjectStore<'_>,
        namespace: &str,
        name: &str,
    ) -> Option<&'s DataEntries> {
        match self {
            Self::ConfigMap => store.config_map(namespace, name),
            Self::Secret => store.secret(namespace, name),
        }
    }
}

impl EnvVariablesByName {
    /// Reads `envFrom`, then `env`, whose variables take precedence.
    pub(super) fn read(container: &YamlMappingReader<'_>, pod: &PodContext<'_>) -> Self {
        let mut variables = Self::default();
        for item in container.list("envFrom") {
            let item = YamlMappingReader::new(item, container.path_of("envFrom"), container.log);
            let prefix = item.text("prefix").unwrap_or_default();
            for (member, source_kind) in
                [("configMapRef", EnvSourceKind::ConfigMap), ("secretRef", EnvSourceKind::Secret)]
            {
                if let Some(source) = item.nested(member) {
                    variables.add_all(&source, source_kind, &prefix, pod);
                }
            }
            unused_fields::reject_unknown(&item);
        }
        for item in container.list("env") {
            let item = YamlMappingReader::new(item, container.path_of("env"), container.log);
            let name = item.text("name").unwrap_or_default();
            if name.is_empty() || name.contains('=') {
                item.error("name", "a variable's name is missing, such as LOG_LEVEL");
            }
            let value = item.text("value");
            let value = match item.nested("valueFrom") {
                Some(source) => value_from(&source, container, pod),
                None => Some(variables.expand(&value.unwrap_or_default())),
            };
            unused_fields::reject_unknown(&item);
            variables.0.extend(value.map(|value| (name, value)));
        }
        if indexed_job::has_index(pod) {
            let index = vec![EnvValueSegment::Template(indexed_job::INDEX_TEMPLATE.to_owned())];
            variables.0.entry(indexed_job::INDEX_VARIABLE.to_owned()).or_insert(index);
        }
        variables
    }

    /// Adds all entries of a ConfigMap or Secret as environment variables.
    fn add_all(
        &mut self,
        source: &YamlMappingReader<'_>,
        source_kind: EnvSourceKind,
        prefix: &str,
        pod: &PodContext<'_>,
    ) {
        let name = source.text("name").unwrap_or_default();
        let is_optional = source.flag("optional").unwrap_or_default();
        unused_fields::reject_unknown(source);
        let Some(entries) = source_kind.find(pod.store, pod.namespace, &name) else {
            if !is_optional {
                note_missing(source, source_kind, &name, pod);
                // Refer to all existing secrets `name.KEY`: the wildcard stands for the key.
                let secret = pod.store.require_external_secret(&name, ALL_KEYS);
                let value = vec![EnvValueSegment::Secret { name: secret, data: None }];
                self.0.insert(format!("{prefix}{ALL_KEYS}"), value);
            }
            return;
        };
        for (key, data) in entries {
            let value = part(source_kind, &name, key, data, source.position, pod);
            self.0.insert(format!("{prefix}{key}"), vec![value]);
        }
    }

    pub(super) const fn is_too_large(&self) -> bool {
        self.1.is_exceeded()
    }

    /// Returns the value that `$(NAME)` inserts; nothing once too much was inserted, which is an error.
    fn referenced(&self, name: &str) -> Option<&[EnvValueSegment]> {
        let Self(values, budget) = self;
        let parts = values.get(name)?;
        if budget.is_exceeded() {
            return Some(&[]);
        }
        let length = |part: &EnvValueSegment| match part {
            EnvValueSegment::Text(text) | EnvValueSegment::Template(text) => text.len(),
            EnvValueSegment::Secret { name, data } => {
                name.len() + data.as_ref().map_or(0, Vec::len)
            }
        };
        budget.spend(parts.iter().map(|it| size_of_val(it) + length(it)).sum());
        Some(parts)
    }

    /// Replaces `$(NAME)` where the variable is known; `$$` stands for `$`.
    fn expand(&self, text: &str) -> Vec<EnvValueSegment> {
        let mut parts = Vec::new();
        for piece in tokenize(text) {
            match piece {
                VariableExpansionToken::Text(text) => {
                    parts.push(EnvValueSegment::Text(text.to_owned()))
                }
                VariableExpansionToken::Variable(name) => match self.referenced(name) {
                    Some(value) => parts.extend(value.iter().cloned()),
                    None => parts.push(EnvValueSegment::Text(format!("$({name})"))),
                },
            }
        }
        parts
    }

    /// Expands `$(NAME)` in a `subPathExpr`, and returns a template for the task's node. Returns a message for the user if a
    /// variable is undefined or holds a secret, which must not be copied into a spec.
    pub(super) fn to_template(&self, text: &str) -> Result<String, String> {
        let is_secret = |part: &EnvValueSegment| matches!(part, EnvValueSegment::Secret { .. });
        for token in tokenize(text) {
            if let VariableExpansionToken::Variable(name) = token
                && self.referenced(name).is_none_or(|parts| parts.iter().any(is_secret))
            {
                return Err(format!(
                    "{name} is not a variable of the container, or holds a secret: set it in `env`"
                ));
            }
        }
        Ok(template(&self.expand(text)))
    }

    /// Returns the literal value of a variable: `None` if it is undefined, and `Some(None)` if part of it is known only
    /// at run time.
    fn text(&self, name: &str) -> Option<Option<String>> {
        let parts = self.referenced(name)?;
        let texts = parts.iter().map(|part| match part {
            EnvValueSegment::Text(text) => Some(text.as_str()),
            EnvValueSegment::Template(_) | EnvValueSegment::Secret { .. } => None,
        });
        Some(texts.collect())
    }

    /// Converts a Kubernetes container's environment variables to the form of a swarm container spec. No secret value is
    /// copied into the spec: a value that includes a secret is stored as a swarm secret of the stack instead.
    pub(super) fn finish(self, pod: &PodContext<'_>, at: SourcePosition) -> ContainerEnvironment {
        let mut environment = ContainerEnvironment::default();
        for (name, parts) in self.0 {
            let secret = match parts.as_slice() {
                [EnvValueSegment::Secret { data: Some(data), .. }] if data.is_empty() => None,
                [EnvValueSegment::Secret { name, .. }] => Some(name.clone()),
                parts
                    if parts.iter().any(|part| matches!(part, EnvValueSegment::Secret { .. })) =>
                {
                    let whole = concatenate(parts);
                    if whole.is_none() {
                        let message = format!(
                            "{}: {name} includes a secret that is not in the manifests: create \
                             a secret with the complete value and reference it with \
                             `secretKeyRef`",
                            pod.workload
                        );
                        pod.store.log.error(at, message);
                    }
                    let data = whole.unwrap_or_default();
                    Some(pod.store.add_secret(pod.workload, &name, &data, at))
                }
                _ => None,
            };
            match secret {
                Some(source) => {
                    let request = SecretOrConfigRef {
                        source,
                        env: Some(name),
                        ..SecretOrConfigRef::default()
                    };
                    environment.secrets.push(request);
                }
                None => environment.lines.push(format!("{name}={}", template(&parts))),
            }
        }
        environment
    }
}

/// Reads `valueFrom`. Returns `None` if the variable is to be omitted.
fn value_from(
    source: &YamlMappingReader<'_>,
    container: &YamlMappingReader<'_>,
    pod: &PodContext<'_>,
) -> Option<Vec<EnvValueSegment>> {
    let mut value = None;
    for (member, source_kind) in
        [("configMapKeyRef", EnvSourceKind::ConfigMap), ("secretKeyRef", EnvSourceKind::Secret)]
    {
        if let Some(inner) = source.nested(member) {
            value = key_of(&inner, source_kind, pod);
        }
    }
    if let Some(field) = source.nested("fieldRef") {
        let path = field.text("fieldPath").unwrap_or_default();
        field.report_unconverted(unconverted::REFERENCE);
        unused_fields::reject_unknown(&field);
        value = downward_api_value(&path, pod).or_else(|| {
            let known = "supported are metadata.name, .namespace, .uid, .labels['x'], \
                 .annotations['x'], spec.nodeName, status.podIP and status.hostIP";
            field.error("fieldPath", format_args!("{path:?} is not supported: {known}"));
            None
        });
    }
    if let Some(resource) = source.nested("resourceFieldRef") {
        value = resource::resolve_field_ref(&resource, container, pod).map(|amount| match amount {
            ResourceFieldValue::Number(number) => EnvValueSegment::Text(number.to_string()),
            ResourceFieldValue::Template(template) => EnvValueSegment::Template(template),
        });
    }
    unused_fields::reject_unknown(source);
    value.map(|part| vec![part])
}

/// Concatenates the segments of an environment variable's value that includes secrets. Returns `None` if the manifests do
/// not contain the content of every segment.
fn concatenate(parts: &[EnvValueSegment]) -> Option<Vec<u8>> {
    let parts = parts.iter().map(|part| match part {
        EnvValueSegment::Text(text) => Some(text.as_bytes()),
        EnvValueSegment::Secret { data, .. } => data.as_deref(),
        EnvValueSegment::Template(_) => None,
    });
    parts.collect::<Option<Vec<&[u8]>>>().map(|parts| parts.concat())
}

/// Renders an environment variable's value as a template that the task's node expands at run time. Literal braces from
/// the manifests are escaped.
fn template(parts: &[EnvValueSegment]) -> String {
    let text = parts.iter().map(|part| match part {
        EnvValueSegment::Text(text) => text.replace("{{", r#"{{"{{"}}"#),
        EnvValueSegment::Template(template) => template.clone(),
        EnvValueSegment::Secret { .. } => String::new(),
    });
    text.collect()
}

fn part(
    source_kind: EnvSourceKind,
    object: &str,
    key: &str,
    data: &[u8],
    at: SourcePosition,
    pod: &PodContext<'_>,
) -> EnvValueSegment {
    match source_kind {
        EnvSourceKind::ConfigMap => {
            EnvValueSegment::Text(String::from_utf8_lossy(data).into_owned())
        }
        EnvSourceKind::Secret => {
            let object = pod.store.unique_name(pod.namespace, object);
            let name = if data.is_empty() {
                String::new()
            } else {
                pod.store.add_secret(&object, key, data, at)
            };
            EnvValueSegment::Secret { name, data: Some(data.to_vec()) }
        }
    }
}

/// The value of a key in a ConfigMap or Secret.
fn key_of(
    source: &YamlMappingReader<'_>,
    source_kind: EnvSourceKind,
    pod: &PodContext<'_>,
) -> Option<EnvValueSegment> {
    let (name, key) = (source.text("name")?, source.text("key")?);
    let is_optional = source.flag("optional").unwrap_or_default();
    unused_fields::reject_unknown(source);
    let Some(entries) = source_kind.find(pod.store, pod.namespace, &name) else {
        if is_optional {
            return None;
        }
        note_missing(source, source_kind, &name, pod);
        let name = pod.store.require_external_secret(&name, &key);
        return Some(EnvValueSegment::Secret { name, data: None });
    };
    let Some(data) = entries.get(&key) else {
        if !is_optional {
            source
                .error("key", format_args!("the {} {name} has no {key}", source_kind.kind_name()));
        }
        return None;
    };
    Some(part(source_kind, &name, &key, data, source.position, pod))
}

/// Warns that a referenced ConfigMap is not in the manifests; its values can be supplied as swarm secrets instead.
fn note_missing(
    source: &YamlMappingReader<'_>,
    source_kind: EnvSourceKind,
    name: &str,
    pod: &PodContext<'_>,
) {
    if source_kind == EnvSourceKind::ConfigMap {
        source.log.warn(source.position, pod.missing_config_map(name));
    }
}

fn downward_api_value(path: &str, pod: &PodContext<'_>) -> Option<EnvValueSegment> {
    let member = |labels: &Labels, name: &str| {
        let key = path.strip_prefix(name)?.strip_prefix("['")?.strip_suffix("']")?;
        Some(EnvValueSegment::Text(labels.get(key).cloned().unwrap_or_default()))
    };
    let own = statefulset::downward_api_template(pod.workload, path).filter(|_| pod.is_stateful);
    if let Some(template) = own {
        return Some(EnvValueSegment::Template(template));
    }
    Some(match path {
        "metadata.name" => EnvValueSegment::Template("{{.Task.Name}}".to_owned()),
        "metadata.namespace" => EnvValueSegment::Text(pod.namespace.to_owned()),
        "metadata.uid" => EnvValueSegment::Template("{{.Task.ID}}".to_owned()),
        "spec.nodeName" => EnvValueSegment::Template("{{.Node.Hostname}}".to_owned()),
        "spec.serviceAccountName" => EnvValueSegment::Text(pod.service_account.to_owned()),
        "status.podIP" | "status.podIPs" => {
            EnvValueSegment::Template("{{.Task.Address}}".to_owned())
        }
        "status.hostIP" | "status.hostIPs" => {
            EnvValueSegment::Template("{{.Node.Address}}".to_owned())
        }
        _ if indexed_job::has_index(pod) && indexed_job::is_index_path(path) => {
            EnvValueSegment::Template(indexed_job::INDEX_TEMPLATE.to_owned())
        }
        _ => {
            return member(pod.labels, "metadata.labels")
                .or_else(|| member(pod.annotations, "metadata.annotations"));
        }
    })
}

/// The entrypoint and arguments of a container.
pub(super) fn command(
    container: &YamlMappingReader<'_>,
    variables: &EnvVariablesByName,
) -> (Vec<String>, Vec<String>) {
    let (command, args) = (container.texts("command"), container.texts("args"));
    let mut has_runtime_values = false;
    let mut plain = |word: &String| -> String {
        let texts = tokenize(word).into_iter().map(|piece| match piece {
            VariableExpansionToken::Text(text) => text.to_owned(),
            VariableExpansionToken::Variable(name) => match variables.text(name) {
                Some(Some(text)) => text,
                Some(None) => {
                    has_runtime_values = true;
                    String::new()
                }
                None => format!("$({name})"),
            },
        });
        texts.collect()
    };
    let expanded: (Vec<String>, Vec<String>) =
        (command.iter().map(&mut plain).collect(), args.iter().map(&mut plain).collect());
    if !has_runtime_values {
        return expanded;
    }
    if command.is_empty() && args.first().is_none_or(|word| word.starts_with(['-', '$'])) {
        let message = "these variables are known only at run time: also set `command`, so that a shell \
             can expand them";
        container.error("args", message);
        return expanded;
    }
    // The values are known only at run time, so a shell in the container expands them.
    let arguments: Vec<&String> = command.iter().chain(&args).collect();
    let is_shell = |word: &str| matches!(word.rsplit('/').next(), Some("sh" | "bash" | "ash"));
    if let [shell, flags, script, rest @ ..] = arguments.as_slice()
        && is_shell(shell)
        && flags.starts_with('-')
        && flags.ends_with('c')
        && !rest.iter().any(|word| word.contains('$'))
    {
        let script =
            shell_argument(script, variables, str::to_owned, |name| format!("${{{name}}}"));
        let rest = rest.iter().map(|word| (*word).clone());
        return (
            [(*shell).clone(), (*flags).clone(), script].into_iter().chain(rest).collect(),
            Vec::new(),
        );
    }
    let quoted = |text: &str| format!("'{}'", text.replace('\'', r"'\''"));
    let arguments = arguments.into_iter().map(|word| {
        let word = shell_argument(word, variables, quoted, |name| format!("\"${{{name}}}\""));
        if word.is_empty() { "''".to_owned() } else { word }
    });
    let script = format!("exec {}", arguments.collect::<Vec<_>>().join(" "));
    let shell = vec!["/bin/sh".to_owned(), "-c".to_owned(), script];
    // The image's own entrypoint runs the shell command that is passed as arguments.
    if command.is_empty() { (Vec::new(), shell) } else { (shell, Vec::new()) }
}

/// Renders an argument for a shell, which expands the variables that are known only at run time.
fn shell_argument(
    word: &str,
    variables: &EnvVariablesByName,
    quote: impl Fn(&str) -> String,
    variable: impl Fn(&str) -> String,
) -> String {
    let (mut whole, mut plain) = (String::new(), String::new());
    for piece in tokenize(word) {
        match piece {
            VariableExpansionToken::Text(text) => plain.push_str(text),
            VariableExpansionToken::Variable(name) => match variables.text(name) {
                Some(Some(text)) => plain.push_str(&text),
                None => plain.push_str(&format!("$({name})")),
                Some(None) => {
                    if !plain.is_empty() {
                        whole.push_str(&quote(&std::mem::take(&mut plain)));
                    }
                    whole.push_str(&variable(name));
                }
            },
        }
    }
    if !plain.is_empty() {
        whole.push_str(&quote(&plain));
    }
    whole
}
