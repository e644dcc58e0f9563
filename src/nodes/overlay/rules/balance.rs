//! The nftables rules that load-balance a service's connections across its tasks. This module does no I/O.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

use swarm_domain::ServiceId;
use swarm_domain::network::DualStackSubnets;
use swarm_domain::network::endpoint::{BalanceAlgorithm, VipPortMappings};
use swarm_domain::service::Protocol;

use super::{ChainRules, RulesetFragment};

/// The number of hash buckets for balancing by source address. When a task is added or removed, only its own buckets
/// move.
const HASH_BUCKETS: u32 = 256;

/// The seed of the hash of a client's address. As it is fixed, all nodes choose the same task for a
/// client.
pub(super) const SEED: u32 = 0x7377;

/// The name prefix of the nftables counters that count each service's connections.
const COUNTER_PREFIX: &str = "opened_";

/// The data about a service on one network that its nftables load balancing rules are generated from.
#[derive(Clone, Debug)]
pub(crate) struct LoadBalancedService {
    pub(crate) vni: u32,
    pub(crate) id: ServiceId,
    pub(crate) vip: Option<Ipv4Addr>,
    pub(crate) balance: BalanceAlgorithm,
    /// The container ports that are published on every node.
    pub(crate) targets: BTreeSet<(Protocol, u16)>,
    /// The ports of the virtual IP that map to different container ports.
    pub(crate) port_mappings: VipPortMappings,
    /// The load balancing backends: ready tasks and external endpoints. A task has port 0, which means that the
    /// connection keeps its destination port; an external endpoint has its own port.
    pub(crate) backends: BTreeSet<SocketAddrV4>,
    /// Both subnets of the network, if its tasks have IPv6 addresses, too.
    pub(crate) dual: Option<DualStackSubnets>,
}

impl LoadBalancedService {
    /// The name of the chain that forwards to one port of the service's tasks.
    pub(crate) fn port_chain(vni: u32, id: ServiceId, target: (Protocol, u16)) -> String {
        format!("port_{vni}_{id}_{}_{}", target.0.as_str(), target.1)
    }

    /// Returns the nftables rule that balances connections across the service's backends, keeping or replacing their
    /// destination port; `None` if there are no backends.
    fn rule(&self, protocol: Option<Protocol>, port: Option<u16>) -> Option<LoadBalancingRule> {
        let backends = match self.balance {
            BalanceAlgorithm::RoundRobin | BalanceAlgorithm::LeastConnections => {
                self.backends.iter().copied().collect()
            }
            BalanceAlgorithm::SourceAddress => assign_buckets(&self.backends),
        };
        let to = |backend: SocketAddrV4| match (backend.port(), port) {
            (0, Some(port)) => SocketAddr::new((*backend.ip()).into(), port),
            _ => backend.into(),
        };
        let backends: Vec<_> = backends.into_iter().map(to).collect();
        let (counter, balance) = (self.counter(), self.balance);
        (!backends.is_empty()).then_some(LoadBalancingRule { protocol, counter, balance, backends })
    }

    /// Adds a chain that balances across the backends and, in a dual-stack network, its IPv6 counterpart.
    fn add_chain(
        &self,
        fragment: &mut RulesetFragment,
        chain: String,
        rules: Vec<LoadBalancingRule>,
    ) {
        if let Some(net) = self.dual {
            let others = rules.iter().filter_map(|rule| rule.by_ipv6(net)).collect();
            fragment.chains.insert(by_ipv6(&chain), ChainRules::Balanced(others));
        }
        fragment.chains.insert(chain, ChainRules::Balanced(rules));
    }

    fn counter(&self) -> String {
        format!("{COUNTER_PREFIX}{}_{}", self.vni, self.id)
    }
}

/// A rule that assigns each new connection to one of a service's backends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LoadBalancingRule {
    /// The protocol of the connections; `None` for all.
    pub(super) protocol: Option<Protocol>,
    pub(super) counter: String,
    /// Whether connections are assigned round-robin or by a hash of their source address.
    pub(super) balance: BalanceAlgorithm,
    /// The backends that the load balancing rule chooses from by index, all of one address family. For a backend with
    /// port 0, the connection keeps its original destination port.
    pub(super) backends: Vec<SocketAddr>,
}

impl LoadBalancingRule {
    pub(super) fn is_ipv6(&self) -> bool {
        self.backends.first().is_some_and(SocketAddr::is_ipv6)
    }

    /// Returns this load balancing rule with the backends' IPv6 addresses; `None` if they have none.
    fn by_ipv6(&self, net: DualStackSubnets) -> Option<Self> {
        let other = |backend: &SocketAddr| match backend {
            SocketAddr::V4(backend) => {
                Some(SocketAddr::new(net.ipv6_of(*backend.ip())?.into(), backend.port()))
            }
            SocketAddr::V6(_) => None,
        };
        let backends: Vec<_> = self.backends.iter().filter_map(other).collect();
        (!backends.is_empty()).then(|| Self { backends, ..self.clone() })
    }

