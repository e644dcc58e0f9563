//! Generates the nftables rules for the networks of a node, as text. This module does no I/O.
//!
//! The overlay owns two tables: `inet swarm` and `bridge swarm`. Their main chains are fixed (`base`); only the elements
//! of sets and maps change, and the small chains that maps jump to. Elements and chains that change together form a
//! [`RulesetFragment`], and [`transaction`] returns the commands that turn the loaded fragments into the desired ones
//! atomically.
//!
//! Rules name the overlay's interfaces one by one, as `ov*` would also match `ovs-system` of Open
//! vSwitch.

mod balance;
mod base;
mod batch;
mod dual_stack;
mod ipv6;
mod service_traffic;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::Ipv4Addr;

use balance::LoadBalancingRule;
pub(super) use balance::{LoadBalancedService, counted, service};
pub(super) use base::{OWN_HOST_MARK, anti_spoofing, fixed, network, node, removed_task};
pub(super) use batch::lease_batches;
pub(super) use ipv6::IPV6_CLIENT_MARK;
pub(super) use service_traffic::service_traffic;

use swarm_domain::{NetworkId, ServiceId, Table};

use super::difference::differences;

/// The overlay's tables, as `nft` names them.
pub(super) const TABLES: [&str; 2] = ["inet swarm", "bridge swarm"];
/// The name that the overlay's two nftables tables share (families `inet` and `bridge`).
pub(super) const TABLE: &str = "swarm";

/// Identifies a fragment of the nftables ruleset by the object that it describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RulesetFragmentKey {
    /// The node-wide rules, for the node's peers, tasks and open ports.
    Node,
    /// The rules of the overlay network with this VXLAN identifier.
    Network(u32),
    Service(NetworkId, ServiceId),
    /// The anti-spoofing rules for the interfaces of this node's containers.
    VethPorts,
    RemovedTask(Ipv4Addr),
    Policy(NetworkId, ServiceId),
    /// The default egress rules, which block protected destinations such as cloud metadata services.
    DefaultEgress,
    /// The nftables chains through which packets enter the network policy checks. They are empty while no service has
    /// policy rules.
    PolicyChains,
    /// The chains that redirect calls between services to the reverse proxy.
    ServiceTraffic,
}

pub(super) type RulesetFragments = Table<RulesetFragmentKey, RulesetFragment>;

/// A part of the nftables ruleset: set elements, chains and counters that change together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RulesetFragment {
    /// The elements of nftables sets and maps, keyed by the set or map (with its table) and the element's key. The value
    /// is a map element's verdict or value, and empty for a set element.
    elements: BTreeMap<(&'static str, String), String>,
    /// The chains of `inet swarm` by name, and those of `bridge swarm` by table and name.
    chains: BTreeMap<String, ChainRules>,
    /// The counters of `inet swarm` that the rules name. A counter keeps its value when rules
    /// change.
    counters: BTreeSet<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum ChainRules {
    /// Rules as `nft` reads them, one per line.
    Text(String),
    /// Load balancing rules for the tasks of a service, which change most often.
    Balanced(Vec<LoadBalancingRule>),
    /// The rules of a base chain, with the chain's type, hook and priority as `nft` reads them.
    Base { hook: &'static str, rules: Vec<String> },
}

impl RulesetFragment {
    /// Adds an element to a set.
    pub(super) fn member(&mut self, set: &'static str, key: String) {
        self.elements.insert((set, key), String::new());
    }

    /// Adds an element to a map; a later element replaces one with the same key.
    pub(super) fn entry(&mut self, map: &'static str, key: String, value: String) {
        self.elements.insert((map, key), value);
    }

    /// Adds a chain with these rules, one a line.
    pub(super) fn chain(&mut self, name: String, rules: String) {
        self.chains.insert(name, ChainRules::Text(rules));
    }
}

/// The commands that remove the overlay's tables, whether they exist or not.
pub(super) fn removal() -> String {
    TABLES.iter().fold(String::new(), |text, table| {
        text + "table " + table + "\ndelete table " + table + "\n"
    })
}

/// Returns the commands that replace the overlay's tables, whatever they contain.
pub(super) fn complete(dns_port: u16, fragments: &RulesetFragments) -> String {
    removal() + &fixed(dns_port) + &transaction(&RulesetFragments::default(), fragments)
}

/// Returns the `nft` commands that turn one set of ruleset fragments into another; empty if both are equal.
pub(super) fn transaction(old: &RulesetFragments, new: &RulesetFragments) -> String {
    steps(old, new).text()
}

/// Returns the nftables transaction that turns one set of ruleset fragments into another.
pub(super) fn steps<'a>(
    old: &'a RulesetFragments,
    new: &'a RulesetFragments,
) -> RulesetTransaction<'a> {
    let mut steps = RulesetTransaction::default();
    for key in new.differences(old) {
        steps.add_difference(old.get(key).map(|it| &**it), new.get(key).map(|it| &**it));
    }
    steps
}

