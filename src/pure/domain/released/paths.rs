//! The paths under which an earlier release published modules of `domain`, for programs that still import them.

#[doc(hidden)]
pub use crate::{
    access::{audit, swarm_api},
    backup::{plan as backup_plan, retention},
    cluster::{alert, format, timing, unlock},
    collections::table,
    container::{auxiliary as companion, hook, probe, registry, resources},
    network::{endpoint, rule as network_rule, tunnel},
    node::{assignment, stored_image, usage},
    service::{
        autoscale, cron, instance, job, mode, once, placement, policy, progress,
        scaling_schedule as schedule, versions,
    },
    task::attachment,
    text::{base64, from_json, url},
};
