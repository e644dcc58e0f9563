//! Parsers for the values in flags and stack files, with Docker's syntax and error messages.

pub(crate) mod csv;
pub(crate) mod device;
pub(crate) mod env;
pub(crate) mod files;
pub(crate) mod local_path;
pub(crate) mod mount;
pub(crate) mod number;
pub(crate) mod placement;
pub(crate) mod port;

pub(crate) use crate::domain::text::units;
pub(crate) mod words;

/// A usage error: arguments that contradict each other or the object that they refer to.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct UsageError(pub(crate) String);
