//! The use cases of the reverse proxy's host names.

pub mod dashboard_route;
pub mod pauses;
