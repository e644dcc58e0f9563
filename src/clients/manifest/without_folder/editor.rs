//! Changes single settings in the stored Compose files of a stack, and keeps their other bytes.
//!
//! Values are read and written as the files have them, before interpolation. A setting is written into the first file in which it
//! takes effect after the files are merged, beginning with the files that have it already.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail, ensure};
use serde_json::Value;
use swarm_domain::stack::DeployFile;

use super::{ComposeTemplate, load};
use crate::diagnostics::SourcePosition;
use crate::source_files::MASKED_HEADER;
use crate::tree::{Map, MappingEntry, YamlNode, YamlValue};
use crate::{Diagnostics, Project, yaml};

/// The file number of added values, which sorts them after those of the file.
const ADDED: usize = usize::MAX;

/// The Compose files of a stack while they are changed.
#[derive(Clone, Debug)]
pub struct ComposeEditor {
    files: Vec<DeployFile>,
    top_level: Vec<String>,
    merged: Value,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct DocumentIndex {
    file: usize,
    document: usize,
}

impl ComposeEditor {
    /// Fails if the files are Kubernetes manifests.
    pub fn open(files: Vec<DeployFile>) -> anyhow::Result<Self> {
        let top_level = ComposeTemplate::read(&files, &|_| true).top_level;
        let merged = merge(&files, &top_level)
            .context("forms change only Compose files, and this stack has Kubernetes manifests: edit the manifests")?;
        Ok(Self { files, top_level, merged })
    }

    pub fn files(&self) -> &[DeployFile] {
        &self.files
    }

    /// Whether a stored file differs from its original, because the values of its secrets were hidden.
    pub fn is_reformatted(&self) -> bool {
        self.files.iter().any(|it| it.text.starts_with(MASKED_HEADER))
    }

    /// Returns the merged value below these keys, or null. Scalars are strings; labels, variables and networks are objects.
    pub fn get(&self, path: &[&str]) -> &Value {
        path.iter().fold(&self.merged, |value, key| &value[key])
    }

    /// Sets a key of the mapping or `KEY=value` list at `path`, which begins with a section and the name of an object.
    pub fn set(&mut self, path: &[&str], key: &str, value: &str) -> anyhow::Result<()> {
        if self.get(path)[key] == value {
            return Ok(());
        }
        let whole = [path, &[key]].concat();
        let mut edits = self.documents_for(&whole).into_iter().filter_map(|index| {
            self.edited(index, &|root| set_pair(descend(root, path)?, key, value))
        });
        *self = edits.find(|it| it.get(&whole) == value).with_context(|| refusal(&whole))?;
        Ok(())
    }

    /// Removes a key like those of [`Self::set`] from all files, and the collections in the object that this leaves empty.
    pub fn remove(&mut self, path: &[&str], key: &str) -> anyhow::Result<()> {
        if self.get(path).get(key).is_none() {
            return Ok(());
        }
        for index in self.documents_for(path) {
            let remove = |root: &mut YamlNode| remove_pair(existing(root, path)?, key);
            let pruned = self.edited(index, &|root| remove(root).map(|()| prune(root, path)));
            if let Some(edited) = pruned.or_else(|| self.edited(index, &remove)) {
                *self = edited;
            }
        }
        ensure!(self.get(path).get(key).is_none(), refusal(&[path, &[key]].concat()));
        Ok(())
    }

    /// Adds the entries of a YAML mapping or list to the one at `path`, which is created if necessary.
    pub fn extend(&mut self, path: &[&str], entries: &str) -> anyhow::Result<()> {
        let Some(new) = yaml::parse(entries, ADDED, &Diagnostics::default()).pop() else {
            bail!(refusal(path))
        };
        let extend = |root: &mut YamlNode| {
            match (&mut descend(root, path)?.value, new.value.clone()) {
                (YamlValue::Map(map), YamlValue::Map(new)) => map.extend(new),
                (YamlValue::List(list), YamlValue::List(new)) => list.extend(new),
                (value @ YamlValue::Null, new) => *value = new,
                _ => return None,
            }
            Some(())
        };
        let mut edits =
            self.documents_for(path).into_iter().filter_map(|index| self.edited(index, &extend));
        *self = edits.find(|it| it.get(path) != self.get(path)).with_context(|| refusal(path))?;
        Ok(())
    }

    /// Replaces an image in all services and top-level extensions, so that an anchor stays the one place that names it.
    pub fn replace_image(&mut self, old: &str, new: &str) {
        let replace = |root: &mut YamlNode| {
            for (key, entry) in root.map_mut()? {
                if key == "services" || key.starts_with("x-") {
                    replace_image(&mut entry.node, old, new);
                }
            }
            Some(())
        };
        for index in self.documents_for(&[]) {
            if let Some(edited) = self.edited(index, &replace) {
                *self = edited;
            }
        }
    }

