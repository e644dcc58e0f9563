//! The stack files as the history of a stack stores them: as they were written, but without the values of secrets.

use std::collections::BTreeSet;
use std::path::Path;

use swarm_domain::secret::masking::HIDDEN;
use swarm_domain::stack::DeployFile;

use super::tree::{YamlNode, YamlValue};
use super::{Diagnostics, render, yaml};

/// The first line of a stored file that held the values of secrets.
pub(crate) const MASKED_HEADER: &str = "# Reformatted, because the values of secrets are hidden.\n";

/// Returns the Compose files and manifests that were read, before interpolation, with paths relative to `dir`. Env files
/// and the files of secrets and configs are not among them.
pub fn source_files(log: &Diagnostics, dir: &Path) -> Vec<DeployFile> {
    let mut files: Vec<DeployFile> = Vec::new();
    for (name, text) in log.files() {
        let name = Path::new(&name)
            .strip_prefix(dir)
            .map_or_else(|_| name.clone(), |it| it.display().to_string());
        if files.iter().all(|known| known.name != name) {
            files.push(DeployFile { name, text: without_secrets(&text) });
        }
    }
    files
}

/// Returns a file unchanged if it holds no value of a secret. Otherwise it is written anew from its syntax tree, since
/// comments may repeat such a value.
fn without_secrets(text: &str) -> String {
    let log = Diagnostics::default();
    let mut documents = yaml::parse(text, 0, &log);
    if !log.is_clean() {
        return MASKED_HEADER.to_owned();
    }
    let mut values = BTreeSet::new();
    documents.iter_mut().for_each(|document| mask_secrets(document, &mut values));
    if values.is_empty() {
        return text.to_owned();
    }
    // A YAML anchor may define the value of a secret anywhere in the file.
    if text.contains('&') {
        let is_secret = |value: &str| values.contains(value);
        documents.iter_mut().for_each(|it| mask_scalars(it, &is_secret, &mut BTreeSet::new()));
    }
    format!("{MASKED_HEADER}{}", render::documents(&documents))
}

/// Masks the values of the secrets that a YAML document defines, and adds them to `values`.
fn mask_secrets(node: &mut YamlNode, values: &mut BTreeSet<String>) {
    let mut mask = |node: Option<&mut YamlNode>, is_secret: &dyn Fn(&str) -> bool| {
        node.into_iter().for_each(|node| mask_scalars(node, is_secret, values));
    };
    if node.get("kind").and_then(YamlNode::text) == Some("Secret") {
        mask(node.get_mut("data"), &|_| true);
        mask(node.get_mut("stringData"), &|_| true);
        // `kubectl` keeps a copy of the whole object in an annotation.
        mask(node.get_mut("metadata").and_then(|it| it.get_mut("annotations")), &|it| {
            it.contains('{')
        });
    }
    mask(node.get_mut("secretGenerator"), &|_| true);
    let secrets = node.get_mut("secrets").and_then(YamlNode::map_mut);
    for secret in secrets.into_iter().flat_map(|it| it.values_mut()) {
        mask(secret.node.get_mut("content"), &|it| !is_only_a_variable(it));
    }
    for child in children(node) {
        mask_secrets(child, values);
    }
}

/// Masks the scalars below a node that `is_secret` accepts, and adds their values to `masked`.
fn mask_scalars(
    node: &mut YamlNode,
    is_secret: &dyn Fn(&str) -> bool,
    masked: &mut BTreeSet<String>,
) {
    if let YamlValue::Text { text, .. } = &mut node.value
        && is_secret(text)
    {
        masked.insert(std::mem::replace(text, HIDDEN.to_owned()));
    }
    for child in children(node) {
        mask_scalars(child, is_secret, masked);
    }
}

fn children(node: &mut YamlNode) -> Vec<&mut YamlNode> {
    match &mut node.value {
        YamlValue::List(items) => items.iter_mut().collect(),
        YamlValue::Map(map) => map.values_mut().map(|entry| &mut entry.node).collect(),
        YamlValue::Null | YamlValue::Text { .. } => Vec::new(),
    }
}

/// Whether a text is `${NAME}` and nothing else.
fn is_only_a_variable(text: &str) -> bool {
    let name = text.strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
    name.is_some_and(|name| name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_without_secret_values_is_kept_as_written() {
        let text = "# shop\nservices: {web: {image: 'web:${TAG}', secrets: [key]}}\nsecrets:\n  key: {content: '${KEY}'}\n";
        assert_eq!(without_secrets(text), text);
    }

    #[test]
    fn the_values_of_secrets_are_masked_wherever_they_are_written() {
        for text in [
            "secrets: {key: {content: hunter2}} # was hunter2",
            "secrets: {key: {content: '${KEY:-hunter2}'}}",
            "x-key: &key hunter2\nsecrets: {key: {content: *key}}",
            "x-key: &key {content: hunter2}\nsecrets: {key: {<<: *key}}",
            "kind: ConfigMap\n---\nkind: Secret\nstringData:\n  key: |\n    hunter2\n",
            r#"{"kind": "List", "items": [{"kind": "Secret", "data": {"key": "hunter2"}}]}"#,
            "kind: Secret\nmetadata: {name: key, annotations: {last: '{\"data\": \"hunter2\"}'}}",
            "secretGenerator: [{name: a, literals: [key=hunter2]}]",
        ] {
            let stored = without_secrets(text);
            assert!(stored.contains(HIDDEN) && !stored.contains("hunter2"), "{stored}");
        }
    }
}
