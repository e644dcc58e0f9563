//! Authorization of canaries. A canary has the identity of its primary service, so it requires the permission to change
//! that service.

use swarm_domain::access::stack_of;
use swarm_domain::{Service, ServiceSpec};

use super::{AuthorizationResult, Authorizer};

impl Authorizer<'_> {
    /// Authorizes the label that makes a service the canary of another. Removing that label grants no access, and is not
    /// restricted.
    pub(super) fn canary(&self, service: &Service, spec: &ServiceSpec) -> AuthorizationResult {
        let Some(canary) = spec.canary().filter(|_| !service.removing) else { return Ok(()) };
        let (state, name, of) = (self.state, &spec.name, &canary.of);
        if let Some(old) = state.service(service.id) {
            let before = state.current_spec(old).and_then(|it| it.canary());
            if before.is_none_or(|it| it.of != *of) && !state.rules_of(old).is_empty() {
                return Err(format!(
                    "only an admin may make {name} a canary of {of}, because that changes its \
                     network policy rules: create the canary as a new service"
                ));
            }
        }
        let stack = stack_of(&spec.labels);
        let Some(primary) = state.service_named(of).and_then(|it| state.current_spec(it)) else {
            return self.check_stack_prefix("service", of, stack);
        };
        if stack_of(&primary.labels) != stack {
            return Err(format!(
                "only an admin may make {name} a canary of {of}, which is not in the same stack: \
                 use `swarm service update --canary 10% {of}`"
            ));
        }
        self.spec(primary, Some(primary)).map_err(|reason| {
            format!("a canary of {of} requires the permission to change {of}: {reason}")
        })
    }
}
