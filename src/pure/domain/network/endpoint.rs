//! The addresses that a service's name resolves to on a network.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::rule::NetworkRule;
use super::traffic::ServiceTraffic;
use crate::collections::DynSort as _;
use crate::service::{EndpointMode, PortConfig, Protocol};
use crate::task::Slot;
use crate::{Labels, NetworkId, NodeId, ServiceId, TaskId};

/// The endpoints (tasks) of a service on one network. Sets are shared and compared by pointer. Serialization
/// omits the fields that DNS does not need.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointSet {
    pub network: NetworkId,
    pub service: ServiceId,
    pub name: String,
    /// The service's stack, which is empty if it has none. `None` from a manager of version 0.7: see [`Self::stack`].
    pub stack: Option<String>,
    /// The [pattern](super::names::hostname_pattern) of the tasks' host names, which is known even while there is no task.
    pub hostname_pattern: Option<Arc<str>>,
    /// Whether the tasks have another network as their primary one, which traffic should use where it can.
    pub is_secondary: bool,
    /// Whether the tasks must never run twice, so that nodes do not respond to one that has been removed.
    #[serde(skip)]
    pub is_at_most_once: bool,
    /// Additional DNS names of the service in this network.
    pub aliases: Vec<String>,
    /// The service's DNS names (its name or aliases, in lower case) that resolve to all its started tasks, whether or not
    /// they are ready.
    pub not_ready_names: Vec<String>,
    /// Whether the name resolves to the virtual IP or to the tasks' addresses.
    #[serde(skip)]
    pub mode: EndpointMode,
    /// Ports that the service publishes, with their allocated numbers.
    pub ports: Vec<PortConfig>,
    /// The service's tasks, in the order of their slots.
    pub endpoints: Vec<Endpoint>,
    /// The service's virtual IP, which is load-balanced across its tasks; absent with `dnsrr`.
    pub vip: Option<Ipv4Addr>,
    #[serde(skip)]
    pub balance: BalanceAlgorithm,
    /// Addresses of the healthy instances of an external service, in order.
    pub external_addrs: Vec<SocketAddrV4>,
    /// The service's labels that configure the reverse proxy.
    #[serde(skip)]
    pub routes: Labels,
    /// The virtual IP's ports that map to different container ports.
    #[serde(skip)]
    pub port_mappings: VipPortMappings,
    #[serde(skip)]
    pub rules: Vec<NetworkRule>,
    /// How the reverse proxy forwards calls from other services; absent if they do not go through it.
    #[serde(skip)]
    pub traffic: Option<ServiceTraffic>,
}

/// Maps ports of a service's virtual IP to different container ports.
pub type VipPortMappings = BTreeMap<(Protocol, u16), u16>;

/// The label with the virtual IP's port mappings: `80:8080 53:5353/udp`.
pub const LABEL_PORTS: &str = crate::labels::PORTS;

/// Parses the virtual IP's port mappings from a service's labels.
pub fn vip_port_mappings(labels: &Labels) -> Result<VipPortMappings, String> {
    let text = labels.get(LABEL_PORTS).map_or("", String::as_str);
    let parts = text.split(|c: char| c == ',' || c.is_whitespace()).filter(|it| !it.is_empty());
    let read = |part: &str| {
        let (ports, protocol) = part.split_once('/').unwrap_or((part, "tcp"));
        let known = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];
        let protocol = known.into_iter().find(|it| it.as_str() == protocol)?;
        let (from, to) = ports.split_once(':')?;
        let port = |text: &str| text.parse::<u16>().ok().filter(|port| *port > 0);
        Some(((protocol, port(from)?), port(to)?))
    };
    let mut port_mappings = VipPortMappings::new();
    for part in parts {
        let (from, to) = read(part).ok_or_else(|| {
            format!("the label {LABEL_PORTS}: {part:?} is not PORT:CONTAINER-PORT, such as 80:8080 or 53:5353/udp")
        })?;
        if port_mappings.insert(from, to).is_some_and(|other| other != to) {
            return Err(format!(
                "the label {LABEL_PORTS} maps port {} to two container ports",
                from.1
            ));
        }
    }
    Ok(port_mappings)
}

/// One entry of [`LABEL_PORTS`]: a port of the virtual IP and the container port that it maps to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VipPortMapping {
    pub protocol: Protocol,
    pub port: u16,
    pub target_port: u16,
}

