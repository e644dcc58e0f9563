//! Ownership of host names: the stack that asked for a name first keeps it, and the routes of others do not match it.

use std::collections::{BTreeMap, BTreeSet};

use super::native::{self, ROUTE};
use super::services::{RoutedService, RoutedServices};
use super::{Route, RouteConflict, RouteConflictKind, RouteRule, RouteTable, rule, traefik};
use crate::Labels;
use crate::cluster::stack_limits::flags_to_add;
use crate::collections::{CollectMap as _, DynSort as _};
use crate::labels::ROUTE_SHARE;
use crate::text::pattern::regex_escape;

/// The name that stands for all hosts that a rule can match without naming them, such as by a regular expression.
pub(super) const ANY_HOST: &str = "*";

/// The host names and wildcards that a rule asks for.
pub(super) fn hosts_of_rule(rule: &RouteRule) -> BTreeSet<&str> {
    let mut named = Vec::new();
    rule::hosts(rule, &mut named);
    named.into_iter().chain((!is_limited_to_named_hosts(rule)).then_some(ANY_HOST)).collect()
}

fn is_limited_to_named_hosts(rule: &RouteRule) -> bool {
    match rule {
        RouteRule::Host(_) => true,
        RouteRule::All(rules) => rules.iter().any(is_limited_to_named_hosts),
        RouteRule::Any(rules) => rules.iter().all(is_limited_to_named_hosts),
        RouteRule::Restricted(rule, _) => is_limited_to_named_hosts(rule),
        _ => false,
    }
}

/// The host names and wildcards that a service's labels ask for. A route that another label disables keeps its names.
pub(super) fn claimed_hosts(service: &str, labels: &Labels) -> BTreeSet<String> {
    let mut rules = native::rules(labels);
    rules.extend(traefik::rules(service, labels));
    rules.iter().flat_map(hosts_of_rule).map(str::to_owned).collect()
}

/// Computes a service's rank for each host name in its new routing labels. When several stacks request a host name, the
/// one with the lowest rank owns it. A name that the service's stack already uses keeps its rank, and a new name ranks
/// last. `present` holds the routing labels of all services before the change.
pub fn host_ranks(
    service: &str,
    labels: &Labels,
    present: &BTreeMap<String, Labels>,
) -> BTreeMap<String, u64> {
    let new = RoutedService::new(service, labels);
    let present = RoutedServices::new(present.iter().map(|(name, it)| (name.as_str(), it)));
    let owners = HostNameOwners::of(&present);
    let is_own = |it: &RoutedService<'_>| {
        it.namespace() == new.namespace()
            || it.name == service && it.origin.stack == new.origin.stack
    };
    let ranks = claimed_hosts(service, labels).into_iter().map(|host| {
        let claims = owners.claims.get(&host).map(Vec::as_slice).unwrap_or_default();
        let held = claims.iter().find(|it| is_own(it.service)).map(|it| it.rank);
        let last = claims.last().map_or(0, |it| it.rank);
        (host, held.unwrap_or_else(|| last.saturating_add(1)))
    });
    ranks.collect_map()
}

/// A service's request to use a host name in its routes.
#[derive(Clone, Copy, Debug)]
struct HostNameClaim<'a> {
    rank: u64,
    service: &'a RoutedService<'a>,
}

/// An index of the services that request each host name for their routes, which determines the name's owner.
#[derive(Debug)]
pub(super) struct HostNameOwners<'a> {
    services: &'a RoutedServices<'a>,
    /// The services that request each host name or wildcard, starting with its owner.
    claims: BTreeMap<String, Vec<HostNameClaim<'a>>>,
}

impl<'a> HostNameOwners<'a> {
    /// Collects the host names that each service requests. If a stack is limited to certain domains, its other names are
    /// ignored.
    pub(super) fn of(services: &'a RoutedServices<'a>) -> Self {
        let mut claims: BTreeMap<String, Vec<HostNameClaim<'a>>> = BTreeMap::new();
        for service in services.iter() {
            let hosts = claimed_hosts(service.name, service.labels).into_iter();
            for host in hosts.filter(|host| service.origin.permits_host(host)) {
                let rank = service.origin.rank(&host);
                claims.entry(host).or_default().push(HostNameClaim { rank, service });
            }
        }
        for claims in claims.values_mut() {
            claims.dyn_sort_by_key(|it| (it.rank, it.service.namespace()));
        }
        Self { services, claims }
    }

