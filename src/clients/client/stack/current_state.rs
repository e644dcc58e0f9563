//! Reads the part of the cluster's state that the plan of a stack's deployment is computed against.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use serde_json::{Value, json};
use swarm_api_types::errors::ErrorCode;
use swarm_domain::collections::DynSort as _;
use swarm_domain::secret::set_value::name_in_stack;
use swarm_domain::text::base64;
use swarm_manifest::without_folder::DEPLOY_FROM_FOLDER;
use swarm_manifest::{NAMESPACE, Stack, StackSecretOrConfig};

use super::plan::{self, DeployedStackState, LABEL_VERSION_OF, ObjectKind};
use super::{follow, list_with_canaries, wildcard};
use crate::filters::FilterArgs;
use crate::follow::ObservedServiceState;
use crate::{Client, has_code, reply};

/// Reads the existing services, networks, secrets and configs that the stack's deployment plan is computed against.
pub(super) async fn read_current_state(
    client: &Client,
    stack: &Stack,
) -> anyhow::Result<DeployedStackState> {
    let mut present = DeployedStackState {
        services: list_with_canaries(client, &stack.name).await?,
        networks: client.list_networks(&FilterArgs::default()).await?,
        secrets: secrets_and_configs(client, &stack.name, ObjectKind::Secret, &stack.secrets)
            .await?,
        configs: secrets_and_configs(client, &stack.name, ObjectKind::Config, &stack.configs)
            .await?,
        ..DeployedStackState::default()
    };
    if !stack.cluster_volumes.is_empty() {
        present.cluster_volumes = client.list_cluster_volumes().await?;
    }
    let configs = plan::versions(&present.configs);
    for (file, secret_or_config) in &stack.configs {
        let Some(secret_or_config) =
            secret_or_config.as_ref().filter(|_| !stack.kept_configs.contains(file))
        else {
            continue;
        };
        for there in configs.get(file.as_str()).into_iter().flatten() {
            let data = there.spec.extra.get("Data").and_then(Value::as_str);
            if data.is_some_and(|data| {
                base64::decode(data).is_ok_and(|data| data == secret_or_config.data)
            }) || there.set_value.is_some()
                && matches_content(client, ObjectKind::Config, there, &secret_or_config.data)
                    .await?
            {
                present.current.insert(there.id.clone());
            }
        }
    }
    let secrets = plan::versions(&present.secrets);
    for (file, secret_or_config) in &stack.secrets {
        let Some(secret_or_config) =
            secret_or_config.as_ref().filter(|_| !stack.kept_secrets.contains(file))
        else {
            continue;
        };
        for there in secrets.get(file.as_str()).into_iter().flatten() {
            if matches_content(client, ObjectKind::Secret, there, &secret_or_config.data).await? {
                present.current.insert(there.id.clone());
            }
        }
    }
    let kept = deployed_versions(stack, &present)?;
    present.current.extend(kept);
    present.in_use = in_use(client, &present).await?;
    if !stack.hooks.is_empty() || stack.awaited_services().next().is_some() {
        let snapshots = follow::fetch_snapshots(client, &stack.name).await?;
        let failed = snapshots.into_iter().filter(ObservedServiceState::has_failed);
        present.failed_services = failed.map(|it| it.service.spec.name).collect();
    }
    Ok(present)
}

/// Returns the IDs of the versions of the secrets and configs that keep their deployed content: the version that a running
/// service uses, or else the newest one.
fn deployed_versions(stack: &Stack, present: &DeployedStackState) -> anyhow::Result<Vec<String>> {
    let mut ids = Vec::new();
    for (kind, kept, existing) in [
        ("secret", &stack.kept_secrets, &present.secrets),
        ("config", &stack.kept_configs, &present.configs),
    ] {
        let all = plan::versions(existing);
        for name in kept {
            let versions = all.get(name.as_str()).into_iter().flatten();
            let version = plan::deployed_version(versions.copied(), present);
            let version = version.with_context(|| {
                format!("{kind} {name} does not exist, and its content is not stored: {DEPLOY_FROM_FOLDER}")
            })?;
            ids.push(version.id.clone());
        }
    }
    Ok(ids)
}

/// Returns the IDs of the outdated versions of the stack's secrets and configs that a deployment must not remove. A
/// version is kept if some object uses it and does not switch to a new version automatically.
async fn in_use(client: &Client, present: &DeployedStackState) -> anyhow::Result<BTreeSet<String>> {
    let mut ids = BTreeSet::new();
    for (kind, all) in
        [(ObjectKind::Secret, &present.secrets), (ObjectKind::Config, &present.configs)]
    {
        let own = all.iter().filter(|it| it.spec.labels.contains_key(NAMESPACE));
        for earlier in own.filter(|it| !present.current.contains(&it.id)) {
            let found = client.inspect_with_consumers(kind, &earlier.id).await?;
            if found.used_by.iter().any(|user| !user.takes_any_replacement) {
                ids.insert(found.id);
            }
        }
    }
    Ok(ids)
}

/// Reads the existing secrets or configs that the stack files name, and the versions of them that later deployments
/// created.
async fn secrets_and_configs(
    client: &Client,
    stack: &str,
    kind: ObjectKind,
    wanted: &BTreeMap<String, Option<StackSecretOrConfig>>,
) -> anyhow::Result<Vec<reply::ApiSecretOrConfig>> {
    if wanted.is_empty() {
        return Ok(Vec::new());
    }
    let own =
        wanted.iter().filter(|(_, it)| it.is_none()).map(|(name, _)| name_in_stack(stack, name));
    let wanted: BTreeSet<String> = own.chain(wanted.keys().cloned()).collect();
    let named =
        wanted.iter().fold(FilterArgs::default(), |filters, name| filters.with("names", name));
    let later = FilterArgs::default().with("label", LABEL_VERSION_OF);
    let mut all: Vec<reply::ApiSecretOrConfig> = client.list_objects(kind, &named).await?;
    let more: Vec<reply::ApiSecretOrConfig> = client.list_objects(kind, &later).await?;
    let is_mine = |it: &reply::ApiSecretOrConfig| {
        it.spec.labels.get(LABEL_VERSION_OF).is_some_and(|of| wanted.contains(of))
    };
    all.extend(more.into_iter().filter(is_mine));
    if wanted.iter().any(|name| wildcard::prefix(name).is_some()) {
        let every: Vec<reply::ApiSecretOrConfig> =
            client.list_objects(kind, &FilterArgs::default()).await?;
        let is_meant = |it: &reply::ApiSecretOrConfig| {
            wanted.iter().any(|name| wildcard::matches(name, &it.spec.name))
        };
        all.extend(every.into_iter().filter(is_meant));
    }
    all.dyn_sort_by(|a, b| a.id.cmp(&b.id));
    all.dedup_by(|a, b| a.id == b.id);
    Ok(all)
}

/// Whether a secret or config has this content, or a set value that overrides it. The daemon rejects an update with other
/// content before it checks the version. Version 0 never exists, so the request changes nothing in either case.
async fn matches_content(
    client: &Client,
    kind: ObjectKind,
    object: &reply::ApiSecretOrConfig,
    data: &[u8],
) -> anyhow::Result<bool> {
    let body = json!({"Labels": object.spec.labels, "Data": base64::encode(data)});
    match client.update_object(kind, (&object.id, 0), &body).await {
        Err(error) if has_code(&error, ErrorCode::ContentImmutable) => Ok(false),
        Err(error) if has_code(&error, ErrorCode::OutOfSequence) => Ok(true),
        response => response.map(|()| true),
    }
}
