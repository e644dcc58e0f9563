//! Simple service actions that the CLI and the libraries share. Each returns the version for which its caller can wait.

use swarm_domain::ServiceSpec;

use super::awaited_version::AwaitedVersion;
use super::engine_api::services::ServiceUpdateOptions;
use super::follow::AwaitedServiceChange;
use super::{Client, Error, reply};

/// Sets a service's replica count.
pub async fn scale(client: &Client, name: &str, count: u64) -> anyhow::Result<AwaitedVersion> {
    let service = client.inspect_service(name).await?;
    let mut spec = service.spec.clone();
    spec.set_replicas(count).map_err(anyhow::Error::msg)?;
    let updated = client.update_service(&service, &spec, ServiceUpdateOptions::default()).await?;
    Ok(AwaitedVersion::updated(&service, &updated, AwaitedServiceChange::Update))
}

/// Updates a service to the spec that `change` makes of its current one.
pub async fn update(
    client: &Client,
    name: &str,
    change: impl FnOnce(&mut ServiceSpec) -> Result<(), Error>,
) -> Result<AwaitedVersion, Error> {
    let service = client.inspect_service(name).await?;
    let mut spec = service.spec.clone();
    change(&mut spec)?;
    let updated = client.update_service(&service, &spec, ServiceUpdateOptions::default()).await?;
    Ok(AwaitedVersion::updated(&service, &updated, AwaitedServiceChange::Update))
}

pub async fn run(client: &Client, name: &str) -> anyhow::Result<AwaitedVersion> {
    let service = client.inspect_service(name).await?;
    let mut spec = service.spec.clone();
    spec.request_job_run().map_err(anyhow::Error::msg)?;
    let updated = client.update_service(&service, &spec, ServiceUpdateOptions::default()).await?;
    let after = service.last_manual_run().map(|it| it.number);
    Ok(AwaitedVersion::updated(&service, &updated, AwaitedServiceChange::JobRun { after }))
}

/// Rolls a service back to its previous spec. Also returns the daemon's response.
pub async fn roll_back(
    client: &Client,
    name: &str,
) -> anyhow::Result<(AwaitedVersion, reply::UpdateResponse)> {
    let service = client.inspect_service(name).await?;
    let updated =
        client.update_service(&service, &service.spec, ServiceUpdateOptions::ROLLBACK).await?;
    Ok((AwaitedVersion::updated(&service, &updated, AwaitedServiceChange::Rollback), updated))
}
