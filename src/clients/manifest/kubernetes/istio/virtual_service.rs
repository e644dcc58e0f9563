//! Reads a `VirtualService`: the weighted destinations, timeout and retries of the HTTP route that matches all requests.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_domain::network::traffic::{RequestPolicy, TrafficSplit};

use super::super::object::KubeObject;
use super::super::service::KubeService;
use super::super::unused_fields;
use super::super::workload::Workload;
use super::destination_rule::DestinationRule;
use super::{duration, find_service, warn_ignored};
use crate::fields::YamlMappingReader;
use crate::tree::YamlNode;
use crate::unconverted::istio as unconverted;

/// The gateway name that stands for the calls between services.
const MESH_GATEWAY: &str = "mesh";
/// The factor for all weights if one of them must be divided among several workloads, which limits the rounding error.
const WEIGHT_SCALE: u64 = 100;

/// The HTTP route of a `VirtualService` that matches all requests.
#[derive(Debug)]
pub(super) struct HttpRoute<'a> {
    destinations: Vec<WeightedDestination<'a>>,
    pub(super) timeout: Option<Duration>,
    pub(super) retries: Option<u32>,
}

#[derive(Debug)]
struct WeightedDestination<'a> {
    /// The Service, or the reason why there is none.
    service: Result<&'a KubeService, String>,
    subset: Option<String>,
    port: Option<u16>,
    weight: u32,
}

/// Reads the Services among a virtual service's hosts, and its route; `None` if it has no effect, which is reported.
pub(super) fn read<'a>(
    object: &KubeObject<'_>,
    services: &'a [KubeService],
) -> Option<(Vec<&'a KubeService>, HttpRoute<'a>)> {
    let Some(spec) = object.fields.nested("spec") else {
        object.fields.error("spec", "is missing");
        return None;
    };
    unused_fields::reject_unknown(&object.fields);
    let (names, gateways) = (spec.texts("hosts"), spec.texts("gateways"));
    let route = read_routes(&spec, object, services);
    spec.report_unread(unconverted::SPEC);
    if gateways.iter().any(|it| it != MESH_GATEWAY) {
        let message = format!(
            "{}: gateways other than mesh have no effect: use an Ingress or an HTTPRoute",
            object.display_name()
        );
        spec.log.warn(spec.position_of("gateways"), message);
        gateways.iter().find(|it| *it == MESH_GATEWAY)?;
    }
    let Some(route) = route else {
        warn_ignored(object, "it has no http route without a match");
        return None;
    };
    let mut hosts: Vec<&KubeService> = Vec::new();
    for name in names {
        match find_service(services, object, &name) {
            Ok(host) if hosts.iter().any(|it| std::ptr::eq(*it, host)) => {}
            Ok(host) => hosts.push(host),
            Err(reason) => {
                let message = format!("{}: a host is ignored: {reason}", object.display_name());
                spec.log.warn(spec.position_of("hosts"), message);
            }
        }
    }
    Some((hosts, route))
}

/// Returns the first route without conditions, and warns about all others.
fn read_routes<'a>(
    spec: &YamlMappingReader<'_>,
    object: &KubeObject<'_>,
    services: &'a [KubeService],
) -> Option<HttpRoute<'a>> {
    let mut found = None;
    for fields in spec.items("http") {
        let conditions = fields.list("match");
        let is_conditional = !conditions.is_empty() && !conditions.iter().any(matches_all_requests);
        let route = read_route(&fields, object, services);
        if is_conditional {
            let message = format!(
                "{} is ignored: match is not supported, so all requests take the route without one",
                fields.path
            );
            fields.log.warn(fields.position, message);
        } else if found.is_some() {
            let message =
                format!("{} is ignored: an earlier route takes all requests", fields.path);
            fields.log.warn(fields.position, message);
        } else {
            found = Some(route);
        }
    }
    found
}

/// Whether an entry of `match` has no condition but the prefix `/`. A route is taken if any of its entries matches.
fn matches_all_requests(entry: &YamlNode) -> bool {
    let is_root = |uri: &YamlNode| {
        uri.children().len() == 1 && uri.get("prefix").and_then(YamlNode::text) == Some("/")
    };
    entry.map().is_some_and(|fields| fields.keys().all(|key| key == "name" || key == "uri"))
        && entry.get("uri").is_none_or(is_root)
}

