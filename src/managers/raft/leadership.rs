//! Who leads: heartbeats, elections, and the resignation of a leader that is unhealthy.

pub(crate) mod fitness;
pub(crate) mod heartbeater;
pub(crate) mod leading;
pub(crate) mod stall_monitor;
pub(crate) mod watchdog;
pub(crate) mod watcher;
