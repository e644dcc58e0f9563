//! Converts Istio's `VirtualService` and `DestinationRule` to the `swarm.traffic` labels of the workloads behind their hosts.
//!
//! Every workload that a Service selects has the Service's DNS names, so each of them gets the same traffic split.
//!
//! A subset's workloads share its weight by replicas. If a Service has no HTTP port, but exactly one port without a declared
//! protocol, a `VirtualService` applies to that port. A route whose `match` is narrower than the prefix `/` is ignored.

mod destination_rule;
#[cfg(test)]
mod tests;
mod virtual_service;

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_domain::labels::TRAFFIC_HTTP;
use swarm_domain::network::endpoint::BalanceAlgorithm;
use swarm_domain::network::traffic::{RequestPolicy, TrafficSplit, edit_http_ports};
use swarm_domain::service::EndpointMode;
use swarm_domain::text::duration::DurationSyntax;

use destination_rule::DestinationRule;
use virtual_service::HttpRoute;

use super::object::KubeObject;
use super::service::{ApplicationProtocol, KubeService, qualified_names};
use super::workload::Workload;

const GROUP: &str = "networking.istio.io";
const DESTINATION_RULE: &str = "DestinationRule";
const VIRTUAL_SERVICE: &str = "VirtualService";

/// The settings for the calls to one Service.
#[derive(Debug)]
struct HostTraffic<'a> {
    service: &'a KubeService,
    http_ports: Vec<u16>,
    policy: RequestPolicy,
    split: Option<TrafficSplit>,
}

/// Whether an object is one of the Istio resources that this module reads.
pub(super) fn is_converted(object: &KubeObject<'_>) -> bool {
    object.group == GROUP && [DESTINATION_RULE, VIRTUAL_SERVICE].contains(&object.kind)
}

