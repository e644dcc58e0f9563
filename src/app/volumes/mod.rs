//! The volumes of all nodes: where the data of services lies, and how it is copied, moved, backed up and removed.
//!
//! Nodes do the work, and what takes long tells its [`steps`]. Services follow their data in the daemon's name, as the
//! request may have ended by then; so these use cases check the caller's right before they begin.

pub(crate) mod backups;
pub(crate) mod claims;
pub(crate) mod dumps;
pub(crate) mod space;
pub(crate) mod standby;
pub(crate) mod steps;
pub(crate) mod stored_backups;
pub(crate) mod switches;
pub(crate) mod transfers;
mod users;
