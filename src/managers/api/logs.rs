//! The selection, reading and merging of tasks' logs, which all log routes share.

pub(crate) mod merge;
pub(crate) mod selection;
mod sorted;
pub(crate) mod source;
