//! Records who wrote a service's routing labels and which host names it claims, and adds these facts to the labels from
//! which route tables are computed.

use std::collections::BTreeMap;
use std::sync::Arc;

use swarm_domain::access::{SHARED, stack_of};
use swarm_domain::labels::ROUTE_SHARE;
use swarm_domain::route::dashboard::DASHBOARD_SERVICE;
use swarm_domain::route::{
    RouteHostOwnership, RouteLabelAuthorRole, RouteOwnershipMetadata, TraefikLabelOwner,
    has_routing_labels, host_ranks, pause,
};
use swarm_domain::{Labels, ServiceId, ServiceSpec, SpecVersion};

use crate::{Change, Object, State};

impl State {
    /// The labels from which the routes of a spec version are computed; empty if it has no routes.
    pub fn route_table_labels(&self, version: &SpecVersion, traefik: TraefikLabelOwner) -> Labels {
        let spec = &version.spec;
        let mut labels = traefik.routing_labels(&spec.labels);
        if !labels.is_empty() {
            let stack = stack_of(&spec.labels);
            let limits = self.cluster.as_ref().and_then(|it| it.spec.limits_of_stack(stack));
            let origin = RouteOwnershipMetadata {
                stack: stack.to_owned(),
                claims: version.route_claims.clone(),
                domains: limits.map(|it| it.domains.clone()).unwrap_or_default(),
                is_shared: spec.labels.contains_key(SHARED),
                is_removing: self.service(version.service).is_some_and(|it| it.removing),
            };
            origin.write(&mut labels);
            if let Some(stack) = self.stack_named(stack) {
                pause::write_label(&stack.paused_hosts, &mut labels);
            }
        }
        labels
    }

    /// Records route claims in the new service spec versions among these changes. A route claim is the record by which
    /// the reverse proxy decides which service gets a host name that several services request. `author` returns the role
    /// of the account that submitted a spec.
    pub fn record_route_claims(
        &self,
        changes: &mut [Change],
        author: impl Fn(&ServiceSpec) -> RouteLabelAuthorRole,
    ) {
        for change in changes {
            if let Change::Put { object: Object::SpecVersion(version), .. } = change
                && self.spec(version.service, version.number).is_none()
            {
                let claims = self.route_claims(version, author(&version.spec));
                Arc::make_mut(version).route_claims = claims;
            }
        }
    }

    /// Computes the route claims for a service's next spec version: the records by which the reverse proxy decides which
    /// service gets a host name that several services request. They stay unchanged unless the service's routing changes.
    ///
    /// A rollback passes the claims of the restored version in `next`. Their author still limits the trust in the labels,
    /// but their ranks are not restored, because another stack may have been given a host name since.
    pub fn route_claims(
        &self,
        next: &SpecVersion,
        requester: RouteLabelAuthorRole,
    ) -> RouteHostOwnership {
        if !affects_routes(&next.spec) {
            return RouteHostOwnership::default();
        }
        let current = self.current_version(next.service).filter(|it| affects_routes(&it.spec));
        let author = match current {
            Some(current) if self.has_same_routing(&current.spec, &next.spec) => {
                return current.route_claims.clone();
            }
            Some(current) if has_same_routing_labels(&current.spec, &next.spec) => {
                current.route_claims.author
            }
            // An admin who shares a deployer's host names does not take over the other labels.
            Some(current)
                if requester.is_admin() && differ_only_in_sharing(&current.spec, &next.spec) =>
            {
                current.route_claims.author
            }
            Some(current) => requester.after(current.route_claims.author),
            None => requester,
        };
        let author = author.max(next.route_claims.author);
        let route_claims = RouteHostOwnership { author, ranks: BTreeMap::new() };
        let unranked = SpecVersion { route_claims, ..next.clone() };
        let labels = self.route_table_labels(&unranked, TraefikLabelOwner::BuiltInProxy);
        let present = self.labels_of_route_claimants(&next.spec);
        RouteHostOwnership { author, ranks: host_ranks(&next.spec.name, &labels, &present) }
    }

    /// Returns, by service name, the routing labels of the services that compete with a service spec for host names. The
    /// built-in reverse proxy serves no host name for a service that it cannot reach, so such a service does not compete
    /// with a reachable one. An unreachable service may still be served by a user's own Traefik service, though.
    pub(crate) fn labels_of_route_claimants(&self, spec: &ServiceSpec) -> BTreeMap<String, Labels> {
        let counts_all = !self.is_reachable_by_proxy(spec)
            || self.traefik_labels() == TraefikLabelOwner::TraefikService;
        let versions = self.user_services().filter_map(|it| self.spec(it.id, it.current));
        let versions = versions.filter(|it| has_routing_labels(&it.spec.labels));
        let versions = versions.filter(|it| counts_all || self.is_reachable_by_proxy(&it.spec));
        let labels = |it| self.route_table_labels(it, TraefikLabelOwner::BuiltInProxy);
        let dashboard = self.dashboard_labels().map(|it| (DASHBOARD_SERVICE.to_owned(), it));
        versions.map(|it| (it.spec.name.clone(), labels(it))).chain(dashboard).collect()
    }

    pub(crate) fn current_version(&self, service: ServiceId) -> Option<&SpecVersion> {
        self.spec(service, self.service(service)?.current).map(Arc::as_ref)
    }

    /// Whether replacing one spec with another leaves all routes as they are.
    pub(crate) fn has_same_routing(&self, one: &ServiceSpec, other: &ServiceSpec) -> bool {
        has_same_routing_labels(one, other)
            && self.is_reachable_by_proxy(one) == self.is_reachable_by_proxy(other)
    }

    fn is_reachable_by_proxy(&self, spec: &ServiceSpec) -> bool {
        self.proxy_network(spec, TraefikLabelOwner::BuiltInProxy).is_some()
    }
}

fn is_traefik(spec: &ServiceSpec) -> bool {
    TraefikLabelOwner::is_traefik(&spec.task_template.container_spec)
}

fn affects_routes(spec: &ServiceSpec) -> bool {
    has_routing_labels(&spec.labels) || is_traefik(spec)
}

/// Whether two service specs are the same for routing: they have the same stack, the same routing labels and the same
/// label for sharing with other stacks, and both or neither run Traefik.
fn has_same_routing_labels(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let facts = |spec: &ServiceSpec| {
        let labels = TraefikLabelOwner::BuiltInProxy.routing_labels(&spec.labels);
        (labels, spec.labels.contains_key(SHARED), is_traefik(spec))
    };
    stack_of(&one.labels) == stack_of(&other.labels) && facts(one) == facts(other)
}

fn differ_only_in_sharing(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let unshared = |spec: &ServiceSpec| {
        let mut spec = spec.clone();
        spec.labels.remove(ROUTE_SHARE);
        spec
    };
    has_same_routing_labels(&unshared(one), &unshared(other))
}

#[cfg(test)]
mod tests;
