//! The commands for single tasks.

pub(crate) mod port_forward;
pub(crate) mod task_inspect;
pub(crate) mod tasks;
