//! The images that the cluster stores: their records, replication and retention.

pub(crate) mod records;
pub mod replication;
pub mod restricted;
pub mod retention;
