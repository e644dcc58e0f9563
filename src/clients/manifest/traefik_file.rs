//! Reads Traefik's dynamic configuration file. Its middlewares and TLS options become labels of the services that refer
//! to them as `name@file`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use swarm_domain::Labels;

use super::diagnostics::SourcePosition;
use super::tree::{YamlNode, YamlValue};
use super::{ClientEnvironment, Diagnostics, Stack, decode, yaml};

const MIDDLEWARE_LABEL_PREFIX: &str = "traefik.http.middlewares.";
const TLS_OPTIONS_LABEL_PREFIX: &str = "traefik.tls.options.";
const MAX_DEPTH: usize = 8;

/// Reads the middlewares and TLS options in the Traefik configuration file at `path`, and adds them as labels to the
/// services that refer to them.
pub fn define(stack: &mut Stack, path: &Path, outside: &ClientEnvironment<'_>, log: &Diagnostics) {
    let shown = path.display().to_string();
    if path.extension().is_some_and(|it| it.eq_ignore_ascii_case("toml")) {
        let text = format!(
            "{shown}: TOML is not supported: convert the file to YAML, which Traefik also \
                 accepts"
        );
        return log.error(SourcePosition::default(), text);
    }
    let text = match decode::file((outside.read)(path, decode::MAX_FILE_SIZE), &shown) {
        Ok(text) => text,
        Err(message) => return log.error(SourcePosition::default(), message),
    };
    let file = log.add_file(&shown, text.clone());
    let documents = yaml::parse(&text, file, log);
    let known = definitions(&documents);
    // In a directory of files, some may contain only routers or certificates.
    if !documents.iter().any(has_traefik_section) && log.is_clean() {
        let is_static =
            documents.iter().any(|root| get_ignoring_case(root, "certificatesResolvers").is_some());
        let text = if is_static {
            format!(
                "{shown} is Traefik's static configuration: pass the dynamic configuration file \
                 instead, and set its certificatesResolvers with `swarm update` (--acme-server, \
                 --acme-email, --acme-dns for dnsChallenge)"
            )
        } else {
            format!(
                "{shown} is not a Traefik dynamic configuration file: it has neither http nor tls"
            )
        };
        return log.error(SourcePosition::default(), text);
    }
    for service in stack.services.values_mut() {
        let labels = &mut service.spec.labels;
        for (label, value) in needed(labels, &known) {
            labels.entry(label).or_insert(value);
        }
    }
}

/// Whether a stored file is Traefik's dynamic configuration rather than a Compose file or a manifest.
pub(super) fn is_traefik_file(text: &str) -> bool {
    let documents = yaml::parse(text, 0, &Diagnostics::default());
    documents.iter().any(|root| has_traefik_section(root) && root.get("services").is_none())
}

fn has_traefik_section(root: &YamlNode) -> bool {
    ["http", "tcp", "udp", "tls"].iter().any(|section| get_ignoring_case(root, section).is_some())
}

/// The middlewares and TLS options of a Traefik configuration file, each converted to labels. The keys are
/// `traefik.http.middlewares.NAME@file` or `traefik.tls.options.NAME@file`.
type Definitions = BTreeMap<String, Labels>;

fn definitions(documents: &[YamlNode]) -> Definitions {
    let mut known = Definitions::new();
    for root in documents {
        let section =
            |one: &str, other: &str| get_ignoring_case(get_ignoring_case(root, one)?, other)?.map();
        for (prefix, found) in [
            (MIDDLEWARE_LABEL_PREFIX, section("http", "middlewares")),
            (TLS_OPTIONS_LABEL_PREFIX, section("tls", "options")),
        ] {
            for (name, entry) in found.into_iter().flatten() {
                let name = format!("{prefix}{name}@file");
                let mut labels = Labels::new();
                flatten(&entry.node, &name, 0, &mut labels);
                // TLS options may consist of defaults only.
                if labels.is_empty() {
                    labels.insert(format!("{name}.defaults"), "true".to_owned());
                }
                known.insert(name, labels);
            }
        }
    }
    known
}

/// Looks up a key of a mapping case-insensitively, as Traefik does.
fn get_ignoring_case<'a>(node: &'a YamlNode, name: &str) -> Option<&'a YamlNode> {
    let found = node.map()?.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
    found.map(|(_, entry)| &entry.node)
}

