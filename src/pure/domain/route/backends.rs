//! The ports of services to which routes forward requests.

use std::collections::{BTreeMap, BTreeSet};

use super::{Middleware, Route, RouteTable};

/// The port that requests are forwarded to if neither the route nor the task specifies one.
pub const DEFAULT_BACKEND_PORT: u16 = 80;

impl RouteTable {
    /// Returns the ports on which the tasks of each service must listen; `None` stands for the port that a task's image
    /// exposes. Routes that redirect are left out, because users of Traefik give them a placeholder port.
    pub fn backend_ports(&self) -> BTreeMap<&str, BTreeSet<Option<u16>>> {
        let mut ports: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for route in self.routes.iter().filter(|route| !may_only_redirect(route)) {
            let auth_pools = route.middlewares.iter().filter_map(|it| match it {
                Middleware::ForwardAuth(auth) => auth.pool(),
                _ => None,
            });
            let pools = auth_pools.chain([route.pool.clone()]);
            for member in pools.filter_map(|it| self.pools.get(&it)).flat_map(|it| &it.members) {
                ports.entry(member.service.as_str()).or_default().insert(member.port);
            }
        }
        ports
    }
}

/// Whether a route may respond to all its requests with a redirect.
fn may_only_redirect(route: &Route) -> bool {
    route.middlewares.iter().any(|it| match it {
        Middleware::RedirectRegex { .. } => true,
        Middleware::RedirectScheme { .. } => !route.https,
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Labels;

    #[test]
    fn placeholder_port_of_a_redirect_needs_no_listener() {
        let labels = |name: &str, more: &[(&str, &str)]| -> Labels {
            let rule =
                (format!("traefik.http.routers.{name}.rule"), format!("Host(`{name}.test`)"));
            let port = format!("traefik.http.services.{name}.loadbalancer.server.port");
            let more = more.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
            more.chain([rule, (port, "9999".to_owned())]).collect()
        };
        let redirect = [
            ("traefik.http.routers.old.middlewares", "away"),
            ("traefik.http.middlewares.away.redirectregex.regex", ".*"),
            ("traefik.http.middlewares.away.redirectregex.replacement", "https://new.test"),
        ];
        let (old, new) = (labels("old", &redirect), labels("new", &[]));
        let table = RouteTable::of([("old", &old, vec![]), ("new", &new, vec![])], true);
        assert_eq!(table.routes.len(), 2, "{:?}", table.notes);
        assert_eq!(table.backend_ports(), [("new", [Some(9999)].into())].into());
    }
}
