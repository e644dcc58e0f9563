//! Affinity and anti-affinity between services.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swarm_domain::access::stack_of;
use swarm_domain::service::placement::Constraint;
use swarm_domain::service::placement::labels::{PREFER, preferred_constraints, priority_of};
use swarm_domain::{Service, ServiceId, ServiceSpec};

use crate::State;
use crate::spec_index::SpecFeature;

/// An index of the affinity and anti-affinity constraints between all services.
#[derive(Clone, Debug, Default)]
pub struct ServiceAffinity {
    /// For each service, the services that have a required anti-affinity to it.
    anti_affinity: BTreeMap<ServiceId, Vec<ServiceId>>,
    /// The services whose placement affects other services.
    named: BTreeSet<ServiceId>,
    /// A lower bound for the priorities of all services.
    pub lowest_priority: i32,
}

impl ServiceAffinity {
    /// Whether a service spec may contribute to the affinity index, through a negative priority or constraints on other
    /// services. Few specs do.
    pub(crate) fn concerns(spec: &ServiceSpec) -> bool {
        priority_of(&spec.labels) < 0 || may_have_service_constraints(spec)
    }

    /// Builds the index for all services.
    pub fn of(state: &State) -> Self {
        let mut affinity = Self::default();
        for version in state.versions_with(SpecFeature::Affinity) {
            affinity.lowest_priority =
                affinity.lowest_priority.min(priority_of(&version.spec.labels));
            if !may_have_service_constraints(&version.spec) {
                continue;
            }
            let Some(service) = state.service(version.service) else { continue };
            if service.removing || service.current != version.number {
                continue;
            }
            let spec = &version.spec;
            let placement = spec.task_template.placement.as_ref();
            let required = placement.map_or(&[][..], |it| &it.constraints);
            let preferred = preferred_constraints(&spec.labels);
            let texts = required.iter().map(|text| (text.as_str(), true));
            for (text, is_required) in texts.chain(preferred.map(|text| (text, false))) {
                let Ok(constraint) = Constraint::parse(text) else { continue };
                let Some((name, wanted)) = constraint.service_affinity() else { continue };
                for other in state.affinity_targets(spec, name) {
                    affinity.named.insert(other);
                    if is_required && !wanted && other != service.id {
                        affinity.named.insert(service.id);
                        affinity.anti_affinity.entry(other).or_default().push(service.id);
                    }
                }
            }
        }
        affinity
    }

    /// The services whose placement affects other services.
    pub fn referenced_services(&self) -> impl Iterator<Item = ServiceId> + '_ {
        self.named.iter().copied()
    }

    /// Whether a service's placement affects another service.
    pub fn is_referenced(&self, service: ServiceId) -> bool {
        self.named.contains(&service)
    }

    /// The services that have a required anti-affinity to a service.
    pub fn anti_affine_to(&self, service: ServiceId) -> &[ServiceId] {
        self.anti_affinity.get(&service).map_or(&[], Vec::as_slice)
    }
}

fn may_have_service_constraints(spec: &ServiceSpec) -> bool {
    let placement = spec.task_template.placement.as_ref();
    let has = |text: &String| text.to_ascii_lowercase().contains("service");
    placement.is_some_and(|it| it.constraints.iter().any(has))
        || !spec.labels.is_empty() && spec.labels.get(PREFER).is_some_and(has)
}

impl State {
    /// Resolves a service name in a spec's constraints, preferring a service of the spec's own stack.
    pub fn affinity_target(&self, spec: &ServiceSpec, name: &str) -> Option<&Arc<Service>> {
        let stack = stack_of(&spec.labels);
        let of_stack = || self.service_named(&format!("{stack}_{name}"));
        let found = if stack.is_empty() { None } else { of_stack() };
        found.or_else(|| self.service_named(name))
    }

    /// Returns the services that a service name in an affinity constraint stands for: the named service and its canaries.
    pub(crate) fn affinity_targets(&self, spec: &ServiceSpec, name: &str) -> Vec<ServiceId> {
        let Some(named) = self.affinity_target(spec, name) else { return Vec::new() };
        std::iter::once(named).chain(self.canaries_of(&named.name)).map(|it| it.id).collect()
    }
}
