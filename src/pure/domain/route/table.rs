//! The table of routes, computed from the labels of all services.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::canary::{self, CANARY};
use super::host_owners::HostNameOwners;
use super::services::RoutedServices;
use super::traefik::{self, TraefikDefinitions};
use super::{
    RouteDiagnostic, RouteRule, RouteTable, dashboard, forward_auth, native, pause,
    response_timeout,
};
use crate::Labels;
use crate::collections::{CollectMap as _, DynSort as _};

/// Whether a service has labels that configure the reverse proxy. This is fast, since it runs for every changed service.
pub fn has_routing_labels(labels: &Labels) -> bool {
    let is_traefiks = |label: &String| traefik::key(label).is_some();
    let is_native = |label: &String| label.starts_with(native::ROUTE);
    labels.keys().any(is_native) || labels.keys().any(is_traefiks) && traefik::is_enabled(labels)
}

impl RouteTable {
    /// Computes the table from each service's name, labels and published TCP container ports. `traefik` enables Traefik
    /// labels. The order of the services does not matter.
    #[expect(clippy::fn_params_excessive_bools, reason = "one switch")]
    pub fn of<'a>(
        services: impl IntoIterator<Item = (&'a str, &'a Labels, Vec<u16>)>,
        traefik: bool,
    ) -> Self {
        let mut services: Vec<_> =
            services.into_iter().filter(|(_, labels, _)| has_routing_labels(labels)).collect();
        services.dyn_sort_by_key(|(name, ..)| *name);
        let all = RoutedServices::new(services.iter().map(|(name, labels, _)| (*name, *labels)));
        let timeouts = services
            .iter()
            .filter_map(|(name, labels, _)| Some((*name, response_timeout::of(labels)?)));
        let timeouts = timeouts.collect_map();
        let mut table = Self::default();
        let mut owners = native::RouteAddressOwners { all: &all, taken: BTreeMap::new() };
        let mut traefik_definitions = TraefikDefinitions::new(&all);
        let (mut canaries, mut pages) = (Vec::new(), BTreeMap::new());
        let mut raw_paths = BTreeSet::new();
        services.retain(|(name, ..)| *name != dashboard::DASHBOARD_SERVICE);
        for (name, labels, mut ports) in services {
            if let Some(canary) = labels.get(CANARY) {
                canaries.push((name, canary));
                continue;
            }
            ports.dyn_sort();
            ports.dedup();
            let port = if let [only] = *ports { Some(only) } else { None };
            native::add(&mut table, &mut owners, name, labels, port);
            raw_paths.extend(native::wants_raw_path(labels).then_some(name));
            pages.extend(native::page(labels).map(|page| (name, page)));
            if let Some(service) = all.get(name).filter(|_| traefik) {
                traefik_definitions.read(service, port, &mut table.notes);
            }
        }
        traefik_definitions.add_to(&mut table);
        HostNameOwners::of(&all).enforce(&mut table);
        for route in &mut table.routes {
            route.page = pages.get(route.service.as_str()).cloned();
            route.raw_path = raw_paths.contains(route.service.as_str());
        }
        pause::add_to_routes(&mut table, &all);
        forward_auth::add_auth_pools(&mut table);
        response_timeout::add_to_pools(&mut table, &timeouts);
        for (name, canary) in canaries {
            match canary.parse() {
                Ok(canary) => canary::add_to_pools(&mut table, name, &canary),
                Err(text) => table.notes.push(RouteDiagnostic {
                    service: name.to_owned(),
                    label: CANARY.to_owned(),
                    text,
                    drops_route: true,
                }),
            }
        }
        // Of two routes for one address, the HTTP-only one goes first on port 80, since the other would redirect.
        table.routes.sort_by_cached_key(|route| {
            let length = path_length(&route.rule);
            (Reverse(route.priority), Reverse(length), route.https, route.name.clone())
        });
        // The dashboard comes last, so that no label can refer to its pool.
        dashboard::add(&mut table, &all);
        table.notes.dyn_sort();
        table.notes.dedup();
        table
    }
}

/// The path length of a `swarm.route` rule. It breaks ties between wildcard hosts, whose priority ignores the path.
fn path_length(rule: &RouteRule) -> usize {
    match rule {
        RouteRule::PathBelow(path) => path.len(),
        RouteRule::All(rules) => rules.iter().map(path_length).sum(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests;
