//! Merges several files: first each file's alternative forms are normalised, then each file is
//! merged over those before it.
//!
//! Mappings are merged by key. In lists, ports are matched by their published port, mounts by their
//! target, secrets and configs by their source; commands are replaced, and other lists appended.

use std::collections::BTreeMap;

use swarm_domain::collections::CollectMap as _;
use swarm_values::local_path::PathSyntax;

use crate::diagnostics::Diagnostics;
use crate::tree::{Map, MappingEntry, YamlMergeMode, YamlNode, YamlValue};

/// Top-level sections whose objects have labels.
const LABELLED_SECTIONS: [&str; 4] = ["networks", "volumes", "secrets", "configs"];
/// Service keys whose value is either a mapping or a list of `key=value`.
const KEY_VALUE_KEYS: [&str; 4] = ["environment", "labels", "sysctls", "annotations"];
/// Service keys whose value is either a mapping or a list of names.
const NAME_LIST_KEYS: [&str; 2] = ["networks", "depends_on"];
/// Service keys whose value is either a list or a single string.
const STRING_OR_LIST_KEYS: [&str; 5] = ["env_file", "dns", "dns_search", "dns_opt", "tmpfs"];
/// The Compose keys whose lists are replaced as a whole, rather than merged, when a later file sets them.
const REPLACED_LIST_KEYS: [&str; 3] = ["command", "entrypoint", "test"];

/// Converts the alternative syntaxes in a Compose file, such as labels written as a list, to one canonical form, so that
/// the file can be merged with others.
pub(super) fn normalize(file: &mut YamlNode, log: &Diagnostics) {
    for section in LABELLED_SECTIONS {
        for object in section_values(file, section) {
            list_to_mapping(object, "labels", log);
        }
    }
    for service in section_values(file, "services") {
        normalize_service(service, log);
    }
}

/// Returns the objects in a top-level section of a Compose file, such as `services`.
fn section_values<'a>(
    file: &'a mut YamlNode,
    section: &str,
) -> impl Iterator<Item = &'a mut YamlNode> {
    let map = file.get_mut(section).and_then(YamlNode::map_mut);
    map.into_iter().flat_map(BTreeMap::values_mut).map(|member| &mut member.node)
}

/// Converts the alternative syntaxes in a Compose service, such as `environment` written as a list, to one canonical
/// form, so that the service can be merged with others.
pub(super) fn normalize_service(service: &mut YamlNode, log: &Diagnostics) {
    KEY_VALUE_KEYS.iter().for_each(|name| list_to_mapping(service, name, log));
    super::build::normalize(service, log);
    if let Some(deploy) = service.get_mut("deploy") {
        list_to_mapping(deploy, "labels", log);
    }
    for name in NAME_LIST_KEYS {
        let Some(node) = service.get_mut(name) else { continue };
        if let YamlValue::List(list) = &mut node.value {
            let keys = list.iter().filter_map(|item| match item.text() {
                Some(text) => Some((
                    text.to_owned(),
                    MappingEntry { key: item.position, ..MappingEntry::default() },
                )),
                None => {
                    log.error(
                        item.position,
                        format!("{name}: expected a name, found {}", item.kind()),
                    );
                    None
                }
            });
            node.value = YamlValue::Map(keys.collect_map());
        }
    }
    for name in STRING_OR_LIST_KEYS {
        let Some(node) = service.get_mut(name) else { continue };
        if matches!(node.value, YamlValue::Text { .. }) {
            let text = YamlNode::at(node.position, std::mem::take(&mut node.value));
            node.value = YamlValue::List(vec![text]);
        }
    }
}

/// Converts a list to a mapping: `- KEY=value` to `KEY: value`, and `- KEY` to `KEY:`.
pub(super) fn list_to_mapping(parent: &mut YamlNode, name: &str, log: &Diagnostics) {
    let Some(node) = parent.get_mut(name) else { return };
    let YamlValue::List(list) = &node.value else { return };
    let mut map = Map::new();
    for item in list {
        let Some(text) = item.text() else {
            log.error(item.position, format!("{name}: expected KEY=value, found {}", item.kind()));
            continue;
        };
        let (key, value) = match text.split_once('=') {
            Some((key, value)) => {
                let text = YamlValue::Text { text: value.to_owned(), plain: false };
                (key, YamlNode::at(item.position, text))
            }
            None => (text, YamlNode::at(item.position, YamlValue::Null)),
        };
        map.insert(key.to_owned(), MappingEntry { key: item.position, node: value });
    }
    node.value = YamlValue::Map(map);
}

