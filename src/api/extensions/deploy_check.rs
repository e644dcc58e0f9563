//! `POST /x/v1/stacks/check`: tries all changes of a deployment in a dry run, so that a client learns of a rejection
//! before it has changed anything.
//!
//! The ordinary use cases run on a copy of the state (`app/dry_run`), so no rule is repeated here.

use axum::body::Bytes;
use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use serde_json::Value;
use swarm_api_types::stacks::{
    DeployChange, DeployCheckRequest, DeployCheckResponse, DeployStep, DeployStepRejection,
    DeployStepWarning,
};
use swarm_app::network_warnings::AmbiguousNameWarnings;
use swarm_app::secrets_and_configs::{
    create_config, create_secret, update_config_labels, update_secret_labels,
};
use swarm_app::services::{self, PullCredentials, ServiceUpdate};
use swarm_app::{App, ChangeOrigin, cluster_volumes, networks, scaling};
use swarm_domain::ServiceSpec;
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
    let names = request.steps.iter().map(|step| step.name.as_str()).collect();
    let app = ctx.app.for_dry_run(&names).await?;
    // With an idempotency key, all objects of a kind would get the same ID.
    let by = ChangeOrigin { key: None, ..req.by };
    let mut rejections: Vec<DeployStepRejection> = Vec::new();
    let mut warnings = Vec::new();
    for step in &request.steps {
        if rejections.last().is_some_and(|last| last.name == step.name) {
            continue;
        }
        let before = app.read_to_change().await?.view;
        let result = Box::pin(try_step(&app, &by, step)).await;
        let warning = |message| DeployStepWarning { name: step.name.clone(), message };
        warnings.extend(app.take_webhook_warnings().into_iter().map(warning));
        let is_service =
            matches!(step.change, DeployChange::CreateService(_) | DeployChange::UpdateService(_));
        let Err(error) = result else {
            if is_service {
                let after = app.read_to_change().await?.view;
                let found = swarm_health::mount_change_warnings(&before, &after, &step.name);
                warnings.extend(found.into_iter().map(warning));
            }
            continue;
        };
        rejections.push(DeployStepRejection { name: step.name.clone(), message: error.message });
        // Later steps may need a network, secret or config, but never another service.
        if !is_service {
            break;
        }
    }
    let after = app.read_to_change().await?.view;
    let ambiguous =
        AmbiguousNameWarnings::new(&after, &by.caller, &Vec::from_iter(names.iter().copied()));
    for name in names.into_iter().filter(|it| by.caller.sees_service_named(&after, it)) {
        let warning = |message| DeployStepWarning { name: name.to_owned(), message };
        warnings.extend(ambiguous.of(name).into_iter().map(warning));
    }
    Ok(json(StatusCode::OK, &DeployCheckResponse { rejections, warnings }))
}

async fn try_step(app: &App, by: &ChangeOrigin, step: &DeployStep) -> Result<(), Error> {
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
            services::create(app, by, &draft, spec).await?;
        }
        DeployChange::UpdateService(body) => {
            let at = lookup::service(&view, name)?.meta.spec_revision;
            let service = services::read_for_update(app, name, at).await?;
            let update = ServiceUpdate {
                spec: decode_spec(&view, body)?,
                credentials: PullCredentials::FromCurrentSpec,
                use_latest_build: false,
            };
            services::update(app, by, &service, update).await?;
        }
        DeployChange::SetAutoscaling(Some(policy)) => {
            scaling::enable_autoscaling(app, by, name, policy.clone()).await?;
        }
        DeployChange::SetAutoscaling(None) => {
            scaling::disable_autoscaling(app, by, name, "spec").await?;
        }
        DeployChange::RemoveService => services::remove(app, by, name).await?,
    }
    Ok(())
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
