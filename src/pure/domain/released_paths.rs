//! The paths under which an earlier release published modules of `domain`, for programs that still import them.

#[doc(hidden)]
pub use super::access::audit;
#[doc(hidden)]
pub use super::access::swarm_api;
#[doc(hidden)]
pub use super::backup::plan as backup_plan;
#[doc(hidden)]
pub use super::backup::retention;
#[doc(hidden)]
pub use super::cluster::alert;
#[doc(hidden)]
pub use super::cluster::format;
#[doc(hidden)]
pub use super::cluster::timing;
#[doc(hidden)]
pub use super::cluster::unlock;
#[doc(hidden)]
pub use super::container::auxiliary as companion;
#[doc(hidden)]
pub use super::container::hook;
#[doc(hidden)]
pub use super::container::probe;
#[doc(hidden)]
pub use super::container::registry;
#[doc(hidden)]
pub use super::container::resources;
#[doc(hidden)]
pub use super::network::endpoint;
#[doc(hidden)]
pub use super::network::rule as network_rule;
#[doc(hidden)]
pub use super::network::tunnel;
#[doc(hidden)]
pub use super::node::assignment;
#[doc(hidden)]
pub use super::node::stored_image;
#[doc(hidden)]
pub use super::node::usage;
#[doc(hidden)]
pub use super::service::autoscale;
#[doc(hidden)]
pub use super::service::cron;
#[doc(hidden)]
pub use super::service::instance;
#[doc(hidden)]
pub use super::service::job;
#[doc(hidden)]
pub use super::service::mode;
#[doc(hidden)]
pub use super::service::once;
#[doc(hidden)]
pub use super::service::placement;
#[doc(hidden)]
pub use super::service::policy;
#[doc(hidden)]
pub use super::service::progress;
#[doc(hidden)]
pub use super::service::scaling_schedule as schedule;
#[doc(hidden)]
pub use super::service::versions;
#[doc(hidden)]
pub use super::task::attachment;
#[doc(hidden)]
pub use super::text::base64;
#[doc(hidden)]
pub use super::text::url;
