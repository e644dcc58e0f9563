//! The native routing labels: `swarm.route` and its settings.

use std::collections::BTreeMap;

use super::address::RouteAddress;
use super::labels::{LabelDiagnostics, RoutingLabelGroup, is_on};
use super::pause::PausedHosts;
use super::services::{RouteNamespace, RoutedService, RoutedServices};
use super::{
    BackendScheme, Middleware, PoolMember, Route, RouteBackendPool, RouteRule, RouteTable,
    StickyCookie, extras, response_timeout,
};
use crate::Labels;
use crate::collections::CollectMap as _;

pub const ROUTE: &str = crate::labels::ROUTE;
/// The label with the container port that receives the requests.
pub const ROUTE_PORT: &str = crate::labels::ROUTE_PORT;
/// The label with the URL of the forward auth service.
pub(super) const ROUTE_AUTH: &str = crate::labels::ROUTE_AUTH;
/// The label that names the config with the error page shown while no task is serving.
pub const ROUTE_PAGE: &str = crate::labels::ROUTE_PAGE;

const KNOWN_SETTINGS: &str = "use port, strip, redirect, password, auth, auth.headers, allow, limit, header.NAME, \
     request-header.NAME, page, share, monitor, sticky, scheme, timeout, raw-path or proxy-protocol";

/// Tracks which service of a stack has each route address. On a conflict, the first service by name wins.
#[derive(Debug)]
pub(super) struct RouteAddressOwners<'a> {
    /// All services with routing labels.
    pub(super) all: &'a RoutedServices<'a>,
    /// The service that owns each route address, keyed by the service's namespace (usually its stack) and the address.
    pub(super) taken: BTreeMap<(Option<RouteNamespace<'a>>, String), &'a str>,
}

impl<'a> RouteAddressOwners<'a> {
    /// Assigns addresses to a service, except those that another service owns.
    fn assign<'t>(
        &mut self,
        texts: impl Iterator<Item = &'t str>,
        setting: &str,
        service: &'a str,
        notes: &mut LabelDiagnostics<'_>,
    ) -> Vec<RouteAddress> {
        let mut given = Vec::new();
        for text in texts {
            let address = match RouteAddress::parse(text) {
                Ok(address) => address,
                Err(error) => {
                    notes.reject(setting, format!("{text}: {error}"));
                    continue;
                }
            };
            let key = (self.all.get(service).map(RoutedService::namespace), address.to_string());
            match self.taken.get(&key) {
                Some(owner) if *owner != service => {
                    notes.reject(setting, format!("{address} belongs to the service {owner}"));
                }
                Some(_) => {}
                None => {
                    self.taken.insert(key, service);
                    given.push(address);
                }
            }
        }
        given
    }
}

/// The addresses in a value of [`ROUTE`].
pub(super) fn addresses(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| c == ',' || c.is_whitespace()).filter(|part| !part.is_empty())
}

/// The rules of the valid addresses in a service's labels, including those that are redirected.
pub(super) fn rules(labels: &Labels) -> Vec<RouteRule> {
    let Some(own) = labels.get(ROUTE) else { return Vec::new() };
    let redirected = labels.get(crate::labels::ROUTE_REDIRECT);
    let texts = std::iter::once(own).chain(redirected).flat_map(|text| addresses(text));
    texts.filter_map(|text| RouteAddress::parse(text).ok()).map(|it| it.rule()).collect()
}

/// Adds the routes that a service's `swarm.route` labels define.
pub(super) fn add<'a>(
    table: &mut RouteTable,
    owners: &mut RouteAddressOwners<'a>,
    service: &'a str,
    labels: &Labels,
    port: Option<u16>,
) {
    let below = crate::labels::ROUTE_PREFIX;
    let settings = labels
        .iter()
        .filter_map(|(key, value)| Some((key.strip_prefix(below)?.to_owned(), value.clone())));
    let mut settings = RoutingLabelGroup(settings.collect_map());
    let value = labels.get(ROUTE).map(String::as_str);
    settings.take("page");
    settings.take("share");
    let mut notes = LabelDiagnostics { all: &mut table.notes, service, label: ROUTE };
    if let Some(Err(error)) = settings.take("timeout").map(|it| response_timeout::parse(&it)) {
        notes.ignore("timeout", error);
    }
    take_bool(&mut settings, "raw-path", &mut notes);
    take_bool(&mut settings, "monitor", &mut notes);
    if value.is_none() && settings.0.is_empty() {
        return;
    }
    let Some(value) = value else {
        // A forward auth service may have a port but no host.
        if let Some(pool) = pool(&mut settings, service, port, &mut notes) {
            table.pools.insert(service.to_owned(), pool);
        }
        return notes.ignore(
            "",
            "the other route labels have no effect without this label, which names the host",
        );
    };
    let pool = pool(&mut settings, service, port, &mut notes);
    let common = extras::middlewares(&mut settings, owners.all, &mut notes);
    let is_stripped = take_bool(&mut settings, "strip", &mut notes);
    let former = settings.take("redirect").unwrap_or_default();
    for setting in settings.0.keys() {
        notes.ignore(setting, format!("unknown setting: {KNOWN_SETTINGS}"));
    }
    let (Some(pool), Some(common)) = (pool, common) else { return };
    if addresses(value).next().is_none() {
        notes.reject("", "a host is missing, such as shop.example.com");
    }
    let own = owners.assign(addresses(value), "", service, &mut notes);
    let target = own.iter().find(|it| !it.host.contains('*')).cloned();
    if target.is_none() && addresses(&former).next().is_some() {
        notes.reject(
            "redirect",
            "clients are redirected to the first route, which must have a host without a wildcard",
        );
    }
    let former = addresses(&former).filter(|_| target.is_some());
    let former = owners.assign(former, "redirect", service, &mut notes);
    let strip = |address: &RouteAddress| Middleware::StripPrefix(vec![address.path.clone()]);
    let own = own.into_iter().map(|it| {
        let strip = (is_stripped && !it.path.is_empty()).then(|| strip(&it));
        (it, common.iter().cloned().chain(strip).collect())
    });
    let former = former.into_iter().zip(target.iter().cycle());
    let former = former.map(|(it, target)| (it, vec![extras::redirect(target)]));
    table.routes.extend(own.chain(former).map(|(address, steps)| route(service, &address, steps)));
    table.pools.insert(service.to_owned(), pool);
}

