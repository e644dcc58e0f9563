//! Overlay networks, their subnets, and each node's gateway in them.
//!
//! `app` writes a network, and `planner/networks/addresses` its `cursor`. `app` begins its removal, and `planner/networks` ends
//! it. A node's gateway is written by `planner/networks/allocate` in the default network, and by `planner/networks/gateways` in
//! the others.

pub mod ambiguous_names;
pub mod endpoint;
pub mod names;
pub mod nat;
pub mod not_ready_names;
pub mod rule;
pub mod traffic;
pub mod tunnel;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use derive_more::Display;
use serde::{Deserialize, Serialize};

use super::container::null_default;
use super::{Extra, Labels, Meta, NetworkId, NodeId};

mod ipv6;

pub use ipv6::{DualStackSubnets, Subnet6};

/// The name of the network that tasks join if their service names none.
pub const DEFAULT_NETWORK: &str = "swarm";

/// The label that links the engine's bridge network to its cluster network, by ID.
pub const BRIDGE_LABEL: &str = "com.docker.swarm.network.id";
pub const BRIDGE_PREFIX: &str = "swarm-";

/// The option of Docker's overlay driver that encrypts a network between nodes.
pub const ENCRYPTED: &str = "encrypted";
/// The option of Docker's overlay driver that names the VXLAN identifier.
pub const VNI_OPTION: &str = "com.docker.network.driver.overlay.vxlanid_list";

/// An IPv4 subnet of a network.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display,
)]
#[display("{base}/{prefix}")]
pub struct Subnet {
    /// The first address of the IPv4 subnet.
    pub base: Ipv4Addr,
    pub prefix: u8,
}

impl Subnet {
    /// Number of addresses, the first (network) and last (broadcast) included.
    pub const fn size(self) -> u64 {
        1 << (32 - self.prefix)
    }

    /// The address with an offset from the base; `None` outside of the subnet.
    pub fn nth(self, offset: u64) -> Option<Ipv4Addr> {
        if offset >= self.size() {
            return None;
        }
        u32::from(self.base).checked_add(u32::try_from(offset).ok()?).map(Ipv4Addr::from)
    }

    /// The offset of an address from the base; `None` outside of the subnet.
    pub fn offset(self, addr: Ipv4Addr) -> Option<u64> {
        let offset = u64::from(u32::from(addr).checked_sub(u32::from(self.base))?);
        (offset < self.size()).then_some(offset)
    }

    /// Whether two subnets share an address.
    pub fn overlaps(self, other: Self) -> bool {
        self.offset(other.base).is_some() || other.offset(self.base).is_some()
    }
}

impl std::str::FromStr for Subnet {
    type Err = String;

    /// Reads `10.1.0.0/24`.
    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = |why: &str| format!("{text:?} is not an IPv4 subnet: {why}");
        let (base, prefix) = text
            .split_once('/')
            .ok_or_else(|| invalid("expected CIDR notation such as 10.1.0.0/24"))?;
        let base: Ipv4Addr =
            base.parse().map_err(|_| invalid("expected CIDR notation such as 10.1.0.0/24"))?;
        let prefix = prefix.parse().ok().filter(|prefix| (1..=32).contains(prefix));
        let prefix: u8 = prefix.ok_or_else(|| invalid("the prefix must have 1 to 32 bits"))?;
        let first = Ipv4Addr::from(u32::from(base) & (u32::MAX << (32 - prefix)));
        if first != base {
            return Err(invalid(&format!("did you mean {first}/{prefix}?")));
        }
        Ok(Self { base, prefix })
    }
}

/// An overlay network that spans the cluster's nodes.
#[derive(Clone, Debug, PartialEq)]
pub struct Network {
    /// The id, unique in the cluster.
    pub id: NetworkId,
    /// The timestamps and revisions of the network's creation and last changes.
    pub meta: Meta,
    /// The network's name, unique in the cluster.
    pub name: String,
    pub labels: Labels,
    /// VXLAN network identifier.
    pub vni: u32,
    pub subnet: Subnet,
    /// The offset in the subnet at which the search for a free address continues (next-fit).
    pub cursor: u64,
    /// Whether the network has no route to the outside: its tasks reach only each other.
    pub internal: bool,
    /// Whether standalone containers may join the network.
    pub attachable: bool,
    /// Options of the network driver, as the user gave them.
    pub options: Labels,
    /// Largest packet in bytes (MTU); read it with [`Self::chosen_mtu`].
    pub mtu: u16,
    /// The part of the subnet from which tasks and services get addresses; the whole subnet if
    /// absent.
    pub ip_range: Option<Subnet>,
    /// The gateway address that the user requested. It stays unused, since each node has its own gateway address.
    pub gateway: Option<Ipv4Addr>,
    /// Addresses that the user reserved, by name; no task or service gets them.
    pub reserved: BTreeMap<String, Ipv4Addr>,
    /// Whether the user removed the network; the record disappears when no task uses the network
    /// any more.
    pub removing: bool,
    /// The network's IPv6 subnet, if it is dual-stack.
    pub ipv6: Option<Subnet6>,
    /// The IPv6 gateway address that the user requested. It stays unused, since each node has its own gateway address.
    pub gateway6: Option<Ipv6Addr>,
}

