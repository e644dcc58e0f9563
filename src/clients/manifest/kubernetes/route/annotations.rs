//! Reads the annotations that configure Ingress controllers: ingress-nginx, Traefik and cloud load balancers.

use std::collections::BTreeSet;

use swarm_domain::Labels;
use swarm_domain::route::BackendScheme;
use swarm_domain::route::writer::{RouteSettingValue, RouteSettings};

use super::super::object::KubeObject;
use super::super::workload::Workload;
use super::limits::{self, RouteLimits};
use super::model::{DEFAULT_AUTH_RESPONSE_HEADERS, EntryPoints, RouteMiddleware};
use super::{RouteContext, access, middleware};
use crate::tree::YamlValue;
use crate::unconverted::{UnconvertedField, annotations as unconverted};

const NGINX: &str = "nginx.ingress.kubernetes.io/";
const TRAEFIK: [&str; 2] = ["traefik.ingress.kubernetes.io/", "traefik.ingress.k8s.io/"];
/// The ingress-nginx annotations that are not converted on their own, but only together with another annotation or with
/// the paths of the Ingress.
const DEPENDENT_ANNOTATIONS: [&str; 8] = [
    "auth-response-headers",
    "auth-secret",
    "auth-signin",
    "enable-cors",
    "force-ssl-redirect",
    "rewrite-target",
    "ssl-redirect",
    "use-regex",
];
/// The CORS settings of the reverse proxy, each with its ingress-nginx annotation and that annotation's default.
const CORS_SETTINGS: [(&str, &str, &str); 6] = [
    ("alloworiginlist", "cors-allow-origin", "*"),
    ("allowmethods", "cors-allow-methods", "GET,PUT,POST,DELETE,PATCH,OPTIONS"),
    (
        "allowheaders",
        "cors-allow-headers",
        "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization",
    ),
    ("allowcredentials", "cors-allow-credentials", "true"),
    ("exposeheaders", "cors-expose-headers", ""),
    ("maxage", "cors-max-age", "1728000"),
];
/// Substrings that identify the annotations of other Ingress controllers.
const CONTROLLER_MARKERS: [&str; 12] = [
    "/allow-list",
    "/allowlist",
    "/auth-",
    "/whitelist",
    "haproxy",
    "ingress.cilium.io/",
    "ingress.kubernetes.io/",
    "konghq.com/",
    "networking.gke.io/",
    "nginx.com/",
    "nginx.org/",
    "projectcontour.io/",
];
/// The annotations that select the network from which an Ingress is reachable.
const NETWORK_ANNOTATIONS: [&str; 2] =
    ["kubernetes.io/ingress.class", "alb.ingress.kubernetes.io/scheme"];
const HOST_VARIABLES: [&str; 2] = ["$http_host", "$host"];

#[derive(Debug, Default)]
pub(super) struct IngressOptions {
    /// Settings for the `swarm.route.*` labels.
    pub(super) settings: RouteSettings,
    pub(super) middlewares: Vec<RouteMiddleware>,
    /// The reverse proxy entry points (HTTP, HTTPS) that serve the Ingress, if an annotation specifies them.
    pub(super) entry_points: Option<EntryPoints>,
    pub(super) limits: RouteLimits,
    /// The redirect target for requests to `/`.
    pub(super) app_root: Option<String>,
    /// Whether `www.example.com` redirects to `example.com`, or the reverse.
    pub(super) redirects_www: bool,
    pub(super) router: Labels,
}

/// Returns the value of an ingress-nginx annotation, given its name without the prefix.
pub(super) fn nginx_annotation<'a>(object: &'a KubeObject<'_>, name: &str) -> Option<&'a str> {
    object.annotations.get(&format!("{NGINX}{name}")).map(String::as_str)
}

#[derive(Clone, Copy, Debug)]
struct Annotation<'a> {
    /// The annotation's key without the prefix of its controller.
    name: &'a str,
    value: &'a str,
}

/// Whether an annotation that is not converted needs no warning.
fn is_harmless(section: &[UnconvertedField], name: &str, value: &str) -> bool {
    value.is_empty() || section.iter().any(|it| it.name == name && it.is_harmless_text(value))
}

