//! The route of the published dashboard. It enters the route table like a service with the label `swarm.route`, so it gets
//! a certificate and owns its host name in the same way. Its backend is a manager's API.

use std::time::Duration;

use super::native::{ROUTE, may_have_certificate};
use super::pause::PausedHosts;
use super::services::RoutedServices;
use super::{
    BackendScheme, Middleware, PoolMember, ProxyProtocolVersion, Route, RouteAddress,
    RouteBackendPool, RouteRule, RouteTable, host_owners,
};
use crate::Labels;

/// The name that stands for the dashboard wherever a route names a service. No real service can have this name.
pub const DASHBOARD_SERVICE: &str = "(dashboard)";
/// How long a manager may take to begin a response. Some requests wait for the nodes.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(600);

/// Parses the host name at which the dashboard is to be published, and returns it in lower case.
pub fn parse_host(text: &str) -> Result<String, String> {
    let address = RouteAddress::parse(text).ok();
    let address = address.filter(|it| it.https && it.path.is_empty() && !it.host.contains('*'));
    address.map(|it| it.host).filter(|host| may_have_certificate(host)).ok_or_else(|| {
        format!(
            "{text:.80?} is not a host name such as swarm.example.com: the dashboard needs a whole \
             host name with HTTPS, without a port, path or wildcard"
        )
    })
}

pub fn labels(host: &str) -> Labels {
    [(ROUTE.to_owned(), host.to_owned())].into()
}

impl RouteTable {
    /// Returns a service that would lose a route if the dashboard were published at a host name.
    pub fn service_at_host(&self, host: &str) -> Option<&str> {
        let routes = self.routes.iter().filter(|route| route.service != DASHBOARD_SERVICE);
        let mut routes = routes.filter(|it| host_owners::hosts_of_rule(&it.rule).contains(host));
        routes.next().map(|route| route.service.as_str())
    }
}

/// Puts the dashboard's route before all others, if the dashboard is published.
pub(super) fn add(table: &mut RouteTable, services: &RoutedServices<'_>) {
    let Some(host) = services.get(DASHBOARD_SERVICE).and_then(|it| it.labels.get(ROUTE)) else {
        return;
    };
    let name = DASHBOARD_SERVICE.to_owned();
    let pool = RouteBackendPool {
        members: vec![PoolMember { service: name.clone(), ..PoolMember::default() }],
        scheme: BackendScheme::ManagerApi,
        proxy_protocol: Some(ProxyProtocolVersion::V2),
        response_timeout: Some(RESPONSE_TIMEOUT),
        ..RouteBackendPool::default()
    };
    table.routes.retain(|route| route.pool != name);
    table.pools.insert(name.clone(), pool);
    // Other HTTPS routes are served over HTTP until they have a certificate. This one always redirects.
    let redirect =
        Middleware::RedirectScheme { scheme: "https".to_owned(), port: None, permanent: true };
    let route = Route {
        name: host.clone(),
        service: name.clone(),
        rule: RouteRule::Host(host.clone()),
        priority: u64::MAX,
        http: true,
        https: true,
        names: vec![host.clone()],
        middlewares: vec![redirect],
        pool: name,
        page: None,
        raw_path: false,
        paused: PausedHosts::new(),
    };
    table.routes.insert(0, route);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_host_name_is_accepted() {
        assert_eq!(parse_host("https://Swarm.Example.com/").as_deref(), Ok("swarm.example.com"));
        for text in
            ["", "swarm", "http://a.test", "a.test/ui", "*.a.test", "a.test:443", "192.0.2.1"]
        {
            assert!(parse_host(text).unwrap_err().contains("such as swarm.example.com"), "{text}");
        }
    }

    #[test]
    fn dashboard_takes_its_host_name_from_every_other_route() {
        let traefik = |rule: &str| -> Labels {
            let labels = [
                ("traefik.http.routers.a.rule", rule),
                ("traefik.http.routers.a.priority", "999999"),
                ("traefik.http.services.a.loadbalancer.server.port", "80"),
            ];
            labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
        };
        let own = labels("swarm.test");
        let rivals = [
            (labels("swarm.test"), 0),
            (labels("http://swarm.test/ui/x"), 0),
            (traefik("Host(`swarm.test`) && PathPrefix(`/x`)"), 0),
            (labels("*.test"), 1),
            (traefik("PathPrefix(`/`)"), 1),
        ];
        for (rival, routes_left) in &rivals {
            let services = [("a", rival, vec![80]), (DASHBOARD_SERVICE, &own, Vec::new())];
            let table = RouteTable::of(services, true);
            assert_eq!(table.routes.len(), 1 + routes_left, "{rival:?}");
            assert_eq!(table.conflicts.len(), 1 - routes_left, "{rival:?}");
            let first = &table.routes[0];
            assert!(first.http && first.https, "no route that comes later gets port 80");
            assert_eq!(table.pools[&first.pool].scheme, BackendScheme::ManagerApi);
        }
    }
}
