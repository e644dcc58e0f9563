//! Settings of Traefik's routers and pools.

use std::collections::BTreeMap;

use super::labels::{LabelDiagnostics, RoutingLabelGroup, is_on, list};
use super::native::{cookie, scheme};
use super::traefik::split;
use super::{BackendScheme, PoolMember, StickyCookie};

/// The setting with a service's share of a pool's traffic.
const SHARE: &str = "loadbalancer.share";

/// Parses a service's pool membership and backend protocol. Both may differ between the members of a pool.
pub(super) fn member(
    settings: &mut RoutingLabelGroup,
    service: &str,
    port: Option<u16>,
    notes: &mut LabelDiagnostics<'_>,
    name: &str,
) -> (PoolMember, BackendScheme) {
    let label = |setting| format!("traefik.http.services.{name}.loadbalancer.server.{setting}");
    let given = settings.take("loadbalancer.server.port").filter(|text| !text.is_empty());
    let given = given.and_then(|text| {
        let number = text.trim().parse().ok().filter(|port| *port > 0);
        if number.is_none() {
            notes.ignore(&label("port"), format!("{text} is not a port"));
        }
        number
    });
    let text = settings.take("loadbalancer.server.scheme").unwrap_or_default();
    let scheme = scheme(&text).unwrap_or_else(|| {
        notes.ignore(&label("scheme"), format!("{text} is not http, https or h2c"));
        BackendScheme::Http
    });
    // This label is an extension: Traefik supports service weights only in its file provider.
    let share = settings.take(SHARE).and_then(|text| {
        let share = text.trim().parse().ok().filter(|it| (1..=PoolMember::MAX_SHARE).contains(it));
        if share.is_none() {
            notes.ignore(
                &format!("traefik.http.services.{name}.{SHARE}"),
                format!(
                    "{text} is not a valid traffic share: expected a weight from 1 to {}",
                    PoolMember::MAX_SHARE
                ),
            );
        }
        share
    });
    (PoolMember { service: service.to_owned(), port: given.or(port), share }, scheme)
}

pub(super) fn sticky(pool: &str, settings: &mut RoutingLabelGroup) -> Option<StickyCookie> {
    let is_given = settings.take_bool("loadbalancer.sticky");
    let is_named = settings.take("loadbalancer.sticky.cookie").is_some_and(|text| text != "false");
    let mut options = RoutingLabelGroup(settings.take_prefixed("loadbalancer.sticky.cookie."));
    if !is_given && !is_named && options.0.is_empty() {
        return None;
    }
    let is_sign = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let name = options.take("name").filter(|name| !name.is_empty() && name.chars().all(is_sign));
    let path = options.take("path").unwrap_or_else(|| "/".to_owned());
    let mut attributes = format!("Path={path}");
    for (option, attribute) in
        [("domain", "Domain"), ("maxage", "Max-Age"), ("samesite", "SameSite")]
    {
        if let Some(value) = options.take(option).filter(|value| !value.is_empty() && value != "0")
        {
            attributes += &format!("; {attribute}={value}");
        }
    }
    for (option, attribute) in [("httponly", "HttpOnly"), ("secure", "Secure")] {
        if options.take_bool(option) {
            attributes += &format!("; {attribute}");
        }
    }
    let rest = options.0.into_iter();
    settings
        .0
        .extend(rest.map(|(key, value)| (format!("loadbalancer.sticky.cookie.{key}"), value)));
    Some(StickyCookie { name: name.unwrap_or_else(|| cookie(pool).name), attributes })
}

pub(super) struct RouterTls {
    /// Whether the router takes connections with TLS.
    pub(super) is_on: bool,
    /// The names for the certificate, if they are given.
    pub(super) names: Vec<String>,
}

