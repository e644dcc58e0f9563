//! The location of services' volume data, and the resulting constraints on task placement.
//!
//! Each rule is implemented once, here, so that the planner, the commands and the alarms agree: [`copies`] determines the
//! current copy of a volume, [`placer`] the nodes on which a task may run, and [`group`] the volumes that move together.

mod claims;
pub mod copies;
pub mod failover;
mod faults;
pub mod group;
pub mod lineage;
pub mod placement;
pub mod placer;
mod slots;
mod table;
pub mod unmounted;
mod usage;
mod waits;

pub use table::VolumeClaimTable;