impl fmt::Display for VipPortMapping {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.port, self.target_port)?;
        match self.protocol {
            Protocol::Tcp => Ok(()),
            protocol => write!(f, "/{}", protocol.as_str()),
        }
    }
}

/// Appends virtual IP port mappings to a service's `swarm.ports` label. A mapping is skipped if the label already maps
/// its port differently. Returns the skipped mappings, each with the text of the existing entry.
pub fn add_vip_port_mappings(
    labels: &mut Labels,
    mappings: &[VipPortMapping],
) -> Vec<(VipPortMapping, String)> {
    let known = labels.get(LABEL_PORTS).map_or("", String::as_str);
    let mut entries: Vec<String> = known.split_whitespace().map(str::to_owned).collect();
    let mut conflicts = Vec::new();
    for mapping in mappings {
        let (port, text) = (mapping.port.to_string(), mapping.to_string());
        let has_same_port = |entry: &&String| {
            let (ports, protocol) = entry.split_once('/').unwrap_or((entry, "tcp"));
            ports.split(':').next() == Some(port.as_str()) && protocol == mapping.protocol.as_str()
        };
        match entries.iter().find(has_same_port) {
            None => entries.push(text),
            Some(entry) if *entry == text => {}
            Some(entry) => conflicts.push((*mapping, entry.clone())),
        }
    }
    if !entries.is_empty() {
        labels.insert(LABEL_PORTS.to_owned(), entries.join(" "));
    }
    conflicts
}

/// The load-balancing algorithm that picks a service's task for a new connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum BalanceAlgorithm {
    /// Each task in turn.
    #[default]
    RoundRobin,
    /// The same task for the same client address, as long as the service's tasks stay the same.
    SourceAddress,
    /// The task with the fewest connections from the caller's node. The reverse proxy does this for TCP connections from
    /// other services; all other connections go to each task in turn.
    LeastConnections,
}

impl BalanceAlgorithm {
    /// The label that selects a service's load-balancing algorithm.
    pub const LABEL: &str = crate::labels::BALANCE;

    /// Parses a value of the service label that selects the load-balancing algorithm.
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "round-robin" => Some(Self::RoundRobin),
            "source" => Some(Self::SourceAddress),
            "least-connections" => Some(Self::LeastConnections),
            _ => None,
        }
    }

    /// The algorithm's value in the label.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::RoundRobin => "round-robin",
            Self::SourceAddress => "source",
            Self::LeastConnections => "least-connections",
        }
    }

    /// The algorithm for the connections that nftables balances. Agents of all releases know it.
    pub const fn in_kernel(self) -> Self {
        match self {
            Self::RoundRobin | Self::LeastConnections => Self::RoundRobin,
            Self::SourceAddress => Self::SourceAddress,
        }
    }

    /// Sets the service label that selects this load-balancing algorithm.
    pub fn write(self, labels: &mut Labels) {
        labels.insert(Self::LABEL.to_owned(), self.as_str().to_owned());
    }

    /// Validates the service label that selects the load-balancing algorithm, if the label is set.
    pub(crate) fn validate(labels: &Labels) -> Result<(), String> {
        if labels.get(Self::LABEL).is_some_and(|text| Self::parse(text).is_none()) {
            return Err(format!(
                "the label {} must be round-robin, source or least-connections",
                Self::LABEL
            ));
        }
        Ok(())
    }

    /// The algorithm of a service with these labels.
    pub fn of(labels: &Labels) -> Self {
        labels.get(Self::LABEL).and_then(|text| Self::parse(text)).unwrap_or_default()
    }
}

/// An incremental update of the tasks in an endpoint set. It keeps the size of messages proportional to the change
/// instead of the whole set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointsChange {
    pub network: NetworkId,
    pub service: ServiceId,
    /// Tasks that are new or changed.
    pub put: Vec<Endpoint>,
    /// Tasks that are gone.
    pub remove: Vec<TaskId>,
}

