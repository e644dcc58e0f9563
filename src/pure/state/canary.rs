//! The relation between a canary and its primary service, and what a canary inherits through it.
//!
//! A canary shares its primary service's identity in network policy rules and affinity constraints. A managed canary
//! (`domain/service/canary`) also follows the service's replica count and autoscaling policy. All of this is derived from
//! the canary's label, so it also applies to canaries that earlier releases stored.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use swarm_domain::access::{stack_of, stack_owns_name};
use swarm_domain::network::rule::RulePeer;
use swarm_domain::service::VersionNumber;
use swarm_domain::service::autoscale::Autoscale;
use swarm_domain::{Service, ServiceId, ServiceSpec, SpecVersion};

use super::State;

/// The key of a spec version in the index of canaries: the primary service's name, the canary and the version.
pub(super) type CanaryVersionKey = (String, ServiceId, VersionNumber);

/// The key under which a spec version is indexed, if it is that of a canary.
pub(super) fn index_key(version: &SpecVersion) -> Option<CanaryVersionKey> {
    Some((version.spec.canary()?.of, version.service, version.number))
}

#[derive(Clone, Debug)]
pub struct PrimaryService<'a> {
    pub service: &'a Arc<Service>,
    pub spec: &'a ServiceSpec,
}

/// The reason why a service cannot be the canary of the service that its label names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidCanaryReason {
    /// The label names a canary, or the service itself.
    PrimaryIsCanary,
    /// One of the two services is a job, which receives no traffic.
    Job,
    /// The two services are not in the same stack.
    OtherStack,
    /// The canary's name has a special meaning in network policy rules.
    ReservedName,
}

impl fmt::Display for InvalidCanaryReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::PrimaryIsCanary => "a canary cannot have a canary; name its primary service",
            Self::Job => "jobs receive no traffic; update the job without a canary",
            Self::OtherStack => "that service belongs to another stack; create the canary there",
            Self::ReservedName => {
                "its name has a special meaning in network policy rules; choose another name"
            }
        })
    }
}

/// What determines the number of replicas of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicaCountSource {
    /// The number of replicas comes from the service's spec.
    Spec,
    /// An autoscaling policy: the service's own, or the one that it inherits as a canary.
    Autoscaling(Autoscale),
    /// The service is a canary whose number of replicas follows from that of its primary service. Holds the resulting
    /// number of canary replicas.
    Primary(u64),
}

impl ReplicaCountSource {
    /// Determines what sets a service's number of replicas: its spec, an autoscaling policy or its primary service.
    /// `primary` is given for a canary created by `swarm service update --canary`. Such a canary stops when its primary
    /// service does, and inherits the primary's autoscaling policy unless it has its own. Without autoscaling, it runs at
    /// least its percentage of the primary's replicas. A canary that was scaled to zero stays at zero.
    pub(super) fn of(
        service: &Service,
        spec: &ServiceSpec,
        primary: Option<(&Service, &ServiceSpec)>,
    ) -> Self {
        let own = service.autoscale.clone().map_or(Self::Spec, Self::Autoscaling);
        let Some((primary, primary_spec)) = primary else { return own };
        let (Some(canary), Some(requested @ 1..)) = (spec.canary(), spec.replicas()) else {
            return own;
        };
        match (&primary.autoscale, primary_spec.replicas()) {
            (None, Some(0)) => Self::Primary(0),
            _ if service.autoscale.is_some() => own,
            (Some(policy), _) => Self::Autoscaling(canary.inherited_policy(policy)),
            (None, Some(count)) if canary.share_of(count) > requested => {
                Self::Primary(canary.share_of(count))
            }
            (None, _) => own,
        }
    }
}

