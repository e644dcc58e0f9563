//! `/services`: the services that users define.

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use serde_json::{Value, json};
use swarm_api_types::services::ServiceImportRequest;
use swarm_app::networks::name_warnings::AmbiguousNameWarnings;
use swarm_app::networks::rules::keep_stack_file_rules;
use swarm_app::services::admit::set_registry_auth;
use swarm_app::services::scaling::update_or_scale;
use swarm_app::services::socket_mounts::keep_api_label;
use swarm_app::services::{self, PullCredentials, ServiceUpdate};
use swarm_domain::access::STACK;
use swarm_domain::labels::ONE_OFF;
use swarm_domain::service::{Service, ServiceSpec};
use swarm_health::services::progress::progress;
use swarm_health::{LocalImageIndex, RouteConflictWarnings};
use swarm_state::State as Replicated;

use super::verdict::Wait;
use super::{convert, preserved_fields, service_spec};
use crate::context::{HandlerContext, json};
use crate::error::Error;
use crate::lookup;
use crate::protocol::extract::{self, ApiRequest};
use crate::protocol::filter::FilterMap;
use crate::protocol::json_response::SnapshotResponse as _;
use crate::protocol::schemas;

/// `GET /services`: lists the services.
pub(crate) async fn list(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let known = ["id", "label", "mode", "name", "runtime"];
    let filters = FilterMap::only(&req.params, &known)?;
    let with_status = req.params.strict_bool("status")?;
    let read = ctx.read(&req).await?;
    let hides_canaries = !with_status && selects_one_stack(&filters);
    let zones = ctx.deps.env.time_zones.database();
    let selected = read
        .view
        .services
        .values()
        .filter(|service| !service.removing && matches(&read.view, service, &filters))
        .filter(|service| !hides_canaries || !is_managed_canary(&read.view, service));
    if req.params.strict_bool("summary")? {
        return Ok(read.json_array(
            selected.filter_map(|it| convert::ServiceSummary::of(&read.view, it, &zones)),
        ));
    }
    let (conflicts, images) =
        (&RouteConflictWarnings::new(&read.view), &LocalImageIndex::new(&read.view));
    let selected: Vec<_> = selected.collect();
    let wait = Wait::of(&req, &read.view, ctx.deps.env.clock.now())?;
    let names = selects_one_stack(&filters).then(|| {
        let names: Vec<_> = selected.iter().map(|it| it.name.as_str()).collect();
        AmbiguousNameWarnings::new(&read.view, &req.by.caller, &names)
    });
    let shown = selected.into_iter().map(|service| {
        let mut shown = convert::service(&read.view, service, conflicts, images, &zones);
        if req.is_own_client && selects_one_stack(&filters) {
            convert::show_obstacle(&mut shown, &read.view, service, ctx.deps.env.clock.now());
        }
        if let Some(wait) = wait {
            wait.show_verdict(&mut shown, &read.view, service);
        }
        for warning in names.iter().flat_map(|it| it.of(&service.name)) {
            match shown["Warnings"].as_array_mut() {
                Some(all) => all.push(warning.into()),
                None => shown["Warnings"] = json!([warning]),
            }
        }
        if with_status {
            shown["ServiceStatus"] = convert::service_status(&read.view, service);
            shown["Progress"] = progress(&read.view, service).to_string().into();
        }
        shown
    });
    Ok(read.json_array(shown))
}

/// Whether the filters of a service list request select exactly the services of one stack. `docker stack deploy --prune`
/// and `docker stack rm` send such a request, without the `status` parameter, to find the services to remove. The
/// response to that request omits canary services that the cluster manages, because they are in no stack file and are
/// removed with their primary services.
fn selects_one_stack(filters: &FilterMap) -> bool {
    let is_stack = |label: &str| label.split_once('=').is_some_and(|(key, _)| key == STACK);
    matches!(filters.values("label"), [label] if is_stack(label))
        && ["id", "mode", "name"].iter().all(|key| filters.values(key).is_empty())
}

fn is_managed_canary(state: &Replicated, service: &Service) -> bool {
    let primary = state.current_spec(service).and_then(|spec| state.primary_of_managed(spec));
    primary.is_some_and(|it| !it.service.removing)
}

fn matches(state: &Replicated, service: &Service, filters: &FilterMap) -> bool {
    let Some(spec) = state.current_spec(service) else { return false };
    filters.prefix("id", &[&service.id.to_string()])
        && filters.prefix("name", &[&service.name])
        && filters.labels("label", &spec.labels)
        && filters.any("mode", |wanted| wanted == spec.mode.as_str())
        && filters.any("runtime", |wanted| wanted.is_empty() || wanted == spec.runtime())
        // The internal services of standalone containers are listed only on request, with a `runtime` filter.
        && (!spec.is_attachment() || !filters.values("runtime").is_empty())
        // Those of one-off tasks are listed only with a filter for their label.
        && (!spec.is_one_off() || filters.values("label").iter().any(|it| it.starts_with(ONE_OFF)))
}

