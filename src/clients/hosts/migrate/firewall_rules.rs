//! Finds the administrator's rules of iptables that would match other packets after a migration.
//!
//! In Docker Swarm, the host sees a task at `docker_gwbridge`, with an address of that network, and a client of the routing mesh
//! with the published port. Afterwards it sees the task at a bridge `ov…`, with its overlay address, and the client with the
//! container's port.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::Ipv4Net;
use swarm_domain::service::PortConfig;

use super::addresses::{overlaps, subnets};
use super::host_state::HostState;
use super::plan::ClusterDefinition;
use super::report::fold;

const GATEWAY_BRIDGE: &str = "docker_gwbridge";
/// The pattern of iptables for the new cluster's bridges.
const NEW_BRIDGES: &str = "ov+";

/// The rules that would match other packets.
#[derive(Debug, Default)]
pub(super) struct RuleReview {
    pub(super) obstacles: Vec<String>,
    /// The rules that may be meant for other machines than tasks, each as a host's name and a description.
    pub(super) doubts: Vec<(String, String)>,
}

/// The way that packets take through a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Path {
    /// To or from a container.
    Forward,
    /// To a program of the host.
    Input,
}

/// A line of `iptables -S`.
#[derive(Debug)]
struct Rule<'a> {
    text: &'a str,
    /// The arguments, without a comment.
    words: Vec<&'a str>,
}

impl<'a> Rule<'a> {
    fn parse(text: &'a str) -> Self {
        let (before, comment) = text.split_once(" -m comment --comment ").unwrap_or((text, ""));
        let after = match comment.strip_prefix('"') {
            Some(quoted) => {
                quoted.rsplit_once("\" -").map_or("", |(inner, _)| &quoted[inner.len() + 1..])
            }
            None => comment.split_once(' ').map_or("", |(_, rest)| rest),
        };
        Self { text, words: before.split_whitespace().chain(after.split_whitespace()).collect() }
    }

    fn value(&self, options: &[&str]) -> Option<&'a str> {
        self.words.windows(2).find(|it| options.contains(&it[0])).map(|it| it[1])
    }

    /// Whether an option lists a port; `None` if the rule lacks the option.
    fn lists(&self, options: &[&str], port: u16) -> Option<bool> {
        let contains = |range: &str| {
            let (first, last) = range.split_once(':').unwrap_or((range, range));
            (first.parse().unwrap_or(0)..=last.parse().unwrap_or(u16::MAX)).contains(&port)
        };
        Some(self.value(options)?.split(',').any(contains))
    }

    /// Whether the rule tells a published port from its container's port, although it cannot see the former any more.
    fn depends_on_translation(&self, port: &PortConfig, tasks: &[Ipv4Net]) -> bool {
        let lists = |number| self.lists(&["--dport", "--dports"], number);
        let to = self.value(&["-d"]).and_then(|it| it.parse().ok());
        self.value(&["-p"]) == Some(port.protocol.as_str())
            && to.is_none_or(|to| tasks.iter().any(|it| overlaps(to, *it)))
            && self.lists(&["--ctorigdstport"], port.published_port) != Some(false)
            && lists(port.published_port) != lists(port.target_port)
    }

    /// Returns the positions of the words that match tasks by the gateway bridge or its subnet.
    fn task_matches(&self, path: Path, gateway: Option<Ipv4Net>) -> Vec<usize> {
        let is_for_tasks = |option: &str, value: &str| match (option, path) {
            ("-i", _) | ("-o", Path::Forward) => value
                .strip_suffix('+')
                .map_or(value == GATEWAY_BRIDGE, |it| GATEWAY_BRIDGE.starts_with(it)),
            ("-s", _) | ("-d", Path::Forward) => {
                value.parse().ok().zip(gateway).is_some_and(|(a, b)| overlaps(a, b))
            }
            _ => false,
        };
        (1..self.words.len())
            .filter(|at| is_for_tasks(self.words[at - 1], self.words[*at]))
            .collect()
    }

    /// Whether this rule does for the tasks in a subnet what another does at the given positions.
    fn replaces(&self, other: &Self, positions: &[usize], subnet: Ipv4Net) -> bool {
        let is_like = |(at, (own, theirs)): (usize, (&&str, &&str))| match positions.contains(&at) {
            true => {
                *own == NEW_BRIDGES || own.parse().is_ok_and(|it: Ipv4Net| it.contains(&subnet))
            }
            false => own == theirs,
        };
        self.words.len() == other.words.len()
            && self.words.iter().zip(&other.words).enumerate().all(is_like)
    }
}

