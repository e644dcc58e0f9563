//! The WireGuard keys and status that nodes exchange to encrypt overlay networks.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::NodeId;
use crate::text::base64;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct TunnelKey(pub [u8; 32]);

/// A node's WireGuard endpoint: its keys, status and relays.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct TunnelEndpoint {
    /// The node's current public key.
    pub key: TunnelKey,
    /// The WireGuard public key that the node will switch to once all other nodes have received it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<TunnelKey>,
    /// The WireGuard implementation in use; absent while the node is in no encrypted network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cipher: Option<WireGuardBackend>,
    /// Why the node's encrypted networks do not work; empty if they do.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub problem: String,
    /// The relay that this node runs to forward traffic for nodes behind NAT; absent in releases without relays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relay: Option<RelayEndpoint>,
    /// The nodes that this one reaches through a relay, each with the relay's node.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub relayed: BTreeMap<NodeId, NodeId>,
}

impl TunnelEndpoint {
    /// The endpoint of a node that is in no encrypted network yet.
    pub const fn of(key: TunnelKey) -> Self {
        Self {
            key,
            next: None,
            cipher: None,
            problem: String::new(),
            relay: None,
            relayed: BTreeMap::new(),
        }
    }
}

/// A node's relay for nodes behind NAT.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RelayEndpoint {
    pub key: TunnelKey,
    /// The public endpoints of the nodes that have registered at the relay.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub seen: BTreeMap<TunnelKey, SocketAddr>,
}

/// The WireGuard implementation that a node uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WireGuardBackend {
    Kernel,
    /// A userspace process, used if the kernel has no WireGuard. It needs more CPU time.
    Process,
}

impl WireGuardBackend {
    /// A description of the implementation, for display.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Kernel => "WireGuard in the kernel",
            Self::Process => "WireGuard in a process",
        }
    }
}

impl fmt::Display for TunnelKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&base64::encode(&self.0))
    }
}

impl fmt::Debug for TunnelKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl From<TunnelKey> for String {
    fn from(key: TunnelKey) -> Self {
        key.to_string()
    }
}

impl TryFrom<String> for TunnelKey {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let bytes = base64::decode(&text)?;
        bytes.try_into().map(Self).map_err(|_| "a tunnel key must have 32 bytes".to_owned())
    }
}

/// An earlier name of [`WireGuardBackend`].
#[deprecated(note = "use `WireGuardBackend`")]
pub type Cipher = WireGuardBackend;

/// An earlier name of [`RelayEndpoint`].
#[deprecated(note = "use `RelayEndpoint`")]
pub type RelayEnd = RelayEndpoint;

/// An earlier name of [`TunnelEndpoint`].
#[deprecated(note = "use `TunnelEndpoint`")]
pub type TunnelEnd = TunnelEndpoint;