/// Reads all annotations, and reports those that a controller would apply but the reverse proxy does not support.
pub(super) fn read(
    object: &KubeObject<'_>,
    workloads: &[Workload<'_>],
    scope: RouteContext<'_>,
) -> IngressOptions {
    let mut options =
        IngressOptions { limits: RouteLimits::read(object), ..IngressOptions::default() };
    let position = object.fields.position_of("metadata");
    for (key, value) in &object.annotations {
        let is_known = if let Some(name) = key.strip_prefix(NGINX) {
            options.nginx(Annotation { name, value }, object, workloads, scope)
        } else if let Some(name) = TRAEFIK.iter().find_map(|it| key.strip_prefix(it)) {
            options.traefik(Annotation { name, value }, object, workloads, scope)
        } else if NETWORK_ANNOTATIONS.contains(&key.as_str()) {
            access::check_is_public(key, value, object);
            true
        } else {
            // Annotations that are not meant for an Ingress controller do not affect the routes.
            options.cloud(key, value) || !CONTROLLER_MARKERS.iter().any(|it| key.contains(it))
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
        Annotation { name, value }: Annotation<'_>,
        object: &KubeObject<'_>,
        workloads: &[Workload<'_>],
        scope: RouteContext<'_>,
    ) -> bool {
        let is_on = value == "true";
        match name {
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
            "affinity" if value == "cookie" => {
                self.settings.sticky = Some(RouteSettingValue::Typed(true))
            }
            "whitelist-source-range" | "allowlist-source-range" => {
                self.settings.allow = Some(value.split(',').map(str::to_owned).collect());
            }
            "x-forwarded-prefix" => self.set_request_header("X-Forwarded-Prefix", value),
            "upstream-vhost" => self.set_request_header("Host", value),
            "auth-url" => {
                let value = with_host(value, object);
                let address = middleware::address(&value, &object.namespace, workloads, scope);
                self.middlewares.insert(0, forward_auth(object, address));
            }
            "auth-type" if value.eq_ignore_ascii_case("basic") => {
                self.read_basic_auth(object, scope);
            }
            "auth-tls-verify-client" if value == "off" => {}
            "satisfy" if value == "all" => {}
            "auth-type" | "auth-tls-secret" | "auth-tls-verify-client" | "satisfy" => {
                let message = format!(
                    "{}: {name} restricts access but is not supported: use swarm.route.password \
                     or swarm.route.auth instead",
                    object.display_name()
                );
                object.fields.log.error(object.fields.position_of("metadata"), message);
            }
            "denylist-source-range" if !value.is_empty() => {
                access::refuse_unsupported(name, "use allowlist-source-range instead", object);
            }
            name => {
                return DEPENDENT_ANNOTATIONS.contains(&name)
                    || limits::ANNOTATIONS.contains(&name)
                    || CORS_SETTINGS.iter().any(|(_, annotation, _)| *annotation == name)
                    || is_harmless(unconverted::NGINX, name, value);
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
        Annotation { name, value }: Annotation<'_>,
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
                return matches!(name, "router.tls.options" | "router.tls.certresolver");
            }
            "service.sticky.cookie" if value == "false" => {}
            "service.sticky.cookie" => {
                self.settings.sticky = Some(RouteSettingValue::Verbatim(value.to_owned()))
            }
            "service.serversscheme" => {
                self.settings.scheme = Some(RouteSettingValue::Verbatim(value.to_owned()))
            }
            _ => return is_harmless(unconverted::TRAEFIK, name, value),
        }
        true
    }

    /// Applies an Ingress annotation that is meant for a cloud provider's load balancer. Only the presence of a
    /// certificate affects the route. Returns whether the annotation is supported.
    fn cloud(&mut self, key: &str, value: &str) -> bool {
        let has_certificate = match key {
            "alb.ingress.kubernetes.io/listen-ports" => value.contains("HTTPS"),
            "alb.ingress.kubernetes.io/certificate-arn"
            | "networking.gke.io/managed-certificates" => true,
            _ => return false,
        };
        if has_certificate {
            self.entry_points = Some(EntryPoints { http: false, https: true });
        }
        true
    }

    /// Reads the CORS annotations, with the defaults of ingress-nginx.
    fn read_cors(&mut self, object: &KubeObject<'_>) {
        if nginx_annotation(object, "enable-cors") != Some("true") {
            return;
        }
        let settings = CORS_SETTINGS.map(|(setting, annotation, default)| {
            let value = nginx_annotation(object, annotation).unwrap_or(default).replace(' ', "");
            (format!("headers.accesscontrol{setting}"), value)
        });
        self.middlewares.push(RouteMiddleware::Inline(
            settings.into_iter().filter(|(_, value)| !value.is_empty()).collect(),
        ));
    }
}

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
    let Some(YamlValue::List(rules)) = rules else { return address.to_owned() };
    let hosts: BTreeSet<&str> = rules.iter().filter_map(|rule| rule.get("host")?.text()).collect();
    match hosts.first() {
        Some(host) if hosts.len() == 1 && !host.starts_with('*') => {
            HOST_VARIABLES.iter().fold(address.to_owned(), |text, name| text.replace(name, host))
        }
        _ => address.to_owned(),
    }
}
