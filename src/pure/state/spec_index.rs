//! An index of the spec versions by their features, networks and stacks, so that finding them takes no scan of all services.

use std::collections::BTreeSet;
use std::sync::Arc;

use swarm_domain::access::stack_of;
use swarm_domain::network::DEFAULT_NETWORK;
use swarm_domain::route::TraefikLabelOwner;
use swarm_domain::service::VersionNumber;
use swarm_domain::{Network, Service, ServiceId, ServiceSpec, SpecVersion};

use super::rows::index_name;
use super::{State, Table};
use crate::scheduling::affinity::ServiceAffinity;

/// A feature of service specs that concerns the whole cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SpecFeature {
    /// A constraint on other services, or a negative priority.
    Affinity,
    ApiSocket,
    Routes,
    Traefik,
}

impl SpecFeature {
    const ALL: [Self; 4] = [Self::Affinity, Self::ApiSocket, Self::Routes, Self::Traefik];

    fn is_used_by(self, spec: &ServiceSpec) -> bool {
        match self {
            Self::Affinity => ServiceAffinity::concerns(spec),
            Self::ApiSocket => spec.api_role().is_some(),
            Self::Routes => {
                !TraefikLabelOwner::BuiltInProxy.routing_labels(&spec.labels).is_empty()
            }
            Self::Traefik => TraefikLabelOwner::is_traefik(&spec.task_template.container_spec),
        }
    }
}

/// The stored spec versions by the features that they use.
#[derive(Clone, Debug, Default)]
pub(super) struct SpecFeatureIndex {
    features: Table<(SpecFeature, ServiceId, VersionNumber), SpecVersion>,
    groups: Table<(ServiceGroup, ServiceId, VersionNumber), SpecVersion>,
}

/// What services can have in common.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ServiceGroup {
    /// A network as a spec refers to it: by its ID, or by its name in lower case.
    Network(Arc<str>),
    Stack(Arc<str>),
}

impl ServiceGroup {
    fn network(target: &str) -> Self {
        Self::Network(index_name(target).into())
    }

    fn all_of(spec: &ServiceSpec) -> BTreeSet<Self> {
        let attachments = spec.task_template.networks.iter().chain(&spec.networks);
        let mut groups: BTreeSet<_> = attachments.map(|it| Self::network(&it.target)).collect();
        if groups.is_empty() {
            groups.insert(Self::network(DEFAULT_NETWORK));
        }
        let stack = Some(stack_of(&spec.labels)).filter(|it| !it.is_empty());
        groups.extend(stack.map(|it| Self::Stack(it.into())));
        groups
    }

    fn references_to(network: &Network) -> [Self; 2] {
        [Self::network(&network.id.to_string()), Self::network(&network.name)]
    }
}

impl SpecFeatureIndex {
    pub(super) fn insert(&mut self, version: &Arc<SpecVersion>) {
        for feature in SpecFeature::ALL.into_iter().filter(|it| it.is_used_by(&version.spec)) {
            self.features.insert((feature, version.service, version.number), Arc::clone(version));
        }
        for group in ServiceGroup::all_of(&version.spec) {
            self.groups.insert((group, version.service, version.number), Arc::clone(version));
        }
    }

    pub(super) fn remove(&mut self, version: &SpecVersion) {
        for feature in SpecFeature::ALL {
            self.features.remove(&(feature, version.service, version.number));
        }
        for group in ServiceGroup::all_of(&version.spec) {
            self.groups.remove(&(group, version.service, version.number));
        }
    }

    fn members(&self, group: ServiceGroup) -> impl Iterator<Item = ServiceId> {
        let range =
            (group.clone(), ServiceId::MIN, 0)..=(group, ServiceId::MAX, VersionNumber::MAX);
        self.groups.range(range).map(|((_, service, _), _)| *service)
    }
}

impl State {
    /// The services that have a spec version that joins a network, some of them repeatedly. They are all that a new network can
    /// concern.
    pub fn services_naming(&self, network: &Network) -> impl Iterator<Item = ServiceId> {
        let is_default = self.cluster.as_ref().is_some_and(|it| it.default_network == network.id);
        let implicit = is_default.then(|| ServiceGroup::network(DEFAULT_NETWORK));
        let groups = ServiceGroup::references_to(network).into_iter().chain(implicit);
        groups.flat_map(|it| self.spec_features.members(it))
    }

    /// The given services, and those that have shared a network or a stack with them in any stored version.
    pub fn with_neighbours(&self, services: &BTreeSet<ServiceId>) -> BTreeSet<ServiceId> {
        let specs = services.iter().filter_map(|id| self.current_spec(self.service(*id)?));
        let mut groups: BTreeSet<_> = specs.flat_map(|it| ServiceGroup::all_of(it)).collect();
        let networks = groups.iter().filter_map(|group| match group {
            ServiceGroup::Network(target) => self.networks.get(&self.network_by_target(target)?),
            ServiceGroup::Stack(_) => None,
        });
        let references: Vec<_> = networks.flat_map(|it| ServiceGroup::references_to(it)).collect();
        groups.extend(references);
        groups.into_iter().flat_map(|it| self.spec_features.members(it)).collect()
    }

    /// The stored spec versions that use a feature, in the order of their services' IDs.
    pub(crate) fn versions_with(
        &self,
        feature: SpecFeature,
    ) -> impl Iterator<Item = &Arc<SpecVersion>> {
        let first = (feature, ServiceId::MIN, 0);
        let last = (feature, ServiceId::MAX, VersionNumber::MAX);
        self.spec_features.features.range(first..=last).map(|(_, version)| version)
    }

    /// The services whose current spec uses a feature, each with that version. They include those that are being removed.
    pub fn services_with(
        &self,
        feature: SpecFeature,
    ) -> impl Iterator<Item = (&Arc<Service>, &Arc<SpecVersion>)> {
        self.versions_with(feature).filter_map(|version| {
            let service =
                self.service(version.service).filter(|it| it.current == version.number)?;
            Some((service, version))
        })
    }
}
