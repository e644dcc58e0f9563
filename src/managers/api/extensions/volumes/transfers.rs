//! `POST /x/v1/volumes/{name}/move` and `/copy`: moves or copies a volume to another node.

use axum::extract::{Path, State};
use axum::response::Response;
use swarm_api_types::volumes::VolumeDestination;
use swarm_app::volumes::backups::resolve_node;
use swarm_app::volumes::plans::{self, TransferEffects};
use swarm_app::volumes::transfers::{self, VolumeTransferMode, VolumeTransferRequest};
use swarm_domain::volume::operation::VolumeOperationKind;

use super::steps;
use crate::context::HandlerContext;
use crate::error::Error;
use crate::protocol::extract::ApiRequest;
use crate::protocol::json_response::SnapshotResponse as _;

/// `POST /x/v1/volumes/{name}/copy`: copies a volume to another node and streams the progress.
pub(crate) async fn copy(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    begin(&ctx, &name, &req, VolumeTransferMode::Copy).await
}

/// `POST /x/v1/volumes/{name}/move`: moves a volume to another node. With `to=*` the manager chooses the node; `dry-run`
/// only checks whether the move is possible.
pub(crate) async fn relocate(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let purpose = if req.params.flag("dry-run") {
        VolumeTransferMode::PlanMove
    } else {
        VolumeTransferMode::Move
    };
    begin(&ctx, &name, &req, purpose).await
}

async fn begin(
    ctx: &HandlerContext,
    volume: &str,
    req: &ApiRequest,
    purpose: VolumeTransferMode,
) -> Result<Response, Error> {
    let read = ctx.read(req).await?;
    let [from, to, limit, every, max_age] =
        ["from", "to", "limit", "every", "max-age"].map(|it| req.params.non_empty(it));
    let failover = req.params.flag("failover");
    let request =
        VolumeTransferRequest { volume, purpose, from, to, limit, every, failover, max_age };
    let events = transfers::begin(&ctx.app, &req.by.caller, &read.view, request)?;
    let kind = match purpose {
        VolumeTransferMode::Move => VolumeOperationKind::Move,
        VolumeTransferMode::Copy if every == Some("0") => VolumeOperationKind::Unschedule,
        VolumeTransferMode::Copy => VolumeOperationKind::Copy,
        VolumeTransferMode::PlanMove => {
            let events = futures::stream::unfold(events, |mut events| async move {
                events.recv().await.map(|event| (event, events))
            });
            return Ok(steps::stream_progress(events));
        }
    };
    steps::respond(ctx, req, kind, volume, events)
}

/// `GET /x/v1/volumes/{name}/destinations`: says for each other node whether the volume can move there, or have a standby copy
/// there.
pub(crate) async fn destinations(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let from = resolve_node(&read.view, &name, req.params.non_empty("from"))?;
    let shown = |it: TransferEffects| VolumeDestination {
        node: it.node.to_string(),
        hostname: it.hostname,
        volumes: it.volumes,
        services: it.services,
        standby: it.is_standby,
        move_refusal: it.move_refusal,
        standby_refusal: it.standby_refusal,
    };
    let all = plans::destinations(&req.by.caller, &read.view, &name, from)?;
    Ok(read.json(&all.into_iter().map(shown).collect::<Vec<_>>()))
}
