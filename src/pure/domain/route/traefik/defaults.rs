//! Traefik's defaults for what the labels of a service leave out.

use super::ServiceTraefikDefinitions;
use crate::route::Middleware;
use crate::route::labels::{LabelDiagnostics, RoutingLabelGroup};

/// Fills in Traefik's defaults: a pool for the service itself, a router, and the router's rule and pool.
pub(super) fn fill_defaults(
    own: &mut ServiceTraefikDefinitions,
    service: &str,
    notes: &mut LabelDiagnostics<'_>,
) {
    let normal = normalized(service);
    if own.routers.is_empty() && own.pools.len() == 1 {
        own.routers.insert(normal.clone(), RoutingLabelGroup::default());
    } else if own.routers.is_empty() && own.pools.is_empty() {
        return;
    }
    if own.pools.is_empty() {
        own.pools.insert(normal.clone(), RoutingLabelGroup::default());
    }
    let only = own.pools.first_key_value().filter(|_| own.pools.len() == 1);
    own.routers.retain(|name, settings| {
        let label = format!("traefik.http.routers.{name}");
        if settings.0.get("rule").is_none_or(String::is_empty) {
            settings.0.insert("rule".to_owned(), format!("Host(`{normal}`)"));
            notes.ignore(
                &format!("{label}.rule"),
                format!("without a rule, the router only matches the host {normal}"),
            );
        }
        let reference = match (settings.take("service").filter(|it| !it.is_empty()), only) {
            (Some(named), _) => named,
            (None, Some((only, _))) => only.clone(),
            (None, None) => {
                notes.reject(
                    &format!("{label}.service"),
                    "this label is required, since the labels define several Traefik services",
                );
                return false;
            }
        };
        settings.0.insert("service".to_owned(), reference);
        true
    });
}

/// Normalises a service's name as Traefik does.
pub(super) fn normalized(service: &str) -> String {
    let words = service.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join("-")
}

/// Whether a middleware's name describes only an HTTPS redirect. The definition of such a middleware is often lost when
/// the Traefik service is removed.
pub(super) fn is_redirect(name: &str) -> bool {
    let words = [
        "redirect",
        "permanent",
        "websecure",
        "secure",
        "https",
        "http",
        "scheme",
        "web",
        "to",
        "-",
        "_",
    ];
    let name = name.to_ascii_lowercase();
    let says = |word: &str| name.contains(word);
    let rest = words.iter().fold(name.clone(), |rest, word| rest.replace(word, ""));
    rest.is_empty() && says("redirect") && (says("https") || says("secure"))
}

pub(super) fn to_https() -> Middleware {
    Middleware::RedirectScheme { scheme: "https".to_owned(), port: None, permanent: false }
}
