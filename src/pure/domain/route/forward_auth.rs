//! Forward authentication (Traefik's `forwardauth`) with services such as Authelia, Authentik and oauth2-proxy.

use std::collections::BTreeSet;

use super::labels::RoutingLabelGroup;
use super::middleware::is_valid_header;
use super::native::ROUTE_AUTH;
use super::rule::{hosts, pattern};
use super::services::RoutedServices;
use super::short_names::{in_same_stack, resolve_service_name};
use super::{
    BackendScheme, ForwardAuth, Middleware, PoolMember, ROUTE, ROUTE_PORT, RouteBackendPool,
    RouteDiagnostic, RouteTable, has_routing_labels,
};
use crate::Labels;
use crate::labels::SHARED;

/// Parses the settings of Traefik's `forwardauth` middleware and removes them from the unparsed label settings. Fails on
/// invalid or unsupported settings, since ignoring them could admit unauthenticated clients.
pub(super) fn read(own: &mut RoutingLabelGroup) -> Result<ForwardAuth, String> {
    let address = own.take("address").filter(|it| !it.is_empty());
    let mut auth = parse(&address.ok_or("its forwardauth.address is missing")?)?;
    if own.take_bool("forwardbody") {
        return Err(
            "forwardbody is not supported: request bodies are not sent to the auth service"
                .to_owned(),
        );
    }
    let mut names = |setting: &str| {
        let names = own.take_list(setting).into_iter().map(|it| it.to_ascii_lowercase());
        let names: Vec<String> = names.collect();
        match names.iter().find(|name| !is_valid_header(name, "")) {
            Some(bad) => Err(format!("{setting}: {bad:?} is not a valid header name")),
            None => Ok(names),
        }
    };
    auth.answer_fields = names("authresponseheaders")?;
    auth.asked_fields = names("authrequestheaders")?;
    let regex = own.take("authresponseheadersregex").filter(|it| !it.is_empty());
    auth.answer_pattern = regex.map(pattern).transpose()?;
    auth.trusts_fields = own.take_bool("trustforwardheader");
    auth.keeps_method = own.take_bool("preserverequestmethod");
    auth.keeps_location = own.take_bool("preservelocationheader");
    auth.cookies = own.take_list("addauthcookiestoresponse");
    auth.sign_in = own.take("authsigninurl").filter(|it| !it.is_empty());
    // Task certificates are not verified, and auth responses have a fixed size limit.
    own.take_prefixed("tls");
    for idle in ["headerfield", "maxbodysize", "maxresponsebodysize"] {
        own.take(idle);
    }
    Ok(auth)
}

pub(super) fn parse(address: &str) -> Result<ForwardAuth, String> {
    let bad =
        || format!("{address} is not a URL such as http://authelia:9091/api/authz/forward-auth");
    let (scheme, rest) = address.trim().split_once("://").ok_or_else(bad)?;
    let (scheme, usual) = match scheme.to_ascii_lowercase().as_str() {
        "http" => (BackendScheme::Http, 80),
        "https" => (BackendScheme::Https, 443),
        _ => return Err(bad()),
    };
    let rest = rest.split('#').next().unwrap_or_default();
    let (host, path) = rest.find(['/', '?']).map_or((rest, ""), |at| rest.split_at(at));
    let (name, port) = host.split_once(':').map_or((host, None), |(a, b)| (a, Some(b)));
    let port = port.map_or(Ok(usual), |it| it.parse::<u16>().map_err(|_| bad()))?;
    let is_sign = |b: u8| b.is_ascii_alphanumeric() || b"-_.".contains(&b);
    let is_good = !name.is_empty() && name.bytes().all(is_sign) && port > 0;
    if !is_good || !path.bytes().all(|b| b.is_ascii_graphic()) {
        return Err(bad());
    }
    let slash = if path.starts_with('/') { "" } else { "/" };
    let (host, path) = (host.to_ascii_lowercase(), format!("{slash}{path}"));
    Ok(ForwardAuth { scheme, port, host, path, ..ForwardAuth::default() })
}

/// Lists the forward auth services, with their ports, that a stack's labels refer to but that have no routing labels. The
/// reverse proxy cannot find such services.
pub fn unrouted_auth_services(services: &[(&str, &Labels)]) -> Vec<(String, u16)> {
    let all: BTreeSet<&str> = services.iter().map(|(name, _)| *name).collect();
    let is_seen =
        |name: &str| services.iter().any(|(it, labels)| *it == name && has_routing_labels(labels));
    let mut found = Vec::new();
    for (service, labels) in services.iter().filter(|(_, labels)| has_routing_labels(labels)) {
        let addresses = labels.iter().filter(|(label, _)| {
            let label = label.to_ascii_lowercase();
            label == ROUTE_AUTH || label.ends_with(".forwardauth.address")
        });
        for auth in addresses.filter_map(|(_, address)| parse(address).ok()) {
            let name = resolve_service_name(&all, service, auth.name()).filter(|it| !is_seen(it));
            found.extend(name.map(|name| (name, auth.port)));
        }
    }
    found
}

