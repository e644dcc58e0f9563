//! The steps for volumes and the tasks that mount them.

pub(crate) mod claims;
pub(crate) mod cluster_volumes;
pub(crate) mod data;