/// Merges a later file over an earlier one.
pub(super) fn merge(base: &mut YamlNode, overlay: YamlNode) {
    merge_node(base, overlay, "");
}

/// Merges a YAML node from a later Compose file (`overlay`) into the corresponding node of the earlier files (`base`).
/// `name` is the YAML key under which both nodes appear.
fn merge_node(base: &mut YamlNode, overlay: YamlNode, name: &str) {
    if overlay.merge_mode == YamlMergeMode::Override {
        *base = overlay;
        return;
    }
    match (&mut base.value, overlay.value) {
        (YamlValue::Map(base), YamlValue::Map(overlay)) => {
            if name == "logging" && drivers_differ(base, &overlay) {
                *base = overlay;
                return;
            }
            for (key, member) in overlay {
                merge_entry(base, key, member, name);
            }
        }
        (YamlValue::List(base), YamlValue::List(overlay))
            if !REPLACED_LIST_KEYS.contains(&name) =>
        {
            merge_lists(base, overlay, name);
        }
        // A later file that has a key without a value changes nothing.
        (YamlValue::Map(_) | YamlValue::List(_), YamlValue::Null) => {}
        (_, value) => *base = YamlNode { value, ..overlay },
    }
}

fn merge_entry(base: &mut Map, key: String, overlay: MappingEntry, parent: &str) {
    if overlay.node.merge_mode == YamlMergeMode::Reset {
        base.remove(&key);
        return;
    }
    match base.get_mut(&key) {
        // The keys of these mappings, such as variable names, are chosen by the user and must not select a merge rule.
        Some(known) if KEY_VALUE_KEYS.contains(&parent) => *known = overlay,
        Some(known) => merge_node(&mut known.node, overlay.node, &key),
        None => {
            base.insert(key, overlay);
        }
    }
}

/// Whether two logging sections have different drivers; the options of one driver are invalid for another.
fn drivers_differ(base: &Map, overlay: &Map) -> bool {
    let driver = |map: &Map| map.get("driver").and_then(|it| it.node.text().map(str::to_owned));
    matches!((driver(base), driver(overlay)), (Some(base), Some(overlay)) if base != overlay)
}

/// Appends items to a list. One with the merge key of an earlier item, or without a key and with its text, replaces that item.
fn merge_lists(base: &mut Vec<YamlNode>, overlay: Vec<YamlNode>, name: &str) {
    let key = |item: &YamlNode| match identity(item, name) {
        Some(identity) => Some((Some(identity), None)),
        None => item.text().map(|text| (None, Some(text.to_owned()))),
    };
    let mut indexes = BTreeMap::new();
    for (index, key) in base.iter().enumerate().filter_map(|(index, it)| Some((index, key(it)?))) {
        indexes.entry(key).or_insert(index);
    }
    for item in overlay {
        let index = key(&item).map(|key| *indexes.entry(key).or_insert(base.len()));
        match index.and_then(|index| base.get_mut(index)) {
            Some(known) => *known = item,
            None => base.push(item),
        }
    }
}

/// Returns the merge key of a list item; an item of a later Compose file replaces the earlier item with the same merge
/// key.
fn identity(item: &YamlNode, name: &str) -> Option<String> {
    let member = |key: &str| item.get(key).and_then(YamlNode::text).map(str::to_owned);
    let text = item.text();
    match name {
        "ports" => {
            let Some(text) = text else {
                let protocol = member("protocol").unwrap_or_else(|| "tcp".to_owned());
                return Some(format!("{}/{protocol}", member("published")?));
            };
            let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
            let published = ports.rsplit_once(':')?.0.rsplit(':').next()?;
            Some(format!("{published}/{protocol}"))
        }
        "volumes" => match text {
            None => member("target"),
            Some(text) => {
                let mut parts = PathSyntax::NATIVE.split_mount(text).into_iter();
                let first = parts.next()?;
                Some(parts.next().unwrap_or(first).to_owned())
            }
        },
        "secrets" | "configs" => text.map(str::to_owned).or_else(|| member("source")),
        _ => None,
    }
}
