//! Recovers the values of variables, by matching the texts of a Compose template against the running services.

use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::collections::CollectMap as _;
use swarm_domain::container::{ContainerSpec, MountKind};
use swarm_domain::stack::labels::LABEL_FILE_REPLICAS;
use swarm_domain::{Labels, ServiceSpec};
use swarm_values::words;

use super::{ComposeTemplate, DeployedStack};
use crate::IMAGE;
use crate::tree::YamlNode;

/// The character that encloses the name of a variable in a template. It is for private use, so no stack file has it.
const MARKER: char = '\u{e000}';

/// The longest chain of variables of which each is known only through the one before it. Users are asked for further ones.
const MAX_ROUNDS: usize = 32;

/// Returns the text that stands for a variable in a template.
pub(super) fn marker(name: &str) -> String {
    format!("{MARKER}{name}{MARKER}")
}

/// Returns the values of the variables that the running services determine. A variable whose uses disagree is left out.
pub(super) fn recover_variables(
    deployed: DeployedStack<'_>,
    template: &ComposeTemplate,
) -> BTreeMap<String, String> {
    let mut pairs = Vec::new();
    for (key, service) in template.services() {
        let Some((spec, container)) = deployed.container(key) else { continue };
        pairs.extend(container_pairs(service, container));
        if std::ptr::eq(container, &raw const spec.task_template.container_spec) {
            pairs.extend(service_pairs(service, spec));
        }
    }
    pairs.retain(|(template, _)| template.contains(MARKER));
    solve(&pairs)
}

/// Solves pairs of a template and the text that it has become. Each round uses the values of the earlier rounds.
fn solve(pairs: &[(String, String)]) -> BTreeMap<String, String> {
    let (mut known, mut contradictory) = (BTreeMap::new(), BTreeSet::new());
    for _ in 0..MAX_ROUNDS {
        let found = pairs.iter().flat_map(|(template, text)| match_text(template, text, &known));
        let mut found: Vec<_> = found.collect();
        found.retain(|(name, _)| !contradictory.contains(name));
        if found.is_empty() {
            break;
        }
        for (name, value) in found {
            if *known.entry(name.clone()).or_insert_with(|| value.clone()) != value {
                contradictory.insert(name);
            }
        }
        known.retain(|name, _| !contradictory.contains(name));
    }
    known
}

/// Returns the values of a template's unknown variables, if only one choice of them gives this text.
fn match_text(
    template: &str,
    text: &str,
    known: &BTreeMap<String, String>,
) -> Vec<(String, String)> {
    let (mut literals, mut names) = (vec![String::new()], Vec::new());
    for (index, part) in template.split(MARKER).enumerate() {
        let literal = if index % 2 == 0 { Some(part) } else { known.get(part).map(String::as_str) };
        if let Some((literal, last)) = literal.zip(literals.last_mut()) {
            last.push_str(literal);
        } else {
            names.push(part.to_owned());
            literals.push(String::new());
        }
    }
    let [first, separators @ .., last] = literals.as_slice() else { return Vec::new() };
    let inner = text.strip_prefix(first.as_str()).and_then(|it| it.strip_suffix(last.as_str()));
    let values = inner.and_then(|inner| {
        // The match is unique if the leftmost and the rightmost choice of the separators agree.
        let (mut from_left, mut from_right) = (Vec::new(), Vec::new());
        let (mut left_rest, mut right_rest) = (inner, inner);
        for (left, right) in separators.iter().zip(separators.iter().rev()) {
            let (value, rest) = left_rest.split_once(left.as_str())?;
            from_left.push(value);
            left_rest = rest;
            let (rest, value) = right_rest.rsplit_once(right.as_str())?;
            from_right.push(value);
            right_rest = rest;
        }
        from_left.push(left_rest);
        from_right.push(right_rest);
        from_left.iter().eq(from_right.iter().rev()).then_some(from_left)
    });
    names.into_iter().zip(values.into_iter().flatten().map(str::to_owned)).collect()
}

