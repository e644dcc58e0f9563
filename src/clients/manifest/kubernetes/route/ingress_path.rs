//! How the paths of an Ingress match and rewrite requests. Regular expressions work as in ingress-nginx.
//!
//! Paths match by whole segments, or exactly with `pathType: Exact`. If any Ingress has `use-regex` or `rewrite-target` for a
//! host, all paths of that host are expressions, also those in other Ingresses. They ignore case, and the longest is tried
//! first. A rewrite replaces the whole path.

use std::collections::BTreeSet;

use swarm_domain::route::checked_pattern;
use swarm_domain::text::pattern::regex_escape;

use super::super::object::KubeObject;
use super::annotations::nginx_annotation;
use super::model::{PathMatch, RouteMiddleware};
use crate::fields::YamlMappingReader;

/// The characters that are common in regular expressions and rare in literal paths.
const REGEX_MARKERS: [char; 5] = ['(', '[', '*', '?', '|'];

/// Returns the hosts whose paths are all regular expressions, because some Ingress has `use-regex` or a `rewrite-target`
/// for them. The empty string stands for rules without a host.
pub(super) fn regex_hosts(objects: &[KubeObject<'_>]) -> BTreeSet<String> {
    let mut hosts = BTreeSet::new();
    for ingress in objects.iter().filter(|it| it.kind == "Ingress") {
        let uses_regex = nginx_annotation(ingress, "use-regex") == Some("true");
        let rules = ingress.fields.get("spec").map(|spec| spec.items("rules")).unwrap_or_default();
        for rule in rules {
            let paths = rule.get("http").map(|http| http.items("paths")).unwrap_or_default();
            let mut paths = paths.iter().map(|it| it.get("path").and_then(|path| path.text()));
            if uses_regex || paths.any(|it| rewrite_target(ingress, it.unwrap_or("/")).is_some()) {
                hosts.insert(rule.get("host").and_then(|it| it.text()).unwrap_or("").to_owned());
            }
        }
    }
    hosts
}

/// Returns the `rewrite-target` for a path. A target that equals the path rewrites nothing.
fn rewrite_target<'a>(ingress: &'a KubeObject<'_>, path: &str) -> Option<&'a str> {
    nginx_annotation(ingress, "rewrite-target").filter(|it| !it.is_empty() && *it != path)
}

#[derive(Default)]
pub(super) struct IngressPath {
    pub(super) matcher: PathMatch,
    /// The middleware that applies the `rewrite-target` annotation.
    pub(super) rewrite: Option<RouteMiddleware>,
}

impl IngressPath {
    /// Reads the `path` and `pathType` of one path in an Ingress rule for `host`. `regex_hosts` lists the hosts whose
    /// paths are all regular expressions.
    pub(super) fn read(
        fields: &YamlMappingReader<'_>,
        host: &str,
        ingress: &KubeObject<'_>,
        regex_hosts: &BTreeSet<String>,
    ) -> Self {
        let path = fields.text("path").filter(|it| !it.is_empty());
        let path = path.unwrap_or_else(|| "/".to_owned());
        let is_exact = fields.parsed("pathType", |text| match text {
            "Exact" => Ok(true),
            "Prefix" | "ImplementationSpecific" | "" => Ok(false),
            _ => Err(format!("{text:?} is not one of Exact, Prefix or ImplementationSpecific")),
        });
        // Cloud load balancers write prefixes as `/api/*`.
        let prefix = path.strip_suffix("/*").unwrap_or(&path).trim_end_matches('/');
        let matcher = if regex_hosts.contains(host) {
            regex_matcher(fields, &path)
        } else if is_exact == Some(true) {
            PathMatch::Exact(path.clone())
        } else if let Some(start) = prefix.strip_suffix('*').filter(|it| !it.contains(['.', '('])) {
            PathMatch::Regex(format!("^{}", regex_escape(start)))
        } else if prefix.contains(REGEX_MARKERS) {
            let message = format!(
                "{}: the path {path} is matched as a regular expression: add the annotation \
                 nginx.ingress.kubernetes.io/use-regex if that is intended",
                ingress.display_name()
            );
            fields.log.warn(fields.position_of("path"), message);
            regex_matcher(fields, &path)
        } else {
            PathMatch::Prefix(prefix.to_owned())
        };
        let rewrite = rewrite_target(ingress, &path).and_then(|target| {
            let replacement = replacement(target).map_err(|it| fields.error("path", it)).ok()?;
            // nginx replaces the whole path, not only the part that matches.
            Some(RouteMiddleware::Inline(vec![
                ("replacepathregex.regex".to_owned(), format!("(?i)^(?:{path}).*")),
                ("replacepathregex.replacement".to_owned(), replacement),
            ]))
        });
        Self { matcher, rewrite }
    }
}

fn regex_matcher(fields: &YamlMappingReader<'_>, path: &str) -> PathMatch {
    if path == "/" {
        return PathMatch::default();
    }
    if let Err(message) = checked_pattern(path.to_owned()) {
        fields.error("path", message);
    }
    PathMatch::CaseInsensitiveRegexPrefix(path.to_owned())
}

/// Converts a `rewrite-target` to a replacement for the reverse proxy: `$1` becomes `${1}`, so that text may follow it.
fn replacement(target: &str) -> Result<String, String> {
    let unsupported = || {
        format!(
            "the rewrite-target {target} is not supported: use a path with groups such as $1, \
             without a host, a query or nginx's variables"
        )
    };
    if target.contains('?') || target.contains("://") {
        return Err(unsupported());
    }
    let mut parts = target.split('$');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let is_group = |(digit, _): &(&str, &str)| digit.starts_with(|c: char| c.is_ascii_digit());
        let (group, rest) = part.split_at_checked(1).filter(is_group).ok_or_else(unsupported)?;
        text.push_str(&format!("${{{group}}}{rest}"));
    }
    Ok(text)
}
