//! `/x/v1/volumes`: the volumes of all nodes, and the services whose data they hold. Docker's `/volumes` still lists only
//! this host's engine, since programs mount what it lists.

pub(crate) mod backups;
mod converter;
pub(crate) mod creation;
pub(crate) mod downloads;
mod steps;
pub(crate) mod transfers;

use axum::extract::{Path, State};
use axum::response::Response;
use bytes::Bytes;
use http::StatusCode;
use serde_json::json;
use swarm_api_types::volumes::{
    UnusedVolume, VolumeDetachOrUseRequest, VolumeDetachResponse, VolumeDetailsResponse,
    VolumeMountingService, VolumeRemoval,
};
use swarm_app::Caller;
use swarm_app::cluster_volumes::refuse_local_operation;
use swarm_app::volumes::backups::manual_destinations;
use swarm_app::volumes::choices::{self, named};
use swarm_app::volumes::plans::refusals;
use swarm_app::volumes::space::{self, RemoveVolumeRequest, disk_usage};
use swarm_domain::backup::name::original_of_snapshot;
use swarm_health::name_of;
use swarm_health::volumes::{VolumeCopyStatus, VolumeRow, volumes};
use swarm_state::View;

use self::converter::VolumeConverter;
use crate::context::{HandlerContext, json as answer};
use crate::error::Error;
use crate::protocol::extract::{self, ApiRequest};
use crate::protocol::filter::FilterMap;
use crate::protocol::json_response::SnapshotResponse as _;
use crate::protocol::schemas;

/// `GET /x/v1/volumes`: lists volumes. `size` adds their sizes; `volume=NODE/NAME` selects one volume.
pub(crate) async fn list(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let filters = FilterMap::only(&req.params, &["name", "node", "service", "state"])?;
    let read = ctx.read(&req).await?;
    let mut rows = visible_volumes(&read.view, &req.by.caller);
    rows.retain(|row| {
        let owner = |text: &str| row.owners.iter().any(|it| it.starts_with(text));
        filters.any("name", |text| row.name.contains(text))
            && filters.any("node", |text| row.host == text || row.node.to_string() == text)
            && filters.any("service", owner)
            && filters.any("state", |text| row.state.as_str() == text)
    });
    let converter = VolumeConverter::new(&ctx, &read.view, &req.by.caller);
    if let Some(text) = req.params.get("volume") {
        if req.by.caller.sees_everything() {
            refuse_local_operation(&read.view, text)?;
        }
        let row = named(&rows, text)?;
        let spaces = disk_usage(&ctx.app, &read.view, &[row.node], &row.name).await;
        return Ok(read.json(&converter.volume(row, Some(&spaces))));
    }
    let nodes: Vec<_> = rows.iter().map(|row| row.node).collect();
    let spaces = match req.params.flag("size") {
        true => Some(disk_usage(&ctx.app, &read.view, &nodes, "").await),
        false => None,
    };
    Ok(read
        .json(&rows.iter().map(|row| converter.volume(row, spaces.as_ref())).collect::<Vec<_>>()))
}

/// `GET /x/v1/volumes/{name}/details`: shows all copies of a volume, its services, and what the caller can do with it.
/// `size` adds the sizes of the copies.
pub(crate) async fn details(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let (view, caller) = (&read.view, &req.by.caller);
    let (rows, mut snapshots): (Vec<_>, Vec<_>) =
        visible_volumes(view, caller).into_iter().partition(|row| row.name == name);
    snapshots.retain(|row| original_of_snapshot(&row.name) == Some(name.as_str()));
    let current = rows.iter().find(|row| row.standing == Some(VolumeCopyStatus::Current));
    let node = current.or_else(|| rows.first()).map(|row| row.node);
    let node = node.ok_or_else(|| swarm_app::Error::not_found("volume", &name))?;
    let destinations = manual_destinations(caller, view, node, &name);
    let refusals = refusals(caller, view, node, &name);
    let nodes: Vec<_> = rows.iter().map(|row| row.node).collect();
    let spaces = match req.params.flag("size") {
        true => Some(disk_usage(&ctx.app, view, &nodes, &name).await),
        false => None,
    };
    let mounted_by = view.services_mounting(&name).into_iter().filter_map(|(id, is_writer)| {
        let service = view.service(id).filter(|_| caller.sees_service(view, id))?;
        Some(VolumeMountingService { service: service.name.clone(), read_only: !is_writer })
    });
    let converter = VolumeConverter::new(&ctx, view, caller);
    Ok(read.json(&VolumeDetailsResponse {
        copies: rows.iter().map(|row| converter.volume(row, spaces.as_ref())).collect(),
        mounted_by: mounted_by.collect(),
        labelled_backup_location: destinations.labelled,
        stack_backup_locations: destinations.of_stack,
        backup_refusal: destinations.refusal,
        backup_needs_passphrase: destinations.needs_passphrase,
        restore_refusal: refusals.restore,
        transfer_refusal: refusals.transfer,
        unschedule_refusal: refusals.unschedule,
        remove_refusal: refusals.remove,
        snapshots: snapshots.iter().map(|row| converter.volume(row, None)).collect(),
    }))
}

