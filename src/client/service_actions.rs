//! Simple service actions (scale, run, roll back) that the CLI and the libraries share.

use swarm_domain::service::autoscale::Autoscale;

use super::engine_api::services::ServiceUpdateOptions;
use super::{Client, reply};

/// Sets a service's replica count and returns the service's ID.
pub async fn scale(client: &Client, name: &str, count: u64) -> anyhow::Result<String> {
    let mut service = client.inspect_service(name).await?;
    let before = service.spec.replicas();
    if let Some(policy) = &service.autoscale {
        policy.check_manual_count(name, count).map_err(anyhow::Error::msg)?;
    }
    service.spec.set_replicas(count).map_err(anyhow::Error::msg)?;
    let _updated =
        client.update_service(&service, &service.spec, ServiceUpdateOptions::default()).await?;
    // The cluster takes the count that is already stored for a redeploy, which keeps the autoscaler's count.
    if let Some(before) = before.filter(|it| *it != count && service.autoscale.is_some())
        && client.inspect_service(&service.id).await?.spec.replicas() == Some(before)
    {
        anyhow::bail!(Autoscale::keeps(name, before));
    }
    Ok(service.id)
}

/// Runs a job now and returns the service's ID.
pub async fn run(client: &Client, name: &str) -> anyhow::Result<String> {
    let mut service = client.inspect_service(name).await?;
    service.spec.request_job_run().map_err(anyhow::Error::msg)?;
    let _updated =
        client.update_service(&service, &service.spec, ServiceUpdateOptions::default()).await?;
    Ok(service.id)
}

/// Rolls a service back to its previous spec, and returns the service's ID and the daemon's response.
pub async fn roll_back(
    client: &Client,
    name: &str,
) -> anyhow::Result<(String, reply::UpdateResponse)> {
    let service = client.inspect_service(name).await?;
    let updated =
        client.update_service(&service, &service.spec, ServiceUpdateOptions::ROLLBACK).await?;
    Ok((service.id, updated))
}
