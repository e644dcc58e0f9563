//! Affinity and anti-affinity between services, and topology spread with a maximum skew.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::State;
use super::filter::NodeRequirements;
use crate::domain::access::stack_of;
use crate::domain::node::Availability;
use crate::domain::service::placement::labels::{PREFER, preferred_constraints, priority_of};
use crate::domain::service::placement::{Constraint, label_value, spread_key};
use crate::domain::{Node, Service, ServiceId, ServiceSpec, SpecVersion};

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
    /// Builds the index for all services.
    #[must_use]
    pub fn of(state: &State) -> Self {
        // Hardly any spec has such constraints, and one scan of the specs costs less than a lookup per service.
        Self::from_versions(state, state.specs.values())
    }

    /// Whether a service spec may contribute to the affinity index, through a negative priority or constraints on other
    /// services. Few specs do.
    #[must_use]
    pub fn concerns(spec: &ServiceSpec) -> bool {
        priority_of(&spec.labels) < 0 || may_have_service_constraints(spec)
    }

    /// Builds the index from `versions`, which must include all for which [`ServiceAffinity::concerns`] is true.
    pub fn from_versions<'s>(
        state: &State,
        versions: impl Iterator<Item = &'s Arc<SpecVersion>>,
    ) -> Self {
        let mut affinity = Self::default();
        for version in versions {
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
    #[must_use]
    pub fn is_referenced(&self, service: ServiceId) -> bool {
        self.named.contains(&service)
    }

    /// The services that have a required anti-affinity to a service.
    #[must_use]
    pub fn anti_affine_to(&self, service: ServiceId) -> &[ServiceId] {
        self.anti_affinity.get(&service).map_or(&[], Vec::as_slice)
    }
}

/// Whether a spec may have constraints about other services.
fn may_have_service_constraints(spec: &ServiceSpec) -> bool {
    let placement = spec.task_template.placement.as_ref();
    let has = |text: &String| text.to_ascii_lowercase().contains("service");
    placement.is_some_and(|it| it.constraints.iter().any(has))
        || !spec.labels.is_empty() && spec.labels.get(PREFER).is_some_and(has)
}

impl State {
    /// Resolves a service name in a spec's constraints, preferring a service of the spec's own stack.
    #[must_use]
    pub fn affinity_target(&self, spec: &ServiceSpec, name: &str) -> Option<&Arc<Service>> {
        let stack = stack_of(&spec.labels);
        let of_stack = || self.service_named(&format!("{stack}_{name}"));
        let found = if stack.is_empty() { None } else { of_stack() };
        found.or_else(|| self.service_named(name))
    }

    /// The services whose tasks count for a name in a spec's constraints: the named service and its canaries.
    pub(super) fn affinity_targets(&self, spec: &ServiceSpec, name: &str) -> Vec<ServiceId> {
        let Some(named) = self.affinity_target(spec, name) else { return Vec::new() };
        std::iter::once(named).chain(self.canaries_of(&named.name)).map(|it| it.id).collect()
    }
}

/// A service's task counts per value of each spread label, used to enforce its maximum skew. Empty if it sets none.
#[derive(Clone, Debug, Default)]
pub struct TopologySpread {
    skew: u64,
    labels: Vec<LabelTaskCounts>,
}

/// A service's task counts per value of one spread label.
#[derive(Clone, Debug)]
struct LabelTaskCounts {
    label: String,
    values: BTreeMap<String, u64>,
    /// The lowest task count of any value.
    least: u64,
}

impl TopologySpread {
    /// Counts tasks by the labels of their nodes. Drained nodes, and nodes that the service may not use, are ignored.
    pub fn new(demand: &NodeRequirements, nodes: &[(&Node, u64)]) -> Self {
        let Some(skew) = demand.labels.skew else { return Self::default() };
        let counts = |node: &Node| {
            demand.allows(node)
                && demand.runs_on(node)
                && node.spec.availability != Availability::Drain
        };
        let nodes: Vec<_> = nodes.iter().filter(|(node, _)| counts(node)).collect();
        let count = |label: &str| {
            let mut zones =
                LabelTaskCounts { label: label.to_owned(), values: BTreeMap::new(), least: 0 };
            for (node, tasks) in &nodes {
                if let Some(value) = label_value(node, label) {
                    zones.add(value, *tasks);
                }
            }
            zones.update_minimum();
            zones
        };
        let labels = demand.spread().filter(|label| spread_key(label).is_some());
        Self { skew, labels: labels.map(count).collect() }
    }

    /// Counts one more task on a node that could take it.
    pub fn add(&mut self, node: &Node) {
        for zones in &mut self.labels {
            if let Some(value) = label_value(node, &zones.label) {
                zones.add(value, 1);
                zones.update_minimum();
            }
        }
    }

    /// A node's skew: how many more tasks its label value has than the value with the fewest.
    #[must_use]
    pub fn skew_of(&self, node: &Node) -> u64 {
        let ahead = |zones: &LabelTaskCounts| zones.skew_of(label_value(node, &zones.label)?);
        self.labels.iter().filter_map(ahead).max().unwrap_or_default()
    }

    /// Whether the nodes with a value of the spread label at index `label` have reached the maximum skew.
    #[must_use]
    pub fn is_at_max_skew(&self, label: usize, value: &str) -> bool {
        let ahead = self.labels.get(label).and_then(|zones| zones.skew_of(value));
        ahead.is_some_and(|ahead| ahead >= self.skew)
    }

    /// Whether no maximum skew applies.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.labels.is_empty()
    }
}

impl LabelTaskCounts {
    fn add(&mut self, value: &str, tasks: u64) {
        match self.values.get_mut(value) {
            Some(count) => *count += tasks,
            None => drop(self.values.insert(value.to_owned(), tasks)),
        }
    }

    fn update_minimum(&mut self) {
        self.least = self.values.values().min().copied().unwrap_or_default();
    }

    fn skew_of(&self, value: &str) -> Option<u64> {
        self.values.get(value).map(|count| count - self.least)
    }
}
