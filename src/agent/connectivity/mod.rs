//! Checks that clients can reach services, without waiting for a client to fail.
//!
//! `backends`: this node's tasks listen on the ports of their routes · `peers`: other nodes respond through the overlay
//! network · `tunnel_port`: other nodes reach the WireGuard port, before all networks are encrypted.

pub(super) mod backends;
pub(super) mod peers;
pub(super) mod tunnel_port;
