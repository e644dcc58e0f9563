//! Writes the values that a rewrite adds to a file, with quotes only where a YAML 1.1 or 1.2 parser needs them.

use std::collections::BTreeMap;

use super::spans::SyntaxKind;
use crate::tree::{Map, YamlMergeMode, YamlNode, YamlValue};

/// The words that some parser reads as null or as a boolean.
const RESERVED_WORDS: [&str; 9] = ["true", "false", "yes", "no", "on", "off", "null", "y", "n"];

/// Returns the entries of a mapping in the order of their keys' positions.
pub(super) fn in_order<A>(map: &Map<A>) -> Vec<(&str, &YamlNode<A>)> {
    let mut sorted = BTreeMap::new();
    for (key, entry) in map {
        sorted.insert((entry.key, key), (key.as_str(), &entry.node));
    }
    sorted.into_values().collect()
}

/// Writes a value on one line, for a collection of the kind `parent`.
pub(super) fn inline<A>(node: &YamlNode<A>, parent: SyntaxKind) -> String {
    match &node.value {
        YamlValue::Null => "null".to_owned(),
        YamlValue::Text { text, plain: true } if fits_plain(text, parent) => text.clone(),
        YamlValue::Text { text, .. } => string(text, parent),
        YamlValue::List(items) => {
            let items: Vec<_> = items.iter().map(|it| flow_entry(None, it)).collect();
            format!("[{}]", items.join(", "))
        }
        YamlValue::Map(map) => {
            let entries: Vec<_> =
                in_order(map).into_iter().map(|(key, it)| flow_entry(Some(key), it)).collect();
            format!("{{{}}}", entries.join(", "))
        }
    }
}

pub(super) fn flow_entry<A>(key: Option<&str>, node: &YamlNode<A>) -> String {
    let key = key.map(|key| format!("{}:", string(key, SyntaxKind::Flow))).unwrap_or_default();
    format!("{key}{} {}", tag(node), inline(node, SyntaxKind::Flow)).trim_start().to_owned()
}

/// Returns the lines of an entry of a block mapping, or without a key, of an item of a block list.
pub(super) fn block_entry<A>(key: Option<&str>, node: &YamlNode<A>, indent: usize) -> Vec<String> {
    let Some(key) = key else {
        return vec![format!("-{} {}", tag(node), inline(node, SyntaxKind::Block))];
    };
    let head = format!("{}:{}", string(key, SyntaxKind::Block), tag(node));
    let lines = block(node, indent);
    if lines.is_empty() && !matches!(node.value, YamlValue::Null) {
        return vec![format!("{head} {}", inline(node, SyntaxKind::Block))];
    }
    std::iter::once(head).chain(lines.iter().map(|line| format!("{:indent$}{line}", ""))).collect()
}

/// Returns the lines of a collection; none for a value that belongs on the line of its key, such as the words of a command.
pub(super) fn block<A>(node: &YamlNode<A>, indent: usize) -> Vec<String> {
    let is_word = |item: &YamlNode<A>| item.text().is_some_and(|it| !it.contains([' ', '=', ':']));
    match &node.value {
        YamlValue::Map(map) => in_order(map)
            .into_iter()
            .flat_map(|(key, it)| block_entry(Some(key), it, indent))
            .collect(),
        YamlValue::List(items) if !items.iter().all(is_word) => {
            items.iter().flat_map(|it| block_entry(None, it, indent)).collect()
        }
        _ => Vec::new(),
    }
}

const fn tag<A>(node: &YamlNode<A>) -> &'static str {
    match node.merge_mode {
        YamlMergeMode::Merge => "",
        YamlMergeMode::Override => " !override",
        YamlMergeMode::Reset => " !reset",
    }
}

/// Whether a text without quotes is one scalar, of whatever type.
fn fits_plain(text: &str, parent: SyntaxKind) -> bool {
    let is_safe = |c: char| {
        c.is_ascii_alphanumeric()
            || "_./-=@$+* ".contains(c)
            || (parent == SyntaxKind::Block && ":,{}?".contains(c))
    };
    text.chars().all(is_safe)
        && text
            .trim_start_matches('-')
            .starts_with(|c: char| c.is_ascii_alphanumeric() || "_./$".contains(c))
        && !text.ends_with([' ', ':'])
        && !text.contains(": ")
}

fn string(text: &str, parent: SyntaxKind) -> String {
    let is_string = text.starts_with(|c: char| c.is_ascii_alphabetic() || "/$".contains(c))
        && !RESERVED_WORDS.iter().any(|it| text.eq_ignore_ascii_case(it));
    if is_string && fits_plain(text, parent) { text.to_owned() } else { quoted(text, '"') }
}

/// Writes a text in the given quotes, or in double quotes if it needs escapes.
pub(super) fn quoted(text: &str, quote: char) -> String {
    let needs_escape =
        |c: char| c.is_control() || matches!(c, '\u{feff}' | '\u{2028}' | '\u{2029}');
    if quote == '\'' && !text.contains(needs_escape) {
        return format!("'{}'", text.replace('\'', "''"));
    }
    let escaped = text.chars().map(|c| match c {
        '"' | '\\' => format!("\\{c}"),
        '\n' => "\\n".to_owned(),
        _ if needs_escape(c) => format!("\\u{:04X}", u32::from(c)),
        _ => c.to_string(),
    });
    format!("\"{}\"", escaped.collect::<String>())
}