/// `GET /services/{id}`: returns one service.
pub(crate) async fn inspect(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let with_defaults = req.params.strict_bool("insertDefaults")?;
    let read = ctx.read(&req).await?;
    let service = lookup::service(&read.view, &text)?;
    let zones = ctx.deps.env.time_zones.database();
    let (conflicts, images) = (
        &RouteConflictWarnings::new(&read.view),
        &LocalImageIndex::for_service(&read.view, service),
    );
    let mut shown = convert::service(&read.view, service, conflicts, images, &zones);
    convert::show_new_rollback(&mut shown, service, ctx.deps.env.clock.now());
    if req.is_own_client {
        convert::show_obstacle(&mut shown, &read.view, service, ctx.deps.env.clock.now());
    } else {
        convert::show_cron_job_update(&mut shown, &read.view, service);
    }
    if let Some(wait) = Wait::of(&req, &read.view, ctx.deps.env.clock.now())? {
        wait.show_verdict(&mut shown, &read.view, service);
    }
    if with_defaults {
        convert::insert_defaults(&mut shown);
    }
    Ok(read.json(&shown))
}

/// `POST /services/create`: creates a service.
pub(crate) async fn create(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let draft = services::draft(&ctx.app, &req.by).await?;
    let mut spec = service_spec::read(extract::json(&body, schemas::SERVICE)?, Some(draft.name()))?;
    set_registry_auth(&mut spec, req.registry_auth);
    let created = services::create(&ctx.app, &req.by, &draft, spec).await?;
    let stored = created.spec.clone().filter(|_| req.is_own_client);
    Ok(json(StatusCode::CREATED, &with_spec(convert::created_service(created), stored.as_deref())))
}

/// Adds the stored spec to a response, so that our own client can tell its version from a later one while it waits.
fn with_spec(mut response: Value, stored: Option<&ServiceSpec>) -> Value {
    if let Some(spec) = stored {
        response["Spec"] = convert::spec_json(spec);
    }
    response
}

/// `POST /x/v1/services/import`: creates a service whose replicas continue on the nodes on which they have run.
///
/// A replica's `State` is `running`, `complete` or `failed`, and its optional `NotBefore` is in Unix nanoseconds. The optional
/// `VirtualIPs` has the service's addresses by network name.
pub(crate) async fn import(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let ServiceImportRequest { spec, replicas, virtual_ips } =
        extract::decode_named(&body, "import")?;
    let draft = services::draft(&ctx.app, &req.by)
        .await?
        .importing(&req.by, services::ServiceImport { replicas, virtual_ips })?;
    let mut spec = service_spec::decode(spec.to_string().as_bytes())?;
    set_registry_auth(&mut spec, req.registry_auth);
    let created = services::create(&ctx.app, &req.by, &draft, spec).await?;
    Ok(json(StatusCode::CREATED, &convert::created_service(created)))
}

/// `POST /services/{id}/update`: updates a service or rolls it back.
pub(crate) async fn update(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    ctx.store()?;
    let version = req.params.version("service")?;
    let service = services::read_for_update(&ctx.app, &text, version).await?;
    let mut warnings = Vec::new();
    let stored = match req.params.get("rollback") {
        None | Some("") => {
            let mut update = decode_update(&ctx, service.spec(), &req, &body)?;
            if !req.is_own_client {
                warnings.extend(keep_stack_file_rules(service.spec(), &mut update.spec));
                let view = ctx.store()?.view();
                warnings.extend(keep_api_label(&view, service.spec(), &mut update.spec));
            }
            update_or_scale(&ctx.app, &req.by, &service, update).await?
        }
        Some("previous") => {
            let canary = match req.params.strict_bool("keepCanary")? {
                true => services::CanaryAfterRollback::Kept,
                false => services::CanaryAfterRollback::Removed,
            };
            services::roll_back_at_revision(&ctx.app, &req.by, &service, canary).await?
        }
        Some(other) => {
            let text = format!("unrecognized rollback option {other}");
            return Err(Error::bad_request(text));
        }
    };
    warnings.extend(stored.warnings);
    let response = json!({ "Warnings": Some(warnings).filter(|all| !all.is_empty()) });
    Ok(json(StatusCode::OK, &with_spec(response, req.is_own_client.then_some(&*stored.spec))))
}

/// `POST /x/v1/services/{id}/rollback`: rolls a service back to its previous spec, without requiring its current version
/// number.
pub(crate) async fn roll_back(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    services::roll_back(&ctx.app, &req.by, &text).await?;
    Ok(json(StatusCode::OK, &json!({})))
}

fn decode_update(
    ctx: &HandlerContext,
    current: &ServiceSpec,
    req: &ApiRequest,
    body: &[u8],
) -> Result<ServiceUpdate, Error> {
    let restored =
        if req.is_own_client { None } else { preserved_fields::merge_into_update(body, current) };
    let spec = service_spec::decode(restored.as_deref().unwrap_or(body))?;
    let known = match req.params.get("registryAuthFrom") {
        None | Some("" | "spec") => PullCredentials::FromCurrentSpec,
        Some("previous-spec") => PullCredentials::FromPreviousSpec,
        Some(other) => {
            let text = format!("unsupported registryAuthFrom {other}");
            return Err(Error::bad_request(text));
        }
    };
    let credentials = req.registry_auth.clone().map_or(known, PullCredentials::New);
    let use_latest_build =
        ctx.app.has_recent_failed_lookup(&spec.task_template.container_spec.image);
    Ok(ServiceUpdate { spec, credentials, use_latest_build })
}

/// `DELETE /services/{id}`: removes a service.
pub(crate) async fn remove(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    services::remove(&ctx.app, &req.by, &text).await?;
    Ok(StatusCode::OK.into_response())
}