/// A task that has an address on a network. Tasks that do not serve yet, or no longer, are
/// included, since the overlay network must reach them as soon as they have an address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "one per field of the message that older agents read"
)]
pub struct Endpoint {
    pub task: TaskId,
    /// The replica slot of the task that this endpoint belongs to.
    pub slot: Slot,
    pub node: NodeId,
    pub addr: IpAddr,
    /// Whether the service's DNS names resolve to the task. The task must be running and healthy, and its desired state
    /// must be running. A task on an unreachable node is used only if the service has no other task that is more likely
    /// to respond.
    pub serving: bool,
    /// Whether the task is left out of the service's DNS records only because the managers do not hear its node. The
    /// task's own DNS names still resolve, since they cannot refer to another task.
    pub unconfirmed: bool,
    /// Whether the task's host may be down. Each node finds that out with its own probes, and lets an unconfirmed task
    /// serve while they succeed.
    pub suspect: bool,
    /// Whether the task has been ordered to start and not yet to stop, whether or not it is ready. The flag is only set
    /// for services that publish DNS names for tasks that are not ready.
    pub started: bool,
    /// The port on which the task is known to listen.
    pub port: Option<u16>,
    /// The host name that the task's spec gives it, in lower case.
    pub hostname: Option<Arc<str>>,
}

impl Endpoint {
    pub const fn sort_key(&self) -> (Slot, TaskId) {
        (self.slot, self.task)
    }
}

impl EndpointSet {
    /// The service's stack; empty if it has none. If the manager did not send it, it follows from the service's name: a stack
    /// file's `web` is named `STACK_web`, and has the alias `web`.
    pub fn stack(&self) -> &str {
        self.stack.as_deref().unwrap_or_else(|| {
            let prefix = |alias: &String| self.name.strip_suffix(alias.as_str())?.strip_suffix('_');
            let by_alias = self.aliases.iter().filter_map(prefix).min_by_key(|it| it.len());
            by_alias.or_else(|| Some(self.name.rsplit_once('_')?.0)).unwrap_or_default()
        })
    }

    /// Computes the incremental update from this endpoint set to `next`. Returns `None` if anything other than the tasks
    /// differs, or if more than half of the tasks differ.
    pub fn change(&self, next: &Self) -> Option<EndpointsChange> {
        let is_same = (self.network, self.service, self.mode, self.vip, self.balance)
            == (next.network, next.service, next.mode, next.vip, next.balance)
            && self.name == next.name
            && self.stack == next.stack
            && self.hostname_pattern == next.hostname_pattern
            && self.is_secondary == next.is_secondary
            && self.is_at_most_once == next.is_at_most_once
            && self.aliases == next.aliases
            && self.not_ready_names == next.not_ready_names
            && self.ports == next.ports
            && self.external_addrs == next.external_addrs
            && self.routes == next.routes
            && self.port_mappings == next.port_mappings
            && self.rules == next.rules
            && self.traffic == next.traffic;
        if !is_same {
            return None;
        }
        let (mut put, mut remove) = (Vec::new(), Vec::new());
        let mut known = self.endpoints.iter().peekable();
        for endpoint in &next.endpoints {
            while let Some(gone) = known.next_if(|known| known.sort_key() < endpoint.sort_key()) {
                remove.push(gone.task);
            }
            if known.next_if(|known| known.sort_key() == endpoint.sort_key()) != Some(endpoint) {
                put.push(endpoint.clone());
            }
        }
        remove.extend(known.map(|gone| gone.task));
        let is_little = 2 * (put.len() + remove.len()) <= next.endpoints.len();
        is_little.then_some(EndpointsChange {
            network: next.network,
            service: next.service,
            put,
            remove,
        })
    }

    pub fn apply(&mut self, change: &EndpointsChange) {
        let put = change.put.iter().map(|it| it.task);
        let touched: BTreeSet<_> = change.remove.iter().copied().chain(put).collect();
        self.endpoints.retain(|it| !touched.contains(&it.task));
        self.endpoints.extend(change.put.iter().cloned());
        self.endpoints.dyn_sort_by_key(Endpoint::sort_key);
    }

    /// The addresses that the service's name resolves to, in the order of the slots.
    pub fn serving(&self) -> impl Iterator<Item = IpAddr> + '_ {
        self.endpoints.iter().filter(|it| it.serving).map(|it| it.addr)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vip_port_mappings_are_parsed() {
        let read =
            |text: &str| vip_port_mappings(&[(LABEL_PORTS.to_owned(), text.to_owned())].into());
        let port_mappings = read("80:8080, 53:5353/udp").unwrap();
        assert_eq!(
            port_mappings.into_iter().collect::<Vec<_>>(),
            [((Protocol::Tcp, 80), 8080), ((Protocol::Udp, 53), 5353)]
        );
        for wrong in ["80", "80:0", "x:1", "80:1/http", "80:1 80:2"] {
            assert!(read(wrong).unwrap_err().contains(LABEL_PORTS), "{wrong}");
        }
    }
}
