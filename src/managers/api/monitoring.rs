//! The health and the metrics of this node and its cluster.

pub(crate) mod alarms;
pub(crate) mod metrics;
pub(crate) mod status;
