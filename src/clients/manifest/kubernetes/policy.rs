//! Converts `NetworkPolicy` objects to network policy rules.
//!
//! Kubernetes policies only allow traffic, and isolate the workloads that they select. So the allow rules of all policies
//! are combined with a default deny rule.

use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::Labels;
use swarm_domain::network::rule::{NetworkRule, RulePeer, RulePort, RuleVerdict};
use swarm_domain::service::Protocol;

use super::object::KubeObject;
use super::selector::LabelSelector;
use super::unused_fields;
use super::workload::Workload;
use crate::fields::YamlMappingReader;

/// The well-known label that holds a namespace's name.
const NAMESPACE_NAME: &str = "kubernetes.io/metadata.name";

/// The peers and ports that NetworkPolicies allow for each workload, keyed by the name of the workload's swarm service.
type AllowedPeers<'a> = BTreeMap<&'a str, BTreeSet<(RulePeer, Option<RulePort>)>>;

/// A direction of a `NetworkPolicy`, ingress or egress, with the names of its fields.
#[derive(Clone, Copy)]
struct Direction {
    kind: &'static str,
    /// The name of the NetworkPolicy field that lists the rules (`ingress` or `egress`).
    entries: &'static str,
    peers: &'static str,
}

const DIRECTIONS: [Direction; 2] = [
    Direction { kind: "Ingress", entries: "ingress", peers: "from" },
    Direction { kind: "Egress", entries: "egress", peers: "to" },
];

/// Converts all Kubernetes NetworkPolicies to the swarm's network policy rules, and warns about the parts that cannot be
/// converted.
pub(super) fn rules(objects: &[KubeObject<'_>], workloads: &[Workload<'_>]) -> Vec<NetworkRule> {
    // The allowed ingress and egress peers of each selected workload.
    let mut allowed = [AllowedPeers::new(), AllowedPeers::new()];
    let mut rules = Vec::new();
    for object in objects.iter().filter(|object| object.kind == "NetworkPolicy") {
        let Some(spec) = object.fields.nested("spec") else {
            object.fields.error("spec", "is missing");
            continue;
        };
        let types = spec.texts("policyTypes");
        let selector = selector(&spec, "podSelector").unwrap_or_default();
        for (direction, allowed) in DIRECTIONS.iter().zip(&mut allowed) {
            let has_rules = !spec.list(direction.entries).is_empty();
            let is_default_type = direction.kind == "Ingress" || has_rules;
            let applies = if types.is_empty() {
                is_default_type
            } else {
                types.iter().any(|kind| kind == direction.kind)
            };
            if applies {
                let is_selected = |it: &&Workload<'_>| {
                    it.namespace == object.namespace && selector.matches(&it.labels)
                };
                let selected: Vec<&Workload<'_>> = workloads.iter().filter(is_selected).collect();
                // Named ports refer to the destination's containers.
                let called = if direction.kind == "Ingress" { selected.as_slice() } else { &[] };
                let peers = allowed_peers(&spec, *direction, object, workloads, called);
                let refused = exceptions(&spec, *direction);
                for workload in selected {
                    let name = &workload.service.spec.name;
                    allowed.entry(name).or_default().extend(peers.iter().cloned());
                    rules.extend(refused.iter().flat_map(|party| {
                        let (own, other) = (RulePeer::Service(name.clone()), party.clone());
                        let ends =
                            if direction.kind == "Ingress" { (other, own) } else { (own, other) };
                        NetworkRule::new(RuleVerdict::Deny, ends.0, ends.1, None)
                    }));
                }
            }
        }
        unused_fields::reject_unknown(&spec);
        unused_fields::reject_unknown(&object.fields);
    }
    let [called, calling] = allowed;
    for (name, mut allowed) in called.clone() {
        let to = || RulePeer::Service(name.to_owned());
        let mut add =
            |verdict, from, port| rules.extend(NetworkRule::new(verdict, from, to(), port));
        let is_task = |from: &RulePeer| matches!(from, RulePeer::Service(_) | RulePeer::Any);
        for everybody in [RulePeer::Any, RulePeer::Outside] {
            if allowed.contains(&(everybody.clone(), None)) {
                // Any specific allow rule would deny all other sources.
                allowed.retain(|(from, _)| is_task(from) != is_task(&everybody));
            } else {
                add(RuleVerdict::Deny, everybody, None);
            }
        }
        allowed.into_iter().for_each(|(from, port)| add(RuleVerdict::Allow, from, port));
    }
    for (name, allowed) in &calling {
        add_egress_rules(name, allowed, &called, workloads, &mut rules);
    }
    rules
}