    /// The rule as `nft` reads it. Only the first packet of a connection passes the rule, so the
    /// counter counts connections.
    pub(super) fn text(&self) -> String {
        let family = if self.is_ipv6() { "ip6" } else { "ip" };
        let Self { protocol, counter, balance, backends } = self;
        let only = protocol.map(|it| format!("meta l4proto {} ", it.as_str())).unwrap_or_default();
        let count = backends.len();
        let pick = match balance {
            BalanceAlgorithm::RoundRobin | BalanceAlgorithm::LeastConnections => {
                format!("numgen inc mod {count}")
            }
            BalanceAlgorithm::SourceAddress => {
                format!("jhash {family} saddr mod {count} seed {SEED:#x}")
            }
        };
        let to = |backend: &SocketAddr| match backend.port() {
            0 => backend.ip().to_string(),
            port => format!("{} . {port}", backend.ip()),
        };
        let map = backends
            .iter()
            .enumerate()
            .map(|(number, backend)| format!("{number} : {}", to(backend)));
        let map = map.collect::<Vec<_>>().join(", ");
        format!("{only}counter name {counter} dnat {family} to {pick} map {{ {map} }}")
    }
}

/// Returns the name of a chain's IPv6 counterpart.
pub(crate) fn by_ipv6(chain: &str) -> String {
    format!("ipv6_{chain}")
}

/// Parses the service ID from the name of an nftables connection counter.
pub(crate) fn counted(counter: &str) -> Option<ServiceId> {
    counter.strip_prefix(COUNTER_PREFIX)?.split_once('_')?.1.parse().ok()
}

/// Builds the nftables ruleset fragment of a service. Connections to any port of its virtual IP go to the backends, on
/// the same port unless a service label maps it to another. Connections to a published port go to its target port.
pub(crate) fn service(service: &LoadBalancedService) -> RulesetFragment {
    let mut fragment = RulesetFragment::default();
    fragment.counters.insert(service.counter());
    let vip6 = service.dual.zip(service.vip).and_then(|(net, vip)| net.ipv6_of(vip));
    if let Some(vip) = service.vip {
        let chain = format!("service_{}_{}", service.vni, service.id);
        fragment.member("inet swarm virtual", vip.to_string());
        fragment.entry("inet swarm services", vip.to_string(), format!("goto {chain}"));
        if let Some(vip) = vip6 {
            fragment.member("inet swarm virtual6", vip.to_string());
            let goto = format!("goto {}", by_ipv6(&chain));
            fragment.entry("inet swarm services6", vip.to_string(), goto);
        }
        // nftables can translate the port only where the protocol is known.
        let has_ports = service.backends.iter().any(|backend| backend.port() != 0);
        let protocols = [Some(Protocol::Tcp), Some(Protocol::Udp)];
        let protocols = if has_ports { &protocols[..] } else { &[None] };
        let rules = protocols.iter().filter_map(|protocol| service.rule(*protocol, None));
        service.add_chain(&mut fragment, chain, rules.collect());
    }
    let mut targets = service.targets.clone();
    if let Some(vip) = service.vip {
        for ((protocol, from), to) in &service.port_mappings {
            let chain = LoadBalancedService::port_chain(service.vni, service.id, (*protocol, *to));
            let key =
                |vip: &dyn std::fmt::Display| format!("{vip} . {} . {from}", protocol.as_str());
            if let Some(vip) = vip6 {
                fragment.entry("inet swarm leads6", key(&vip), format!("goto {}", by_ipv6(&chain)));
            }
            fragment.entry("inet swarm leads", key(&vip), format!("goto {chain}"));
            targets.insert((*protocol, *to));
        }
    }
    for (protocol, port) in &targets {
        let chain = LoadBalancedService::port_chain(service.vni, service.id, (*protocol, *port));
        let rule = service.rule(Some(*protocol), Some(*port));
        service.add_chain(&mut fragment, chain, rule.into_iter().collect());
    }
    fragment
}

/// Returns the backend of each hash bucket: the one with the highest score for that bucket (rendezvous hashing).
fn assign_buckets(backends: &BTreeSet<SocketAddrV4>) -> Vec<SocketAddrV4> {
    let owner =
        |slot| backends.iter().copied().max_by_key(|backend| rendezvous_score(slot, *backend));
    (0..HASH_BUCKETS).filter_map(owner).collect()
}

/// Returns a pseudo-random score for a bucket and a backend (the final mix of SplitMix64).
fn rendezvous_score(slot: u32, backend: SocketAddrV4) -> u64 {
    let (port, addr) = (u64::from(backend.port()), u64::from(u32::from(*backend.ip())));
    let mut mixed = port << 48 | u64::from(slot) << 32 | addr;
    mixed = (mixed ^ mixed >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ mixed >> 31
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_keeps_its_task_unless_that_task_is_removed() {
        let backend = |last| SocketAddrV4::new([10, 0, 0, last].into(), 0);
        let all: BTreeSet<SocketAddrV4> = (11..21).map(backend).collect();
        let before = assign_buckets(&all);
        assert_eq!(before.len(), 256);
        for gone in &all {
            let share = before.iter().filter(|owner| *owner == gone).count();
            assert!((10..=45).contains(&share), "{gone} has {share} of 256 parts");
            let rest = all.iter().copied().filter(|addr| addr != gone).collect();
            let stays = |(was, is): (&SocketAddrV4, &SocketAddrV4)| was == gone || was == is;
            assert!(before.iter().zip(&assign_buckets(&rest)).all(stays), "without {gone}");
        }
    }
}
