//! Host names that are paused for maintenance: the reverse proxy responds with status 503 while the tasks keep running.
//!
//! A pause is stored with the stack and in no service spec, so deployments and rollbacks leave it alone. It applies only to
//! the routes of that stack, so it cannot affect a later owner of the host name.
//!
//! The 503 precedes authentication, but not the redirect to HTTPS or ACME challenges, and counts neither as traffic nor as an
//! error. Its page is the service's, or else that of another service in the stack, the cluster's, or the built-in one. Clients
//! other than browsers get a line of text.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::host_owners::{ANY_HOST, hosts_of_rule, parent_wildcard};
use super::rule::is_range;
use super::services::RoutedServices;
use super::{Route, RouteAddress, RouteTable, native};
use crate::Labels;
use crate::labels::FRONT_PAUSED;
use crate::text::shell;

/// The maximum number of paused host names of one stack.
pub const MAX_PAUSED_HOSTS: usize = 100;
const MAX_ALLOWED_RANGES: usize = 32;

/// The paused host names and wildcards, in lower case.
pub type PausedHosts = BTreeMap<String, HostPause>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostPause {
    /// The addresses and CIDR ranges of the clients that are still served.
    pub allow: Vec<String>,
}

impl HostPause {
    /// Names the invalid range.
    pub fn check(&self) -> Result<(), String> {
        if self.allow.len() > MAX_ALLOWED_RANGES {
            return Err(format!(
                "at most {MAX_ALLOWED_RANGES} addresses can be allowed: use ranges such as 10.0.0.0/8"
            ));
        }
        self.allow.iter().find(|it| !is_range(it)).map_or(Ok(()), |wrong| {
            Err(format!("cannot allow {wrong:?}: use an IP address or a range such as 10.0.0.0/8"))
        })
    }

    /// Says what the pause of a host name does, and how to end it.
    pub fn describe(&self, host: &str) -> String {
        let clients = match self.allow.as_slice() {
            [] => "all clients".to_owned(),
            ranges => format!("all clients except {}", ranges.join(", ")),
        };
        let quoted = shell::quote(host);
        format!(
            "{host} is paused for {clients}: end the maintenance with `swarm route resume {quoted}`"
        )
    }
}

/// Parses the host name to pause or resume, which may have a scheme as in the list of routes.
pub fn parse_host(text: &str) -> Result<String, String> {
    match RouteAddress::parse(text) {
        Ok(RouteAddress { host, path, .. }) if path.is_empty() => Ok(host),
        _ => Err(format!(
            "{text:?} is not a host name: use one such as shop.example.com, without a port or path"
        )),
    }
}

/// Adds the paused host names of a service's stack to its routing labels.
pub fn write_label(paused: &PausedHosts, labels: &mut Labels) {
    if !paused.is_empty()
        && let Ok(text) = serde_json::to_string(paused)
    {
        labels.insert(FRONT_PAUSED.to_owned(), text);
    }
}

/// Gives each route the pauses of the hosts that it can match. One without an error page gets another page of its stack.
pub(super) fn add_to_routes(table: &mut RouteTable, services: &RoutedServices<'_>) {
    for route in &mut table.routes {
        let Some(service) = services.get(&route.service) else { continue };
        let Some(label) = service.labels.get(FRONT_PAUSED) else { continue };
        let (named, stack) = (hosts_of_rule(&route.rule), &service.origin.stack);
        let is_below_wildcard = |host: &str| {
            named.contains(ANY_HOST) || parent_wildcard(host).is_some_and(|it| named.contains(&*it))
        };
        route.paused = serde_json::from_slice(label.as_bytes()).unwrap_or_default();
        route.paused.retain(|host, _| {
            named.contains(host.as_str()) || !host.starts_with('*') && is_below_wildcard(host)
        });
        if !route.paused.is_empty() && route.page.is_none() && !stack.is_empty() {
            let mut of_stack = services.iter().filter(|it| it.origin.stack == *stack);
            route.page = of_stack.find_map(|it| native::page(it.labels));
        }
    }
}

impl RouteTable {
    /// Returns the paused wildcard whose route serves a host name, if there is one.
    pub fn paused_wildcard_over(&self, host: &str) -> Option<String> {
        let is_paused = |wildcard: &String| {
            self.routes_at_host(host).iter().any(|it| it.paused.contains_key(wildcard))
        };
        parent_wildcard(host).filter(|it| it != host && is_paused(it))
    }

    /// Returns the routes that name a host, or else those that name its wildcard.
    pub fn routes_at_host(&self, host: &str) -> Vec<&Route> {
        let naming = |name: &str| -> Vec<_> {
            self.routes.iter().filter(|it| hosts_of_rule(&it.rule).contains(name)).collect()
        };
        let exact = naming(host);
        parent_wildcard(host).filter(|_| exact.is_empty()).map_or(exact, |it| naming(&it))
    }
}
