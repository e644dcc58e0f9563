//! `POST /x/v1/stacks/check`: tries all changes of a deployment in a dry run, so that a client learns of a rejection
//! before it has changed anything.
//!
//! The ordinary use cases run on a copy of the state (`app/dry_run`), so no rule is repeated here.

use std::collections::BTreeSet;

use axum::body::Bytes;
use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use serde_json::Value;
use swarm_api_types::stacks::{
    DeployChange, DeployCheckRequest, DeployCheckResponse, DeployStep, DeployStepRejection,
    DeployStepWarning,
};
use swarm_app::networks::name_warnings::AmbiguousNameWarnings;
use swarm_app::secrets_and_configs::{
    create_config, create_secret, update_config_labels, update_secret_labels,
};
use swarm_app::services::{
    self, CanaryAfterRollback, PullCredentials, ServiceUpdate, scaling, warnings,
};
use swarm_app::{App, ChangeOrigin, cluster_volumes, networks};
use swarm_domain::ServiceSpec;
use swarm_health::RouteConflictWarnings;
use swarm_state::View;

use crate::context::HandlerContext;
use crate::docker::{network_spec, secrets_and_configs, service_spec};
use crate::error::Error;
use crate::lookup;
use crate::protocol::extract::{self, ApiRequest};
use crate::protocol::json_response::json;
use crate::protocol::schemas;

/// `POST /x/v1/stacks/check`: runs the steps of a stack deployment as a dry run, and returns the steps that would be
/// rejected.
pub(crate) async fn check(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let request: DeployCheckRequest = extract::decode_named(&body, "deployment")?;
    let names: BTreeSet<&str> = request.steps.iter().map(|step| step.name.as_str()).collect();
    let app = ctx.app.for_dry_run(&names).await?;
    // With an idempotency key, all objects of a kind would get the same ID.
    let by = ChangeOrigin { key: None, ..req.by };
    let deployer = by.as_deployer_of(request.stack.as_deref().unwrap_or_default());
    let mut rejections: Vec<DeployStepRejection> = Vec::new();
    let mut warnings = Vec::new();
    for step in &request.steps {
        if rejections.last().is_some_and(|last| last.name == step.name) {
            continue;
        }
        let warning = |message| DeployStepWarning { name: step.name.clone(), message };
        let author = if request.as_deployer.contains(&step.name) { &deployer } else { &by };
        let error = match Box::pin(try_step(&app, author, step)).await {
            Ok(found) => {
                warnings.extend(found.into_iter().map(warning));
                continue;
            }
            Err(error) => error,
        };
        rejections.push(DeployStepRejection { name: step.name.clone(), message: error.message });
        // Later steps may need a network, secret or config, but never another service.
        if !matches!(step.change, DeployChange::CreateService(_) | DeployChange::UpdateService(_)) {
            break;
        }
    }
    let after = app.read_to_change().await?.view;
    let others = request.stack.iter().flat_map(|stack| after.stack_services(stack));
    let names: Vec<&str> =
        (&names | &others.map(|(it, _)| it.name.as_str()).collect()).into_iter().collect();
    let ambiguous = AmbiguousNameWarnings::new(&after, &by.caller, &names);
    let conflicts = RouteConflictWarnings::new(&after);
    for name in names.into_iter().filter(|it| by.caller.sees_service_named(&after, it)) {
        let Some(service) = after.service_named(name).filter(|it| !it.removing) else { continue };
        let found =
            warnings::lasting(&after, service, &conflicts).into_iter().chain(ambiguous.of(name));
        warnings.extend(found.map(|message| DeployStepWarning { name: name.to_owned(), message }));
    }
    let mut seen = BTreeSet::new();
    warnings.retain(|it| seen.insert((it.name.clone(), it.message.clone())));
    Ok(json(StatusCode::OK, &DeployCheckResponse { rejections, warnings }))
}

/// Makes the change of a step in a dry run, and returns the warnings that its request would get.
async fn try_step(app: &App, by: &ChangeOrigin, step: &DeployStep) -> Result<Vec<String>, Error> {
    let (name, view) = (step.name.as_str(), app.read_to_change().await?.view);
    let secret_or_config = |body: &Value| secrets_and_configs::decode(body.to_string().as_bytes());
    match &step.change {
        DeployChange::CreateNetwork(body) => {
            let body = extract::json(body.to_string().as_bytes(), schemas::NETWORK)?;
            // The engine, not the cluster, creates networks of other drivers.
            if network_spec::is_cluster_network(&body) {
                networks::create(app, by, network_spec::read(body)?).await?;
            }
        }
        DeployChange::CreateClusterVolume(body) => {
            cluster_volumes::create(app, by, &extract::typed(body.clone())?).await?;
        }
        DeployChange::CreateSecret(body) => {
            create_secret(app, by, secret_or_config(body)?).await?;
        }
        DeployChange::CreateConfig(body) => {
            create_config(app, by, secret_or_config(body)?).await?;
        }
        DeployChange::UpdateSecret(body) => {
            let at = lookup::secret(&view, name)?.meta.spec_revision;
            update_secret_labels(app, by, name, at, secret_or_config(body)?).await?;
        }
        DeployChange::UpdateConfig(body) => {
            let at = lookup::config(&view, name)?.meta.spec_revision;
            update_config_labels(app, by, name, at, secret_or_config(body)?).await?;
        }
        DeployChange::CreateService(body) => {
            let draft = services::draft(app, by).await?;
            let spec = decode_spec(&view, body)?;
            return Ok(services::create(app, by, &draft, spec).await?.warnings);
        }
        DeployChange::UpdateService(body) => {
            let at = lookup::service(&view, name)?.meta.spec_revision;
            let service = services::read_for_update(app, name, at).await?;
            if step.is_rollback {
                let canary = CanaryAfterRollback::Kept;
                return Ok(services::roll_back_at_revision(app, by, &service, canary)
                    .await?
                    .warnings);
            }
            let spec = decode_spec(&view, body)?;
            let use_latest_build =
                app.has_recent_failed_lookup(&spec.task_template.container_spec.image);
            let update = ServiceUpdate {
                spec,
                credentials: PullCredentials::FromCurrentSpec,
                use_latest_build,
            };
            return Ok(scaling::update_or_scale(app, by, &service, update).await?.warnings);
        }
        DeployChange::SetAutoscaling(Some(policy)) => {
            scaling::enable_autoscaling(app, by, name, policy.clone()).await?;
        }
        DeployChange::SetAutoscaling(None) => {
            scaling::disable_autoscaling(app, by, name, "spec").await?;
        }
        DeployChange::RemoveService => services::remove(app, by, name).await?,
    }
    Ok(Vec::new())
}

/// Decodes a service spec and fills in the IDs of its secrets and configs, which earlier steps of the dry-run deployment
/// may have created.
fn decode_spec(view: &View, body: &Value) -> Result<ServiceSpec, Error> {
    let mut spec: ServiceSpec = extract::typed(body.clone())?;
    for container in spec.task_template.containers_mut() {
        for it in &mut container.secrets {
            it.secret_id = view.secrets_named(&it.secret_name).map_or(it.secret_id, |it| it.id);
        }
        for it in &mut container.configs {
            it.config_id = view.configs_named(&it.config_name).map_or(it.config_id, |it| it.id);
        }
    }
    service_spec::decode(serde_json::json!(spec).to_string().as_bytes())
}
