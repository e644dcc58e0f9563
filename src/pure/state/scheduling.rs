//! Where tasks can run, and why they move.

pub mod affinity;
pub(crate) mod builders;
pub mod devices;
pub(crate) mod disruption;
pub mod drain;
pub mod explain;
pub mod filter;
pub mod fit;
pub mod rebalance;
pub mod remedy;
pub mod topology;