impl ForwardAuth {
    /// Resolves the host of the forward auth URL to a service name. Short names are resolved relative to `near`, the
    /// service whose label contains the URL.
    pub(super) fn resolve_service(
        &mut self,
        all: &RoutedServices<'_>,
        near: &str,
    ) -> Result<(), String> {
        let name = self.name().to_owned();
        self.service = all.resolve(near, &name);
        self.is_foreign = self.service.as_ref().is_some_and(|it| !in_same_stack(near, it));
        if self.service.is_some() || name.contains('.') {
            return Ok(());
        }
        let sharing = if all.get(near).is_some_and(|it| !it.is_by_admin()) {
            format!("; in another stack, it also needs the label {SHARED} from an admin")
        } else {
            String::new()
        };
        Err(format!(
            "the reverse proxy cannot find the service {name}: it needs a route, or the label \
             {ROUTE_PORT}={}{sharing}",
            self.port
        ))
    }

    /// The host of the auth URL, without its port.
    pub fn name(&self) -> &str {
        self.host.split(':').next().unwrap_or_default()
    }

    /// The name of the forward auth service's backend pool; `None` if the auth URL is served by one of the reverse
    /// proxy's ordinary routes.
    pub fn pool(&self) -> Option<String> {
        let scheme = if self.scheme == BackendScheme::Https { "https" } else { "http" };
        self.service.as_ref().map(|service| format!("{scheme}://{service}:{}", self.port))
    }
}

/// Adds the pools of the auth services, and drops routes whose auth service cannot be reached.
pub(super) fn add_auth_pools(table: &mut RouteTable) {
    let mut known = Vec::new();
    table.routes.iter().for_each(|route| hosts(&route.rule, &mut known));
    let known: BTreeSet<String> = known.into_iter().map(str::to_owned).collect();
    let is_routed = |name: &str| {
        let wild = name.split_once('.').map(|(_, parent)| format!("*.{parent}"));
        known.contains(name) || wild.is_some_and(|it| known.contains(&it))
    };
    let RouteTable { routes, pools, notes, .. } = table;
    let auth_services = routes.iter().flat_map(|it| &it.middlewares).filter_map(|it| match it {
        Middleware::ForwardAuth(auth) => auth.service.as_deref(),
        _ => None,
    });
    // Auth services need no host of their own.
    let auth_services: BTreeSet<&str> = auth_services.collect();
    notes.retain(|it| it.label != ROUTE || it.drops_route || !auth_services.contains(&*it.service));
    // A pool behind access control must not be reachable as another stack's auth service.
    let guarded =
        routes.iter().filter(|route| route.middlewares.iter().any(Middleware::restricts_access));
    let guarded: BTreeSet<String> = guarded.map(|route| route.pool.clone()).collect();
    let open = pools.iter().filter(|(name, _)| !guarded.contains(*name));
    let open = open.flat_map(|(_, it)| it.members.clone());
    let open: Vec<PoolMember> = open.map(|it| PoolMember { share: None, ..it }).collect();
    routes.retain(|route| {
        let all = route.middlewares.iter().filter_map(|it| match it {
            Middleware::ForwardAuth(auth) => Some(auth),
            _ => None,
        });
        for auth in all {
            let problem = if let (Some(name), Some(service)) = (auth.pool(), &auth.service) {
                let member = PoolMember { service: service.clone(), port: Some(auth.port), share: None };
                if !auth.is_foreign || open.contains(&member) {
                    let members = vec![member];
                    let pool = RouteBackendPool { members, scheme: auth.scheme, ..RouteBackendPool::default() };
                    pools.entry(name).or_insert(pool);
                    continue;
                }
                let port = auth.port;
                format!(
                    "port {port} of {service}, a service of another stack, has no route: it needs the label {ROUTE_PORT}={port}"
                )
            } else if is_routed(auth.name()) {
                continue;
            } else {
                format!("{} is neither a service nor the host of a route", auth.name())
            };
            notes.push(RouteDiagnostic {
                service: route.service.clone(),
                label: route.name.clone(),
                text: format!("the forward auth service cannot be reached: {problem}"),
                drops_route: true,
            });
            return false;
        }
        true
    });
}
