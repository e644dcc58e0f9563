//! Published port ranges: `published: "8083-9000"` selects one free port from the range.

use std::collections::BTreeSet;

use swarm_values::port::{self, Ports};

use crate::tree::{Map, YamlNode, YamlValue};

/// Replaces each published port range with the first port of the range that no other service in the Compose files
/// publishes.
pub(super) fn resolve_ranges(root: &mut YamlNode) {
    let Some(services) = root.get_mut("services").and_then(YamlNode::map_mut) else { return };
    let mut taken: BTreeSet<(u16, String)> = BTreeSet::new();
    for item in all_ports(services) {
        let fixed = match item.text() {
            Some(text) => port::parse(text).map(|Ports(ports)| ports).unwrap_or_default(),
            None => Vec::new(),
        };
        taken.extend(fixed.iter().map(|it| (it.published_port, it.protocol.as_str().to_owned())));
        let published = item.get("published").and_then(YamlNode::text);
        taken.extend(published.and_then(|text| Some((text.parse().ok()?, protocol(item)))));
    }
    for item in all_ports(services) {
        let protocol = protocol(item);
        let Some(YamlValue::Text { text, .. }) = item.get_mut("published").map(|it| &mut it.value)
        else {
            continue;
        };
        let Some((first, last)) = text.split_once('-') else { continue };
        let (Ok(first), Ok(last)) = (first.trim().parse::<u16>(), last.trim().parse()) else {
            continue;
        };
        let is_free = |port: &u16| !taken.contains(&(*port, protocol.clone()));
        let free = (first..=last).find(is_free).or_else(|| (first <= last).then_some(first));
        if let Some(port) = free {
            *text = port.to_string();
            taken.insert((port, protocol));
        }
    }
}

fn all_ports(services: &mut Map) -> impl Iterator<Item = &mut YamlNode> {
    let lists = services.values_mut().filter_map(|service| service.node.get_mut("ports"));
    lists.flat_map(|ports| match &mut ports.value {
        YamlValue::List(list) => list.as_mut_slice(),
        _ => &mut [],
    })
}

fn protocol(item: &YamlNode) -> String {
    item.get("protocol").and_then(YamlNode::text).unwrap_or("tcp").to_lowercase()
}
