//! `GET /x/v1/secrets` and `GET /x/v1/configs`: secrets and configs with the consumers that the caller may see.

use std::collections::{BTreeMap, BTreeSet};

use axum::extract::{Path, State};
use axum::response::Response;
use swarm_api_types::secrets_and_configs::{
    ConfigContent, SecretOrConfigConsumerKind, SecretOrConfigConsumerResponse,
    SecretOrConfigDetails, SecretOrConfigRemoval, SecretOrConfigSummary,
};
use swarm_app::Caller;
use swarm_app::secrets_and_configs::{self, SecretOrConfigRemovalMode};
use swarm_domain::access::{SHARED, stack_of};
use swarm_domain::certificate::{ACME, BY_ACME, CERTIFICATE};
use swarm_domain::collections::DynSort as _;
use swarm_domain::secret::SecretOrConfigSpec;
use swarm_domain::{Config, Secret, Timestamp};
use swarm_state::{ObjectKey, SecretOrConfigConsumer, View};

use crate::context::HandlerContext;
use crate::error::Error;
use crate::lookup;
use crate::protocol::extract::ApiRequest;
use crate::protocol::json_response::SnapshotResponse as _;

struct SecretOrConfig<'a> {
    key: ObjectKey,
    id: String,
    created_at: Timestamp,
    spec: &'a SecretOrConfigSpec,
}

impl<'a> SecretOrConfig<'a> {
    fn of_secret(secret: &'a Secret) -> Self {
        let Secret { id, meta, spec, .. } = secret;
        Self { key: ObjectKey::Secret(*id), id: id.to_string(), created_at: meta.created_at, spec }
    }

    fn of_config(config: &'a Config) -> Self {
        let Config { id, meta, spec, .. } = config;
        Self { key: ObjectKey::Config(*id), id: id.to_string(), created_at: meta.created_at, spec }
    }
}

/// The consumers of all secrets and configs, from which the responses for one caller are built.
struct ConsumerReport<'a> {
    view: &'a View,
    caller: &'a Caller,
    consumers: BTreeMap<ObjectKey, BTreeSet<SecretOrConfigConsumer>>,
}

impl<'a> ConsumerReport<'a> {
    fn new(ctx: &HandlerContext, view: &'a View, caller: &'a Caller) -> Self {
        Self { view, caller, consumers: view.secret_or_config_consumers(ctx.deps.env.clock.now()) }
    }

    fn consumers_of(&self, key: ObjectKey) -> Vec<SecretOrConfigConsumer> {
        self.consumers.get(&key).into_iter().flatten().cloned().collect()
    }

    /// Lists the secrets or configs that the caller may see, sorted by name.
    fn list(&self, all: impl Iterator<Item = SecretOrConfig<'a>>) -> Vec<SecretOrConfigSummary> {
        let visible = all
            .filter(|it| self.caller.sees(&it.spec.labels) || it.spec.labels.contains_key(SHARED));
        let mut rows: Vec<_> = visible.map(|it| self.summary(&it)).collect();
        rows.dyn_sort_by(|a, b| a.name.cmp(&b.name));
        rows
    }

    fn summary(&self, secret_or_config: &SecretOrConfig<'_>) -> SecretOrConfigSummary {
        let labels = &secret_or_config.spec.labels;
        let all = self.consumers_of(secret_or_config.key);
        let visible = all.iter().filter(|it| self.caller.sees_consumer(self.view, it));
        let consumers: Vec<_> = visible.map(consumer).collect();
        SecretOrConfigSummary {
            id: secret_or_config.id.clone(),
            name: secret_or_config.spec.name.clone(),
            stack: stack_of(labels).to_owned(),
            created_at: secret_or_config.created_at.to_string(),
            shared: labels.contains_key(SHARED),
            managed: labels.contains_key(ACME)
                || labels.get(CERTIFICATE).is_some_and(|it| it == BY_ACME),
            consumers_hidden: consumers.len() < all.len() || !self.caller.sees(labels),
            consumers,
        }
    }

