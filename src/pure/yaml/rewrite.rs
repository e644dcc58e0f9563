//! Changes the text of a YAML file until it parses to given trees, and keeps all other bytes.
//!
//! Each step parses the text and corrects its first difference, so the result is verified by the parser. A step that changes an
//! anchored value also changes its aliases, which later steps correct.

mod render;
mod spans;
mod splice;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use self::spans::{Entry, Syntax, SyntaxKind};
use self::splice::Source;
use super::parse::parse;
use super::tree::{Map, YamlNode, YamlValue};

/// The maximum number of corrections in one rewrite.
const MAX_STEPS: usize = 200;

/// Returns `text` with the changes after which it has the documents `wanted`; `None` if that fails, as it does when an anchor
/// that is in use would be removed.
///
/// New keys follow the present ones, in the order of their positions. An empty mapping may stand for null, and an empty
/// collection for the absence of a key that `<<` would add.
pub fn rewrite<A: Clone>(text: &str, wanted: &[YamlNode<A>]) -> Option<String> {
    let newline = if text.contains("\r\n") { "\r\n" } else { "\n" };
    let added = if text.ends_with('\n') { "" } else { newline };
    let mut text = format!("{text}{added}");
    for _ in 0..MAX_STEPS {
        let Some(next) = step(&text, newline, wanted)? else {
            // The last line break can be a part of a block scalar.
            let shorter =
                text.strip_suffix(added).filter(|it| step(it, newline, wanted) == Some(None));
            return Some(shorter.unwrap_or(&text).to_owned());
        };
        text = next;
    }
    None
}

/// Returns the text with its first difference corrected, `Some(None)` if it has none, and `None` if it is invalid.
fn step<A: Clone>(text: &str, newline: &str, wanted: &[YamlNode<A>]) -> Option<Option<String>> {
    let parsed = parse::<A>(text, 0);
    if !parsed.errors.is_empty() || parsed.documents.len() != wanted.len() {
        return None;
    }
    let syntax = spans::documents(text).filter(|it| it.len() == wanted.len())?;
    let source = Source::new(text, newline, &syntax);
    for ((syntax, present), wanted) in syntax.iter().zip(&parsed.documents).zip(wanted) {
        match correct_entries(&source, syntax, present, wanted) {
            Correction::Needless => {}
            Correction::Text(text) => return Some(Some(text)),
            Correction::Replacement => return None,
        }
    }
    Some(None)
}

/// What a value needs in order to become the wanted one.
#[derive(PartialEq)]
enum Correction {
    Needless,
    /// The file's text after a change inside the value.
    Text(String),
    /// The value must be replaced as a whole.
    Replacement,
}

fn is_equal<A>(present: &YamlNode<A>, wanted: &YamlNode<A>) -> bool {
    match (&present.value, &wanted.value) {
        (YamlValue::Null, YamlValue::Null) => true,
        (YamlValue::Text { text: a, .. }, YamlValue::Text { text: b, .. }) => a == b,
        (YamlValue::List(a), YamlValue::List(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_equal(a, b))
        }
        (YamlValue::Map(a), YamlValue::Map(b)) => {
            a.keys().eq(b.keys())
                && a.values().zip(b.values()).all(|(a, b)| is_equal(&a.node, &b.node))
        }
        _ => false,
    }
}

fn correct_entries<A>(
    source: &Source<'_>,
    syntax: &Syntax,
    present: &YamlNode<A>,
    wanted: &YamlNode<A>,
) -> Correction {
    let text = match (syntax.kind, &present.value, &wanted.value) {
        _ if is_equal(present, wanted) => None,
        (SyntaxKind::Block | SyntaxKind::Flow, YamlValue::Map(present), YamlValue::Map(wanted)) => {
            correct_mapping(source, syntax, present, wanted)
        }
        (SyntaxKind::Block | SyntaxKind::Flow, YamlValue::Map(present), YamlValue::Null) => {
            correct_mapping(source, syntax, present, &Map::new())
        }
        (
            SyntaxKind::Block | SyntaxKind::Flow,
            YamlValue::List(present),
            YamlValue::List(wanted),
        ) => correct_list(source, syntax, present, wanted),
        _ => return Correction::Replacement,
    };
    text.map_or(Correction::Needless, Correction::Text)
}

fn correct_value<A>(
    source: &Source<'_>,
    parent: &Syntax,
    entry: &Entry,
    present: &YamlNode<A>,
    wanted: &YamlNode<A>,
) -> Option<String> {
    match correct_entries(source, &entry.value, present, wanted) {
        Correction::Needless => None,
        Correction::Text(text) => Some(text),
        Correction::Replacement
            if entry.value.kind == SyntaxKind::Alias
                && present.map().is_some()
                && wanted.map().is_some() =>
        {
            Some(source.alias_to_merge_key(parent, entry))
        }
        Correction::Replacement => Some(source.replace(parent, entry, wanted)),
    }
}

fn correct_mapping<A>(
    source: &Source<'_>,
    syntax: &Syntax,
    present: &Map<A>,
    wanted: &Map<A>,
) -> Option<String> {
    let written: BTreeSet<_> = syntax.entries.iter().filter_map(|it| it.key.as_deref()).collect();
    let merge_key = syntax.entries.iter().position(|it| it.key.as_deref() == Some("<<"));
    for (index, entry) in syntax.entries.iter().enumerate() {
        let Some((key, own)) = entry.key.as_ref().and_then(|key| present.get_key_value(key)) else {
            continue;
        };
        let hides_merged =
            merge_key.is_some() && entry.value.kind == SyntaxKind::Flow && own.node.is_empty();
        let text = match wanted.get(key) {
            Some(wanted) => correct_value(source, syntax, entry, &own.node, &wanted.node),
            None if hides_merged => None,
            None => Some(source.remove(syntax, index)),
        };
        if text.is_some() {
            return text;
        }
    }
    let is_missing = |(key, node): &(&str, &YamlNode<A>)| {
        !written.contains(key) && present.get(*key).is_none_or(|it| !is_equal(&it.node, node))
    };
    if let Some((key, node)) = render::in_order(wanted).into_iter().find(is_missing) {
        return Some(source.append(syntax, Some(key), node));
    }
    let (key, merged) = present
        .iter()
        .find(|(key, _)| !wanted.contains_key(*key) && !written.contains(key.as_str()))?;
    let empty = match merged.node.value {
        YamlValue::Map(_) => YamlValue::<A>::Map(Map::new()),
        YamlValue::List(_) => YamlValue::List(Vec::new()),
        // Nothing hides a merged scalar, so the next steps copy the other merged keys.
        YamlValue::Null | YamlValue::Text { .. } => {
            return Some(source.remove(syntax, merge_key.unwrap_or_default()));
        }
    };
    Some(source.append(syntax, Some(key), &YamlNode::at(merged.key, empty)))
}

fn correct_list<A>(
    source: &Source<'_>,
    syntax: &Syntax,
    present: &[YamlNode<A>],
    wanted: &[YamlNode<A>],
) -> Option<String> {
    let mut items = syntax.entries.iter().zip(present).enumerate();
    let changed = items.find_map(|(index, (entry, own))| match wanted.get(index) {
        Some(item) if present.len() <= wanted.len() || is_equal(own, item) => {
            correct_value(source, syntax, entry, own, item)
        }
        _ => Some(source.remove(syntax, index)),
    });
    changed.or_else(|| Some(source.append(syntax, None, wanted.get(present.len())?)))
}
