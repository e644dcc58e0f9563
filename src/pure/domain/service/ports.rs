//! The endpoint of a service: its published ports, and whether it has a virtual IP.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::Extra;
use crate::container::null_default;

/// How clients reach the service.
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct EndpointSpec {
    /// Whether the service's DNS name resolves to a virtual IP or to the tasks' addresses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<EndpointMode>,
    /// Ports that are published outside of the cluster's networks.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub ports: Vec<PortConfig>,
    /// Unknown JSON fields, preserved for forward compatibility.
    #[serde(flatten)]
    pub extra: Extra,
}

/// Whether a service's DNS name resolves to a virtual IP or to the tasks' addresses (Docker: endpoint mode).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EndpointMode {
    /// One virtual IP, which load-balances connections across the tasks.
    #[default]
    Vip,
    /// DNS round robin: the service's DNS name resolves to the addresses of its tasks.
    Dnsrr,
}

/// A published port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PortConfig {
    /// Optional name of the port.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// `tcp`, `udp` or `sctp`.
    pub protocol: Protocol,
    /// Port in the container.
    pub target_port: u16,
    /// Port on the host; 0 lets the engine choose.
    #[serde(skip_serializing_if = "is_zero")]
    pub published_port: u16,
    /// Whether the port is open on every node, or only on those that run a task.
    pub publish_mode: PublishMode,
    /// The only address of the host on which the port is open; all addresses if absent or unspecified (`0.0.0.0`).
    #[serde(
        rename = "HostIP",
        skip_serializing_if = "Option::is_none",
        deserialize_with = "host_ip"
    )]
    pub host_ip: Option<IpAddr>,
}

/// Transport protocol of a port.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    /// TCP.
    #[default]
    Tcp,
    /// UDP.
    Udp,
    /// SCTP.
    Sctp,
}

#[doc(hidden)]
impl Protocol {
    /// Docker's name of the protocol.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Sctp => "sctp",
        }
    }
}

/// Whether a published port is open on every node or only on the nodes that run a task of the service.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub enum PublishMode {
    /// The port is open on every node.
    #[default]
    Ingress,
    /// The port is open only on the nodes that run a task of the service.
    Host,
}

#[doc(hidden)]
impl PortConfig {
    /// Whether `found`, a port whose number has been allocated, satisfies this port request of a service spec.
    pub fn is_answered_by(&self, found: &Self) -> bool {
        let published_port = match self.published_port {
            0 if found.published_port != 0 => found.published_port,
            number => number,
        };
        Self { published_port, ..self.clone() } == *found
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero(value: &u16) -> bool {
    *value == 0
}

fn host_ip<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Option<IpAddr>, D::Error> {
    let text = Option::<String>::deserialize(from)?.unwrap_or_default();
    if text.is_empty() {
        return Ok(None);
    }
    let wrong = || serde::de::Error::custom(format!("{text:?} is not an IP address"));
    let addr: IpAddr = text.parse().map_err(|_| wrong())?;
    Ok(Some(addr).filter(|addr| !addr.is_unspecified()))
}
