//! The syntax tree of a YAML file, in which every node has its source position. Scalars keep their source text, since
//! their type depends on the field that they belong to.

use std::collections::BTreeMap;

/// A position in a source file: file number, line and column, the latter two counted from 1. The default means no
/// position.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SourcePosition {
    /// The number that the caller of the parser gave the file.
    pub file: usize,
    /// The line, counted from 1.
    pub line: usize,
    /// The column, counted from 1.
    pub column: usize,
}

/// A YAML value with its source position. `A` is the type of its annotation.
#[derive(Clone, Debug, PartialEq)]
pub struct YamlNode<A> {
    /// Where the value begins.
    pub position: SourcePosition,
    /// The scalar, list or mapping.
    pub value: YamlValue<A>,
    /// How the value is merged with that of an earlier file.
    pub merge_mode: YamlMergeMode,
    /// A fact that the reader of the file has attached to the node, and that stays with it when trees are merged.
    pub annotation: Option<Box<A>>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub enum YamlValue<A> {
    /// An absent value, `~` or `null`.
    #[default]
    Null,
    /// A scalar, which stays text until its reader knows the type.
    Text {
        /// The text, without quotes and with escapes resolved.
        text: String,
        /// Whether the text had no quotes.
        plain: bool,
    },
    /// A list, such as `- a`.
    List(Vec<YamlNode<A>>),
    /// A mapping, such as `a: b`.
    Map(Map<A>),
}

/// The entries of a YAML mapping, by key.
pub type Map<A> = BTreeMap<String, MappingEntry<A>>;

#[derive(Clone, Debug, PartialEq)]
pub struct MappingEntry<A> {
    pub key: SourcePosition,
    pub node: YamlNode<A>,
}

/// How a value is merged with that of an earlier file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum YamlMergeMode {
    #[default]
    Merge,
    /// The YAML tag `!override`: the value replaces the value from earlier Compose files instead of being merged with it.
    Override,
    /// The YAML tag `!reset`: the key is removed from the merged result, together with its value from earlier Compose
    /// files.
    Reset,
}

impl<A> Default for YamlNode<A> {
    fn default() -> Self {
        Self::at(SourcePosition::default(), YamlValue::Null)
    }
}

impl<A> Default for MappingEntry<A> {
    fn default() -> Self {
        Self { key: SourcePosition::default(), node: YamlNode::default() }
    }
}

impl<A> YamlNode<A> {
    pub const fn at(position: SourcePosition, value: YamlValue<A>) -> Self {
        Self { position, value, merge_mode: YamlMergeMode::Merge, annotation: None }
    }

    pub fn text(&self) -> Option<&str> {
        match &self.value {
            YamlValue::Text { text, .. } => Some(text),
            _ => None,
        }
    }

    /// Returns the entries, if the node is a mapping.
    pub const fn map(&self) -> Option<&Map<A>> {
        match &self.value {
            YamlValue::Map(map) => Some(map),
            _ => None,
        }
    }

    /// Returns the entries mutably, if the node is a mapping.
    pub const fn map_mut(&mut self) -> Option<&mut Map<A>> {
        match &mut self.value {
            YamlValue::Map(map) => Some(map),
            _ => None,
        }
    }

    /// Returns the value of a key, unless it is absent or null.
    pub fn get(&self, name: &str) -> Option<&Self> {
        let member = self.map()?.get(name)?;
        (!matches!(member.node.value, YamlValue::Null)).then_some(&member.node)
    }

    /// Returns the items of the list under a key; none if the value is absent or not a list.
    pub fn items(&self, name: &str) -> &[Self] {
        match self.get(name).map(|node| &node.value) {
            Some(YamlValue::List(items)) => items,
            _ => &[],
        }
    }

    /// Returns the items of a list, or the values of a mapping.
    pub fn children(&self) -> Vec<&Self> {
        match &self.value {
            YamlValue::List(items) => items.iter().collect(),
            YamlValue::Map(map) => map.values().map(|entry| &entry.node).collect(),
            YamlValue::Null | YamlValue::Text { .. } => Vec::new(),
        }
    }

    /// Whether the node is null, an empty string, an empty list or an empty mapping.
    pub fn is_empty(&self) -> bool {
        match &self.value {
            YamlValue::Null => true,
            YamlValue::Text { text, .. } => text.is_empty(),
            YamlValue::List(items) => items.is_empty(),
            YamlValue::Map(map) => map.is_empty(),
        }
    }

    /// Returns the value of a key mutably.
    pub fn get_mut(&mut self, name: &str) -> Option<&mut Self> {
        self.map_mut()?.get_mut(name).map(|member| &mut member.node)
    }

    /// The name of the value's type for error messages.
    pub const fn kind(&self) -> &'static str {
        match self.value {
            YamlValue::Null => "null",
            YamlValue::Text { .. } => "a string",
            YamlValue::List(_) => "a list",
            YamlValue::Map(_) => "a mapping",
        }
    }
}
