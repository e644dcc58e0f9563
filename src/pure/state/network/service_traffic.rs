//! Resolves which services respond to the calls that a service receives through the reverse proxy, and their shares.
//!
//! The managers add these shares and the service's settings to its endpoint sets. Each node then decides which of its tasks
//! the proxy serves (`domain/network/traffic/proxied_ports`).

use std::collections::BTreeMap;

use swarm_domain::access::stack_of;
use swarm_domain::network::traffic::{ServiceTraffic, TrafficSettings, TrafficSplit};
use swarm_domain::route::has_routing_labels;
use swarm_domain::{Service, ServiceId, ServiceSpec};

use crate::State;

/// The sum of the shares of all services that respond to a service's calls.
const ALL_CALLS: u64 = 1_000_000;

impl State {
    /// Returns what nodes need to proxy the calls to a service; `None` if the service has not opted in.
    pub fn traffic_of(&self, service: &Service) -> Option<ServiceTraffic> {
        // Only the ordinary path applies a caller's egress rules to the instances of an external service.
        let spec = self.current_spec(service).filter(|_| !service.is_external())?;
        // Specs with invalid labels are never accepted.
        let settings = TrafficSettings::of(&spec.labels).ok().flatten()?;
        let mut versions = self.split_members(spec);
        if versions.is_empty() {
            versions.push((service, 1));
        }
        let total: u64 = versions.iter().map(|(_, weight)| weight).sum();
        let mut shares = BTreeMap::new();
        for (version, weight) in versions {
            for (id, percent) in self.percentages_with_canaries(version) {
                let share = (ALL_CALLS * weight * percent / 100 / total).max(1);
                *shares.entry(id).or_default() += u32::try_from(share).unwrap_or_default();
            }
        }
        Some(ServiceTraffic { settings, shares })
    }

    /// Whether a spec is that of a canary that gets only calls from other services, because its primary has no routes.
    pub fn is_canary_without_routes(&self, spec: &ServiceSpec) -> bool {
        self.primary_of(spec).is_some_and(|primary| {
            let labels = &primary.spec.labels;
            !has_routing_labels(labels) && matches!(TrafficSettings::of(labels), Ok(Some(_)))
        })
    }

    /// Returns the services of a spec's traffic split that have a weight. Only services of the spec's own stack count, and
    /// their names may omit the stack's prefix.
    fn split_members(&self, spec: &ServiceSpec) -> Vec<(&Service, u64)> {
        let Ok(Some(TrafficSplit(weights))) = TrafficSplit::of(&spec.labels) else {
            return Vec::new();
        };
        let stack = stack_of(&spec.labels);
        let in_stack = |name: &str| {
            let service =
                self.service_named(name).filter(|it| !it.removing && !it.is_external())?;
            let member = self.current_spec(service).filter(|it| !it.is_internal())?;
            (stack_of(&member.labels) == stack).then_some(&**service)
        };
        let weighted = weights.into_iter().filter(|(_, weight)| *weight > 0);
        let members = weighted.filter_map(|(name, weight)| {
            let service = in_stack(&name).or_else(|| in_stack(&format!("{stack}_{name}")))?;
            Some((service, u64::from(weight)))
        });
        members.collect()
    }

    /// Divides a service's calls between it and its canaries.
    fn percentages_with_canaries(&self, service: &Service) -> Vec<(ServiceId, u64)> {
        let canaries = self.canaries_of(&service.name).into_iter();
        let canaries = canaries.filter(|it| !it.removing && !it.is_external());
        let mut percentages: Vec<_> = canaries
            .filter_map(|it| Some((it.id, u64::from(self.current_spec(it)?.canary()?.percent))))
            .collect();
        let taken: u64 = percentages.iter().map(|(_, percent)| percent).sum();
        percentages.push((service.id, 100_u64.saturating_sub(taken)));
        percentages
    }
}

#[cfg(test)]
mod tests;
