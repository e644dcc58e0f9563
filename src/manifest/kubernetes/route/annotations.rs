//! Reads the annotations that configure Ingress controllers: ingress-nginx, Traefik and cloud load balancers.

use std::collections::BTreeSet;

use super::super::object::KubeObject;
use super::super::workload::Workload;
use super::RouteContext;
use super::model::{
    DEFAULT_AUTH_RESPONSE_HEADERS, EntryPoints, PathMatch, RouteMiddleware, regex_escape,
};
use super::{access, middleware};
use crate::domain::Labels;
use crate::domain::route::BackendScheme;
use crate::domain::route::writer::{RequestRate, RouteSettingValue, RouteSettings};
use crate::manifest::tree::Value;

const NGINX: &str = "nginx.ingress.kubernetes.io/";
const TRAEFIK: [&str; 2] = ["traefik.ingress.kubernetes.io/", "traefik.ingress.k8s.io/"];
/// ingress-nginx annotations that are skipped silently, because the reverse proxy behaves that way by default or has no
/// such limit.
const SKIPPED_ANNOTATIONS: [&str; 22] = [
    "affinity-mode",
    "auth-realm",
    "auth-secret",
    "auth-secret-type",
    "auth-snippet",
    "client-body-buffer-size",
    "client-max-body-size",
    "connection-proxy-header",
    "enable-access-log",
    "force-ssl-redirect",
    "http2-push-preload",
    "load-balance",
    "preserve-trailing-slash",
    "proxy-body-size",
    "proxy-buffer",
    "proxy-http-version",
    "proxy-max-temp-file-size",
    "proxy-next-upstream",
    "proxy-request-buffering",
    "service-upstream",
    "ssl-redirect",
    "use-regex",
];
/// Substrings that identify the access control annotations of other controllers.
const ACCESS_CONTROL_MARKERS: [&str; 5] =
    ["/auth-", "/allow-list", "/allowlist", "/whitelist", "/inbound-cidrs"];
/// The annotations that select the network from which an Ingress is reachable.
const NETWORK_ANNOTATIONS: [&str; 2] =
    ["kubernetes.io/ingress.class", "alb.ingress.kubernetes.io/scheme"];
/// nginx's variables for the requested host.
const HOST_VARIABLES: [&str; 2] = ["$http_host", "$host"];
/// How long the reverse proxy waits for a task's response, in seconds.
const RESPONSE_TIMEOUT_SECS: u32 = 300;

/// The routing options that the annotations of an Ingress specify.
#[derive(Debug, Default)]
pub(super) struct IngressOptions {
    /// Settings for the `swarm.route.*` labels.
    pub(super) settings: RouteSettings,
    pub(super) middlewares: Vec<RouteMiddleware>,
    /// The entry points, if an annotation specifies them.
    pub(super) entry_points: Option<EntryPoints>,
    /// The rewrite target for the request path, with `$1` for its capture groups.
    rewrite: Option<String>,
    /// The redirect target for requests to `/`.
    pub(super) app_root: Option<String>,
    /// Whether `www.example.com` redirects to `example.com`, or the reverse.
    pub(super) redirects_www: bool,
    pub(super) router: Labels,
}

