//! The `--route` flags, which write the labels that make the reverse proxy route HTTP requests on ports 80 and 443 to a
//! service, and the `--traffic-http` flags for the requests of other services.

use clap::Args;
use swarm_domain::Labels;
use swarm_domain::network::traffic::{edit_http_ports, has_http_port};
use swarm_domain::route::RouteAddress;
use swarm_domain::route::writer::{edit_routes, has_route, write_route_port};

/// The route flags of `service create`.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct RouteFlags {
    /// Route HTTP and HTTPS requests for this address to the service (shop.example.com, shop.example.com/api, or
    /// http://HOST without TLS)
    #[arg(long, value_name = "HOST[/PATH]", value_parser = RouteAddress::parse)]
    route: Vec<RouteAddress>,
    /// Container port for --route (default: the only published port, else the port that the image exposes, else 80)
    #[arg(long, value_name = "PORT", value_parser = port)]
    route_port: Option<u16>,
    /// Balance each HTTP request that other services send to this port, with retries and metrics
    #[arg(long, value_name = "PORT", value_parser = port)]
    traffic_http: Vec<u16>,
}

/// The route flags of `service update`.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct RouteEditFlags {
    /// Add a route for HTTP and HTTPS requests (shop.example.com, shop.example.com/api, or http://HOST without TLS)
    #[arg(long, alias = "route", value_name = "HOST[/PATH]", value_parser = RouteAddress::parse)]
    route_add: Vec<RouteAddress>,
    /// Remove a route
    #[arg(long, value_name = "HOST[/PATH]", value_parser = RouteAddress::parse)]
    route_rm: Vec<RouteAddress>,
    /// Container port for the service's routes
    #[arg(long, value_name = "PORT", value_parser = port)]
    route_port: Option<u16>,
    /// Balance each HTTP request that other services send to this port, with retries and metrics
    #[arg(long, value_name = "PORT", value_parser = port)]
    traffic_http_add: Vec<u16>,
    /// Balance the calls of other services to this port by connection again
    #[arg(long, value_name = "PORT", value_parser = port)]
    traffic_http_rm: Vec<u16>,
}

/// Parses a container port number.
fn port(text: &str) -> Result<u16, String> {
    let number = text.parse().ok().filter(|port| *port > 0);
    number.ok_or_else(|| "expected a port number, such as 3000".to_owned())
}

impl RouteFlags {
    pub(super) fn apply(&self, labels: &mut Labels) {
        edit(labels, &self.route, &[], self.route_port);
        edit_http_ports(labels, &self.traffic_http, &[]);
    }
}

impl RouteEditFlags {
    pub(super) fn apply(&self, labels: &mut Labels) {
        edit(labels, &self.route_add, &self.route_rm, self.route_port);
        edit_http_ports(labels, &self.traffic_http_add, &self.traffic_http_rm);
    }

    /// Returns the `--route-rm` values that match none of the routes in the service's labels.
    pub(super) fn absent(&self, labels: &Labels) -> Vec<String> {
        let absent = self.route_rm.iter().filter(|route| !has_route(labels, route));
        absent.map(ToString::to_string).collect()
    }

    /// Returns the `--traffic-http-rm` values that are not among the HTTP ports in the service's labels.
    pub(super) fn absent_http_ports(&self, labels: &Labels) -> Vec<String> {
        let absent = self.traffic_http_rm.iter().filter(|port| !has_http_port(labels, **port));
        absent.map(ToString::to_string).collect()
    }
}

fn edit(labels: &mut Labels, add: &[RouteAddress], remove: &[RouteAddress], port: Option<u16>) {
    edit_routes(labels, add, remove);
    if let Some(port) = port {
        write_route_port(labels, port);
    }
}
