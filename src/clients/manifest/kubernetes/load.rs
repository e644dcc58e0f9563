//! Reads the documents of manifests.

pub(crate) mod kustomize;

use std::io;
use std::path::PathBuf;

use crate::diagnostics::{Diagnostics, SourcePosition};
use crate::tree::{YamlNode, YamlValue};
use crate::{ClientEnvironment, decode, yaml};

/// A file that the user named, and its content.
pub(crate) type InputFile = (PathBuf, io::Result<Vec<u8>>);

/// Whether the files are Kubernetes manifests rather than Compose files: their documents have `apiVersion` or `kind`.
pub(crate) fn are_manifests(files: &[InputFile]) -> bool {
    let is_list = files.iter().any(|(path, _)| kustomize::is_kustomization(path));
    let mut texts = files.iter().filter_map(|(_, read)| decode::text(read.as_ref().ok()?).ok());
    is_list || texts.any(|text| is_manifest(&text))
}

fn is_manifest(text: &str) -> bool {
    let is_content = |line: &&str| {
        let line = line.trim();
        let is_mark = line.starts_with(['#', '%']);
        // Helm templates often begin with a conditional.
        !line.is_empty() && !is_mark && !line.starts_with("{{")
    };
    let lines = text.lines().map(|line| line.trim_start().strip_prefix("---").unwrap_or(line));
    let mut lines = lines.filter(is_content);
    let indent = |line: &str| line.len() - line.trim_start().len();
    let Some(first) = lines.next() else { return false };
    if first.trim_start().starts_with(['{', '[']) {
        let documents = swarm_yaml::parse(text, 0).documents;
        // A syntax error is reported by the reader that the file is more likely meant for.
        return documents.iter().any(has_kubernetes_keys)
            || documents.is_empty() && text.contains("apiVersion");
    }
    let is_head = |line: &str| {
        let key = line.trim_start().trim_start_matches("- ").trim_start_matches(['"', '\'']);
        indent(line) == indent(first) && (key.starts_with("apiVersion") || key.starts_with("kind"))
    };
    is_head(first) || lines.any(is_head)
}

fn has_kubernetes_keys(document: &YamlNode) -> bool {
    match &document.value {
        YamlValue::List(items) => items.iter().any(has_kubernetes_keys),
        _ => document.get("apiVersion").or_else(|| document.get("kind")).is_some(),
    }
}

/// Reads the documents of all files, and flattens lists into their items.
pub(crate) fn load(
    files: Vec<InputFile>,
    outside: &ClientEnvironment<'_>,
    log: &Diagnostics,
) -> Vec<YamlNode> {
    let mut documents = Vec::new();
    let has_others = files.len() > 1;
    let listed = files.into_iter().flat_map(|(path, read)| match read {
        Ok(bytes) if kustomize::is_kustomization(&path) => {
            kustomize::files(&path, &bytes, 0, outside, log)
        }
        read => vec![((path, read), None)],
    });
    for ((path, read), namespace) in listed {
        let shown = path.display().to_string();
        let shown = if shown == "-" { "standard input".to_owned() } else { shown };
        let text = match decode::file(read, &shown) {
            Ok(text) => text,
            Err(message) => {
                log.error(SourcePosition::default(), message);
                continue;
            }
        };
        if has_others && !is_manifest(&text) {
            if text.lines().any(|line| !matches!(line.trim(), "" | "---") && !line.starts_with('#'))
            {
                log.warn(
                    SourcePosition::default(),
                    format!("{shown} is not a Kubernetes manifest: skipped"),
                );
            }
            continue;
        }
        let number = log.add_file(&shown, text.clone());
        hide_secrets(&text, number, log);
        let first = documents.len();
        for document in parse_documents(&text, number, log) {
            flatten_lists(document, log, &mut documents);
        }
        if let Some(namespace) = namespace {
            documents
                .iter_mut()
                .skip(first)
                .for_each(|document| set_namespace(&namespace, document));
        }
    }
    documents
}

/// Parses a file. An unrendered template is reported with a single error instead of its syntax errors.
fn parse_documents(text: &str, file: usize, log: &Diagnostics) -> Vec<YamlNode> {
    if !text.contains("{{") {
        return yaml::parse(text, file, log);
    }
    let first_attempt = Diagnostics::default();
    let documents = yaml::parse(text, file, &first_attempt);
    if first_attempt.is_clean() {
        return documents;
    }
    // Braces in quoted and block scalars belong to the applications' own configuration.
    let column = |line: &str| {
        let at = line.find("{{")?;
        let before = line[..at].trim_end();
        (before.is_empty() || before.ends_with([':', '-'])).then_some(at + 1)
    };
    let mut lines = text.lines().enumerate();
    let Some((line, column)) = lines.find_map(|(line, text)| Some((line + 1, column(text)?)))
    else {
        return yaml::parse(text, file, log);
    };
    log.error(SourcePosition { file, line, column }, template_error_message(text));
    Vec::new()
}

pub(super) fn template_error_message(text: &str) -> &'static str {
    let is_helm = [".Values", ".Release", ".Chart", "include "].iter().any(|it| text.contains(it));
    if is_helm {
        "this is a Helm template; render it first: `helm template FOLDER | swarm stack deploy \
         -c - NAME`"
    } else {
        "this is a template: render the {{…}} expressions first"
    }
}

fn set_namespace(namespace: &str, document: &mut YamlNode) {
    let Some(metadata) = document.get_mut("metadata").and_then(YamlNode::map_mut) else { return };
    let text = YamlValue::Text { text: namespace.to_owned(), plain: false };
    metadata.entry("namespace".to_owned()).or_default().node.value = text;
}

/// Keeps the source lines of Secret documents out of diagnostics.
fn hide_secrets(text: &str, file: usize, log: &Diagnostics) {
    let (mut first, mut has_secret) = (1, false);
    for (number, line) in text.lines().enumerate() {
        if line.starts_with("---") {
            if has_secret {
                log.hide(file, first..=number);
            }
            (first, has_secret) = (number + 1, false);
        }
        has_secret |= line.contains("Secret") && line.contains("kind");
    }
    if has_secret {
        log.hide(file, first..=usize::MAX);
    }
}

fn flatten_lists(document: YamlNode, log: &Diagnostics, documents: &mut Vec<YamlNode>) {
    match document.value {
        YamlValue::Null => {}
        YamlValue::List(list) => {
            list.into_iter().for_each(|item| flatten_lists(item, log, documents))
        }
        YamlValue::Map(ref map) => {
            let is_list = document
                .get("kind")
                .and_then(YamlNode::text)
                .is_some_and(|it| it.ends_with("List"));
            match map.get("items").filter(|_| is_list) {
                Some(items) => flatten_lists(items.node.clone(), log, documents),
                None => documents.push(document),
            }
        }
        YamlValue::Text { .. } => {
            log.error(document.position, "expected an object, such as a Deployment")
        }
    }
}