/// Flattens the Traefik settings below a YAML node into labels with dotted keys.
pub(super) fn flatten(node: &YamlNode, label: &str, depth: usize, labels: &mut Labels) {
    let is_chain = || label.to_ascii_lowercase().ends_with(".chain.middlewares");
    match &node.value {
        YamlValue::Null => {}
        YamlValue::Text { text, .. } => drop(labels.insert(label.to_owned(), text.clone())),
        YamlValue::List(parts) => {
            let parts = parts.iter().filter_map(YamlNode::text).map(|part| {
                let is_bare = is_chain() && !part.contains('@');
                format!("{part}{}", if is_bare { "@file" } else { "" })
            });
            labels.insert(label.to_owned(), parts.collect::<Vec<_>>().join(","));
        }
        // A middleware type without settings, such as `compress: {}`.
        YamlValue::Map(map)
            if map.is_empty() && depth == 1 && label.starts_with(MIDDLEWARE_LABEL_PREFIX) =>
        {
            drop(labels.insert(label.to_owned(), "true".to_owned()));
        }
        YamlValue::Map(map) if depth < MAX_DEPTH => {
            for (name, entry) in map {
                flatten(&entry.node, &format!("{label}.{name}"), depth + 1, labels);
            }
        }
        YamlValue::Map(_) => {}
    }
}

/// Returns the middlewares and TLS options of a Traefik configuration file that a service's labels refer to, directly or
/// transitively.
fn needed(labels: &Labels, known: &Definitions) -> Labels {
    let mut found = Labels::new();
    let mut left: Vec<String> = references(labels).collect();
    let mut seen = BTreeSet::new();
    while let Some(name) = left.pop() {
        let definition = known.get(&name).filter(|_| seen.insert(name.clone()));
        let Some(definition) = definition else { continue };
        left.extend(references(definition));
        found.extend(definition.clone());
    }
    found
}

/// Returns the `@file` references in `labels`, as keys of [`Definitions`].
fn references(labels: &Labels) -> impl Iterator<Item = String> + '_ {
    labels.iter().flat_map(|(label, value)| {
        let label = label.to_ascii_lowercase();
        let prefix = match label.strip_prefix("traefik.http.") {
            Some(rest) if rest.ends_with(".middlewares") => MIDDLEWARE_LABEL_PREFIX,
            Some(rest) if rest.ends_with(".tls.options") => TLS_OPTIONS_LABEL_PREFIX,
            _ => "",
        };
        let names = value
            .split(',')
            .map(str::trim)
            .filter(move |it| !prefix.is_empty() && it.ends_with("@file"));
        names.map(|name| format!("{prefix}{name}")).collect::<Vec<_>>()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_get_the_definitions_they_reference() {
        let text = "http:
  middlewares:
    guard: {chain: {middlewares: [auth, lan@file]}}
    auth: {basicAuth: {users: ['ann:$apr1$a$b', 'bob:$apr1$a$c']}}
    lan: {ipAllowList: {sourceRange: [10.0.0.0/8]}}
    other: {compress: {}}
tls: {options: {modern: {minVersion: VersionTLS13}}}";
        let known = definitions(&yaml::parse(text, 0, &Diagnostics::default()));
        let labels = [
            ("traefik.http.routers.a.middlewares", "guard@file, absent@file,x"),
            ("traefik.http.routers.a.tls.options", "modern@file"),
        ];
        let labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let found = needed(&labels, &known);
        assert_eq!(known["traefik.http.middlewares.other@file"].len(), 1);
        assert_eq!(
            known["traefik.http.middlewares.other@file"]["traefik.http.middlewares.other@file.compress"],
            "true"
        );
        let found: Vec<_> = found.iter().map(|(name, value)| format!("{name}={value}")).collect();
        assert_eq!(
            found,
            [
                "traefik.http.middlewares.auth@file.basicAuth.users=ann:$apr1$a$b,bob:$apr1$a$c",
                "traefik.http.middlewares.guard@file.chain.middlewares=auth@file,lan@file",
                "traefik.http.middlewares.lan@file.ipAllowList.sourceRange=10.0.0.0/8",
                "traefik.tls.options.modern@file.minVersion=VersionTLS13",
            ]
        );
    }
}
