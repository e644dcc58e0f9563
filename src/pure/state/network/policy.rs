//! Evaluates the network policy against the state: each service's rules, and whether a connection is allowed.

mod canaries;
mod one_offs;

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use swarm_domain::network::rule::{
    ConnectionPeer, NetworkRule, PolicyDecision, ProtectedDestinations, RulePeer, RulePort, decide,
    rules_from_labels,
};
use swarm_domain::service::PortConfig;
use swarm_domain::text::spelling::is_misspelling;
use swarm_domain::{Node, Service, ServiceSpec, route};

use crate::State;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkPolicyCheckResult {
    /// Whether the connection is allowed.
    pub is_permitted: bool,
    /// The network policy rule that allows or denies the connection, or another reason for the result.
    pub reason: String,
}

impl State {
    /// Whether the network policy requires an explicit allow rule before tasks can reach cloud metadata services and the
    /// hosts' administration ports.
    pub fn guards_hosts(&self) -> bool {
        self.cluster.as_ref().is_some_and(|it| it.spec.guard_hosts == Some(true))
    }

    /// Whether tasks need an allow rule to reach the programs of their own host.
    pub fn guards_own_host(&self) -> bool {
        self.cluster.as_ref().is_none_or(|it| it.spec.guard_own_host != Some(false))
    }

    /// A service's network policy rules, from its labels and from the API.
    pub fn rules_of(&self, service: &Service) -> Vec<NetworkRule> {
        // Specs with invalid rules are never accepted.
        let spec = self.current_spec(service);
        let mut rules = spec.and_then(|it| rules_from_labels(&it.labels).ok()).unwrap_or_default();
        rules.extend(service.rules.iter().cloned());
        rules.sort_unstable();
        rules.dedup();
        rules
    }

    pub fn rule_service(&self, name: &str) -> Result<&Service, String> {
        if let Some(service) = self.service_named(name).filter(|it| !it.removing) {
            return Ok(service);
        }
        let near = self.services.values().find(|it| is_misspelling(&it.name.to_lowercase(), name));
        let near = near.map(|it| format!(": did you mean {}?", it.name)).unwrap_or_default();
        Err(format!("there is no service {name}{near}"))
    }

    /// Checks whether a service or an external client may connect to a service, a host or an external address. Without a
    /// port, the result applies to all ports that no rule names.
    pub fn check_connection(
        &self,
        from: &RulePeer,
        to: &RulePeer,
        port: Option<RulePort>,
        guarded: &ProtectedDestinations,
    ) -> Result<NetworkPolicyCheckResult, String> {
        let nothing = ProtectedDestinations::default();
        let guarded = if self.guards_hosts() { guarded } else { &nothing };
        let (caller, called) = (self.connection_peer(from)?, self.connection_peer(to)?);
        let (owner, network) = match (called, caller) {
            (ConnectionPeer::Service(to), ConnectionPeer::Service(from)) => {
                let (to, from) = (self.rule_service(to)?, self.rule_service(from)?);
                (to, self.lacks_network(from, to))
            }
            (ConnectionPeer::Service(to), ConnectionPeer::Outside(_)) => {
                let to = self.rule_service(to)?;
                (to, self.lacks_port(to, port))
            }
            (ConnectionPeer::Service(_), ConnectionPeer::Host(_)) => {
                let reason = "hosts can always reach tasks".to_owned();
                return Ok(NetworkPolicyCheckResult { is_permitted: true, reason });
            }
            (_, ConnectionPeer::Service(from)) => (self.rule_service(from)?, None),
            _ => return Err("the source or the destination must be a service".to_owned()),
        };
        let rules = self.enforced_rules(owner);
        let enforced = decide(&rules, (caller, called), port, guarded);
        let is_permitted = enforced.permits();
        let network = match (enforced, called) {
            (PolicyDecision::Open, ConnectionPeer::Host(addr)) => {
                self.closed_own_host(owner, addr, port)
            }
            _ => network,
        };
        // The reason is given in terms of the primary services, whose rules users wrote, unless a canary's own rule decides.
        let written = self.rules_of(self.primary_or_self(owner));
        let ends = (self.primary_peer(caller), self.primary_peer(called));
        let inherited = decide(&written, ends, port, guarded);
        let reason = if inherited.permits() == is_permitted { inherited } else { enforced };
        let text = match reason {
            PolicyDecision::Open => "no rule applies".to_owned(),
            PolicyDecision::SameService => {
                "tasks of one service always reach each other".to_owned()
            }
            PolicyDecision::Rule(rule) => rule.to_string(),
            PolicyDecision::Closed(rule) => {
                format!("not matched by any allow rule, such as: {rule}")
            }
            PolicyDecision::Protected => {
                "the destination is protected (a cloud metadata service or a host's \
                 administration port), and no rule allows it explicitly"
                    .to_owned()
            }
        };
        Ok(match network.filter(|_| is_permitted) {
            Some(reason) => NetworkPolicyCheckResult { is_permitted: false, reason },
            None => NetworkPolicyCheckResult { is_permitted, reason: text },
        })
    }

