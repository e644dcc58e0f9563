//! The commands that show how the cluster is doing.

pub(crate) mod alert;
pub(crate) mod events;
pub(crate) mod info;
pub(crate) mod status;
pub(crate) mod top;
pub(crate) mod usage;