/// Applies all virtual services, and the destination rules of the remaining hosts.
pub(super) fn apply_all(
    objects: &[KubeObject<'_>],
    services: &[KubeService],
    workloads: &mut [Workload<'_>],
) {
    let of_kind = |kind| objects.iter().filter(move |it| is_converted(it) && it.kind == kind);
    let mut rules: Vec<DestinationRule<'_>> = Vec::new();
    for rule in of_kind(DESTINATION_RULE).filter_map(|it| destination_rule::read(it, services)) {
        match rules.iter().find(|it| std::ptr::eq(it.service, rule.service)) {
            Some(first) => warn_ignored(
                rule.object,
                &format!("{} has the same host", first.object.display_name()),
            ),
            None => rules.push(rule),
        }
    }
    let mut routed = BTreeSet::new();
    for object in of_kind(VIRTUAL_SERVICE) {
        let Some((hosts, route)) = virtual_service::read(object, services) else { continue };
        for host in hosts {
            let traffic = routed_traffic(host, &route, &rules, workloads);
            match traffic.and_then(|it| write(object, &it, services, workloads)) {
                Ok(()) => drop(routed.insert((&host.namespace, &host.name))),
                Err(reason) => warn_ignored(object, &reason),
            }
        }
    }
    for DestinationRule { object, service, policy, .. } in rules {
        if !routed.contains(&(&service.namespace, &service.name)) {
            let http_ports = service.tcp_ports_with(ApplicationProtocol::Http);
            let traffic = HostTraffic { service, http_ports, policy, split: None };
            if let Err(reason) = write(object, &traffic, services, workloads) {
                warn_ignored(object, &reason);
            }
        }
    }
}

/// Combines a virtual service's route with the destination rule of one of its hosts.
fn routed_traffic<'a>(
    service: &'a KubeService,
    route: &HttpRoute<'_>,
    rules: &[DestinationRule<'_>],
    workloads: &[Workload<'_>],
) -> Result<HostTraffic<'a>, String> {
    let mut http_ports = service.tcp_ports_with(ApplicationProtocol::Http);
    // Istio detects the protocol of other ports. With an HTTP route, a single such port can only be meant for HTTP.
    let undeclared = service.tcp_ports_with(ApplicationProtocol::Undeclared);
    if http_ports.is_empty() && undeclared.len() == 1 {
        http_ports = undeclared;
    }
    let mut policy = DestinationRule::of(rules, service)
        .map_or_else(destination_rule::default_policy, |rule| rule.policy);
    policy.timeout = route.timeout.unwrap_or(policy.timeout);
    policy.retries = route.retries.unwrap_or(policy.retries);
    let split = route.split(&http_ports, rules, workloads)?;
    Ok(HostTraffic { service, http_ports, policy, split: Some(split) })
}

/// Writes the labels of the workloads that a Service selects, or returns the reason why they cannot have them.
fn write(
    object: &KubeObject<'_>,
    traffic: &HostTraffic<'_>,
    services: &[KubeService],
    workloads: &mut [Workload<'_>],
) -> Result<(), String> {
    let HostTraffic { service, http_ports, policy, split } = traffic;
    let name = &service.name;
    if http_ports.is_empty() {
        return Err(format!("Service {name} has no HTTP port: name one http or grpc"));
    }
    let selected: Vec<_> = workloads.iter_mut().filter(|it| service.selects(it)).collect();
    if selected.is_empty() {
        return Err(format!("Service {name} selects no workload in these files"));
    }
    if let Some(reason) = selected.iter().find_map(|it| obstacle(it)) {
        return Err(reason);
    }
    for workload in selected {
        let own_name = &workload.service.spec.name;
        let split = split.as_ref().filter(|it| it.0.keys().any(|name| name != own_name));
        let shares_port = |it: &&KubeService| {
            !std::ptr::eq(*it, *service)
                && it.selects(workload)
                && http_ports.iter().any(|port| it.has_tcp_port(*port))
        };
        if let Some(other) = services.iter().find(shares_port).filter(|_| split.is_some()) {
            let message = format!(
                "{} also splits the calls to Service {}, which selects the same workload",
                object.display_name(),
                other.name
            );
            object.fields.log.warn(object.fields.position, message);
        }
        let labels = &mut workload.service.spec.labels;
        edit_http_ports(labels, http_ports, &[]);
        policy.write(labels);
        if let Some(split) = split {
            split.write(labels);
        }
    }
    Ok(())
}

/// Returns the reason why the calls to a workload cannot be balanced by request, if there is one.
fn obstacle(workload: &Workload<'_>) -> Option<String> {
    let spec = &workload.service.spec;
    let reason = if spec.endpoint_mode() == EndpointMode::Dnsrr {
        "has no virtual IP, because its Service is headless"
    } else if BalanceAlgorithm::of(&spec.labels) == BalanceAlgorithm::SourceAddress {
        "has session affinity"
    } else if spec.labels.contains_key(TRAFFIC_HTTP) {
        "already has traffic settings"
    } else {
        return None;
    };
    Some(format!("{} {reason}", workload.name))
}

/// Finds the Service that a host name in an object refers to. A short name is in the object's namespace.
fn find_service<'a>(
    services: &'a [KubeService],
    object: &KubeObject<'_>,
    host: &str,
) -> Result<&'a KubeService, String> {
    let is_named = |it: &&KubeService| {
        it.name == host && it.namespace == object.namespace
            || qualified_names(&it.name, &it.namespace).iter().any(|name| name == host)
    };
    services.iter().find(is_named).ok_or_else(|| format!("{host} is no Service in these files"))
}

/// Parses one of Istio's durations. `0s` disables a timeout, for which the longest one that a label can have stands.
fn duration(text: &str) -> Result<Duration, String> {
    let (shortest, longest) = RequestPolicy::DURATIONS.into_inner();
    let duration = DurationSyntax::Docker.parse(text)?;
    Ok(if duration.is_zero() { longest } else { duration.clamp(shortest, longest) })
}

fn warn_ignored(object: &KubeObject<'_>, reason: &str) {
    let message = format!("{} is ignored: {reason}", object.display_name());
    object.fields.log.warn(object.fields.position, message);
}