    fn details(&self, secret_or_config: &SecretOrConfig<'_>) -> SecretOrConfigDetails {
        let removal = match secrets_and_configs::required_removal_mode(
            &self.consumers_of(secret_or_config.key),
        ) {
            _ if !secrets_and_configs::may_remove(self.view, self.caller, secret_or_config.key) => {
                SecretOrConfigRemoval::Forbidden
            }
            Some(SecretOrConfigRemovalMode::IfUnused) => SecretOrConfigRemoval::Possible,
            Some(SecretOrConfigRemovalMode::Forced) => SecretOrConfigRemoval::NeedsForce,
            None => SecretOrConfigRemoval::InUse,
        };
        SecretOrConfigDetails {
            summary: self.summary(secret_or_config),
            labels: secret_or_config.spec.labels.clone(),
            template: secret_or_config.spec.is_template(),
            removal,
            content: None,
        }
    }
}

fn consumer(consumer: &SecretOrConfigConsumer) -> SecretOrConfigConsumerResponse {
    use {SecretOrConfigConsumer as Consumer, SecretOrConfigConsumerKind as Kind};
    let (kind, name) = match consumer {
        Consumer::Containers(service) => (Kind::Service, service.as_str()),
        Consumer::PreviousVersion(service) => (Kind::PreviousVersion, service.as_str()),
        Consumer::StackHistory(stack) => (Kind::StackHistory, stack.as_str()),
        Consumer::Backups { volume, .. } => (Kind::VolumeBackups, volume.as_str()),
        Consumer::ErrorPage(service) => (Kind::ErrorPage, service.as_str()),
        Consumer::DefaultErrorPage => (Kind::DefaultErrorPage, ""),
        Consumer::Certificate(host) | Consumer::RedundantCertificate(host) => {
            (Kind::Certificate, host.as_str())
        }
        Consumer::AcmeDns | Consumer::AcmeBinding | Consumer::AcmeAccount => (Kind::Acme, ""),
        Consumer::ClusterVolume(name) => (Kind::ClusterVolume, name.as_str()),
        Consumer::GitSource(stack) => (Kind::GitSource, stack.as_str()),
    };
    SecretOrConfigConsumerResponse { kind, name: name.to_owned(), current: consumer.is_current() }
}

/// `GET /x/v1/secrets`: lists the secrets with their consumers.
pub(crate) async fn list_secrets(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let report = ConsumerReport::new(&ctx, &read.view, &req.by.caller);
    Ok(read.json(&report.list(read.view.secrets.values().map(|it| SecretOrConfig::of_secret(it)))))
}

/// `GET /x/v1/configs`: lists the configs with their consumers.
pub(crate) async fn list_configs(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let report = ConsumerReport::new(&ctx, &read.view, &req.by.caller);
    Ok(read.json(&report.list(read.view.configs.values().map(|it| SecretOrConfig::of_config(it)))))
}

/// `GET /x/v1/secrets/{id}`: returns one secret, without its value.
pub(crate) async fn inspect_secret(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let secret = SecretOrConfig::of_secret(lookup::secret(&read.view, &text)?);
    Ok(read.json(&ConsumerReport::new(&ctx, &read.view, &req.by.caller).details(&secret)))
}

/// `GET /x/v1/configs/{id}`: returns one config, with its content if the caller may read it.
pub(crate) async fn inspect_config(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let config = lookup::config(&read.view, &text)?;
    let content = secrets_and_configs::may_read_content(&req.by.caller, config).then(|| {
        let text = std::str::from_utf8(&config.data).ok().filter(|text| !text.contains('\0'));
        ConfigContent { bytes: config.data.len(), text: text.map(str::to_owned) }
    });
    let report = ConsumerReport::new(&ctx, &read.view, &req.by.caller);
    let details = report.details(&SecretOrConfig::of_config(config));
    Ok(read.json(&SecretOrConfigDetails { content, ..details }))
}
