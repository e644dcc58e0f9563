//! Reads the fields of a YAML mapping as typed values. Fields that were never read are reported as unknown at the end.
//!
//! The methods that read a field have `#[track_caller]`, so that `field_tests` learns which line asked for it.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::str::FromStr;

use swarm_domain::collections::CollectMap as _;
use swarm_domain::text::spelling::is_misspelling;

use super::diagnostics::{Diagnostics, SourcePosition};
use super::tree::{Map, MappingEntry, YamlNode, YamlValue};

/// A typed reader for the fields of a YAML mapping, which records the keys that were read.
#[derive(Debug)]
pub(super) struct YamlMappingReader<'a> {
    pub(super) log: &'a Diagnostics,
    /// The path of the mapping, such as `services.web.deploy`.
    pub(super) path: String,
    pub(super) position: SourcePosition,
    map: Option<&'a Map>,
    read_keys: RefCell<BTreeSet<&'static str>>,
}

impl<'a> YamlMappingReader<'a> {
    /// Creates a reader for a node that should be a mapping; null counts as an empty mapping.
    pub(super) fn new(node: &'a YamlNode, path: String, log: &'a Diagnostics) -> Self {
        if !matches!(node.value, YamlValue::Map(_) | YamlValue::Null) {
            log.error(node.position, format!("{path} must be a mapping"));
        }
        Self { log, path, position: node.position, map: node.map(), read_keys: RefCell::default() }
    }

    /// Reports an error at a field, or at the whole mapping if the field is absent.
    pub(super) fn error(&self, name: &str, message: impl Display) {
        self.log.error(self.position_of(name), format!("{}: {message}", self.path_of(name)));
    }

    /// Reports a field of the wrong type, in the wording of Docker's client.
    fn report_wrong_type(&self, name: &str, kind: &str) {
        self.log.error(self.position_of(name), format!("{} must be a {kind}", self.path_of(name)));
    }

    /// Returns the source position of a field, or of the whole mapping if the field is absent.
    pub(super) fn position_of(&self, name: &str) -> SourcePosition {
        let member = self.map.and_then(|map| map.get(name));
        member.map_or(self.position, |member| match member.node.value {
            YamlValue::Null => member.key,
            _ => member.node.position,
        })
    }

    pub(super) fn path_of(&self, name: &str) -> String {
        if self.path.is_empty() { name.to_owned() } else { format!("{}.{name}", self.path) }
    }

