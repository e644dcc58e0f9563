//! Looks a name up for a client: finds the services that have it, keeps those that the client means, and builds their records.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use swarm_domain::TaskId;
use swarm_domain::network::endpoint::{Endpoint, EndpointSet};
use swarm_domain::network::names::{NameKind, NameOwner, numbered_patterns, retain_preferred};
use swarm_domain::service::PortConfig;
use swarm_domain::task::Slot;

use super::{ClientVisibleNetworks, NameRecords, NetworkRecords, names_of};

/// What a name selects of a service.
#[derive(Clone, Copy)]
enum Selector<'a> {
    Service,
    AllTasks,
    Slot(Slot),
    /// The tasks that have this name, `service.slot` or `service.slot.task-id`.
    Task(&'a str),
    Hostname,
    /// The SRV records of a port, by its number or name.
    Port {
        label: &'a str,
        protocol: &'a str,
    },
}

/// A service in one network to which a queried name refers.
struct Match<'a> {
    network: &'a NetworkRecords,
    set: &'a EndpointSet,
    /// The service's name, alias or host name within the queried name.
    base: &'a str,
    selector: Selector<'a>,
}

impl ClientVisibleNetworks<'_> {
    /// Looks up a name (lower case, no final dot); `None` if no network of the client has it.
    pub(crate) fn entry(&self, name: &str) -> Option<NameRecords> {
        let mut owners = Vec::new();
        for network in self.networks.values() {
            for name in
                [Some(name), name.strip_suffix(network.suffix.as_str())].into_iter().flatten()
            {
                network.add_owners(name, &mut owners);
            }
        }
        // A service of the client's stack hides those of other stacks, even if it lacks the task or the port.
        owners.retain(|it| it.service.exists() || !it.stack.is_empty() && it.stack == self.stack);
        if !owners.iter().any(|it| it.service.exists()) {
            return None;
        }
        retain_preferred(&mut owners, self.stack);
        let mut by_service = BTreeMap::<_, Vec<_>>::new();
        for NameOwner { service, .. } in owners {
            by_service.entry(service.set.service).or_default().push(service);
        }
        let mut found = NameRecords::default();
        for matches in by_service.values() {
            // Each service answers from one network. While an update changes its networks, the primary one may lack tasks.
            let rank = |it: &Match<'_>| {
                (!it.exists(), Reverse(it.set.serving().count()), it.set.is_secondary)
            };
            if let Some(best) = matches.iter().min_by(|a, b| rank(a).cmp(&rank(b))) {
                best.add_records(self.locally_unhealthy, &mut found);
            }
        }
        Some(found)
    }
}

impl NetworkRecords {
    /// The services that have `name` as their name or alias.
    fn services_named(&self, name: &str) -> impl Iterator<Item = (&EndpointSet, NameKind)> {
        let by_alias =
            self.aliases.get(name).into_iter().flatten().filter_map(|it| self.services.get(it));
        let by_name = self.services.get(name).map(|it| (&**it, NameKind::Service));
        by_alias.map(|it| (&**it, NameKind::Alias)).chain(by_name)
    }

    fn add_owners<'a>(&'a self, name: &'a str, owners: &mut Vec<NameOwner<'a, Match<'a>>>) {
        let mut add = |(set, kind): (&'a EndpointSet, NameKind), base, selector| {
            let service = Match { network: self, set, base, selector };
            owners.push(NameOwner { stack: set.stack(), kind, service });
        };
        self.services_named(name).for_each(|it| add(it, name, Selector::Service));
        if !self.hostnames.is_empty() {
            let numbered = numbered_patterns(name).filter_map(|it| self.hostnames.get(it.as_str()));
            let services: BTreeSet<_> =
                numbered.chain(self.hostnames.get(name)).flatten().collect();
            for set in services.into_iter().filter_map(|it| self.services.get(it)) {
                add((set, NameKind::Hostname), name, Selector::Hostname);
            }
        }
        // Service names have no dots, so the rest applies to longer names only.
        let Some((first, rest)) = name.split_once('.') else { return };
        if first == "tasks" {
            self.services_named(rest).for_each(|it| add(it, rest, Selector::AllTasks));
        }
        if let Some((group, slot)) = parse_statefulset_name(first) {
            let sets = self.services_named(rest).filter(|it| is_part_of_stack(&it.0.name, group));
            sets.for_each(|it| add(it, rest, Selector::Slot(slot)));
        }
        let has_task =
            |set: &EndpointSet| set.endpoints.iter().any(|it| is_task_name(first, it, name));
        if let Some(set) = self.services.get(first).filter(|it| has_task(it)) {
            add((set, NameKind::Service), first, Selector::Task(name));
        }
        if let Some((protocol, service)) = rest.split_once('.')
            && let Some((label, protocol)) = first.strip_prefix('_').zip(protocol.strip_prefix('_'))
        {
            self.services_named(service)
                .for_each(|it| add(it, service, Selector::Port { label, protocol }));
        }
    }
}