    /// Whether any service requests a host name for its routes.
    pub(super) fn is_claimed(&self, host: &str) -> bool {
        self.claims.contains_key(host)
    }

    /// Whether any service in the same namespace (usually the stack) as `service` requests a host name for its routes.
    pub(super) fn is_claimed_by_namespace(&self, service: &RoutedService<'_>, host: &str) -> bool {
        let mut claims = self.claims.get(host).into_iter().flatten();
        claims.any(|it| it.service.namespace() == service.namespace())
    }

    /// The owner of a host name, if it prevents a service from using the name. `None` if the name is unowned, or is owned
    /// by or shared with the service.
    pub(super) fn other_owner(
        &self,
        service: &RoutedService<'_>,
        host: &str,
    ) -> Option<&'a RoutedService<'a>> {
        let claims = self.claims.get(host)?;
        // The dashboard shares its host name with nobody, whoever asked first: other pages there could use its sessions.
        if let Some(dashboard) = claims.iter().find(|it| it.service.is_dashboard()) {
            return Some(dashboard.service);
        }
        let first = claims.first()?;
        let is_owner = |it: &&HostNameClaim<'_>| {
            it.rank == 0 || it.service.namespace() == first.service.namespace()
        };
        let is_own = |it: &&HostNameClaim<'_>| it.service.namespace() == service.namespace();
        let admits = |owner: &HostNameClaim<'_>| {
            let mut own = claims.iter().filter(is_own).map(|it| it.service);
            is_own(&owner)
                || owner.service.shares_with(service)
                || own.any(|it| it.is_by_admin() && it.shares_with(owner.service))
        };
        (!claims.iter().filter(is_owner).any(admits)).then_some(first.service)
    }

    /// The reason why a service's routes may not match a host name, if there is one.
    fn objection(
        &self,
        service: &RoutedService<'_>,
        host: &str,
    ) -> Option<(RouteConflictKind, String)> {
        let origin = &service.origin;
        // An admin's rules may span all hosts, for example to redirect them. A limit to domains narrows such a rule.
        if host == ANY_HOST && (service.is_by_admin() || !origin.domains.is_empty()) {
            return None;
        }
        if !origin.permits_host(host) {
            let (stack, domains) = (&origin.stack, origin.domains.join(", "));
            let flags = flags_to_add("--domain", &origin.domains, host.trim_start_matches("*."));
            let text = format!(
                "the host name {host} is outside the domains of the stack {stack} ({domains}): use \
                 a name in these domains, or ask an admin to change them with `swarm stack limit \
                 {stack} {flags}`"
            );
            return Some((RouteConflictKind::OutsideDomains, text));
        }
        let owner = self.other_owner(service, host)?;
        Some((RouteConflictKind::HostOwned, owned_host_message(host, owner, service)))
    }

    /// Restricts each route in the table to the host names that its service may use, and removes certificate names that
    /// other stacks own.
    pub(super) fn enforce(&self, table: &mut RouteTable) {
        for route in std::mem::take(&mut table.routes) {
            let Some(service) = self.services.get(&route.service) else { continue };
            table.routes.extend(self.restrict(route, service, &mut table.conflicts));
        }
        self.remove_repeated_addresses(table);
        table.conflicts.dyn_sort();
        table.conflicts.dedup();
    }

    /// Limits a route to the hosts that its service may use; `None` if there are none.
    fn restrict(
        &self,
        mut route: Route,
        service: &RoutedService<'_>,
        conflicts: &mut Vec<RouteConflict>,
    ) -> Option<Route> {
        let (mut kept, mut denied) = (Vec::new(), Vec::new());
        for host in hosts_of_rule(&route.rule) {
            let Some((kind, text)) = self.objection(service, host) else {
                kept.push(host);
                continue;
            };
            denied.push(host);
            let label = traefik::rule_label(&route.name).unwrap_or_else(|| ROUTE.to_owned());
            conflicts.push(RouteConflict { service: route.service.clone(), label, text, kind });
        }
        if kept.is_empty() {
            return None;
        }
        let allowed: Vec<_> =
            kept.iter().map(|host| self.allowed_hosts(service, host, &denied)).collect();
        let is_whole =
            denied.is_empty() && allowed.iter().all(|it| matches!(it, RouteRule::Host(_)));
        let asked = route.names.len();
        route.names.retain(|it| !denied.contains(&it.as_str()) && self.may_certify(service, it));
        if route.names.len() < asked {
            // A removed wildcard may have covered the route's own hosts.
            for host in kept.iter().copied().filter(|it| !it.starts_with('*')) {
                if native::may_have_certificate(host) && !route.names.iter().any(|it| it == host) {
                    route.names.push(host.to_owned());
                }
            }
        }
        if !is_whole {
            route.rule = RouteRule::Restricted(Box::new(route.rule), allowed);
        }
        Some(route)
    }

    /// Whether a service may request a TLS certificate for a host name. Each name goes into only one ACME order. Without
    /// this check, a deployer could block another stack's certificate by requesting that stack's name together with a
    /// name that fails validation.
    fn may_certify(&self, service: &RoutedService<'_>, name: &str) -> bool {
        if service.is_by_admin() {
            return service.origin.permits_host(name);
        }
        let overlaps = |other: &str| {
            wildcard_includes(name, other) || other != ANY_HOST && wildcard_includes(other, name)
        };
        let is_foreign =
            |other: &String| overlaps(other) && self.other_owner(service, other).is_some();
        self.objection(service, name).is_none()
            && (self.is_claimed_by_namespace(service, name) || !self.claims.keys().any(is_foreign))
    }

    /// Builds the host matching rule for a host name or wildcard that a service may use. A wildcard excludes the names
    /// that the service may not use.
    fn allowed_hosts(&self, service: &RoutedService<'_>, host: &str, denied: &[&str]) -> RouteRule {
        let domains = &service.origin.domains;
        let whole = if host == ANY_HOST && !domains.is_empty() {
            let domains: Vec<_> = domains.iter().map(|it| regex_escape(it)).collect();
            RouteRule::HostRegexp(format!(r"(?:^|\.)(?:{})$", domains.join("|")))
        } else {
            RouteRule::Host(host.to_owned())
        };
        if !host.starts_with('*') {
            return whole;
        }
        let included = self.claims.keys().filter(|name| wildcard_includes(host, name));
        let excluded = included.filter(|name| {
            denied.contains(&name.as_str())
                || !service.is_by_admin() && self.other_owner(service, name).is_some()
        });
        let excluded: Vec<_> = excluded.cloned().map(RouteRule::Host).collect();
        if excluded.is_empty() {
            return whole;
        }
        RouteRule::All(vec![whole, RouteRule::Not(Box::new(RouteRule::Any(excluded)))])
    }

    /// Removes duplicate routes when stacks that share a host name use the same `swarm.route` address. The stack that
    /// requested the host name first keeps the address.
    fn remove_repeated_addresses(&self, table: &mut RouteTable) {
        let rank = |route: &Route| {
            let origin = &self.services.get(&route.service)?.origin;
            hosts_of_rule(&route.rule).first().map(|host| origin.rank(host))
        };
        let mut served: BTreeMap<String, String> = BTreeMap::new();
        table.routes.sort_by_cached_key(|route| (rank(route), route.service.clone()));
        table.routes.retain(|route| {
            let owner = served.entry(route.name.clone()).or_insert_with(|| route.service.clone());
            let is_first = *owner == route.service;
            if !is_first {
                table.conflicts.push(RouteConflict {
                    service: route.service.clone(),
                    label: ROUTE.to_owned(),
                    text: format!(
                        "{} belongs to the service {owner} until that service removes the route",
                        route.name
                    ),
                    kind: RouteConflictKind::AddressServed,
                });
            }
            is_first
        });
    }
}

/// Whether a wildcard matches the hosts of another, narrower name.
fn wildcard_includes(wildcard: &str, name: &str) -> bool {
    name != wildcard
        && (wildcard == ANY_HOST || parent_wildcard(name).is_some_and(|it| it == wildcard))
}

/// The wildcard that matches a host name: `*.example.com` for `shop.example.com`.
pub(super) fn parent_wildcard(host: &str) -> Option<String> {
    host.split_once('.').map(|(_, parent)| format!("*.{parent}"))
}

/// Formats the error message that says who owns a host name and how a service can get to use it.
pub(super) fn owned_host_message(
    host: &str,
    owner: &RoutedService<'_>,
    service: &RoutedService<'_>,
) -> String {
    if owner.is_dashboard() {
        return format!("the host name {host} belongs to the dashboard: use another name");
    }
    let (what, advice) = if host == ANY_HOST {
        ("routes that name no host belong".to_owned(), "name the host with Host(`…`)")
    } else {
        (format!("the host name {host} belongs"), "use another name")
    };
    format!(
        "{what} to {}: {advice}, or have the owner remove its route or share it with the label \
         {ROUTE_SHARE}={}",
        owner.description(),
        service.share_name()
    )
}