/// `GET /x/v1/volumes/{name}/operations`: lists the running and recent operations on a volume, the newest first.
pub(crate) async fn operations(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let listed = swarm_app::volumes::operations::list(&ctx.app, &req.by.caller, &read.view, &name);
    let records = listed.await?;
    Ok(read.json(&records))
}

/// Returns the volumes that the caller may see. Each volume lists only the replica slots of services that the caller may
/// see.
fn visible_volumes(view: &View, caller: &Caller) -> Vec<VolumeRow> {
    let mut rows = volumes(view);
    rows.retain(|row| caller.sees_volume(view, &row.name));
    for row in &mut rows {
        row.owners.retain(|slot| is_slot_visible(view, caller, slot));
        row.tied.retain(|slot| is_slot_visible(view, caller, slot));
    }
    rows
}

/// Whether the caller may see the service that a replica name such as `shop_db.1` belongs to.
fn is_slot_visible(view: &View, caller: &Caller, slot: &str) -> bool {
    caller.sees_service_named(view, slot.rsplit_once('.').map_or(slot, |(service, _)| service))
}

/// `POST /x/v1/volumes/detach`: unpins a service from the node that holds its volume, so that the service can start with
/// an empty volume on another node.
pub(crate) async fn detach(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let request: VolumeDetachOrUseRequest = extract::typed(extract::json(&body, schemas::VOLUME)?)?;
    let warnings = choices::detach(&ctx.app, &req.by, &request.volume).await?;
    Ok(answer(StatusCode::OK, &VolumeDetachResponse { warnings }))
}

/// `POST /x/v1/volumes/use`: switches a service to an existing copy of its volume on another node.
pub(crate) async fn adopt(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let VolumeDetachOrUseRequest { volume, with } =
        extract::typed(extract::json(&body, schemas::VOLUME)?)?;
    choices::adopt(&ctx.app, &req.by, &[vec![volume], with].concat()).await?;
    Ok(answer(StatusCode::OK, &json!({})))
}

/// `GET /x/v1/volumes/unused`: lists the anonymous volumes that no container refers to. With `all`, unused named volumes
/// are listed too, except those that hold the data of an existing service.
pub(crate) async fn unused(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let (view, all) = (&read.view, req.params.flag("all"));
    let mut found = space::unused(&ctx.app, view, req.params.non_empty("node")).await?;
    found.retain(|it| req.by.caller.sees_volume(view, &it.name));
    for volume in &mut found {
        volume.owners.retain(|slot| is_slot_visible(view, &req.by.caller, slot));
    }
    let shown = |it: space::UnusedVolume| UnusedVolume {
        node: it.node.to_string(),
        hostname: view.node(it.node).map(|node| name_of(node)),
        name: it.name,
        anonymous: it.is_anonymous,
        services: it.owners,
        size: it.bytes,
    };
    Ok(read.json(
        &found.into_iter().filter(|it| all || it.is_anonymous).map(shown).collect::<Vec<_>>(),
    ))
}

/// `POST /x/v1/volumes/remove`: removes a volume from its node, unless a service needs it.
pub(crate) async fn remove(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let VolumeRemoval { volume, force } =
        extract::typed(extract::json(&body, schemas::VOLUME_REMOVAL)?)?;
    let read = ctx.read(&req).await?;
    space::remove(&ctx.app, &req.by, &read, &RemoveVolumeRequest { volume, force }).await?;
    Ok(answer(StatusCode::OK, &json!({})))
}
