//! Refuses routes whose access control the reverse proxy cannot enforce, since they would become public: private entry
//! points and ingress classes, and client certificates.

use swarm_domain::route::{TraefikEntryPoint, names_only_versions_and_ciphers};

use super::super::object::KubeObject;
use super::RouteContext;
use super::model::EntryPoints;
use crate::fields::YamlMappingReader;
use crate::unconverted::routes as unconverted;

/// The words that mark an ingress class or a load balancer as reachable only from a private network.
const PRIVATE_NETWORK_WORDS: [&str; 5] = ["internal", "intranet", "private", "tailscale", "vpn"];
/// The advice in the error message for a route that was meant for a private network: restrict it with an IP allowlist.
const ALLOWLIST_HINT: &str = "remove it, and restrict the route with an IP allowlist (an ipAllowList Middleware or \
     the annotation nginx.ingress.kubernetes.io/allowlist-source-range)";
/// The advice in the error message for a route that requires client certificates: use another kind of authentication.
const CLIENT_CERTIFICATE_HINT: &str =
    "protect the route with basic or forward authentication instead";

fn refuse(object: &KubeObject<'_>, problem: &str) {
    let message = format!("{}: {problem}", object.display_name());
    object.fields.log.error(object.fields.position, message);
}

/// Converts the names of a route's Traefik entry points to the reverse proxy's HTTP and HTTPS entry points. The route is
/// rejected if none of the names is recognized; otherwise it is served only on the recognized ones. The same rule applies
/// to Traefik routers that are defined in service labels.
pub(super) fn entry_points<'n>(
    names: impl Iterator<Item = &'n str>,
    object: &KubeObject<'_>,
) -> EntryPoints {
    let names = names.map(str::trim).filter(|name| !name.is_empty());
    let (known, unknown): (Vec<_>, Vec<_>) =
        names.partition(|it| TraefikEntryPoint::named(it).is_some());
    if !unknown.is_empty() {
        let problem = format!(
            "the entry point {} is unknown: web is port 80 and websecure port 443, and both are public",
            unknown.join(", ")
        );
        if known.is_empty() {
            refuse(
                object,
                &format!(
                    "{problem}. Use one of these; if the entry point is private, {ALLOWLIST_HINT}"
                ),
            );
        } else {
            let message = format!("{}: {problem}", object.display_name());
            object.fields.log.warn(object.fields.position, message);
        }
    }
    let https =
        known.into_iter().any(|it| TraefikEntryPoint::named(it) == Some(TraefikEntryPoint::Https));
    EntryPoints { http: !https, https }
}

/// Refuses an ingress class or a load balancer scheme that stands for a private network. `field` names it in the message.
pub(super) fn check_is_public(field: &str, value: &str, object: &KubeObject<'_>) {
    let lower = value.to_ascii_lowercase();
    if PRIVATE_NETWORK_WORDS.iter().any(|word| lower.contains(word)) {
        let problem = format!(
            "{field} {value} stands for a private network, but the reverse proxy is public: {ALLOWLIST_HINT}"
        );
        refuse(object, &problem);
    }
}

/// Reports an error for an unsupported setting that may restrict access, and so must not be ignored. `remedy` is the
/// advice in the error message.
pub(super) fn refuse_unsupported(field: &str, remedy: &str, object: &KubeObject<'_>) {
    refuse(object, &format!("{field} may restrict access but is not supported: {remedy}"));
}

/// Refuses Traefik TLS options that require client certificates, or may do so. `reference` is `NAMESPACE-NAME@PROVIDER`
/// or a name in `namespace`.
pub(super) fn check_tls_options(
    reference: &str,
    namespace: &str,
    object: &KubeObject<'_>,
    scope: RouteContext<'_>,
) {
    let name = reference.split('@').next().unwrap_or_default();
    let is_meant = |it: &&KubeObject<'_>| {
        it.name == name && it.namespace == namespace
            || format!("{}-{}", it.namespace, it.name) == name
    };
    let short_name = name.strip_prefix(namespace).and_then(|it| it.strip_prefix('-'));
    let problem = match tls_options(scope).find(is_meant) {
        Some(options) if has_client_auth(options) => {
            format!("require client certificates, which are not supported: {CLIENT_CERTIFICATE_HINT}")
        }
        None if !names_only_versions_and_ciphers(short_name.unwrap_or(name)) => {
            "may require client certificates, which are not supported: add the TLSOption with `-c`, or remove \
             the reference"
                .to_owned()
        }
        _ => return,
    };
    refuse(object, &format!("the TLS options {name} {problem}"));
}

/// Refuses an object if the field `name` of its TLS settings asks for client certificates.
pub(super) fn refuse_client_certificates(
    tls: &YamlMappingReader<'_>,
    name: &'static str,
    object: &KubeObject<'_>,
) {
    if tls.get(name).is_some_and(|it| !it.is_empty()) {
        refuse_unsupported(name, CLIENT_CERTIFICATE_HINT, object);
    }
}

/// Checks each Traefik `TLSOption` object and reports its unsupported settings. The one named `default` is rejected if it
/// requires client certificates, since Traefik applies it to all routes.
pub(super) fn check_all_tls_options(scope: RouteContext<'_>) {
    for options in tls_options(scope) {
        let spec = options.fields.nested("spec");
        options.fields.ignore_unknown();
        let Some(spec) = spec else { continue };
        if options.name == "default" {
            refuse_client_certificates(&spec, "clientAuth", options);
        }
        spec.report_unread(unconverted::TRAEFIK_TLS_OPTION);
    }
}

fn tls_options<'a>(scope: RouteContext<'a>) -> impl Iterator<Item = &'a KubeObject<'a>> {
    scope.objects.iter().filter(|it| it.kind == "TLSOption")
}

fn has_client_auth(options: &KubeObject<'_>) -> bool {
    options
        .fields
        .get("spec")
        .and_then(|spec| spec.get("clientAuth"))
        .is_some_and(|it| !it.is_empty())
}
