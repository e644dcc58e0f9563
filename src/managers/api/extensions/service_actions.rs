//! `POST /x/v1/services/{id}/plan` and `/apply`: actions on a service, such as scaling it or changing its image.

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::response::Response;
use http::StatusCode;
use swarm_api_types::services::service_actions::{
    ServiceActionBody, ServiceActionPlanResponse, ServiceActionResponse,
};
use swarm_app::services::actions::{self, ServiceActionPlan, ServiceActionRequest};
use swarm_app::services::local_images;
use swarm_domain::Revision;
use swarm_domain::cluster_image::ClusterImageReference;
use swarm_domain::service::action::{ContainerEdit, ServiceAction};
use swarm_domain::service::image::{DistributionInspect, tagged};
use swarm_domain::validate::is_image;

use crate::context::{HandlerContext, json};
use crate::docker::engine::MAX_RESPONSE_BYTES;
use crate::docker::system::REGISTRY_TIMEOUT;
use crate::error::Error;
use crate::protocol::extract::{self, ApiRequest};

/// `POST /x/v1/services/{id}/plan`: describes what an action would do, and changes nothing.
pub(crate) async fn plan(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let (request, lookup_warning) = decode(&ctx, text, &body).await?;
    let ServiceActionPlan { revision, effects, mut warnings, changes, undone_by } =
        Box::pin(actions::plan(&ctx.app, &req.by, &request)).await?;
    warnings.extend(lookup_warning);
    let plan =
        ServiceActionPlanResponse { version: revision.0, effects, warnings, changes, undone_by };
    Ok(json(StatusCode::OK, &plan))
}

/// `POST /x/v1/services/{id}/apply`: carries out an action.
pub(crate) async fn apply(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let (request, lookup_warning) = decode(&ctx, text, &body).await?;
    let mut warnings = Box::pin(actions::apply(&ctx.app, &req.by, &request)).await?;
    warnings.extend(lookup_warning);
    Ok(json(StatusCode::OK, &ServiceActionResponse { warnings }))
}

/// Decodes a request, and looks up the digest of the image that it sets. Also returns a warning if that lookup has failed.
async fn decode(
    ctx: &HandlerContext,
    service: String,
    body: &[u8],
) -> Result<(ServiceActionRequest, Option<String>), Error> {
    let ServiceActionBody { action, version } = extract::typed(extract::parsed(body)?)?;
    let (mut distribution, mut warning) = (None, None);
    if let Some(image) = image_to_resolve(&action) {
        distribution = inspect_distribution(ctx, &image).await;
        if distribution.is_none() {
            local_images::record_failed_lookup(&ctx.app, &image).await;
            warning = Some(format!(
                "The digest of {image} could not be read from its registry. Check the name: each \
                 node pulls the tag itself, so nodes may run different versions."
            ));
        }
    }
    let revision = version.map(Revision);
    Ok((ServiceActionRequest { service, revision, action, distribution }, warning))
}

/// Returns the image that an action sets, if only a registry knows its digest. The use case pins a cluster image itself,
/// and rejects an invalid name.
fn image_to_resolve(action: &ServiceAction) -> Option<String> {
    let ServiceAction::Update(ContainerEdit { image: Some(image), .. }) = action else {
        return None;
    };
    let is_in_registry = matches!(ClusterImageReference::parse(image), Ok(None));
    (is_image(image) && is_in_registry && !image.contains('@')).then(|| tagged(image))
}

/// Asks an image's registry for its digest and platforms, through the local engine and without credentials.
async fn inspect_distribution(ctx: &HandlerContext, image: &str) -> Option<DistributionInspect> {
    let lookup = async {
        let path = ctx.engine.versioned_path(&format!("/distribution/{image}/json"), None).await;
        let response = ctx.engine.stream(&path).await.ok().filter(|it| it.status().is_success())?;
        let bytes = axum::body::to_bytes(response.into_body(), MAX_RESPONSE_BYTES).await.ok()?;
        serde_json::from_slice(&bytes).ok()
    };
    ctx.deps.env.clock.timeout(REGISTRY_TIMEOUT, lookup).await.ok().flatten()
}
