//! The syntax tree of a YAML file, in which every node has its source position. Scalars keep their source text, since
//! their type depends on the field that they belong to.

use std::collections::BTreeMap;

use super::RelativePath;
use super::diagnostics::SourcePosition;

/// A YAML value with its source position.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct YamlNode {
    pub(super) position: SourcePosition,
    pub(super) value: YamlValue,
    pub(super) merge_mode: YamlMergeMode,
    /// For an item of a Compose service's `volumes`: its source, if the file gave that as a relative path.
    pub(super) relative_source: Option<Box<RelativePath>>,
}

/// The value of a YAML node.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) enum YamlValue {
    /// An absent value, `~` or `null`.
    #[default]
    Null,
    /// A scalar; `plain` if the text had no quotes.
    Text { text: String, plain: bool },
    /// A list, such as `- a`.
    List(Vec<YamlNode>),
    /// A mapping, such as `a: b`.
    Map(Map),
}

/// The entries of a YAML mapping, by key.
pub(crate) type Map = BTreeMap<String, MappingEntry>;

/// An entry of a YAML mapping: the position of its key, and its value.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct MappingEntry {
    pub(super) key: SourcePosition,
    pub(super) node: YamlNode,
}

/// How a value is merged with that of an earlier file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum YamlMergeMode {
    /// The two values are merged.
    #[default]
    Merge,
    /// The YAML tag `!override`: the value replaces the value from earlier Compose files instead of being merged with it.
    Override,
    /// The YAML tag `!reset`: the key is removed from the merged result, together with its value from earlier Compose
    /// files.
    Reset,
}

impl YamlNode {
    /// A node with a position and a value.
    pub(super) const fn at(position: SourcePosition, value: YamlValue) -> Self {
        Self { position, value, merge_mode: YamlMergeMode::Merge, relative_source: None }
    }

    /// The text of a scalar.
    pub(super) fn text(&self) -> Option<&str> {
        match &self.value {
            YamlValue::Text { text, .. } => Some(text),
            _ => None,
        }
    }

    /// Returns the entries, if the node is a mapping.
    pub(super) const fn map(&self) -> Option<&Map> {
        match &self.value {
            YamlValue::Map(map) => Some(map),
            _ => None,
        }
    }

    /// Returns the entries mutably, if the node is a mapping.
    pub(super) const fn map_mut(&mut self) -> Option<&mut Map> {
        match &mut self.value {
            YamlValue::Map(map) => Some(map),
            _ => None,
        }
    }

    /// Returns the value of a key, unless it is absent or null.
    pub(super) fn get(&self, name: &str) -> Option<&Self> {
        let member = self.map()?.get(name)?;
        (member.node.value != YamlValue::Null).then_some(&member.node)
    }

    /// Returns the items of the list under a key; none if the value is absent or not a list.
    pub(super) fn items(&self, name: &str) -> &[Self] {
        match self.get(name).map(|node| &node.value) {
            Some(YamlValue::List(items)) => items,
            _ => &[],
        }
    }

    /// Returns the items of a list, or the values of a mapping.
    pub(super) fn children(&self) -> Vec<&Self> {
        match &self.value {
            YamlValue::List(items) => items.iter().collect(),
            YamlValue::Map(map) => map.values().map(|entry| &entry.node).collect(),
            YamlValue::Null | YamlValue::Text { .. } => Vec::new(),
        }
    }

    /// Whether the node is null, an empty string, an empty list or an empty mapping.
    pub(super) fn is_empty(&self) -> bool {
        match &self.value {
            YamlValue::Null => true,
            YamlValue::Text { text, .. } => text.is_empty(),
            YamlValue::List(items) => items.is_empty(),
            YamlValue::Map(map) => map.is_empty(),
        }
    }

    /// Returns the value of a key mutably.
    pub(super) fn get_mut(&mut self, name: &str) -> Option<&mut Self> {
        self.map_mut()?.get_mut(name).map(|member| &mut member.node)
    }

    /// The name of the value's type for error messages.
    pub(super) const fn kind(&self) -> &'static str {
        match self.value {
            YamlValue::Null => "null",
            YamlValue::Text { .. } => "a string",
            YamlValue::List(_) => "a list",
            YamlValue::Map(_) => "a mapping",
        }
    }
}
