//! Authorization of routing labels: a deployer cannot take the host name of another stack, or leave the stack's domains.

use swarm_domain::SpecVersion;
use swarm_domain::route::{RouteChangeByDeployer, RouteLabelAuthorRole, TraefikLabelOwner};

use super::{AuthorizationResult, Authorizer};

impl Authorizer<'_> {
    /// Checks that the account may set the reverse proxy routes in a new version of a service spec.
    pub(super) fn routes(&self, next: &SpecVersion) -> AuthorizationResult {
        let (state, spec) = (self.state, &next.spec);
        let current = state.current_version(next.service);
        if current.is_some_and(|it| state.has_same_routing(&it.spec, spec)) {
            return Ok(());
        }
        let route_claims = state.route_claims(next, RouteLabelAuthorRole::of(self.account, spec));
        let next = SpecVersion { route_claims, ..next.clone() };
        let labels = state.route_table_labels(&next, TraefikLabelOwner::BuiltInProxy);
        if labels.is_empty() {
            return Ok(());
        }
        let change = RouteChangeByDeployer {
            service: &spec.name,
            labels: &labels,
            present: &state.labels_of_route_claimants(spec),
            traefik: state.traefik_labels(),
        };
        change
            .check()
            .map_err(|text| format!("Labels: the routes of service {}: {text}", spec.name))
    }
}
