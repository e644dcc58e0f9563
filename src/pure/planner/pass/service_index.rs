//! An index of the services that affect other services or nodes. It is cached between planning passes, so that a pass
//! need not scan all services.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swarm_domain::route::{TraefikLabelOwner, has_routing_labels};
use swarm_domain::{Network, NetworkId, Service, ServiceId, ServiceSpec};
use swarm_state::{State, View};

/// An index of the services that affect others: global services, Traefik services and those with ingress traffic.
#[derive(Clone, Debug, Default)]
pub(crate) struct ServiceIndex {
    /// The cluster state snapshot from which the planner's service index was computed.
    view: Option<View>,
    /// The global services, which run a task on each node.
    per_node: BTreeSet<ServiceId>,
    /// The services whose tasks may have to be fenced.
    fenced: BTreeSet<ServiceId>,
    /// The services whose update may wait for their dependencies.
    dependents: BTreeSet<ServiceId>,
    traefiks: BTreeSet<ServiceId>,
    /// The networks through which published ports and routes reach each service that has any.
    ingress_networks: BTreeMap<ServiceId, Vec<NetworkId>>,
    /// The number of services that each network carries ingress traffic to.
    ingress_counts: BTreeMap<NetworkId, usize>,
}

impl ServiceIndex {
    /// Updates the index to reflect the state snapshot `view`.
    pub(crate) fn update(&mut self, view: &View) {
        let Some(before) = self.view.replace(view.clone()) else {
            view.services.values().for_each(|service| self.insert(view, service));
            return self.index_all_ingress(view);
        };
        let (services, specs) =
            (view.services.differences(&before.services), view.specs.differences(&before.specs));
        let had_traefik = !self.traefiks.is_empty();
        let mut changed: BTreeSet<ServiceId> = services.into_iter().copied().collect();
        changed.extend(specs.into_iter().map(|(service, _)| *service));
        for id in &changed {
            self.remove(*id);
            if let Some(service) = view.service(*id) {
                self.insert(view, service);
            }
        }
        let default = |view: &View| view.cluster.as_ref().map(|it| it.default_network);
        let has_ingress_changed = self.traefiks.is_empty() == had_traefik
            || default(view) != default(&before)
            || view.networks.differences(&before.networks).into_iter().any(|id| {
                !has_same_ingress_fields(
                    view.networks.get(id).map(Arc::as_ref),
                    before.networks.get(id),
                )
            });
        if has_ingress_changed {
            self.index_all_ingress(view);
        } else {
            changed.iter().for_each(|id| self.index_ingress(view, *id));
        }
    }

    fn remove(&mut self, id: ServiceId) {
        self.per_node.remove(&id);
        self.fenced.remove(&id);
        self.dependents.remove(&id);
        self.traefiks.remove(&id);
        for network in self.ingress_networks.remove(&id).unwrap_or_default() {
            if let Some(count) = self.ingress_counts.get_mut(&network) {
                *count -= 1;
            }
        }
    }

    fn insert(&mut self, view: &View, service: &Service) {
        let Some(spec) = view.current_spec(service) else { return };
        if spec.mode.is_per_node() {
            self.per_node.insert(service.id);
        }
        if crate::nodes::fencing_exemptions::concerns(spec) {
            self.fenced.insert(service.id);
        }
        if crate::slots::restart_order::may_wait(service, spec) {
            self.dependents.insert(service.id);
        }
        if view.runs_traefik(service) {
            self.traefiks.insert(service.id);
        }
        if may_have_ingress(service, spec) {
            self.ingress_networks.insert(service.id, Vec::new());
        }
    }

    fn index_all_ingress(&mut self, view: &View) {
        self.ingress_counts.clear();
        self.ingress_networks.values_mut().for_each(Vec::clear);
        let all: Vec<ServiceId> = self.ingress_networks.keys().copied().collect();
        all.into_iter().for_each(|id| self.index_ingress(view, id));
    }

    /// Computes the ingress networks of a service that has none recorded yet.
    fn index_ingress(&mut self, view: &View, id: ServiceId) {
        let traefik = self.traefik();
        let (Some(known), Some(service)) = (self.ingress_networks.get_mut(&id), view.service(id))
        else {
            return;
        };
        let Some(spec) = view.current_spec(service) else { return };
        known.extend(service_ingress_networks(view, traefik, service, spec));
        known.iter().for_each(|network| *self.ingress_counts.entry(*network).or_default() += 1);
    }

    /// Returns the networks that carry ingress traffic to any service other than those that the planner is examining now
    /// (`planned`).
    pub(crate) fn ingress_networks_except(
        &self,
        planned: impl Iterator<Item = ServiceId>,
    ) -> BTreeSet<NetworkId> {
        let mut counts = self.ingress_counts.clone();
        for network in planned.filter_map(|id| self.ingress_networks.get(&id)).flatten() {
            counts.entry(*network).and_modify(|count| *count -= 1);
        }
        counts.into_iter().filter(|(_, count)| *count > 0).map(|(network, _)| network).collect()
    }

    /// Whether Traefik labels are served by the built-in reverse proxy or by a Traefik service.
    pub(crate) fn traefik(&self) -> TraefikLabelOwner {
        if self.traefiks.is_empty() {
            TraefikLabelOwner::BuiltInProxy
        } else {
            TraefikLabelOwner::TraefikService
        }
    }

    pub(crate) fn dependents(&self) -> impl Iterator<Item = ServiceId> + '_ {
        self.dependents.iter().copied()
    }

    pub(crate) fn fenced(&self) -> impl Iterator<Item = ServiceId> + '_ {
        self.fenced.iter().copied()
    }

    /// Returns the global services, which run a task on each node.
    pub(crate) fn per_node(&self) -> impl Iterator<Item = ServiceId> + '_ {
        self.per_node.iter().copied()
    }
}

fn may_have_ingress(service: &Service, spec: &ServiceSpec) -> bool {
    !service.ports.is_empty() || has_routing_labels(&spec.labels)
}

/// The networks through which the published ports and routes of a service reach its tasks.
pub(crate) fn service_ingress_networks(
    state: &State,
    traefik: TraefikLabelOwner,
    service: &Service,
    spec: &ServiceSpec,
) -> impl Iterator<Item = NetworkId> + use<> {
    let ports = if service.ports.is_empty() { None } else { state.ingress_network(service) };
    let has_routes = !service.removing && has_routing_labels(&spec.labels);
    let routes = has_routes.then(|| state.proxy_network(spec, traefik)).flatten();
    // Tasks that are older than the spec may still have one of those as their primary network.
    let primary =
        ports.or(routes).and_then(|first| state.primary_network(spec).filter(|it| *it != first));
    ports.into_iter().chain(routes).chain(primary)
}

/// Whether a network is unchanged in all fields that ingress depends on.
fn has_same_ingress_fields(now: Option<&Network>, before: Option<&Arc<Network>>) -> bool {
    let facts = |it: &Network| (it.name.clone(), it.internal, it.removing);
    now.map(facts) == before.map(|it| facts(it))
}
