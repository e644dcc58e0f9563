//! Checks whether traffic can reach this host and its tasks.

pub(crate) mod firewall_check;
pub(crate) mod listeners;
pub mod port_check;
pub(crate) mod reachability;
