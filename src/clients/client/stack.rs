//! Stacks: the services, networks, secrets and configs in a set of files, deployed as a unit.
//!
//! ```text
//! files ─▶ manifest ─▶ Stack ─┐
//! cluster ────▶ CurrentState ─┴▶ plan ─▶ show, or deploy: one request a step, then follow
//! ```
//!
//! Every object of a stack has the stack's name in a label, as with Docker's client, so either
//! client can continue the other's work.

pub mod build;
mod canaries;
mod checks;
mod cluster_volumes;
mod current_state;
mod default_files;
pub mod deploy;
pub mod diff;
mod dry_run;
pub mod export;
mod external_values;
mod failure;
pub mod files;
mod follow;
mod history;
mod hooks;
pub mod job;
mod jobs;
mod mount_notes;
mod mutations;
mod next_step;
pub mod plan;
mod preserve;
pub mod relative_paths;
pub mod remove;
mod renames;
pub mod request;
pub mod rollback;
mod routes;
mod scaling;
pub mod show;
pub(crate) mod storage_classes;
#[cfg(test)]
mod tests;
mod timeout;
mod unconfirmed_variables;
pub mod unfinished;
mod versions;
mod wildcard;

use swarm_manifest::NAMESPACE;

use super::filters::FilterArgs;
use super::{Client, reply};

pub(crate) fn stack_filter(stack: &str) -> FilterArgs {
    FilterArgs::default().with("label", &format!("{NAMESPACE}={stack}"))
}

/// Lists the services of a stack, including the canary services that the daemon manages for them. The daemon includes
/// canaries only if task counts are requested.
pub async fn list_with_canaries(
    client: &Client,
    stack: &str,
) -> anyhow::Result<Vec<reply::ApiService>> {
    client.list_services_with_status(&stack_filter(stack)).await
}
