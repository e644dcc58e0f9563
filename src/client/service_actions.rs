//! Simple service actions (scale, run, roll back) that the CLI and the libraries share.

use anyhow::{Context, bail};

use super::engine_api::services::ServiceUpdateOptions;
use super::{Client, reply};

/// Sets a service's replica count and returns the service's ID.
pub(crate) async fn scale(client: &Client, name: &str, count: u64) -> anyhow::Result<String> {
    let mut service = client.inspect_service(name).await?;
    let scaled = service.spec.mode.scaled(count);
    service.spec.mode =
        scaled.context("scale can only be used with replicated or replicated-job mode")?;
    let _updated =
        client.update_service(&service, &service.spec, ServiceUpdateOptions::default()).await?;
    Ok(service.id)
}

/// Runs a job now and returns the service's ID.
pub(crate) async fn run(client: &Client, name: &str) -> anyhow::Result<String> {
    let mut service = client.inspect_service(name).await?;
    if !service.spec.mode.is_job() {
        bail!("{name} is not a job: to restart it, use `swarm service restart {name}`");
    }
    service.spec.task_template.force_update += 1;
    let _updated =
        client.update_service(&service, &service.spec, ServiceUpdateOptions::default()).await?;
    Ok(service.id)
}

/// Rolls a service back to its previous spec, and returns the service's ID and the daemon's response.
pub(crate) async fn roll_back(
    client: &Client,
    name: &str,
) -> anyhow::Result<(String, reply::UpdateResponse)> {
    let service = client.inspect_service(name).await?;
    let updated =
        client.update_service(&service, &service.spec, ServiceUpdateOptions::ROLLBACK).await?;
    Ok((service.id, updated))
}
