//! An index of the spec versions that use certain features, so that finding them takes no scan of all services.

use std::sync::Arc;

use swarm_domain::route::TraefikLabelOwner;
use swarm_domain::service::VersionNumber;
use swarm_domain::{Service, ServiceId, ServiceSpec, SpecVersion};

use super::{State, Table};
use crate::scheduling::affinity::ServiceAffinity;

/// A feature of service specs that concerns the whole cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SpecFeature {
    /// A constraint on other services, or a negative priority.
    Affinity,
    /// The API socket in the service's containers.
    ApiSocket,
    /// Labels that define routes.
    Routes,
    /// An image of Traefik.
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
pub(super) struct SpecFeatureIndex(Table<(SpecFeature, ServiceId, VersionNumber), SpecVersion>);

impl SpecFeatureIndex {
    pub(super) fn insert(&mut self, version: &Arc<SpecVersion>) {
        for feature in SpecFeature::ALL.into_iter().filter(|it| it.is_used_by(&version.spec)) {
            self.0.insert((feature, version.service, version.number), Arc::clone(version));
        }
    }

    pub(super) fn remove(&mut self, service: ServiceId, number: VersionNumber) {
        for feature in SpecFeature::ALL {
            self.0.remove(&(feature, service, number));
        }
    }
}

impl State {
    /// The stored spec versions that use a feature, in the order of their services' IDs.
    pub(crate) fn versions_with(
        &self,
        feature: SpecFeature,
    ) -> impl Iterator<Item = &Arc<SpecVersion>> {
        let first = (feature, ServiceId::MIN, 0);
        let last = (feature, ServiceId::MAX, VersionNumber::MAX);
        self.spec_features.0.range(first..=last).map(|(_, version)| version)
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
