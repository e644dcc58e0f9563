//! `/x/v1/volumes`: the volumes of all nodes, and the services whose data they hold. Docker's `/volumes` still lists only
//! this host's engine, since programs mount what it lists.

pub(super) mod backups;
mod steps;
pub(super) mod transfers;

use axum::extract::State;
use axum::response::Response;
use bytes::Bytes;
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};

use super::context::{Ctx, json as answer};
use super::error::Error;
use super::extract::{self, ApiRequest};
use super::filter::FilterMap;
use super::schemas;
use crate::app::volumes::choices::{self, named};
use crate::app::volumes::space::{
    self, RemoveVolumeRequest, UnusedVolume, VolumeUsageByNode, disk_usage,
};
use crate::domain::Timestamp;
use crate::domain::volume::BackupState;
use crate::health::name_of;
use crate::health::volumes::{CopyStatus, VolumeRow, volumes};
use crate::state::View;

/// The body of a request that names a volume.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct VolumeReferenceBody {
    /// The volume, as `NAME` or `NODE/NAME`.
    volume: String,
    /// Further volume copies on the same node that `swarm volume use` switches to at the same time.
    #[serde(default)]
    with: Vec<String>,
}

/// The body of a request to remove a volume.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct VolumeRemovalBody {
    /// The volume to remove, as `NAME` or `NODE/NAME`.
    volume: String,
    /// Whether to succeed if the volume does not exist.
    #[serde(default)]
    force: bool,
}

/// `GET /x/v1/volumes`: lists volumes. `size` adds their sizes; `volume=NODE/NAME` selects one volume.
pub(super) async fn list(State(ctx): State<Ctx>, req: ApiRequest) -> Result<Response, Error> {
    let filters = FilterMap::only(&req.params, &["name", "node", "service", "state"])?;
    let read = ctx.read(&req).await?;
    let mut rows = volumes(&read.view);
    rows.retain(|row| {
        let owner = |text: &str| row.owners.iter().any(|it| it.starts_with(text));
        filters.any("name", |text| row.name.contains(text))
            && filters.any("node", |text| row.host == text || row.node.to_string() == text)
            && filters.any("service", owner)
            && filters.any("state", |text| row.state.as_str() == text)
    });
    if let Some(text) = req.params.get("volume") {
        let row = named(&rows, text)?;
        let spaces = disk_usage(&ctx.app, &read.view, &[row.node], &row.name).await;
        return Ok(read.json(&volume_json(&read.view, row, Some(&spaces))));
    }
    let nodes: Vec<_> = rows.iter().map(|row| row.node).collect();
    let spaces = match req.params.flag("size") {
        true => Some(disk_usage(&ctx.app, &read.view, &nodes, "").await),
        false => None,
    };
    Ok(read.json(&rows.iter().map(|row| volume_json(&read.view, row, spaces.as_ref())).collect()))
}

fn volume_json(view: &View, row: &VolumeRow, spaces: Option<&VolumeUsageByNode>) -> Value {
    let mut shown = json!({
        "Node": row.node.to_string(),
        "Hostname": row.host,
        "Name": row.name,
        "Services": row.owners,
        "LastUse": row.last_use.map(|at| at.to_string()),
        "State": row.state.as_str(),
        "Standing": row.standing.map(CopyStatus::as_str),
        "Tied": row.tied,
    });
    if let Some(CopyStatus::Other(_, Some(as_of))) = row.standing {
        shown["AsOf"] = as_of.to_string().into();
    }
    let other = || view.data().other_copy(row.node, &row.name)?.data_set;
    let current = view.data().claimed_copy(row.node, &row.name).and_then(|it| it.data_set());
    if let Some(data_set) = current.or_else(other) {
        shown["DataSet"] = data_set.to_string().into();
    }
    let held =
        view.node(row.node).and_then(|it| it.volumes().iter().find(|it| it.name == row.name));
    if let Some(backup) = held.map(|it| &it.backup).filter(|it| **it != BackupState::default()) {
        let last = (backup.last != Timestamp::default()).then(|| backup.last.to_string());
        shown["Backup"] = json!({ "Last": last, "Error": backup.error });
    }
    let copy = view.claims_on(row.node, &row.name).find_map(|claim| claim.standby.as_ref());
    if let Some(copy) = copy {
        shown["Copy"] = json!({
            "Node": view.node(copy.node).map(|node| name_of(node)),
            "Every": copy.every,
            "Of": (copy.copied != Timestamp::default()).then(|| copy.copied.to_string()),
            "Error": copy.error,
        });
    }
    if let Some(spaces) = spaces {
        shown["Size"] = json!(spaces.get(&(row.node, row.name.clone())).and_then(|it| it.bytes));
    }
    shown
}

/// `POST /x/v1/volumes/detach`: lets the service start with an empty volume on another node.
pub(super) async fn detach(
    State(ctx): State<Ctx>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let request: VolumeReferenceBody = extract::typed(extract::json(&body, schemas::VOLUME)?)?;
    let warnings = choices::detach(&ctx.app, &req.by, &request.volume).await?;
    Ok(answer(StatusCode::OK, &json!({ "Warnings": warnings })))
}

/// `POST /x/v1/volumes/use`: switches the service to the copy of its data on another node.
pub(super) async fn adopt(
    State(ctx): State<Ctx>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let VolumeReferenceBody { volume, with } =
        extract::typed(extract::json(&body, schemas::VOLUME)?)?;
    choices::adopt(&ctx.app, &req.by, &[vec![volume], with].concat()).await?;
    Ok(answer(StatusCode::OK, &json!({})))
}

/// `GET /x/v1/volumes/unused`: lists anonymous volumes that no container refers to; with `all` also named ones, except
/// for the data of existing services.
pub(super) async fn unused(State(ctx): State<Ctx>, req: ApiRequest) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let (view, all) = (&read.view, req.params.flag("all"));
    let found = space::unused(&ctx.app, view, req.params.non_empty("node")).await?;
    let shown = |it: UnusedVolume| {
        json!({
            "Node": it.node.to_string(),
            "Hostname": view.node(it.node).map(|node| name_of(node)),
            "Name": it.name,
            "Anonymous": it.is_anonymous,
            "Services": it.owners,
            "Size": it.bytes,
        })
    };
    Ok(read.json(&found.into_iter().filter(|it| all || it.is_anonymous).map(shown).collect()))
}

/// `POST /x/v1/volumes/remove`.
pub(super) async fn remove(
    State(ctx): State<Ctx>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let VolumeRemovalBody { volume, force } =
        extract::typed(extract::json(&body, schemas::VOLUME_REMOVAL)?)?;
    let read = ctx.read(&req).await?;
    space::remove(&ctx.app, &req.by, &read, &RemoveVolumeRequest { volume, force }).await?;
    Ok(answer(StatusCode::OK, &json!({})))
}