impl Match<'_> {
    /// Whether the service exists and has the task or port that the name selects, whatever the health of its tasks.
    fn exists(&self) -> bool {
        match self.selector {
            Selector::Service | Selector::AllTasks | Selector::Task(_) => {
                !self.network.removed.iter().any(|it| it.service == self.set.service)
            }
            Selector::Slot(_) | Selector::Hostname => self.tasks().next().is_some(),
            Selector::Port { .. } => self.ports().next().is_some(),
        }
    }

    fn tasks(&self) -> impl Iterator<Item = &Endpoint> {
        self.set.endpoints.iter().filter(|it| match self.selector {
            Selector::Service | Selector::AllTasks | Selector::Port { .. } => true,
            Selector::Slot(slot) => it.slot == slot,
            Selector::Task(name) => is_task_name(self.base, it, name),
            Selector::Hostname => it.hostname.as_deref() == Some(self.base),
        })
    }

    fn ports(&self) -> impl Iterator<Item = &PortConfig> {
        self.set.ports.iter().filter(|port| {
            let Selector::Port { label, protocol } = self.selector else { return false };
            port.protocol.as_str() == protocol
                && (port.target_port.to_string() == label
                    || !port.name.is_empty() && port.name.eq_ignore_ascii_case(label))
        })
    }

    fn add_records(&self, locally_unhealthy: &BTreeSet<TaskId>, found: &mut NameRecords) {
        let set = self.set;
        let serves = |it: &&Endpoint| it.serving && !locally_unhealthy.contains(&it.task);
        let with_unready = set.not_ready_names.iter().any(|it| it == self.base);
        let is_listed = |it: &&Endpoint| serves(it) || it.started && with_unready;
        let with_ipv6 = |addr| {
            let derived = match (addr, self.network.dual) {
                (IpAddr::V4(addr), Some(net)) => net.ipv6_of(addr).map(IpAddr::V6),
                _ => None,
            };
            derived.into_iter().chain([addr])
        };
        // The virtual IP leads only to ready tasks.
        match (self.selector, set.vip.filter(|_| !with_unready)) {
            (Selector::Service, Some(vip)) => {
                // External endpoints have only IPv4 addresses.
                let is_usable = |it: &IpAddr| it.is_ipv4() || set.external_addrs.is_empty();
                found.addresses.extend(with_ipv6(vip.into()).filter(is_usable));
            }
            (Selector::Service | Selector::AllTasks, _) => {
                found
                    .addresses
                    .extend(self.tasks().filter(is_listed).flat_map(|it| with_ipv6(it.addr)));
                found.addresses.extend(set.external_addrs.iter().map(|it| IpAddr::V4(*it.ip())));
            }
            (Selector::Slot(_) | Selector::Task(_) | Selector::Hostname, _) => {
                let tasks = self.tasks().filter(|it| is_listed(it) || it.unconfirmed);
                found.addresses.extend(tasks.flat_map(|it| with_ipv6(it.addr)));
            }
            (Selector::Port { .. }, _) => {
                let service = set.name.to_ascii_lowercase();
                for port in self.ports() {
                    let tasks = self.tasks().filter(serves);
                    found
                        .services
                        .extend(tasks.map(|it| (port.target_port, names_of(&service, it).1)));
                }
            }
        }
    }
}

fn is_task_name(service: &str, endpoint: &Endpoint, name: &str) -> bool {
    let (slot, task) = names_of(service, endpoint);
    name == slot || name == task
}

/// Parses a StatefulSet-style DNS name, such as `web-0`, into the name before the ordinal and the task's slot (replica
/// number). The ordinal counts from 0.
fn parse_statefulset_name(name: &str) -> Option<(&str, Slot)> {
    let (group, number) = name.rsplit_once('-')?;
    Some((group, Slot::Number(number.parse::<u32>().ok()?.checked_add(1)?)))
}

/// Whether a service has this name, with or without its stack prefix.
fn is_part_of_stack(service: &str, name: &str) -> bool {
    let start = service.len().checked_sub(name.len()).and_then(|at| service.split_at_checked(at));
    start.is_some_and(|(stack, own)| {
        own.eq_ignore_ascii_case(name) && (stack.is_empty() || stack.ends_with('_'))
    })
}

#[cfg(test)]
mod tests;
