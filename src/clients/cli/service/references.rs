//! Resolves the names of secrets and configs to the IDs that specs refer to.

use anyhow::{Context as _, bail};
use swarm_client::engine_api::secrets_and_configs::SecretOrConfigKind;
use swarm_client::filters::FilterArgs;
use swarm_client::{Client, reply};
use swarm_domain::container::{ConfigReference, SecretReference};
use swarm_values::UsageError;
use swarm_values::files::SecretOrConfigRef;

/// Resolves the secret names in a service's flags to secret references with IDs.
pub(super) async fn secrets(
    client: &Client,
    requests: &[SecretOrConfigRef],
) -> anyhow::Result<Vec<SecretReference>> {
    check_unique_targets(requests, "secret")?;
    let known = list_by_name(client, SecretOrConfigKind::Secret, requests).await?;
    requests
        .iter()
        .map(|request| {
            let Some(found) = known.iter().find(|known| known.spec.name == request.source) else {
                bail!("secret not found: {}; see `swarm secret ls`", request.source);
            };
            Ok(request.secret(parse_id(&found.id)?, request.source.clone()))
        })
        .collect()
}

/// Resolves the config names in a service's flags to config references with IDs.
pub(super) async fn configs(
    client: &Client,
    requests: &[SecretOrConfigRef],
) -> anyhow::Result<Vec<ConfigReference>> {
    check_unique_targets(requests, "config")?;
    let known = list_by_name(client, SecretOrConfigKind::Config, requests).await?;
    requests
        .iter()
        .map(|request| {
            let Some(found) = known.iter().find(|known| known.spec.name == request.source) else {
                bail!("config not found: {}; see `swarm config ls`", request.source);
            };
            Ok(ConfigReference {
                file: Some(request.file.clone()),
                config_id: parse_id(&found.id)?,
                config_name: request.source.clone(),
            })
        })
        .collect()
}

async fn list_by_name(
    client: &Client,
    kind: SecretOrConfigKind,
    requests: &[SecretOrConfigRef],
) -> anyhow::Result<Vec<reply::ApiSecretOrConfig>> {
    if requests.is_empty() {
        return Ok(Vec::new());
    }
    let filters =
        requests.iter().fold(FilterArgs::default(), |all, one| all.with("name", &one.source));
    client.list_payloads(kind, &filters).await
}

/// Fails if two secret or config references have the same target.
pub(super) fn check_unique_targets(
    requests: &[SecretOrConfigRef],
    kind: &str,
) -> anyhow::Result<()> {
    let mut targets = std::collections::BTreeSet::new();
    for request in requests {
        if !targets.insert((&request.file.name, request.env.is_some())) {
            let source = &request.source;
            bail!(UsageError(format!("duplicate {kind} target for {source} not allowed")));
        }
    }
    Ok(())
}

pub(super) fn parse_id<T: std::str::FromStr>(text: &str) -> anyhow::Result<T>
where
    T::Err: std::error::Error + Send + Sync + 'static,
{
    text.parse().context("the daemon's response contains an invalid ID")
}