impl Network {
    /// The MTU that the user has set; without one, each node derives it from its network interface.
    pub fn chosen_mtu(&self) -> Option<u32> {
        (self.mtu > 0).then_some(self.mtu.into())
    }

    /// A network with default settings.
    pub fn new(id: NetworkId, name: &str, vni: u32, subnet: Subnet) -> Self {
        Self {
            id,
            meta: Meta::default(),
            name: name.to_owned(),
            labels: Labels::new(),
            vni,
            subnet,
            cursor: 0,
            internal: false,
            attachable: false,
            options: Labels::new(),
            mtu: 0,
            ip_range: None,
            gateway: None,
            reserved: BTreeMap::new(),
            removing: false,
            ipv6: None,
            gateway6: None,
        }
    }

    /// The IPv4 and IPv6 subnets, if the network is dual-stack.
    pub fn dual(&self) -> Option<DualStackSubnets> {
        self.ipv6.map(|ipv6| DualStackSubnets { ipv4: self.subnet, ipv6 })
    }

    /// Whether traffic between nodes is encrypted in this network.
    pub fn is_encrypted(&self) -> bool {
        self.options.get(ENCRYPTED).is_some_and(|value| value != "false")
    }

    /// The part of the subnet from which tasks and services get addresses.
    pub fn range(&self) -> Subnet {
        self.ip_range.unwrap_or(self.subnet)
    }

    /// Whether a task or service may get an address: never the first or last of the subnet, the
    /// user's gateway or a reserved address.
    pub fn is_allocatable(&self, addr: Ipv4Addr) -> bool {
        let last = self.subnet.size() - 1;
        let inside = self.subnet.offset(addr).is_some_and(|offset| offset > 0 && offset < last);
        let is_gateway = self.gateway == Some(addr)
            || self.gateway6.is_some()
                && self.gateway6 == self.dual().and_then(|it| it.ipv6_of(addr));
        inside && !is_gateway && !self.reserved.values().any(|it| *it == addr)
    }
}

/// A node's gateway in a network: the address of the node's bridge, which is the default gateway
/// and the name server of the node's tasks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkNode {
    pub network: NetworkId,
    /// The node that this gateway address belongs to.
    pub node: NodeId,
    /// The timestamps and revisions of this record's creation and last changes.
    pub meta: Meta,
    /// The address of the node's bridge; each node has a different one.
    pub gateway: Ipv4Addr,
}

/// A network that a service's tasks attach to.
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NetworkAttachmentSpec {
    /// Name or id of the network; `host` and `none` are the engine's own networks.
    pub target: String,
    /// Additional DNS names of the tasks in this network.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub aliases: Vec<String>,
    /// Options of the network driver.
    #[serde(skip_serializing_if = "Labels::is_empty", deserialize_with = "null_default")]
    pub driver_opts: Labels,
    /// Unknown JSON fields, preserved for forward compatibility.
    #[serde(flatten)]
    pub extra: Extra,
}

/// The result of [`mac_of`], as the engine writes it.
pub fn mac_text(addr: IpAddr) -> String {
    mac_of(addr).map(|byte| format!("{byte:02x}")).join(":")
}

/// The hardware address of a bridge or task, derived from its IP address: `02:42` and the last four
/// bytes.
pub fn mac_of(addr: IpAddr) -> [u8; 6] {
    match addr {
        IpAddr::V4(addr) => {
            let [a, b, c, d] = addr.octets();
            [0x02, 0x42, a, b, c, d]
        }
        IpAddr::V6(addr) => {
            let bytes = addr.octets();
            [0x02, 0x42, bytes[12], bytes[13], bytes[14], bytes[15]]
        }
    }
}
