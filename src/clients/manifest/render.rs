//! Writes a tree as YAML in a form that all YAML parsers read alike, or as JSON.

use swarm_domain::collections::CollectMap as _;

use super::tree::{MappingEntry, YamlNode, YamlValue};

/// Renders a Compose file as YAML, indented by two spaces per level. Each `$` is doubled, since the output will be
/// interpolated again when it is read.
pub(super) fn yaml(root: &YamlNode) -> String {
    let mut text = String::new();
    write(root, 0, "$$", &mut text);
    text
}

pub(super) fn tree(value: &serde_json::Value) -> YamlNode {
    use serde_json::Value;
    let entry = |(key, it): (&String, _)| {
        (key.clone(), MappingEntry { node: tree(it), ..MappingEntry::default() })
    };
    let value = match value {
        Value::Null => YamlValue::Null,
        Value::String(text) => YamlValue::Text { text: text.clone(), plain: false },
        Value::Bool(_) | Value::Number(_) => {
            YamlValue::Text { text: value.to_string(), plain: true }
        }
        Value::Array(items) => YamlValue::List(items.iter().map(tree).collect()),
        Value::Object(members) => YamlValue::Map(members.iter().map(entry).collect_map()),
    };
    YamlNode { value, ..YamlNode::default() }
}

/// Renders several documents as YAML, without escaping `$`.
pub(super) fn documents(documents: &[YamlNode]) -> String {
    let texts = documents.iter().map(|document| {
        let mut text = String::new();
        write(document, 0, "$", &mut text);
        text
    });
    texts.collect::<Vec<_>>().join("---\n")
}

/// Converts a tree to JSON, with each `$` in its values replaced by `dollar`.
pub(super) fn json(node: &YamlNode, dollar: &str) -> serde_json::Value {
    match &node.value {
        YamlValue::Null => serde_json::Value::Null,
        // JSON has no form for some of YAML's numbers, such as 0440, so these stay strings.
        YamlValue::Text { text, plain: true } if is_number_or_flag(text) => {
            serde_json::from_str(text).unwrap_or_else(|_| text.as_str().into())
        }
        YamlValue::Text { text, .. } => text.replace('$', dollar).into(),
        YamlValue::List(list) => list.iter().map(|item| json(item, dollar)).collect(),
        YamlValue::Map(map) => {
            map.iter().map(|(key, it)| (key.clone(), json(&it.node, dollar))).collect()
        }
    }
}

fn write(node: &YamlNode, depth: usize, dollar: &str, out: &mut String) {
    let indent = "  ".repeat(depth);
    match &node.value {
        YamlValue::Map(map) => {
            for (key, member) in map {
                out.push_str(&format!("{indent}{}:", scalar(key)));
                write_value(&member.node, depth + 1, dollar, out);
            }
        }
        YamlValue::List(list) => {
            for item in list {
                out.push_str(&format!("{indent}-"));
                let start = out.len();
                write_value(item, depth + 1, dollar, out);
                // The first key of a mapping follows the dash.
                if item.map().is_some_and(|it| !it.is_empty()) {
                    out.replace_range(start..start + indent.len() + 3, " ");
                }
            }
        }
        YamlValue::Null | YamlValue::Text { .. } => {}
    }
}

/// Writes the value after `key:` or `-`.
fn write_value(node: &YamlNode, depth: usize, dollar: &str, out: &mut String) {
    match &node.value {
        YamlValue::Null => out.push('\n'),
        YamlValue::Text { text, plain: true } if is_number_or_flag(text) => {
            out.push_str(&format!(" {text}\n"));
        }
        YamlValue::Text { text, .. } if fits_literal_block(text) => {
            out.push_str(" |\n");
            for line in text.replace('$', dollar).lines() {
                let indent = "  ".repeat(if line.is_empty() { 0 } else { depth });
                out.push_str(&format!("{indent}{line}\n"));
            }
        }
        YamlValue::Text { text, .. } => {
            out.push_str(&format!(" {}\n", scalar(&text.replace('$', dollar))));
        }
        YamlValue::Map(map) if map.is_empty() => out.push_str(" {}\n"),
        YamlValue::List(list) if list.is_empty() => out.push_str(" []\n"),
        YamlValue::Map(_) | YamlValue::List(_) => {
            out.push('\n');
            write(node, depth, dollar, out);
        }
    }
}

/// Whether a text has several lines, and is read back unchanged from a literal block without indicators.
fn fits_literal_block(text: &str) -> bool {
    let is_plain = |line: &str| {
        line.chars().all(|c| c == '\t' || !needs_escape(c))
            && (line.is_empty() || !line.trim().is_empty())
    };
    let Some(lines) = text.strip_suffix('\n') else { return false };
    lines.contains('\n')
        && !lines.starts_with(char::is_whitespace)
        && !lines.ends_with('\n')
        && lines.split('\n').all(is_plain)
}

fn needs_escape(char: char) -> bool {
    char.is_control() || matches!(char, '\u{feff}' | '\u{2028}' | '\u{2029}')
}

/// Whether a text is a number or a boolean, and needs no quotes where one is expected.
fn is_number_or_flag(text: &str) -> bool {
    let digits = text.strip_prefix('-').unwrap_or(text);
    let is_number = digits.starts_with(|c: char| c.is_ascii_digit());
    is_number && digits.chars().all(|c| c.is_ascii_digit() || c == '.')
        || matches!(text, "true" | "false")
}

/// Renders a string without quotes if it cannot be read as another type, otherwise in double quotes.
fn scalar(text: &str) -> String {
    let is_word = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '/' | '-');
    let begins = text.starts_with(|c: char| c.is_ascii_alphabetic() || matches!(c, '/' | '_'));
    let reserved = ["true", "false", "yes", "no", "on", "off", "null", "y", "n"];
    let is_text = begins && !reserved.contains(&text.to_lowercase().as_str());
    if text.chars().all(is_word) && is_text {
        return text.to_owned();
    }
    let mut quoted = String::from("\"");
    for char in text.chars() {
        match char {
            '"' | '\\' => quoted.extend(['\\', char]),
            '\n' => quoted.push_str("\\n"),
            '\t' => quoted.push_str("\\t"),
            '\r' => quoted.push_str("\\r"),
            _ if needs_escape(char) => {
                quoted.push_str(&format!("\\u{:04X}", u32::from(char)));
            }
            _ => quoted.push(char),
        }
    }
    quoted.push('"');
    quoted
}
