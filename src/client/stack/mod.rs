//! Stacks: the services, networks, secrets and configs in a set of files, deployed as a unit.
//!
//! ```text
//! files ─▶ manifest ─▶ Stack ─┐
//! cluster ────▶ CurrentState ─┴▶ plan ─▶ show, or deploy: one request a step, then follow
//! ```
//!
//! Every object of a stack has the stack's name in a label, as with Docker's client, so either
//! client can continue the other's work.

pub(crate) mod build;
mod canaries;
mod checks;
mod cluster_volumes;
mod current_state;
pub(crate) mod default_files;
pub(crate) mod deploy;
pub(crate) mod diff;
mod dry_run;
pub(crate) mod files;
pub(crate) mod follow;
pub(crate) mod history;
mod hooks;
pub(crate) mod job;
mod jobs;
mod mount_notes;
mod mutations;
pub(crate) mod plan;
mod preserve;
pub(crate) mod relative_paths;
pub(crate) mod remove;
pub(crate) mod restore;
pub(crate) mod rollback;
mod routes;
pub(crate) mod scaling;
pub(crate) mod show;
pub(crate) mod storage_classes;
#[cfg(test)]
mod tests;
mod timeout;
mod wildcard;

use super::filters::FilterArgs;
use super::{Client, reply};
use crate::manifest::NAMESPACE;

/// Returns the filters that select the objects of a stack.
pub(crate) fn stack_filter(stack: &str) -> FilterArgs {
    FilterArgs::default().with("label", &format!("{NAMESPACE}={stack}"))
}

/// Lists the services of a stack, including the canary services that the daemon manages for them. The daemon includes
/// canaries only if task counts are requested.
pub(crate) async fn list_with_canaries(
    client: &Client,
    stack: &str,
) -> anyhow::Result<Vec<reply::ApiService>> {
    client.list_services_with_status(&stack_filter(stack)).await
}
