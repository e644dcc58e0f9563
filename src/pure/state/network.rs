//! Addresses, endpoints, ports, routes and network policy.

pub(crate) mod addresses;
pub(crate) mod certificates;
pub mod endpoints;
pub mod ingress;
pub(crate) mod policy;
pub(crate) mod ports;
pub(crate) mod primary;
pub(crate) mod route_claims;
pub(crate) mod service_traffic;
pub mod silent_nodes;
pub(crate) mod size;
pub mod subnets;
pub(crate) mod tunnels;