/// Pairs the texts of a Compose service with the values in its running container.
fn container_pairs(service: &YamlNode, container: &ContainerSpec) -> Vec<(String, String)> {
    let variables = container.env.iter().filter_map(|it| it.split_once('='));
    let variables =
        variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect_map();
    let mut pairs = mapping_pairs(service.get("environment"), &variables);
    pairs.extend(mapping_pairs(service.get("labels"), &container.labels));
    let text = |key| service.get(key).and_then(YamlNode::text);
    for (key, value) in [
        ("hostname", &container.hostname),
        ("user", &container.user),
        ("working_dir", &container.dir),
    ] {
        pairs.extend(text(key).map(|template| (template.to_owned(), value.clone())));
    }
    for (key, arguments) in [("entrypoint", &container.command), ("command", &container.args)] {
        let listed =
            || service.items(key).iter().filter_map(YamlNode::text).map(str::to_owned).collect();
        let templates: Vec<String> =
            text(key).map_or_else(listed, |it| words::split(it).unwrap_or_default());
        // An argument that the shell syntax of a string would split or unquote was written in another way.
        let is_literal =
            |it: &String| text(key).is_none() || !it.contains([' ', '\t', '\n', '"', '\'', '\\']);
        if templates.len() == arguments.len() {
            let all = templates.into_iter().zip(arguments.iter().cloned());
            pairs.extend(all.filter(|(_, argument)| is_literal(argument)));
        }
    }
    for mount in service.items("volumes").iter().filter_map(YamlNode::text) {
        let mut parts = mount.split(':');
        let Some((source, target)) = parts.next().zip(parts.next()) else { continue };
        let mut binds = container.mounts.iter().filter(|it| it.kind == MountKind::Bind);
        let bind = binds.find(|it| it.target == target);
        pairs.extend(bind.map(|it| (source.to_owned(), it.source.clone())));
    }
    pairs
}

/// Pairs the texts of a Compose service with the values in the spec of its running service.
fn service_pairs(service: &YamlNode, spec: &ServiceSpec) -> Vec<(String, String)> {
    let deploy = |key| service.get("deploy").and_then(|it| it.get(key));
    let mut pairs = mapping_pairs(deploy("labels"), &spec.labels);
    for (node, label) in [(service.get("image"), IMAGE), (deploy("replicas"), LABEL_FILE_REPLICAS)]
    {
        let pair = node.and_then(YamlNode::text).zip(spec.labels.get(label));
        pairs.extend(pair.map(|(template, value)| (template.to_owned(), value.clone())));
    }
    let ports: Vec<_> = spec.endpoint_spec.iter().flat_map(|it| &it.ports).collect();
    for port in service.items("ports").iter().filter_map(YamlNode::text) {
        let mut parts = port.split('/').next().unwrap_or_default().rsplit(':');
        let Some((target, published)) = parts.next().zip(parts.next()) else { continue };
        let same_target: Vec<_> =
            ports.iter().filter(|it| it.target_port.to_string() == target).collect();
        if let [only] = same_target.as_slice()
            && only.published_port != 0
            && only.host_ip.is_some() == parts.next().is_some()
        {
            pairs.push((published.to_owned(), only.published_port.to_string()));
        }
    }
    pairs
}

fn mapping_pairs(mapping: Option<&YamlNode>, values: &Labels) -> Vec<(String, String)> {
    let entries = mapping.and_then(YamlNode::map).into_iter().flatten();
    let pairs = entries
        .filter_map(|(key, entry)| Some((entry.node.text()?.to_owned(), values.get(key)?.clone())));
    pairs.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn solved(pairs: &[(&str, &str)]) -> String {
        let pair = |(template, text): &(&str, &str)| {
            (template.replace('%', &MARKER.to_string()), (*text).to_owned())
        };
        let known = solve(&pairs.iter().map(pair).collect::<Vec<_>>());
        known.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn only_values_that_the_texts_determine_are_recovered() {
        assert_eq!(solved(&[("web:%TAG%", "web:5"), ("%EMPTY%", "")]), "EMPTY= TAG=5");
        assert_eq!(solved(&[("pg://%USER%:%PW%@db", "pg://a:b@db")]), "PW=b USER=a");
        assert_eq!(solved(&[("%USER%:%PW%", "a:b:c")]), "");
        assert_eq!(solved(&[("%USER%:%PW%", "a:b:c"), ("%USER%", "a")]), "PW=b:c USER=a");
        assert_eq!(solved(&[("%A%%B%", "ab"), ("web:%TAG%", "other:5")]), "");
        assert_eq!(solved(&[("%A%", "one"), ("%A%", "two")]), "");
    }
}