fn read_route<'a>(
    fields: &YamlMappingReader<'_>,
    object: &KubeObject<'_>,
    services: &'a [KubeService],
) -> HttpRoute<'a> {
    let items = fields.items("route");
    let mut destinations: Vec<_> =
        items.iter().filter_map(|it| read_destination(it, object, services)).collect();
    if let [only] = destinations.as_mut_slice() {
        only.weight = 1;
    }
    let timeout = fields.parsed("timeout", duration);
    let mut route = HttpRoute { destinations, timeout, retries: None };
    if let Some(retries) = fields.nested("retries") {
        let attempts: u32 = retries.number("attempts").unwrap_or_default();
        route.retries = Some(attempts.min(RequestPolicy::MAX_RETRIES));
        // The reverse proxy retries no request that has timed out, so the shorter timeout applies.
        let per_try = retries.parsed("perTryTimeout", duration);
        route.timeout = timeout.into_iter().chain(per_try).min();
        retries.report_unread(unconverted::NONE);
    }
    fields.report_unread(unconverted::HTTP_ROUTE);
    route
}

fn read_destination<'a>(
    fields: &YamlMappingReader<'_>,
    object: &KubeObject<'_>,
    services: &'a [KubeService],
) -> Option<WeightedDestination<'a>> {
    let (weight, inner) = (fields.number("weight"), fields.nested("destination"));
    fields.report_unread(unconverted::NONE);
    let Some(inner) = inner else {
        fields.error("destination", "is missing");
        return None;
    };
    let (host, subset) = (inner.text("host"), inner.text("subset"));
    let port = inner.nested("port").and_then(|port| {
        let number = port.number("number");
        port.report_unread(unconverted::NONE);
        number
    });
    inner.report_unread(unconverted::NONE);
    let Some(host) = host else {
        inner.error("host", "is missing");
        return None;
    };
    let service = find_service(services, object, &host);
    Some(WeightedDestination { service, subset, port, weight: weight.unwrap_or_default() })
}

impl HttpRoute<'_> {
    /// Converts the destinations to weights of workloads. The workloads of one destination share its weight by replicas.
    pub(super) fn split(
        &self,
        http_ports: &[u16],
        rules: &[DestinationRule<'_>],
        workloads: &[Workload<'_>],
    ) -> Result<TrafficSplit, String> {
        let mut groups = Vec::new();
        for destination in self.destinations.iter().filter(|it| it.weight > 0) {
            groups.push((destination.weight, destination.workloads(http_ports, rules, workloads)?));
        }
        if groups.is_empty() {
            return Err("its route has no destination with a weight".to_owned());
        }
        let scale = if groups.iter().all(|(_, it)| it.len() == 1) { 1 } else { WEIGHT_SCALE };
        let mut weights: BTreeMap<String, u32> = BTreeMap::new();
        for (weight, group) in groups {
            let total = group.iter().fold(0, |sum: u64, it| sum.saturating_add(it.1));
            for (name, replicas) in group {
                let share = (u64::from(weight) * scale).saturating_mul(replicas).div_ceil(total);
                let sum = weights.entry(name).or_default();
                *sum = sum.saturating_add(u32::try_from(share).unwrap_or(u32::MAX));
            }
        }
        Ok(TrafficSplit(weights))
    }
}

impl WeightedDestination<'_> {
    /// Returns the service name and the number of replicas, at least 1, of each workload of the destination.
    fn workloads(
        &self,
        http_ports: &[u16],
        rules: &[DestinationRule<'_>],
        workloads: &[Workload<'_>],
    ) -> Result<Vec<(String, u64)>, String> {
        let service = self.service.clone()?;
        let host = &service.name;
        let is_kept =
            |port: u16| service.has_tcp_port(port) && self.port.is_none_or(|it| it == port);
        if let Some(port) = http_ports.iter().find(|port| !is_kept(**port)) {
            return Err(format!("the calls to port {port} cannot go to another port of {host}"));
        }
        let subset = self.subset.as_ref().map(|name| {
            let labels = DestinationRule::of(rules, service).and_then(|it| it.subsets.get(name));
            labels.ok_or_else(|| format!("no DestinationRule defines the subset {name} of {host}"))
        });
        let subset = subset.transpose()?;
        let is_member = |it: &&Workload<'_>| {
            let mut labels = subset.into_iter().flatten();
            service.selects(it) && labels.all(|(key, value)| it.labels.get(key) == Some(value))
        };
        let members = workloads.iter().filter(is_member).map(|it| &it.service.spec);
        let members: Vec<_> =
            members.map(|it| (it.name.clone(), it.replicas().unwrap_or(1).max(1))).collect();
        if members.is_empty() {
            let subset = self.subset.as_ref().map(|it| format!("the subset {it} of "));
            return Err(format!(
                "{}{host} has no workload in these files",
                subset.unwrap_or_default()
            ));
        }
        Ok(members)
    }
}