/// Adds the egress rules of a workload. A connection is allowed only if both the source's egress policy and the
/// destination's ingress policy allow it.
fn add_egress_rules(
    name: &str,
    allowed: &BTreeSet<(RulePeer, Option<RulePort>)>,
    called: &AllowedPeers<'_>,
    workloads: &[Workload<'_>],
    rules: &mut Vec<NetworkRule>,
) {
    let from = RulePeer::Service(name.to_owned());
    let add = |rules: &mut Vec<NetworkRule>, verdict, from: &RulePeer, to: &RulePeer, port| {
        rules.extend(NetworkRule::new(verdict, from.clone(), to.clone(), port));
    };
    if !allowed.contains(&(RulePeer::Outside, None)) {
        add(rules, RuleVerdict::Deny, &from, &RulePeer::Outside, None);
        let is_outside = |to: &RulePeer| matches!(to, RulePeer::Outside | RulePeer::Subnet(_));
        for (to, port) in allowed.iter().filter(|(to, _)| is_outside(to)) {
            add(rules, RuleVerdict::Allow, &from, to, *port);
        }
    }
    for other in workloads.iter().map(|it| it.service.spec.name.as_str()).filter(|it| *it != name) {
        let to = RulePeer::Service(other.to_owned());
        let ports = |allowed: &BTreeSet<(RulePeer, Option<RulePort>)>, end: &RulePeer| {
            let about = allowed.iter().filter(|(party, _)| *party == RulePeer::Any || party == end);
            about.map(|(_, port)| *port).collect::<BTreeSet<_>>()
        };
        let wanted = ports(allowed, &to);
        if wanted.contains(&None) {
            continue;
        }
        let let_in = called.get(other).map(|allowed| ports(allowed, &from));
        rules.retain(|rule| rule.from != from || rule.to != to);
        add(rules, RuleVerdict::Deny, &from, &to, None);
        let is_let_in = |port: &Option<RulePort>| {
            let_in.as_ref().is_none_or(|allowed| allowed.contains(&None) || allowed.contains(port))
        };
        for port in wanted.into_iter().filter(is_let_in) {
            add(rules, RuleVerdict::Allow, &from, &to, port);
            if let_in.is_none() {
                // Any specific allow rule would deny all other sources.
                add(rules, RuleVerdict::Allow, &RulePeer::Any, &to, None);
            }
        }
    }
}

fn allowed_peers(
    spec: &YamlMappingReader<'_>,
    direction: Direction,
    object: &KubeObject<'_>,
    workloads: &[Workload<'_>],
    called: &[&Workload<'_>],
) -> Vec<(RulePeer, Option<RulePort>)> {
    let (mut found, mut is_whole) = (Vec::new(), true);
    for (number, entry) in spec.list(direction.entries).iter().enumerate() {
        let path = format!("{}.{number}", spec.path_of(direction.entries));
        let entry = YamlMappingReader::new(entry, path, spec.log);
        match peers(&entry, direction.peers, &object.namespace, workloads, called) {
            Some(peers) => found.extend(peers),
            None => is_whole = false,
        }
        unused_fields::reject_unknown(&entry);
    }
    if !is_whole {
        let message = "a rule has an unsupported selector or port, and allows no traffic";
        spec.log.warn(
            spec.position_of(direction.entries),
            format!("{}: {message}", object.display_name()),
        );
    }
    found
}

/// Returns the subnets that one direction of a policy excludes with `ipBlock.except`.
fn exceptions(spec: &YamlMappingReader<'_>, direction: Direction) -> Vec<RulePeer> {
    let peers = spec.list(direction.entries).iter().flat_map(|entry| entry.items(direction.peers));
    let texts = peers.filter_map(|peer| peer.get("ipBlock")).flat_map(|it| it.items("except"));
    texts.filter_map(|text| text.text()?.parse().ok()).collect()
}

/// Returns the peers and ports of one ingress or egress rule, or `None` if part of the rule is unsupported.
fn peers(
    entry: &YamlMappingReader<'_>,
    member: &'static str,
    namespace: &str,
    workloads: &[Workload<'_>],
    called: &[&Workload<'_>],
) -> Option<Vec<(RulePeer, Option<RulePort>)>> {
    let ports = entry.list("ports").iter().enumerate().map(|(number, port)| {
        let port =
            YamlMappingReader::new(port, format!("{}.{number}", entry.path_of("ports")), entry.log);
        let protocol = match port.text("protocol").as_deref() {
            None | Some("TCP") => Some(Protocol::Tcp),
            Some("UDP") => Some(Protocol::Udp),
            Some("SCTP") => Some(Protocol::Sctp),
            Some(_) => None,
        };
        let text = port.text("port").unwrap_or_default();
        let named = || match called {
            [] => workloads.iter().find_map(|it| it.ports.get(&text).copied()),
            _ => called.iter().find_map(|it| it.ports.get(&text).copied()),
        };
        let number = text.parse().ok().or_else(named);
        let is_range = port.get("endPort").is_some();
        unused_fields::reject_unknown(&port);
        protocol.zip(number).filter(|_| !is_range)
    });
    let mut ports = ports.map(|port| port.map(Some)).collect::<Option<Vec<_>>>();
    let peers = entry.list(member).iter().enumerate().map(|(number, peer)| {
        let peer =
            YamlMappingReader::new(peer, format!("{}.{number}", entry.path_of(member)), entry.log);
        let found = parties(&peer, namespace, workloads);
        unused_fields::reject_unknown(&peer);
        found
    });
    let peers = peers.collect::<Option<Vec<_>>>()?.concat();
    let is_for_all = entry.list(member).is_empty();
    let peers = if is_for_all { vec![RulePeer::Any, RulePeer::Outside] } else { peers };
    if let Some(ports) = ports.as_mut().filter(|ports| ports.is_empty()) {
        ports.push(None);
    }
    let ports = ports?;
    Some(peers.iter().flat_map(|peer| ports.iter().map(|port| (peer.clone(), *port))).collect())
}

/// Resolves an item of `from` or `to` to the services or subnets that it selects.
fn parties(
    peer: &YamlMappingReader<'_>,
    namespace: &str,
    workloads: &[Workload<'_>],
) -> Option<Vec<RulePeer>> {
    if let Some(block) = peer.nested("ipBlock") {
        let cidr = block.text("cidr").unwrap_or_default();
        // `exceptions` converts this field.
        block.get("except");
        unused_fields::reject_unknown(&block);
        if cidr.contains(':') {
            // Tasks never see IPv6 source addresses.
            return Some(Vec::new());
        }
        let party = cidr.parse().ok();
        return party.map(|party| vec![party]);
    }
    let pods = selector(peer, "podSelector").unwrap_or_default();
    let namespaces = selector(peer, "namespaceSelector");
    // The name is the only label of a namespace that is known.
    if namespaces.iter().flat_map(LabelSelector::keys).any(|key| key != NAMESPACE_NAME) {
        return None;
    }
    let is_in_namespace = |workload: &Workload<'_>| match &namespaces {
        Some(selector) => {
            selector.matches(&Labels::from([(NAMESPACE_NAME.into(), workload.namespace.clone())]))
        }
        None => workload.namespace == namespace,
    };
    let selected = workloads.iter().filter(|it| is_in_namespace(it) && pods.matches(&it.labels));
    Some(selected.map(|it| RulePeer::Service(it.service.spec.name.clone())).collect())
}

fn selector(fields: &YamlMappingReader<'_>, name: &'static str) -> Option<LabelSelector> {
    fields.nested(name).map(|it| LabelSelector::read(&it))
}
