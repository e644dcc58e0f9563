//! The names and paths of earlier releases, for programs that still use them.

mod names;
pub(crate) mod paths;