    /// Returns a field, unless it is absent or null.
    #[track_caller]
    pub(super) fn get(&self, name: &'static str) -> Option<&'a YamlNode> {
        self.read_keys.borrow_mut().insert(name);
        let member = self.map.and_then(|map| map.get(name));
        #[cfg(test)]
        self.log.field_reads.borrow_mut().record(name, member);
        member.map(|member| &member.node).filter(|node| node.value != YamlValue::Null)
    }

    /// Marks a key that is valid in stack files but not converted as read, so that it is not reported as unknown. Returns
    /// its entry, unless the key is absent or was already read.
    pub(super) fn take_unread(&self, name: &'static str) -> Option<&'a MappingEntry> {
        let is_unread = self.read_keys.borrow_mut().insert(name);
        let member = self.map?.get(name).filter(|_| is_unread)?;
        #[cfg(test)]
        self.log.field_reads.borrow_mut().record_unconverted(member);
        Some(member)
    }

    /// Reads a scalar field as a string.
    #[track_caller]
    pub(super) fn text(&self, name: &'static str) -> Option<String> {
        self.parsed(name, |text| Ok::<_, String>(text.to_owned()))
    }

    #[track_caller]
    pub(super) fn parsed<T, E: Display>(
        &self,
        name: &'static str,
        read: impl FnOnce(&str) -> Result<T, E>,
    ) -> Option<T> {
        let node = self.get(name)?;
        let Some(text) = node.text() else {
            self.report_wrong_type(name, "string");
            return None;
        };
        read(text).map_err(|error| self.error(name, error)).ok()
    }

    /// Reads an integer field, quoted or not.
    #[track_caller]
    pub(super) fn number<T: FromStr>(&self, name: &'static str) -> Option<T> {
        let number = self.text(name)?.trim().parse().ok();
        if number.is_none() {
            self.report_wrong_type(name, "integer");
        }
        number
    }

    /// Reads a boolean field; see [`flag`] for the accepted spellings.
    #[track_caller]
    pub(super) fn flag(&self, name: &'static str) -> Option<bool> {
        let flag = flag(&self.text(name)?).ok();
        if flag.is_none() {
            self.report_wrong_type(name, "boolean");
        }
        flag
    }

    #[track_caller]
    pub(super) fn list(&self, name: &'static str) -> &'a [YamlNode] {
        match self.get(name) {
            Some(YamlNode { value: YamlValue::List(list), .. }) => list,
            Some(_) => {
                self.report_wrong_type(name, "list");
                &[]
            }
            None => &[],
        }
    }

    /// Returns a reader for each mapping in a list field.
    #[track_caller]
    pub(super) fn items(&self, name: &'static str) -> Vec<Self> {
        let path = |number| format!("{}.{number}", self.path_of(name));
        let items = self.list(name).iter().enumerate();
        items.map(|(number, item)| Self::new(item, path(number), self.log)).collect()
    }

    #[track_caller]
    pub(super) fn parsed_list<T, E: Display>(
        &self,
        name: &'static str,
        read: impl Fn(&str) -> Result<T, E>,
    ) -> Vec<T> {
        let items = self.list(name).iter().enumerate().filter_map(|(number, item)| {
            let fault = |message: &dyn Display| {
                self.log
                    .error(item.position, format!("{}.{number}: {message}", self.path_of(name)));
            };
            let Some(text) = item.text() else {
                let message = format!("{}.{number} must be a string", self.path_of(name));
                self.log.error(item.position, message);
                return None;
            };
            read(text).map_err(|error| fault(&error)).ok()
        });
        items.collect()
    }

    /// Reads a list of strings.
    #[track_caller]
    pub(super) fn texts(&self, name: &'static str) -> Vec<String> {
        self.parsed_list(name, |text| Ok::<_, String>(text.to_owned()))
    }

    /// Reads a mapping of scalars, such as labels. A key without a value maps to the empty string.
    #[track_caller]
    pub(super) fn pairs(&self, name: &'static str) -> BTreeMap<String, String> {
        let values = self.values(name);
        values.into_iter().map(|(key, value)| (key, value.unwrap_or_default())).collect_map()
    }

    /// Reads a mapping of scalars. A key without a value maps to `None`.
    #[track_caller]
    pub(super) fn values(&self, name: &'static str) -> BTreeMap<String, Option<String>> {
        let mut values = BTreeMap::new();
        for (key, member) in self.entries(name) {
            let value = match &member.node.value {
                YamlValue::Null => None,
                YamlValue::Text { text, .. } => Some(text.clone()),
                YamlValue::List(_) | YamlValue::Map(_) => {
                    let path = format!("{}.{key}", self.path_of(name));
                    let message = format!("{path} must be a string, number or null");
                    self.log.error(member.node.position, message);
                    continue;
                }
            };
            values.insert(key.clone(), value);
        }
        values
    }

    #[track_caller]
    pub(super) fn entries(
        &self,
        name: &'static str,
    ) -> impl Iterator<Item = (&'a String, &'a MappingEntry)> {
        let node = self.get(name);
        if node.is_some_and(|node| node.map().is_none()) {
            self.report_wrong_type(name, "mapping");
        }
        node.and_then(YamlNode::map).into_iter().flatten()
    }

    #[track_caller]
    pub(super) fn nested(&self, name: &'static str) -> Option<Self> {
        let node = self.get(name)?;
        Some(Self::new(node, self.path_of(name), self.log))
    }

    /// Reports each unread field as ignored, unless it is empty. Used for mappings in which any key is accepted.
    pub(super) fn ignore_unknown(&self) {
        let read_keys = self.read_keys.borrow();
        for (key, member) in self.map.into_iter().flatten() {
            if !key.starts_with("x-")
                && !read_keys.contains(key.as_str())
                && !member.node.is_empty()
            {
                self.log.ignored(member.key, key);
            }
        }
    }

    /// Reports each unread field as unknown, unless its name begins with `x-`.
    pub(super) fn reject_unknown(&self) {
        for (key, position, near) in self.unknown() {
            let hint = near.map(|known| format!(": did you mean `{known}`?")).unwrap_or_default();
            let path = if self.path.is_empty() { "(root)" } else { &self.path };
            let message = format!("{path} Additional property {key} is not allowed{hint}");
            self.log.error(position, message);
        }
    }

    /// Returns the unread fields, each with its position and the most similar known name.
    pub(super) fn unknown(&self) -> Vec<(&'a str, SourcePosition, Option<&'static str>)> {
        let read_keys = self.read_keys.borrow();
        let members = self.map.into_iter().flatten();
        let members =
            members.filter(|(key, _)| !key.starts_with("x-") && !read_keys.contains(key.as_str()));
        let near = |key: &str| {
            let key = key.replace('-', "_");
            read_keys.iter().find(|known| is_misspelling(&known.to_lowercase(), &key)).copied()
        };
        members.map(|(key, member)| (key.as_str(), member.key, near(key))).collect()
    }
}

/// Parses a boolean: `true`, `false`, or a YAML 1.1 spelling such as `yes`. An empty string, such as an empty variable,
/// is `false`.
pub(super) fn flag(text: &str) -> Result<bool, String> {
    match text.to_lowercase().as_str() {
        "true" | "yes" | "on" | "y" | "1" => Ok(true),
        "false" | "no" | "off" | "n" | "0" | "" => Ok(false),
        _ => Err(format!("{text:?} is neither true nor false")),
    }
}