    /// The primary service of a canary, or else the service itself.
    fn primary_or_self<'a>(&'a self, service: &'a Service) -> &'a Service {
        let primary = self.current_spec(service).and_then(|spec| self.primary_of(spec));
        primary.map_or(service, |it| it.service)
    }

    /// Replaces a canary at one end of a connection with its primary service.
    fn primary_peer<'a>(&'a self, peer: ConnectionPeer<'a>) -> ConnectionPeer<'a> {
        let ConnectionPeer::Service(name) = peer else { return peer };
        let service = self.service_named(name);
        service.map_or(peer, |it| ConnectionPeer::Service(&self.primary_or_self(it).name))
    }

    /// Resolves a network policy selector to the source or destination of a connection to check. The selectors `hosts`
    /// and `outside` resolve to an arbitrary host address or external address that no rule names explicitly.
    fn connection_peer<'a>(&'a self, peer: &RulePeer) -> Result<ConnectionPeer<'a>, String> {
        match peer {
            RulePeer::Service(name) => Ok(ConnectionPeer::Service(&self.rule_service(name)?.name)),
            RulePeer::Any => Err("name a service instead of `any`".to_owned()),
            RulePeer::Hosts => Ok(ConnectionPeer::Host(Ipv4Addr::UNSPECIFIED)),
            RulePeer::Outside => Ok(ConnectionPeer::Outside(Ipv4Addr::UNSPECIFIED)),
            RulePeer::Subnet(subnet) => {
                let addr = subnet.base;
                let inside = self.networks.values().find(|it| it.subnet.offset(addr).is_some());
                if let Some(network) = inside {
                    return Err(format!(
                        "{addr} is in the network {}: name the service",
                        network.name
                    ));
                }
                let is_host = self.nodes.values().any(|node| has_address(node, addr));
                Ok(if is_host { ConnectionPeer::Host(addr) } else { ConnectionPeer::Outside(addr) })
            }
        }
    }

    /// The reason why a task cannot reach a host without a rule, if it runs there. The unspecified address stands for all hosts.
    fn closed_own_host(
        &self,
        from: &Service,
        host: Ipv4Addr,
        port: Option<RulePort>,
    ) -> Option<String> {
        let publishes = |service: &Arc<Service>| {
            let ports = self.current_spec(service).map(|spec| service.published(spec));
            ports.iter().flatten().any(|it| port == Some((it.protocol, it.published_port)))
        };
        if !self.guards_own_host() || self.services.values().any(publishes) {
            return None;
        }
        let tasks = self.tasks_of(from.id).filter(|it| it.is_live() && !it.addresses.is_empty());
        let mut nodes = tasks.filter_map(|it| self.node(it.node?));
        let node = nodes.find(|node| host.is_unspecified() || has_address(node, host))?;
        let port = port.map(|(protocol, port)| format!(":{port}/{}", protocol.as_str()));
        Some(format!(
            "{0} runs on {1}, and tasks reach their own host only by a rule: run `swarm network allow {0} --to hosts{2}`",
            from.name,
            node.description.as_ref().map_or("a node", |it| &it.hostname),
            port.unwrap_or_default()
        ))
    }

    /// The reason why one service cannot reach another regardless of the rules, if any.
    fn lacks_network(&self, from: &Service, to: &Service) -> Option<String> {
        let (one, other) = (self.current_spec(from)?, self.current_spec(to)?);
        let networks = self.networks_of(one);
        let shares = self.networks_of(other).iter().any(|it| networks.contains(it));
        (!shares && to.ports.is_empty())
            .then(|| format!("{} and {} do not share a network", from.name, to.name))
    }

    /// The reason why external clients cannot reach a service regardless of the rules, if any.
    fn lacks_port(&self, to: &Service, port: Option<RulePort>) -> Option<String> {
        let spec: &ServiceSpec = self.current_spec(to)?;
        // The reverse proxy may route to the service.
        if route::has_routing_labels(&spec.labels) {
            return None;
        }
        let is_it = |it: &PortConfig| port.is_none_or(|port| port == (it.protocol, it.target_port));
        let published = to.published(spec);
        if published.iter().any(is_it) {
            return None;
        }
        let outer = |it: &&PortConfig| port == Some((it.protocol, it.published_port));
        Some(match (published.iter().find(outer), port) {
            (Some(it), _) => format!(
                "rules name the container's port: {}:{}, which is published as {}",
                to.name, it.target_port, it.published_port
            ),
            (None, Some((protocol, port))) => {
                format!("{} does not publish port {port}/{}", to.name, protocol.as_str())
            }
            (None, None) => format!("{} publishes no port", to.name),
        })
    }
}

fn has_address(node: &Node, addr: Ipv4Addr) -> bool {
    let described = node.description.iter().flat_map(|it| &it.addresses);
    described.chain(&node.status.addr).any(|it| *it == IpAddr::V4(addr))
}

#[cfg(test)]
mod tests;
