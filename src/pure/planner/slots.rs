//! The steps for the slots of a service and their ended tasks.

pub(crate) mod moves;
pub(crate) mod reap;
pub(crate) mod restart;
pub(crate) mod restart_order;
mod retained_failures;
pub(crate) mod slot_commands;
pub(crate) mod vacancies;
