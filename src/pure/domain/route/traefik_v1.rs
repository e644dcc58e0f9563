//! Translates Traefik 1 labels into their Traefik 2 equivalents.

use std::collections::BTreeMap;

use super::labels::{LabelDiagnostics, RoutingLabelGroup};
use super::traefik::ServiceTraefikDefinitions;

/// The first components of Traefik 1 labels, after `traefik.`.
const ROOTS: &[&str] = &["port", "protocol", "backend", "frontend"];

/// Stores a label if it is a Traefik 1 label, keyed by its *segment*: a part of a service with its own port, whose name
/// is usually empty.
pub(super) fn collect(first: &mut BTreeMap<String, RoutingLabelGroup>, key: &str, value: &str) {
    let is_root = |key: &str| key.split('.').next().is_some_and(|root| ROOTS.contains(&root));
    let (segment, setting) = match key.split_once('.') {
        _ if is_root(key) => ("", key),
        Some((segment, rest)) if is_root(rest) => (segment, rest),
        _ => return,
    };
    let settings = first.entry(segment.to_owned()).or_default();
    settings.0.insert(setting.to_owned(), value.to_owned());
}

/// Adds a router, a pool and middlewares for each Traefik 1 segment (a part of a service with its own port).
pub(super) fn add(
    own: &mut ServiceTraefikDefinitions,
    service: &str,
    notes: &mut LabelDiagnostics<'_>,
) {
    let mut segments = std::mem::take(&mut own.v1_segments);
    // Labels without a segment apply to all segments.
    if segments.len() > 1
        && let Some(common) = segments.remove("")
    {
        for (setting, value) in common.0 {
            for given in segments.values_mut() {
                given.0.entry(setting.clone()).or_insert_with(|| value.clone());
            }
        }
    }
    for (segment, mut given) in segments {
        let dot = if segment.is_empty() { "" } else { "." };
        let label = |setting: &str| format!("traefik.{segment}{dot}{setting}");
        let name = format!("{service}{dot}{segment}");
        let (mut router, mut pool) = (RoutingLabelGroup::default(), RoutingLabelGroup::default());
        let (rule, prefixes) = rule(&given.take("frontend.rule").unwrap_or_default());
        router.0.insert("rule".to_owned(), rule);
        let middlewares = middlewares(own, &name, prefixes, &mut given);
        router.0.insert("middlewares".to_owned(), middlewares);
        for (setting, to) in
            [("frontend.entrypoints", "entrypoints"), ("frontend.priority", "priority")]
        {
            router.0.extend(given.take(setting).map(|value| (to.to_owned(), value)));
        }
        for (setting, to) in [("port", "server.port"), ("protocol", "server.scheme")] {
            pool.0.extend(given.take(setting).map(|value| (format!("loadbalancer.{to}"), value)));
        }
        let is_sticky = given.take_bool("backend.loadbalancer.sticky")
            || given.take_bool("backend.loadbalancer.stickiness");
        if is_sticky {
            pool.0.insert("loadbalancer.sticky.cookie".to_owned(), "true".to_owned());
        }
        // An HTTPS-only route redirects HTTP requests anyway.
        if given.take("frontend.redirect.entrypoint").is_some_and(|to| to.contains("https")) {
            router.0.insert("entrypoints".to_owned(), "https".to_owned());
            given.take("frontend.redirect.permanent");
        }
        given.take("frontend.passhostheader");
        given.take("backend.loadbalancer.swarm");
        given.take("backend.loadbalancer.method");
        let backend = given.take("backend").unwrap_or_else(|| name.clone());
        let guard = given.0.keys().find(|it| it.contains(".auth.") || it.contains(".whitelist"));
        if let Some(guard) = guard {
            notes.reject(&label(guard), "this access restriction is not supported");
            continue;
        }
        for setting in given.0.keys() {
            notes.ignore(&label(setting), "this setting has no effect");
        }
        router.0.insert("service".to_owned(), backend.clone());
        own.routers.insert(name, router);
        own.pools.insert(backend, pool);
    }
}

/// Defines the middlewares of a Traefik 1 frontend and returns their names.
fn middlewares(
    own: &mut ServiceTraefikDefinitions,
    frontend: &str,
    prefixes: String,
    given: &mut RoutingLabelGroup,
) -> String {
    let mut wanted = BTreeMap::new();
    if !prefixes.is_empty() {
        wanted.insert("stripprefix.prefixes", prefixes);
    }
    for (setting, to) in [
        ("frontend.auth.basic", "basicauth.users"),
        ("frontend.auth.basic.users", "basicauth.users"),
        ("frontend.whitelist.sourcerange", "ipallowlist.sourcerange"),
        ("frontend.whitelistsourcerange", "ipallowlist.sourcerange"),
    ] {
        wanted.extend(given.take(setting).map(|value| (to, value)));
    }
    let names = wanted.into_iter().map(|(setting, value)| {
        let name = format!("{frontend}-{}", setting.split('.').next().unwrap_or_default());
        own.middlewares
            .insert(name.clone(), RoutingLabelGroup([(setting.to_owned(), value)].into()));
        name
    });
    names.collect::<Vec<_>>().join(",")
}

/// Translates a rule such as `Host:a.com,b.com;PathPrefixStrip:/x` to Traefik 2 syntax, and returns the prefixes to
/// strip.
fn rule(text: &str) -> (String, String) {
    let mut prefixes = String::new();
    let parts = text.split(';').map(str::trim).filter(|part| !part.is_empty()).map(|part| {
        let Some((matcher, values)) = part.split_once(':') else { return part.to_owned() };
        let matcher = match matcher.trim().to_ascii_lowercase().as_str() {
            "pathprefixstrip" => {
                prefixes = values.trim().to_owned();
                "PathPrefix".to_owned()
            }
            _ => matcher.trim().to_owned(),
        };
        let values = values.split(',').map(|value| format!("`{}`", value.trim()));
        format!("{matcher}({})", values.collect::<Vec<_>>().join(", "))
    });
    let parts: Vec<String> = parts.collect();
    (parts.join(" && "), prefixes)
}