/// The changes of one nftables transaction, in a valid order: references to a chain are added after the chain and removed
/// before it.
#[derive(Debug, Default, PartialEq)]
pub(super) struct RulesetTransaction<'a> {
    removed: BTreeMap<&'static str, Vec<&'a str>>,
    written: Vec<(&'a str, &'a ChainRules)>,
    added: BTreeMap<&'static str, Vec<(&'a str, &'a str)>>,
    dropped: Vec<&'a str>,
    /// The nftables counters that the transaction adds before all other changes, and the counters that it deletes after
    /// all other changes.
    counters: (Vec<&'a str>, Vec<&'a str>),
}

impl<'a> RulesetTransaction<'a> {
    fn add_difference(
        &mut self,
        before: Option<&'a RulesetFragment>,
        after: Option<&'a RulesetFragment>,
    ) {
        static NOTHING: RulesetFragment = RulesetFragment {
            elements: BTreeMap::new(),
            chains: BTreeMap::new(),
            counters: BTreeSet::new(),
        };
        let (before, after) = (before.unwrap_or(&NOTHING), after.unwrap_or(&NOTHING));
        for (element, was, is) in differences(&before.elements, &after.elements, String::eq) {
            if was.is_some() {
                self.removed.entry(element.0).or_default().push(&element.1);
            }
            if let Some(value) = is {
                self.added.entry(element.0).or_default().push((&element.1, value));
            }
        }
        for (name, _, is) in differences(&before.chains, &after.chains, ChainRules::eq) {
            match is {
                Some(rules) => self.written.push((name, rules)),
                None => self.dropped.push(name),
            }
        }
        let of = |one: &'a RulesetFragment, other: &'a RulesetFragment| {
            one.counters.difference(&other.counters).map(String::as_str)
        };
        self.counters.0.extend(of(after, before));
        self.counters.1.extend(of(before, after));
    }

    /// Whether the nftables transaction contains no changes.
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Renders the transaction as commands for `nft`.
    pub(super) fn text(&self) -> String {
        let mut text = String::new();
        let mut line = |line: std::fmt::Arguments<'_>| {
            // Writing to a string cannot fail.
            let _infallible = writeln!(text, "{line}");
        };
        for counter in &self.counters.0 {
            line(format_args!("add counter inet swarm {counter}"));
        }
        for (set, keys) in &self.removed {
            line(format_args!("delete element {set} {{ {} }}", keys.join(", ")));
        }
        let qualified = |chain: &str| match chain.starts_with("bridge swarm ") {
            true => chain.to_owned(),
            false => format!("inet swarm {chain}"),
        };
        for (chain, rules) in &self.written {
            let chain = qualified(chain);
            let definition = match rules {
                ChainRules::Base { hook, .. } => format!(" {{ {hook}; policy accept; }}"),
                ChainRules::Text(_) | ChainRules::Balanced(_) => String::new(),
            };
            line(format_args!("add chain {chain}{definition}\nflush chain {chain}"));
            match rules {
                ChainRules::Base { rules, .. } => rules.iter().for_each(|rule| {
                    line(format_args!("add rule {chain} {rule}"));
                }),
                ChainRules::Text(rules) => rules.lines().for_each(|rule| {
                    line(format_args!("add rule {chain} {rule}"));
                }),
                ChainRules::Balanced(rules) => rules.iter().for_each(|rule| {
                    line(format_args!("add rule {chain} {}", rule.text()));
                }),
            }
        }
        for (set, elements) in &self.added {
            let element = |(key, value): &(&str, &str)| match *value {
                "" => (*key).to_owned(),
                value => format!("{key} : {value}"),
            };
            let elements: Vec<_> = elements.iter().map(element).collect();
            line(format_args!("add element {set} {{ {} }}", elements.join(", ")));
        }
        for chain in &self.dropped {
            let chain = qualified(chain);
            line(format_args!("flush chain {chain}\ndelete chain {chain}"));
        }
        for counter in &self.counters.1 {
            line(format_args!("delete counter inet swarm {counter}"));
        }
        text
    }
}

#[cfg(test)]
mod tests;
