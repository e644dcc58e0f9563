//! `/x/v1/cluster-volumes`: the volumes of CSI plugins and their snapshots.

pub(crate) mod docker;
pub(crate) mod storage_classes;

use axum::extract::{Path, State};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use http::StatusCode;
use swarm_api_types::cluster_volumes::{
    ApiClusterVolume, ApiVolumeSnapshot, ClusterVolumeAdoption, ClusterVolumeAdoptionRequest,
    ClusterVolumeDetails, ClusterVolumeUpdateRequest, ClusterVolumeVersion, PublishStatus,
};
use swarm_app::Caller;
use swarm_app::cluster_volumes::adoption::{self, AdoptionValidation};
use swarm_app::cluster_volumes::{self, StuckRemovalPolicy, snapshots};
use swarm_domain::cluster_volume::spec::ClusterVolumeSpec;
use swarm_domain::cluster_volume::{ClusterVolume, ClusterVolumeOperation, SnapshotReference};
use swarm_state::View;

use crate::context::{HandlerContext, json};
use crate::error::Error;
use crate::protocol::extract::{self, ApiRequest};
use crate::protocol::json_response::SnapshotResponse as _;
use crate::protocol::schemas;

fn convert(view: &View, caller: &Caller, volume: &ClusterVolume) -> ApiClusterVolume {
    let volume = &cluster_volumes::redacted(caller, volume);
    let ClusterVolume { id, meta, spec, status } = volume;
    let attachments = status.attachments.iter().map(|(node, it)| PublishStatus {
        node_id: node.to_string(),
        hostname: view.node(*node).map_or_else(|| node.to_string(), |it| it.title()),
        state: it.state,
        publish_context: it.publish_context.clone(),
    });
    let snapshots = status.snapshots.iter().map(|(name, it)| ApiVolumeSnapshot {
        name: name.clone(),
        created_at: it.created_at.to_string(),
        size_bytes: it.provisioned.as_ref().map_or(0, |it| it.size_bytes),
        ready: it.is_ready(),
        removing: it.removing,
        creation_error: volume
            .failure(&ClusterVolumeOperation::CreateSnapshot(name.clone()))
            .cloned(),
    });
    let services = view.services_using_cluster_volume(volume).into_iter();
    let services = services.filter(|it| caller.sees_service(view, it.id));
    ApiClusterVolume {
        name: spec.name.clone(),
        driver: spec.driver.clone(),
        mountpoint: String::new(),
        created_at: meta.created_at.to_string(),
        labels: spec.labels.clone(),
        scope: "global".to_owned(),
        options: spec.driver_opts.clone(),
        cluster_volume: ClusterVolumeDetails {
            id: id.to_string(),
            version: ClusterVolumeVersion { index: meta.spec_revision.0 },
            created_at: meta.created_at.to_string(),
            updated_at: meta.updated_at.to_string(),
            spec: spec.options.clone(),
            publish_status: attachments.collect(),
            info: status.provisioned.clone(),
            creation_error: volume.failure(&ClusterVolumeOperation::Create).cloned(),
            removing: status.removing,
            storage_class: spec.storage_class.clone(),
            problems: view.cluster_volume_problems(volume),
            services: services.map(|it| it.name.clone()).collect(),
            snapshots: snapshots.collect(),
        },
    }
}

/// `GET /x/v1/cluster-volumes`: lists the cluster volumes.
pub(crate) async fn list(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let (read, caller) = (ctx.read(&req).await?, &req.by.caller);
    let volumes = cluster_volumes::list(&read.view, caller).into_iter();
    Ok(read.json(&volumes.map(|it| convert(&read.view, caller, it)).collect::<Vec<_>>()))
}

/// `GET /x/v1/cluster-volumes/{name}`: returns a cluster volume.
pub(crate) async fn inspect(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let (read, caller) = (ctx.read(&req).await?, &req.by.caller);
    Ok(read.json(&convert(&read.view, caller, cluster_volumes::find(&read.view, caller, &name)?)))
}

/// `POST /x/v1/cluster-volumes`: records a cluster volume, without waiting for the plugin to create it.
pub(crate) async fn create(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let spec: ClusterVolumeSpec = extract::typed(extract::json(&body, schemas::CLUSTER_VOLUME)?)?;
    cluster_volumes::create(&ctx.app, &req.by, &spec).await?;
    let (view, caller) = (ctx.read_to_change().await?.view, &req.by.caller);
    let volume = cluster_volumes::find(&view, caller, &spec.name)?;
    Ok(json(StatusCode::CREATED, &convert(&view, caller, volume)))
}

/// `POST /x/v1/cluster-volumes/{name}/update`: changes the availability of a cluster volume.
pub(crate) async fn update(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let ClusterVolumeUpdateRequest { availability } =
        extract::typed(extract::json(&body, schemas::CLUSTER_VOLUME_UPDATE)?)?;
    cluster_volumes::set_availability(&ctx.app, &req.by, &name, None, availability).await?;
    Ok(StatusCode::OK.into_response())
}

/// `DELETE /x/v1/cluster-volumes/{name}`: deletes a cluster volume. `force` forgets one whose deletion is stuck.
pub(crate) async fn remove(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    cluster_volumes::remove(&ctx.app, &req.by, &name, if_stuck(&req)).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

fn if_stuck(req: &ApiRequest) -> StuckRemovalPolicy {
    if req.params.flag("force") { StuckRemovalPolicy::Forget } else { StuckRemovalPolicy::Wait }
}

/// `POST /x/v1/cluster-volumes/{name}/adopt`: makes an existing volume of a plugin a cluster volume.
pub(crate) async fn adopt(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let ClusterVolumeAdoptionRequest { spec, info, skip_validation } = extract::decode(&body)?;
    let spec = ClusterVolumeSpec { name, ..spec };
    let validation =
        if skip_validation { AdoptionValidation::Skip } else { AdoptionValidation::AskPlugin };
    let validated = adoption::adopt(&ctx.app, &req.by, &spec, &info, validation).await?;
    Ok(json(StatusCode::CREATED, &ClusterVolumeAdoption { validated }))
}

/// `POST /x/v1/cluster-volumes/{name}/forget`: removes a cluster volume, but not its data.
pub(crate) async fn forget(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    adoption::forget(&ctx.app, &req.by, &name, if_stuck(&req)).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// `POST /x/v1/cluster-volumes/{name}/snapshots/{snapshot}`: records a snapshot, without waiting for the plugin.
pub(crate) async fn create_snapshot(
    State(ctx): State<HandlerContext>,
    Path((volume, snapshot)): Path<(String, String)>,
    req: ApiRequest,
) -> Result<Response, Error> {
    snapshots::create(&ctx.app, &req.by, &SnapshotReference { volume, snapshot }).await?;
    Ok(StatusCode::CREATED.into_response())
}

/// `DELETE /x/v1/cluster-volumes/{name}/snapshots/{snapshot}`: deletes a snapshot.
pub(crate) async fn remove_snapshot(
    State(ctx): State<HandlerContext>,
    Path((volume, snapshot)): Path<(String, String)>,
    req: ApiRequest,
) -> Result<Response, Error> {
    snapshots::remove(&ctx.app, &req.by, &SnapshotReference { volume, snapshot }).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