fn route(service: &str, address: &RouteAddress, middlewares: Vec<Middleware>) -> Route {
    let names = Some(&address.host).filter(|host| address.https && may_have_certificate(host));
    Route {
        name: address.to_string(),
        service: service.to_owned(),
        rule: address.rule(),
        priority: address.priority(),
        http: !address.https,
        https: address.https,
        names: names.into_iter().cloned().collect(),
        middlewares,
        pool: service.to_owned(),
        page: None,
        raw_path: false,
        paused: PausedHosts::new(),
    }
}

/// The config with the error page shown while no task is serving. It also applies to Traefik routes.
pub(super) fn page(labels: &Labels) -> Option<String> {
    labels.get(ROUTE_PAGE).map(|it| it.trim().to_owned()).filter(|it| !it.is_empty())
}

/// Whether a service's tasks receive paths as clients sent them. It also applies to Traefik routes.
pub(super) fn wants_raw_path(labels: &Labels) -> bool {
    labels.get(crate::labels::ROUTE_RAW_PATH).is_some_and(|it| is_on(it))
}

/// Whether a CA could issue a certificate for a host.
pub(super) fn may_have_certificate(host: &str) -> bool {
    let last = host.rsplit('.').next().unwrap_or_default();
    host.contains('.') && last != "localhost" && !last.bytes().all(|b| b.is_ascii_digit())
}

/// The sticky-session cookie of a pool. Its name differs between pools, since several can serve one host.
pub(super) fn cookie(pool: &str) -> StickyCookie {
    // FNV-1a keeps the name short and does not reveal service names.
    let mix = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    let hash = pool.bytes().fold(0x811c_9dc5, mix);
    StickyCookie { name: format!("task_{hash:08x}"), attributes: "Path=/; HttpOnly".to_owned() }
}

/// Parses the protocol used to connect to tasks.
pub(super) fn scheme(text: &str) -> Option<BackendScheme> {
    match text.trim().to_ascii_lowercase().as_str() {
        "" | "http" => Some(BackendScheme::Http),
        "https" => Some(BackendScheme::Https),
        "h2c" => Some(BackendScheme::H2c),
        _ => None,
    }
}

/// Removes and parses a boolean setting; absent means false.
fn take_bool(
    settings: &mut RoutingLabelGroup,
    setting: &str,
    notes: &mut LabelDiagnostics<'_>,
) -> bool {
    let text = settings.take(setting).unwrap_or_default();
    let is_off = ["", "0", "f", "false"].iter().any(|it| text.trim().eq_ignore_ascii_case(it));
    if !is_off && !is_on(&text) {
        notes.ignore(setting, format!("{text:?} is neither true nor false"));
    }
    is_on(&text)
}

/// Builds the service's backend pool; `None` if its settings are invalid.
fn pool(
    settings: &mut RoutingLabelGroup,
    service: &str,
    port: Option<u16>,
    notes: &mut LabelDiagnostics<'_>,
) -> Option<RouteBackendPool> {
    let port = settings.take("port").map_or(Ok(port), |text| match text.trim().parse() {
        Ok(port) if port > 0 => Ok(Some(port)),
        _ => Err(format!("{text} is not a port of the container, such as 3000")),
    });
    let port = port.map_err(|error| notes.reject("port", error));
    let text = settings.take("scheme").unwrap_or_default();
    let scheme = scheme(&text);
    if scheme.is_none() {
        notes.reject("scheme", format!("{text} is not http, https or h2c"));
    }
    let proxy_protocol = extras::proxy_protocol(settings);
    let proxy_protocol = proxy_protocol.map_err(|error| notes.reject("proxy-protocol", error));
    let sticky = take_bool(settings, "sticky", notes).then(|| cookie(service));
    let members = vec![PoolMember { service: service.to_owned(), port: port.ok()?, share: None }];
    let (scheme, proxy_protocol) = (scheme?, proxy_protocol.ok()?);
    Some(RouteBackendPool {
        members,
        scheme,
        sticky,
        proxy_protocol,
        ..RouteBackendPool::default()
    })
}