impl State {
    /// Finds the primary service that a spec's canary label names; `None` if the spec has no such label, or if that
    /// service does not exist. A primary service that is being removed still counts, so that its network policy rules
    /// apply until the canary's tasks have stopped.
    pub fn resolve_canary(
        &self,
        spec: &ServiceSpec,
    ) -> Result<Option<PrimaryService<'_>>, InvalidCanaryReason> {
        let Some(canary) = spec.canary() else { return Ok(None) };
        if canary.of == spec.name {
            return Err(InvalidCanaryReason::PrimaryIsCanary);
        }
        let service = self.service_named(&canary.of).filter(|it| it.name == canary.of);
        let Some((service, primary)) = service.and_then(|it| Some((it, self.current_spec(it)?)))
        else {
            return Ok(None);
        };
        // A deployer of `shop` may name `shop_eu_web` before the stack `shop_eu` exists. Only an admin can name a service
        // without the prefix of the canary's stack.
        let stack = stack_of(&spec.labels);
        let may_be_deployers = !stack.is_empty() && stack_owns_name(stack, &canary.of, []);
        if may_be_deployers && stack != stack_of(&primary.labels) {
            Err(InvalidCanaryReason::OtherStack)
        } else if primary.canary().is_some() {
            Err(InvalidCanaryReason::PrimaryIsCanary)
        } else if primary.mode.is_job() || spec.mode.is_job() {
            Err(InvalidCanaryReason::Job)
        } else if !matches!(spec.name.parse(), Ok(RulePeer::Service(_))) {
            Err(InvalidCanaryReason::ReservedName)
        } else {
            Ok(Some(PrimaryService { service, spec: primary }))
        }
    }

    pub fn primary_of(&self, spec: &ServiceSpec) -> Option<PrimaryService<'_>> {
        self.resolve_canary(spec).ok().flatten()
    }

    /// Returns the primary service of a managed canary (one that `swarm service update --canary` creates), given the
    /// canary's spec.
    pub fn primary_of_managed(&self, spec: &ServiceSpec) -> Option<PrimaryService<'_>> {
        spec.managed_canary_of().and_then(|_| self.primary_of(spec))
    }

    /// The canaries of the service with this name, including those that are being removed.
    pub fn canaries_of(&self, primary: &str) -> Vec<&Arc<Service>> {
        let key = |id, number| (primary.to_owned(), id, number);
        let versions = self
            .canary_versions
            .range(key(ServiceId::MIN, 0)..=key(ServiceId::MAX, VersionNumber::MAX));
        let accepted = versions.filter(|(_, version)| self.primary_of(&version.spec).is_some());
        accepted.filter_map(|(_, version)| self.service_at(version)).collect()
    }

    /// Returns the canary that `swarm service update --canary` created for the named service, unless the canary is being
    /// removed.
    pub fn managed_canary(&self, primary: &str) -> Option<&Arc<Service>> {
        self.canaries_of(primary).into_iter().find(|it| {
            let spec = self.current_spec(it).filter(|_| !it.removing);
            spec.is_some_and(|spec| spec.managed_canary_of().is_some())
        })
    }

    /// Returns, for every service with a canary label, its primary service if that exists, or the reason why the label is
    /// not accepted.
    pub(super) fn primaries_by_canary(
        &self,
    ) -> BTreeMap<ServiceId, Result<Option<ServiceId>, InvalidCanaryReason>> {
        let current = self.canary_versions.values().filter(|it| self.service_at(it).is_some());
        let primary = |spec| Ok(self.resolve_canary(spec)?.map(|it| it.service.id));
        current.map(|it| (it.service, primary(&it.spec))).collect()
    }

    /// Returns the service that a spec version belongs to, if it is that service's current version.
    fn service_at(&self, version: &SpecVersion) -> Option<&Arc<Service>> {
        self.service(version.service).filter(|it| it.current == version.number)
    }

    /// Whether a DNS alias in a service's spec resolves to that service. The aliases of a primary service never resolve
    /// to its canaries, because DNS cannot limit a canary to its percentage of the traffic.
    pub(super) fn serves_alias(&self, spec: &ServiceSpec, alias: &str) -> bool {
        let is_of_primary = |primary: PrimaryService<'_>| {
            let mut aliases = primary.spec.task_template.networks.iter().flat_map(|it| &it.aliases);
            aliases.any(|it| it.eq_ignore_ascii_case(alias))
        };
        spec.managed_canary_of().is_none() && !self.primary_of(spec).is_some_and(is_of_primary)
    }

    /// Determines what sets the number of replicas of a service with this spec.
    pub fn replica_source(&self, service: &Service, spec: &ServiceSpec) -> ReplicaCountSource {
        let primary = self.primary_of_managed(spec).map(|it| (&**it.service, it.spec));
        ReplicaCountSource::of(service, spec, primary)
    }

    /// The autoscaling policy that applies to a service: its own, or the one that it inherits as a canary.
    pub fn autoscaling_policy(&self, service: &Service) -> Option<Autoscale> {
        if service.autoscale.is_none() && self.canary_versions.is_empty() {
            return None;
        }
        match self.replica_source(service, self.current_spec(service)?) {
            ReplicaCountSource::Autoscaling(policy) => Some(policy),
            ReplicaCountSource::Spec | ReplicaCountSource::Primary(_) => None,
        }
    }
}

#[cfg(test)]
mod tests;
