//! Which nodes join a network because published ports or routes lead into it.
//!
//! If a policy rule protects a service with a published port, all nodes join its network, to enforce the rule for their tasks.

use swarm_domain::cluster::ingress::IngressNodes;
use swarm_domain::network::rule::{RulePeer, rules_from_labels};
use swarm_domain::route::canary::Canary;
use swarm_domain::{Service, ServiceSpec};

use crate::{Event, EventKind, Object, State};

impl State {
    /// The nodes that serve published ports and routes.
    pub fn ingress_nodes(&self) -> IngressNodes {
        self.cluster.as_ref().map(|it| it.spec.ingress_nodes()).unwrap_or_default()
    }

    /// Whether some event may change which nodes join the ingress networks, although their tasks stay as they are.
    pub fn changes_ingress_members(&self, events: &[Event]) -> bool {
        let nodes = self.ingress_nodes();
        // A version that is gone may have had protected ports.
        let is_protected = |service: &Service| {
            self.current_spec(service).is_none_or(|spec| has_protected_ports(service, spec))
        };
        let is_change = |event: &Event| match (&event.object, &event.before) {
            (Object::Node(now), Some(Object::Node(before))) => {
                nodes.contains(now) != nodes.contains(before)
            }
            (Object::Service(now), Some(Object::Service(before))) => {
                (now.current, now.removing, &now.rules)
                    != (before.current, before.removing, &before.rules)
                    && (is_protected(now) || is_protected(before))
            }
            (Object::Service(service), _) => {
                event.kind == EventKind::Created && is_protected(service)
            }
            _ => false,
        };
        nodes.is_restricted() && events.iter().any(is_change)
    }
}

/// Whether network policy may close a published port of a service to some tasks. All nodes must then join its ingress network,
/// because policy is enforced on the caller's node: an ingress node sees only the address of the caller's host.
pub fn has_protected_ports(service: &Service, spec: &ServiceSpec) -> bool {
    if service.removing || spec.ingress_ports().next().is_none() {
        return false;
    }
    let labelled = rules_from_labels(&spec.labels).unwrap_or_default();
    // A canary inherits rules.
    labelled.iter().chain(&service.rules).any(|rule| matches!(rule.to, RulePeer::Service(_)))
        || Canary::from_labels(&spec.labels).is_some()
}
