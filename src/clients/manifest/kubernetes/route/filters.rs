//! Converts the filters of an `HTTPRoute` to middlewares.

use swarm_domain::text::pattern::regex_escape;

use super::super::object::KubeObject;
use super::super::workload::Workload;
use super::model::{PathMatch, RouteMiddleware};
use super::{RouteContext, middleware};
use crate::fields::YamlMappingReader;
use crate::unconverted::routes as unconverted;

#[derive(Debug, Default)]
pub(super) struct HttpRouteRuleFilters {
    pub(super) middlewares: Vec<RouteMiddleware>,
    /// Whether the rule only redirects to HTTPS, which the reverse proxy does by default.
    pub(super) is_https_redirect: bool,
    /// Whether the rule redirects, so that no request reaches a Service.
    pub(super) is_redirect: bool,
}

/// Reads the filters of an `HTTPRoute` rule, as they apply to one of the rule's path matches.
pub(super) fn read(
    rule: &YamlMappingReader<'_>,
    path: &PathMatch,
    object: &KubeObject<'_>,
    workloads: &[Workload<'_>],
    scope: RouteContext<'_>,
) -> HttpRouteRuleFilters {
    let mut filtered = HttpRouteRuleFilters::default();
    for (number, item) in rule.list("filters").iter().enumerate() {
        let filter =
            YamlMappingReader::new(item, format!("{}.{number}", rule.path_of("filters")), rule.log);
        let kind = filter.text("type").unwrap_or_default();
        match kind.as_str() {
            "RequestHeaderModifier" => {
                filtered.middlewares.extend(headers(&filter, "requestHeaderModifier", "request"));
            }
            "ResponseHeaderModifier" => {
                filtered.middlewares.extend(headers(&filter, "responseHeaderModifier", "response"));
            }
            "URLRewrite" => filtered.middlewares.extend(rewrite(&filter, path)),
            "RequestRedirect" => {
                filtered.is_redirect = true;
                match redirect(&filter, path) {
                    Some(step) => filtered.middlewares.push(step),
                    None => filtered.is_https_redirect = true,
                }
            }
            "CORS" => filtered.middlewares.extend(cors(&filter)),
            "ExtensionRef" => {
                let reference = filter.nested("extensionRef");
                let part = |name| reference.as_ref()?.text(name);
                let (kind, name) = (part("kind"), part("name"));
                if let Some(reference) = &reference {
                    reference.report_unread(unconverted::EXTENSION_REF);
                }
                match (kind.as_deref(), name.as_deref()) {
                    (Some("Middleware"), Some(name)) => {
                        let namespace = &object.namespace;
                        filtered
                            .middlewares
                            .push(middleware::named(namespace, name, object, workloads, scope));
                    }
                    (kind, _) => reject(&filter, object, kind.unwrap_or("ExtensionRef")),
                }
            }
            "ExternalAuth" => reject(&filter, object, &kind),
            _ => {
                rule.log.ignored(filter.position, &kind);
                continue;
            }
        }
        filter.ignore_unknown();
    }
    filtered
}

/// Reports an unsupported filter that may restrict access, and so cannot be ignored.
fn reject(filter: &YamlMappingReader<'_>, object: &KubeObject<'_>, kind: &str) {
    let message = format!(
        "{}: the filter {kind} may restrict access but is not supported: use a Traefik \
         Middleware with forwardAuth instead",
        object.display_name()
    );
    filter.log.error(filter.position, message);
}

/// Converts the `set`, `add` and `remove` of a header modifier. `add` replaces an existing header, as `set` does.
fn headers(
    filter: &YamlMappingReader<'_>,
    member: &'static str,
    of: &str,
) -> Option<RouteMiddleware> {
    let changes = filter.nested(member)?;
    let label = |name: &str| format!("headers.custom{of}headers.{name}");
    let mut settings = Vec::new();
    for item in changes.items("set").iter().chain(&changes.items("add")) {
        let part = |name| item.text(name).unwrap_or_default();
        settings.push((label(&part("name")), part("value")));
        item.ignore_unknown();
    }
    settings.extend(changes.texts("remove").iter().map(|name| (label(name), String::new())));
    changes.ignore_unknown();
    (!settings.is_empty()).then_some(RouteMiddleware::Inline(settings))
}

/// Reads the `path` of a rewrite or redirect. Returns the replacement, and whether it replaces only the matched prefix.
fn new_path(change: &YamlMappingReader<'_>) -> Option<(String, bool)> {
    let path = change.nested("path")?;
    let (whole, prefix) = (path.text("replaceFullPath"), path.text("replacePrefixMatch"));
    path.report_unread(unconverted::PATH_MODIFIER);
    let prefix = prefix.map(|prefix| (prefix.trim_end_matches('/').to_owned(), true));
    whole.map(|whole| (whole, false)).or(prefix)
}

fn matched_prefix(path: &PathMatch) -> &str {
    match path {
        PathMatch::Prefix(path) | PathMatch::Exact(path) => path,
        PathMatch::Regex(_) | PathMatch::CaseInsensitiveRegexPrefix(_) => "",
    }
}

fn rewrite(filter: &YamlMappingReader<'_>, path: &PathMatch) -> Vec<RouteMiddleware> {
    let Some(change) = filter.nested("urlRewrite") else { return Vec::new() };
    let mut middlewares = Vec::new();
    if let Some(host) = change.text("hostname") {
        middlewares.push(RouteMiddleware::with_setting("headers.customrequestheaders.Host", host));
    }
    match new_path(&change) {
        None => {}
        Some((whole, false)) => {
            middlewares.push(RouteMiddleware::with_setting("replacepath.path", whole))
        }
        Some((prefix, true)) => match (matched_prefix(path), prefix.as_str()) {
            ("", "") => {}
            ("", prefix) => {
                middlewares.push(RouteMiddleware::with_setting("addprefix.prefix", prefix))
            }
            (begin, "") => {
                middlewares.push(RouteMiddleware::with_setting("stripprefix.prefixes", begin))
            }
            (begin, prefix) => middlewares.push(RouteMiddleware::Inline(vec![
                ("replacepathregex.regex".to_owned(), format!("^{}(.*)$", regex_escape(begin))),
                ("replacepathregex.replacement".to_owned(), format!("{}${{1}}", literal(prefix))),
            ])),
        },
    }
    change.ignore_unknown();
    middlewares
}

/// Converts a redirect filter. Returns `None` if it only redirects to HTTPS.
fn redirect(filter: &YamlMappingReader<'_>, path: &PathMatch) -> Option<RouteMiddleware> {
    let change = filter.nested("requestRedirect")?;
    let (scheme, host) = (change.text("scheme"), change.text("hostname"));
    let (port, new) = (change.text("port"), new_path(&change));
    let is_permanent = matches!(change.text("statusCode").as_deref(), Some("301" | "308"));
    change.ignore_unknown();
    if host.is_none() && new.is_none() && scheme.as_deref() == Some("https") {
        return None;
    }
    // The groups are the scheme, host, port, matched path prefix, rest of the path, and query.
    let begin = regex_escape(matched_prefix(path));
    let regex = format!(r"^([a-z]+)://([^/:?]+)(:[0-9]+)?({begin})([^?]*)(\?.*)?$");
    let is_default_port = matches!(
        (scheme.as_deref(), port.as_deref()),
        (_, None) | (Some("https"), Some("443")) | (Some("http"), Some("80"))
    );
    let replacement = format!(
        "{}://{}{}{}${{6}}",
        scheme.unwrap_or_else(|| "${1}".to_owned()),
        host.unwrap_or_else(|| "${2}".to_owned()),
        port.filter(|_| !is_default_port).map(|port| format!(":{port}")).unwrap_or_default(),
        match new {
            None => "${4}${5}".to_owned(),
            Some((whole, false)) => literal(&whole),
            Some((prefix, true)) => format!("{}${{5}}", literal(&prefix)),
        },
    );
    Some(RouteMiddleware::Inline(vec![
        ("redirectregex.regex".to_owned(), regex),
        ("redirectregex.replacement".to_owned(), replacement),
        ("redirectregex.permanent".to_owned(), is_permanent.to_string()),
    ]))
}

fn cors(filter: &YamlMappingReader<'_>) -> Option<RouteMiddleware> {
    let policy = filter.nested("cors")?;
    let lists = [
        ("alloworiginlist", "allowOrigins"),
        ("allowmethods", "allowMethods"),
        ("allowheaders", "allowHeaders"),
        ("exposeheaders", "exposeHeaders"),
    ];
    let lists = lists.map(|(setting, member)| (setting, policy.texts(member).join(",")));
    let single = [("allowcredentials", "allowCredentials"), ("maxage", "maxAge")];
    let single = single.map(|(setting, member)| (setting, policy.text(member).unwrap_or_default()));
    policy.ignore_unknown();
    let all = lists.into_iter().chain(single).filter(|(_, value)| !value.is_empty());
    let all = all.map(|(setting, value)| (format!("headers.accesscontrol{setting}"), value));
    Some(RouteMiddleware::Inline(all.collect()))
}

/// Escapes text for a regex replacement, in which `$` starts a group reference.
fn literal(text: &str) -> String {
    text.replace('$', "$$")
}
