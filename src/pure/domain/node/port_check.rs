//! The protocol of `swarm port-check`, with which `swarm node add` tests the ports between hosts.
//!
//! The process answers each line of its standard input with one line, so that all hosts finish a step before any begins the
//! next:
//!
//! 1. a [`PortCheckRequest`] in JSON: the process listens, and answers with an empty line;
//! 2. an empty line: it sends its probes, and answers with an empty line;
//! 3. an empty line: it answers with a JSON array of the IDs of its TCP probes that connected and of the UDP probes that it
//!    received, and exits.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// One host's part in a port check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortCheckRequest {
    /// A random text that distinguishes the datagrams of this check from other traffic.
    pub token: String,
    /// The probes that the host sends.
    pub outgoing: Vec<PortProbe>,
    /// The probes that other hosts send to this one.
    pub incoming: Vec<PortProbe>,
}

/// A TCP connection or a UDP datagram from one host to a port of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortProbe {
    /// The number that identifies the probe among those of all hosts.
    pub id: usize,
    pub protocol: PortProtocol,
    pub destination: SocketAddr,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PortProtocol {
    /// The probe succeeds if the sender can connect.
    Tcp,
    /// The probe succeeds if the destination receives a datagram.
    Udp,
}