/// Returns the rules of a chain, and of those to which it leads, except the engine's own.
fn reachable<'a, 'r>(rules: &'r [Rule<'a>], first: &'a str) -> Vec<&'r Rule<'a>> {
    let (mut seen, mut waiting, mut found) = (BTreeSet::from([first]), vec![first], Vec::new());
    while let Some(chain) = waiting.pop() {
        for rule in rules.iter().filter(|it| it.value(&["-A"]) == Some(chain)) {
            let target = rule.value(&["-j", "-g"]).filter(|it| *it != "DOCKER" && seen.insert(it));
            waiting.extend(target);
            found.push(rule);
        }
    }
    found
}

pub(super) fn review(hosts: &[HostState], definition: &ClusterDefinition) -> RuleReview {
    let is_default_used = definition.services.iter().any(|it| it.task_template.networks.is_empty());
    let default =
        definition.pools.first().filter(|_| is_default_used).and_then(|it| it.parse().ok());
    let open = definition.networks.iter().filter(|it| it["Internal"] != true);
    let new: Vec<Ipv4Net> = open.flat_map(subnets).chain(default).collect();
    let ports: Vec<_> = definition.services.iter().flat_map(|it| it.ingress_ports()).collect();
    let (mut obstacles, mut doubts) = (BTreeMap::<String, Vec<&str>>::new(), Vec::new());
    for host in hosts {
        let rules: Vec<_> = host.firewall.iter().map(|it| Rule::parse(it)).collect();
        let gateway =
            host.networks.iter().filter(|it| it["Name"] == GATEWAY_BRIDGE).flat_map(subnets).next();
        let tasks: Vec<_> = new.iter().copied().chain(gateway).collect();
        let mut refuse = |text| obstacles.entry(text).or_default().push(&host.name);
        for (path, chain) in [(Path::Forward, "DOCKER-USER"), (Path::Input, "INPUT")] {
            let chain = reachable(&rules, chain);
            for rule in &chain {
                let mut translated =
                    ports.iter().filter(|it| rule.depends_on_translation(it, &tasks));
                if let Some(port) = translated.next().filter(|_| path == Path::Forward) {
                    refuse(describe_port(rule, port));
                }
                let positions = rule.task_matches(path, gateway);
                let is_replaced = |subnet: &Ipv4Net| {
                    chain.iter().any(|it| it.replaces(rule, &positions, *subnet))
                };
                if positions.is_empty() || new.iter().all(is_replaced) {
                    continue;
                }
                let text = describe_tasks(rule, &new);
                let from = rule.value(&["-s"]).and_then(|it| it.parse::<Ipv4Net>().ok());
                let is_wider = from
                    .zip(gateway)
                    .is_some_and(|(from, gateway)| from.contains(&gateway) && from != gateway);
                if path == Path::Input && is_wider {
                    doubts.push((host.name.clone(), text))
                } else {
                    refuse(text)
                }
            }
        }
    }
    let obstacles = obstacles.into_iter().map(|(text, hosts)| format!("{}: {text}", fold(hosts)));
    RuleReview { obstacles: obstacles.collect(), doubts }
}

fn describe_port(rule: &Rule<'_>, port: &PortConfig) -> String {
    format!(
        "the firewall rule `{}` would see clients of the published port {} with the container's port {}: match published ports with \
         `-m conntrack --ctorigdstport`, not with --dport",
        rule.text, port.published_port, port.target_port
    )
}

fn describe_tasks(rule: &Rule<'_>, subnets: &[Ipv4Net]) -> String {
    format!(
        "the firewall rule `{}` would no longer match tasks: add the same rule for the interfaces {NEW_BRIDGES}, or for addresses that \
         include {}",
        rule.text,
        fold(subnets.iter().map(ToString::to_string))
    )
}
