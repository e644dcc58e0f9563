//! The methods of [`Client`](super::Client) for the routes below `/x/v1`: one method for each route.

mod accounts;
mod admission_webhooks;
mod alerts;
pub mod audit;
pub mod cluster_backups;
pub(crate) mod cluster_images;
mod cluster_volumes;
pub(crate) mod git_sources;
mod images;
mod local_node;
mod map;
mod network_rules;
mod nodes;
mod routes;
pub mod services;
mod stack_history;
mod stack_variables;
mod stacks;
mod status;
mod usage;
pub mod volumes;
