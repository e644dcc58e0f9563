//! The two sides of a copy between nodes, and the way between them.

pub(crate) mod digest_cache;
pub(crate) mod frame_relay;
pub(crate) mod lost_engine;
pub(crate) mod route;
pub(crate) mod source;
pub(crate) mod staging;
pub(crate) mod target;
mod writer;
