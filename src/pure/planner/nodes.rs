//! The steps that follow from the state of nodes: liveness, membership, drains and fencing.

pub(crate) mod degraded;
pub(crate) mod disruption;
pub(crate) mod drain;
pub(crate) mod fence;
pub(crate) mod fencing_exemptions;
mod holds;
pub(crate) mod liveness;
pub(crate) mod membership;
pub(crate) mod node_loss;
pub(crate) mod rejoin;
