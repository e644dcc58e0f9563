//! The way from a socket to a handler: listeners, middleware and the route table.

pub(crate) mod access;
pub(crate) mod lifecycle;
pub(crate) mod listeners;
pub(crate) mod rate_limit;
pub(crate) mod route_entry;
pub(crate) mod router;
pub(crate) mod table;