/// Reads all annotations, and reports those that a controller would apply but the reverse proxy does not support.
pub(super) fn read(
    object: &KubeObject<'_>,
    workloads: &[Workload<'_>],
    scope: RouteContext<'_>,
) -> IngressOptions {
    let mut options = IngressOptions::default();
    let position = object.fields.position_of("metadata");
    for (key, value) in &object.annotations {
        let is_known = if let Some(name) = key.strip_prefix(NGINX) {
            options.nginx((name, value), object, workloads, scope)
        } else if let Some(name) = TRAEFIK.iter().find_map(|it| key.strip_prefix(it)) {
            options.traefik((name, value), object, workloads, scope)
        } else {
            if NETWORK_ANNOTATIONS.contains(&key.as_str()) {
                access::check_is_public(key, value, object);
            }
            options.cloud(key, value);
            // Other annotations are meant for other programs. Only those for access control are reported as ignored.
            !ACCESS_CONTROL_MARKERS.iter().any(|guard| key.contains(guard))
        };
        if !is_known {
            object.fields.log.ignored(position, key);
        }
    }
    options.read_cors(object);
    options
}

impl IngressOptions {
    fn set_request_header(&mut self, name: &str, value: &str) {
        self.settings.request_headers.insert(name.to_owned(), value.to_owned());
    }

    /// Applies an ingress-nginx annotation. Returns whether it is supported.
    fn nginx(
        &mut self,
        (name, value): (&str, &str),
        object: &KubeObject<'_>,
        workloads: &[Workload<'_>],
        scope: RouteContext<'_>,
    ) -> bool {
        let is_on = value == "true";
        match name {
            "rewrite-target" => self.rewrite = Some(value.to_owned()),
            "app-root" => self.app_root = Some(value.to_owned()),
            "from-to-www-redirect" => self.redirects_www = is_on,
            "permanent-redirect" | "temporal-redirect" => {
                self.middlewares.push(RouteMiddleware::Inline(vec![
                    ("redirectregex.regex".to_owned(), "^.*$".to_owned()),
                    ("redirectregex.replacement".to_owned(), value.replace('$', "$$")),
                    ("redirectregex.permanent".to_owned(), name.starts_with('p').to_string()),
                ]));
            }
            "backend-protocol" => match value.to_ascii_uppercase().as_str() {
                "HTTPS" | "GRPCS" => {
                    self.settings.scheme = Some(RouteSettingValue::Typed(BackendScheme::Https))
                }
                "GRPC" => self.settings.scheme = Some(RouteSettingValue::Typed(BackendScheme::H2c)),
                "HTTP" | "AUTO_HTTP" => {}
                _ => return false,
            },
            "affinity" => self.settings.sticky = Some(RouteSettingValue::Typed(true)),
            "whitelist-source-range" | "allowlist-source-range" => {
                self.settings.allow = Some(value.split(',').map(str::to_owned).collect());
            }
            "limit-rps" => self.settings.limit = Some(RequestRate::per_second(value)),
            "limit-rpm" => self.settings.limit = Some(RequestRate::per_minute(value)),
            "x-forwarded-prefix" => self.set_request_header("X-Forwarded-Prefix", value),
            "upstream-vhost" => self.set_request_header("Host", value),
            "auth-url" => {
                let value = with_host(value, object);
                let address = middleware::address(&value, &object.namespace, workloads, scope);
                self.middlewares.insert(0, forward_auth(object, address));
            }
            // Read with `auth-url`.
            "auth-response-headers" | "auth-signin" | "auth-method" | "auth-always-set-cookie" => {}
            "auth-type" if value.eq_ignore_ascii_case("basic") => {
                self.read_basic_auth(object, scope);
            }
            "auth-type" | "auth-tls-secret" | "auth-tls-verify-client" | "satisfy" => {
                let message = format!(
                    "{}: {name} restricts access but is not supported: use swarm.route.password \
                     or swarm.route.auth instead",
                    object.display_name()
                );
                object.fields.log.error(object.fields.position_of("metadata"), message);
            }
            "proxy-read-timeout" | "proxy-send-timeout" | "proxy-connect-timeout" => {
                return value
                    .trim_end_matches('s')
                    .parse::<u32>()
                    .is_ok_and(|it| it <= RESPONSE_TIMEOUT_SECS);
            }
            // Read together by `read_cors`.
            name if name.starts_with("cors-") || name == "enable-cors" => {}
            name => {
                let is_skipped = |known: &&str| {
                    name.strip_prefix(*known)
                        .is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
                };
                return SKIPPED_ANNOTATIONS.iter().any(is_skipped)
                    || name.starts_with("session-cookie-")
                    || name.starts_with("proxy-buffer");
            }
        }
        true
    }

    /// Reads the basic auth users and password hashes from the Secret that `auth-secret` names.
    fn read_basic_auth(&mut self, object: &KubeObject<'_>, scope: RouteContext<'_>) {
        let secret = object.annotations.get(&format!("{NGINX}auth-secret"));
        let secret = secret.map(String::as_str).unwrap_or_default();
        let (namespace, name) = secret.split_once('/').unwrap_or((&object.namespace, secret));
        match middleware::users(scope.store, namespace, name) {
            Some(users) => self.settings.password = Some(users),
            None => {
                let message = format!(
                    "{}: the Secret {name} with its passwords is not in these files: add it \
                     with `-c`",
                    object.display_name()
                );
                object.fields.log.error(object.fields.position_of("metadata"), message);
            }
        }
    }

    /// Applies a Traefik annotation. Returns whether it is supported.
    fn traefik(
        &mut self,
        (name, value): (&str, &str),
        object: &KubeObject<'_>,
        workloads: &[Workload<'_>],
        scope: RouteContext<'_>,
    ) -> bool {
        match name {
            "router.entrypoints" => {
                self.entry_points = Some(access::entry_points(value.split(','), object));
            }
            "router.tls" if value == "true" => {
                self.entry_points = Some(EntryPoints { http: false, https: true });
            }
            // The reverse proxy redirects to HTTPS by default.
            "router.tls" | "router.pathmatcher" | "redirect-entry-point" => {}
            "router.middlewares" => {
                let names = value.split(',').map(str::trim).filter(|name| !name.is_empty());
                let middlewares =
                    names.map(|name| middleware::by_reference(name, object, workloads, scope));
                self.middlewares.extend(middlewares);
            }
            "router.priority" => {
                self.router.insert("priority".to_owned(), value.to_owned());
            }
            "service.middlewares" => {
                access::refuse_unsupported(name, "list them in router.middlewares", object);
            }
            name if name.starts_with("router.tls.") => {
                if name == "router.tls.options" && !value.is_empty() {
                    access::check_tls_options(value, &object.namespace, object, scope);
                }
                self.entry_points = Some(EntryPoints { http: false, https: true });
            }
            "service.sticky.cookie" => {
                self.settings.sticky = Some(RouteSettingValue::Verbatim(value.to_owned()))
            }
            "service.serversscheme" => {
                self.settings.scheme = Some(RouteSettingValue::Verbatim(value.to_owned()))
            }
            _ => return name.starts_with("service.sticky.cookie."),
        }
        true
    }

    /// Applies an Ingress annotation that is meant for a cloud provider's load balancer. Only the presence of a
    /// certificate affects the route; the other annotations configure the load balancer itself.
    fn cloud(&mut self, key: &str, value: &str) {
        let has_certificate = match key {
            "alb.ingress.kubernetes.io/listen-ports" => value.contains("HTTPS"),
            "alb.ingress.kubernetes.io/certificate-arn"
            | "networking.gke.io/managed-certificates" => true,
            _ => false,
        };
        if has_certificate {
            self.entry_points = Some(EntryPoints { http: false, https: true });
        }
    }

    /// Reads the CORS annotations, with the defaults of ingress-nginx.
    fn read_cors(&mut self, object: &KubeObject<'_>) {
        let annotation_value =
            |name: &str| object.annotations.get(&format!("{NGINX}{name}")).map(String::as_str);
        if annotation_value("enable-cors") != Some("true") {
            return;
        }
        let headers = "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization";
        let methods = "GET,PUT,POST,DELETE,PATCH,OPTIONS";
        let settings = [
            ("alloworiginlist", "cors-allow-origin", "*"),
            ("allowmethods", "cors-allow-methods", methods),
            ("allowheaders", "cors-allow-headers", headers),
            ("allowcredentials", "cors-allow-credentials", "true"),
            ("exposeheaders", "cors-expose-headers", ""),
            ("maxage", "cors-max-age", "1728000"),
        ];
        let settings = settings.map(|(setting, annotation, default)| {
            let value = annotation_value(annotation).unwrap_or(default).replace(' ', "");
            (format!("headers.accesscontrol{setting}"), value)
        });
        self.middlewares.push(RouteMiddleware::Inline(
            settings.into_iter().filter(|(_, value)| !value.is_empty()).collect(),
        ));
    }

    /// Applies the `rewrite-target` annotation to an Ingress path, which may have capture groups. Returns whether the
    /// rewrite only strips the path's prefix and, if it does more, the middleware that rewrites the path.
    pub(super) fn rewritten(
        &self,
        ingress_path: &str,
        path: &PathMatch,
    ) -> (bool, Option<RouteMiddleware>) {
        let Some(target) = &self.rewrite else { return (false, None) };
        let has_path = !matches!(path, PathMatch::Prefix(path) if path.is_empty());
        let is_rest = ["/", "/$1", "/$2", "$1", "$2"].contains(&target.as_str());
        match path {
            // Strip the prefix before the capture groups.
            PathMatch::Prefix(_) if is_rest => (has_path, None),
            _ if ingress_path.contains('(') => {
                let replacement = brace_group_references(target);
                let step = RouteMiddleware::Inline(vec![
                    ("replacepathregex.regex".to_owned(), format!("^{ingress_path}")),
                    ("replacepathregex.replacement".to_owned(), replacement),
                ]);
                (false, Some(step))
            }
            PathMatch::Prefix(ingress_path) => {
                let step = RouteMiddleware::Inline(vec![
                    (
                        "replacepathregex.regex".to_owned(),
                        format!("^{}.*$", regex_escape(ingress_path)),
                    ),
                    ("replacepathregex.replacement".to_owned(), brace_group_references(target)),
                ]);
                (false, Some(step))
            }
            _ => (false, Some(RouteMiddleware::with_setting("replacepath.path", target.clone()))),
        }
    }
}

/// Returns the forward auth middleware for `auth-url`.
fn forward_auth(object: &KubeObject<'_>, address: String) -> RouteMiddleware {
    let annotation_value = |name: &str| object.annotations.get(&format!("{NGINX}{name}"));
    let mut settings = vec![("forwardauth.address".to_owned(), address)];
    let response_headers = annotation_value("auth-response-headers")
        .cloned()
        .unwrap_or_else(|| DEFAULT_AUTH_RESPONSE_HEADERS.to_owned());
    settings.push(("forwardauth.authresponseheaders".to_owned(), response_headers));
    if let Some(sign_in_url) = annotation_value("auth-signin") {
        // `?rd=$scheme://$http_host$escaped_request_uri` is the URL that the client requested.
        let sign_in_url = with_host(sign_in_url, object);
        let begin = sign_in_url.find('$').and_then(|at| sign_in_url[..at].rfind('='));
        let sign_in_url = begin
            .map_or_else(|| sign_in_url.clone(), |at| format!("{}={{url}}", &sign_in_url[..at]));
        settings.push(("forwardauth.authsigninurl".to_owned(), sign_in_url));
    }
    if settings.iter().any(|(_, value)| HOST_VARIABLES.iter().any(|name| value.contains(name))) {
        let message = format!(
            "{}: auth-url or auth-signin uses nginx's host variable, but the Ingress does not \
             have exactly one host: write the host name instead",
            object.display_name()
        );
        object.fields.log.error(object.fields.position_of("metadata"), message);
    }
    RouteMiddleware::Inline(settings)
}

/// Replaces nginx's host variables in a URL with the host of the Ingress, if it has exactly one.
fn with_host(address: &str, object: &KubeObject<'_>) -> String {
    let rules = object.fields.get("spec").and_then(|spec| spec.get("rules")).map(|it| &it.value);
    let Some(Value::List(rules)) = rules else { return address.to_owned() };
    let hosts: BTreeSet<&str> = rules.iter().filter_map(|rule| rule.get("host")?.text()).collect();
    match hosts.first() {
        Some(host) if hosts.len() == 1 && !host.starts_with('*') => {
            HOST_VARIABLES.iter().fold(address.to_owned(), |text, name| text.replace(name, host))
        }
        _ => address.to_owned(),
    }
}

/// Rewrites `$1` as `${1}`, so that other text may follow the reference.
fn brace_group_references(target: &str) -> String {
    let mut text = String::new();
    let mut chars = target.chars().peekable();
    while let Some(c) = chars.next() {
        match (c, chars.peek()) {
            ('$', Some(digit)) if digit.is_ascii_digit() => {
                text.push_str(&format!("${{{digit}}}"));
                chars.next();
            }
            _ => text.push(c),
        }
    }
    text
}
