//! The paths under which an earlier release published modules of `domain`, for programs that still import them.

#[doc(hidden)]
pub use crate::access::audit;
#[doc(hidden)]
pub use crate::access::swarm_api;
#[doc(hidden)]
pub use crate::backup::plan as backup_plan;
#[doc(hidden)]
pub use crate::backup::retention;
#[doc(hidden)]
pub use crate::cluster::alert;
#[doc(hidden)]
pub use crate::cluster::format;
#[doc(hidden)]
pub use crate::cluster::timing;
#[doc(hidden)]
pub use crate::cluster::unlock;
#[doc(hidden)]
pub use crate::collections::table;
#[doc(hidden)]
pub use crate::container::auxiliary as companion;
#[doc(hidden)]
pub use crate::container::hook;
#[doc(hidden)]
pub use crate::container::probe;
#[doc(hidden)]
pub use crate::container::registry;
#[doc(hidden)]
pub use crate::container::resources;
#[doc(hidden)]
pub use crate::network::endpoint;
#[doc(hidden)]
pub use crate::network::rule as network_rule;
#[doc(hidden)]
pub use crate::network::tunnel;
#[doc(hidden)]
pub use crate::node::assignment;
#[doc(hidden)]
pub use crate::node::stored_image;
#[doc(hidden)]
pub use crate::node::usage;
#[doc(hidden)]
pub use crate::service::autoscale;
#[doc(hidden)]
pub use crate::service::cron;
#[doc(hidden)]
pub use crate::service::instance;
#[doc(hidden)]
pub use crate::service::job;
#[doc(hidden)]
pub use crate::service::mode;
#[doc(hidden)]
pub use crate::service::once;
#[doc(hidden)]
pub use crate::service::placement;
#[doc(hidden)]
pub use crate::service::policy;
#[doc(hidden)]
pub use crate::service::progress;
#[doc(hidden)]
pub use crate::service::scaling_schedule as schedule;
#[doc(hidden)]
pub use crate::service::versions;
#[doc(hidden)]
pub use crate::task::attachment;
#[doc(hidden)]
pub use crate::text::base64;
#[doc(hidden)]
pub use crate::text::from_json;
#[doc(hidden)]
pub use crate::text::url;
