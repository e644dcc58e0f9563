//! Parsers for the values in flags and stack files, with Docker's syntax and error messages.
//!
//! `cli`, `manifest` and the client libraries share them, so a value has the same syntax everywhere. They never contact a
//! cluster.

pub mod csv;
pub mod device;
pub mod env;
pub mod files;
pub mod local_path;
pub mod mount;
pub mod number;
pub mod placement;
pub mod port;

pub use swarm_domain::text::units;
pub mod words;

/// A usage error: arguments that contradict each other or the object that they refer to.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct UsageError(pub String);
