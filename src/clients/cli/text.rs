//! Formats text for users and scripts: tables, sizes, times.

pub(crate) mod json;
pub(crate) mod list;
pub(crate) mod report;
pub(crate) mod rows;
pub(crate) mod table;

pub(crate) use swarm_values::units;
