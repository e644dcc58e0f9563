//! The steps that give a service the tasks that its mode calls for.

pub(crate) mod attachment;
pub(crate) mod global;
pub(crate) mod instances;
pub(crate) mod job;
pub(crate) mod one_off;
pub(crate) mod replicated;