    /// Returns all documents, first those that have the most keys of a path.
    fn documents_for(&self, path: &[&str]) -> Vec<DocumentIndex> {
        let mut ranked = BTreeMap::new();
        for (file, DeployFile { text, .. }) in self.files.iter().enumerate() {
            for (document, root) in yaml::parse(text, 0, &Diagnostics::default()).iter().enumerate()
            {
                let found = path.iter().scan(root, |node, key| {
                    *node = match &node.value {
                        YamlValue::List(items) => items.iter().find(|it| is_pair(it, key))?,
                        _ => &node.map()?.get(*key)?.node,
                    };
                    Some(())
                });
                let index = DocumentIndex { file, document };
                ranked.insert((path.len() - found.count(), index), index);
            }
        }
        ranked.into_values().collect()
    }

    fn edited(
        &self,
        index: DocumentIndex,
        edit: &dyn Fn(&mut YamlNode) -> Option<()>,
    ) -> Option<Self> {
        let mut files = self.files.clone();
        let text = &mut files.get_mut(index.file)?.text;
        let mut documents = yaml::parse(text, 0, &Diagnostics::default());
        edit(documents.get_mut(index.document)?)?;
        *text = swarm_yaml::rewrite(text, &documents)?;
        Some(Self {
            merged: merge(&files, &self.top_level)?,
            files,
            top_level: self.top_level.clone(),
        })
    }
}

fn refusal(path: &[&str]) -> String {
    format!(
        "{} cannot be changed by a form, for example because it comes from `extends` or has an anchor: edit the stack's file",
        path.join(".")
    )
}

/// Merges Compose files without interpolating them; `None` for manifests.
fn merge(files: &[DeployFile], top_level: &[String]) -> Option<Value> {
    let escaped =
        |it: &DeployFile| DeployFile { name: it.name.clone(), text: it.text.replace('$', "$$") };
    let files: Vec<_> = files.iter().map(escaped).collect();
    match load(&files, top_level, &["*".to_owned()], &|_| None, &Diagnostics::default()) {
        Project::Compose(root, _) => Some(to_json(&root)),
        Project::Kubernetes(_) => None,
    }
}

fn to_json(node: &YamlNode) -> Value {
    match &node.value {
        YamlValue::Null => Value::Null,
        YamlValue::Text { text, .. } => text.as_str().into(),
        YamlValue::List(items) => items.iter().map(to_json).collect(),
        YamlValue::Map(map) => {
            map.iter().map(|(key, it)| (key.clone(), to_json(&it.node))).collect()
        }
    }
}

fn existing<'a>(root: &'a mut YamlNode, path: &[&str]) -> Option<&'a mut YamlNode> {
    path.iter().try_fold(root, |node, key| node.get_mut(key))
}

/// Returns the value below these keys, and creates those that are missing.
fn descend<'a>(root: &'a mut YamlNode, path: &[&str]) -> Option<&'a mut YamlNode> {
    path.iter().try_fold(root, |node, key| {
        if node.value == YamlValue::Null {
            node.value = YamlValue::Map(Map::new());
        }
        let position = SourcePosition { file: ADDED, ..SourcePosition::default() };
        let new = MappingEntry { key: position, node: YamlNode::default() };
        Some(&mut node.map_mut()?.entry((*key).to_owned()).or_insert(new).node)
    })
}

fn is_pair(item: &YamlNode, key: &str) -> bool {
    item.text().and_then(|it| it.split('=').next()) == Some(key)
}

fn scalar(text: String) -> YamlValue {
    let is_port = text.parse::<u16>().is_ok_and(|it| it.to_string() == text);
    YamlValue::Text { text, plain: is_port }
}

fn set_pair(pairs: &mut YamlNode, key: &str, value: &str) -> Option<()> {
    if let YamlValue::List(items) = &mut pairs.value {
        let pair = scalar(format!("{key}={value}"));
        match items.iter_mut().rfind(|it| is_pair(it, key)) {
            Some(item) => item.value = pair,
            None => items.push(YamlNode::at(SourcePosition::default(), pair)),
        }
    } else {
        descend(pairs, &[key])?.value = scalar(value.to_owned());
    }
    Some(())
}

fn remove_pair(pairs: &mut YamlNode, key: &str) -> Option<()> {
    let YamlValue::List(items) = &mut pairs.value else {
        return pairs.map_mut()?.remove(key).map(drop);
    };
    let count = items.len();
    items.retain(|it| !is_pair(it, key));
    (items.len() < count).then_some(())
}

/// Removes the empty collections at the end of a path, but not its object, and none that overrides an earlier file.
fn prune(root: &mut YamlNode, path: &[&str]) {
    let is_needless =
        |it: &&mut YamlNode| it.is_empty() && it.merge_mode == crate::tree::YamlMergeMode::Merge;
    let Some(node) = existing(root, path).filter(is_needless) else { return };
    match path {
        ["volumes", _] => node.value = YamlValue::Null,
        [parent @ .., key] if parent.len() >= 2 => {
            existing(root, parent).and_then(|it| remove_pair(it, key));
            prune(root, parent);
        }
        _ => {}
    }
}

fn replace_image(node: &mut YamlNode, old: &str, new: &str) {
    if node.text() == Some(old) {
        node.value = scalar(new.to_owned());
    }
    for (key, entry) in node.map_mut().into_iter().flatten() {
        if key == "image"
            || (entry.node.map().is_some() && !["environment", "labels"].contains(&key.as_str()))
        {
            replace_image(&mut entry.node, old, new);
        }
    }
}