impl RouterTls {
    /// Removes and parses the `tls` settings; `None` if they are unsupported and the router must be dropped.
    pub(super) fn take(
        settings: &mut RoutingLabelGroup,
        known: &BTreeMap<String, bool>,
        notes: &mut LabelDiagnostics<'_>,
    ) -> Option<Self> {
        let bare = settings.take("tls").map(|text| text.is_empty() || is_on(&text));
        let mut below = RoutingLabelGroup(settings.take_prefixed("tls."));
        let is_on = bare.unwrap_or(false) || !below.0.is_empty();
        below.take("certresolver");
        let options = below.take("options").filter(|it| !it.is_empty());
        if options.is_some_and(|options| !requires_no_client_certificate(&options, known)) {
            notes.reject(
                "tls.options",
                "these TLS options may require client certificates, which are not supported",
            );
            return None;
        }
        let mut names = Vec::new();
        for (key, value) in &below.0 {
            if key.starts_with("domains") && (key.ends_with(".main") || key.ends_with(".sans")) {
                names.extend(list(&value.to_ascii_lowercase()));
            } else {
                notes.ignore(&format!("tls.{key}"), "this setting has no effect");
            }
        }
        Some(Self { is_on, names })
    }
}

/// Whether a named set of Traefik TLS options accepts clients without a certificate. If the set's definition is known,
/// the definition decides. Otherwise the set is accepted if its name suggests only TLS versions and ciphers. The reverse
/// proxy always uses TLS 1.2 and 1.3 with the default ciphers.
fn requires_no_client_certificate(options: &str, known: &BTreeMap<String, bool>) -> bool {
    let name = split(options).0;
    if let Some(is_open) = known.get(options).or_else(|| known.get(name)) {
        return *is_open;
    }
    names_only_versions_and_ciphers(name)
}

/// Whether the name of a set of Traefik TLS options refers only to TLS versions and ciphers, such as `modern`.
pub fn names_only_versions_and_ciphers(name: &str) -> bool {
    let words = [
        "default",
        "modern",
        "intermediate",
        "old",
        "cipher",
        "suites",
        "version",
        "minimum",
        "min",
        "tls",
        "ssl",
        "options",
        "opts",
        "only",
        "ver",
        "v",
        "s",
    ];
    let name = name.to_ascii_lowercase();
    let rest = words.iter().fold(name.clone(), |rest, word| rest.replace(word, ""));
    let is_plain = rest.chars().all(|c| c.is_ascii_digit() || "-_.".contains(c));
    is_plain && name.len() > 2
}

/// A Traefik entry point that the built-in reverse proxy supports: HTTP on port 80 or HTTPS on port 443.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TraefikEntryPoint {
    /// The Traefik entry point for HTTP, on port 80.
    Http,
    /// The Traefik entry point for HTTPS, on port 443.
    Https,
}

impl TraefikEntryPoint {
    /// Recognizes the conventional names of Traefik's HTTP and HTTPS entry points. Other names are not mapped to port 80
    /// or 443, because they may stand for ports that only a private network reaches.
    pub fn named(name: &str) -> Option<Self> {
        let plain: String = name.chars().filter(char::is_ascii_alphanumeric).collect();
        match plain.to_ascii_lowercase().as_str() {
            "web" | "http" | "insecure" | "80" | "web80" | "http80" => Some(Self::Http),
            "websecure" | "websecured" | "https" | "secure" | "443" | "web443" | "https443" => {
                Some(Self::Https)
            }
            _ => None,
        }
    }
}

/// Whether a router serves port 80 and port 443, from its entry points.
pub(super) fn entry_points(
    settings: &mut RoutingLabelGroup,
    tls: &RouterTls,
    notes: &mut LabelDiagnostics<'_>,
) -> Option<(bool, bool)> {
    let names = settings.take_list("entrypoints");
    if names.is_empty() {
        return Some((!tls.is_on, true));
    }
    let (mut http, mut https, mut unknown) = (false, false, Vec::new());
    for name in names {
        match TraefikEntryPoint::named(&name) {
            Some(TraefikEntryPoint::Http) => http = true,
            Some(TraefikEntryPoint::Https) => https = true,
            None => unknown.push(name),
        }
    }
    if !unknown.is_empty() {
        let text = format!(
            "unknown entry point {}: web is port 80, websecure port 443",
            unknown.join(", ")
        );
        if http || https {
            notes.ignore("entrypoints", text)
        } else {
            notes.reject("entrypoints", text)
        }
    }
    (http || https).then_some((http, https || http && tls.is_on))
}
