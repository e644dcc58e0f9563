//! `/swarm`: the cluster's settings and this node's membership.

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use swarm_api_types::membership::{
    NodeImportResponse, OMIT_JOIN_TOKENS, SwarmInitBody, SwarmJoinBody,
};
use swarm_app::cluster::{self, RotatableCredential, imported_ids};
use swarm_domain::cluster::{ClusterSpec, DispatcherSpec, Orchestration};
use swarm_domain::node::Availability;

use super::convert;
use crate::context::{HandlerContext, json};
use crate::error::Error;
use crate::node_control::{InitRequest, JoinRequest, LeaveMode};
use crate::protocol::extract::{self, ApiRequest};
use crate::protocol::json_response::SnapshotResponse as _;
use crate::protocol::schemas;

/// `GET /swarm`: returns the cluster's settings and, unless the request has `omit-join-tokens`, its join tokens.
pub(crate) async fn inspect(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let cluster = read.view.cluster.as_ref().ok_or_else(Error::no_leader)?;
    let mut shown = convert::cluster(cluster, read.view.nodes.len());
    if !req.params.flag(OMIT_JOIN_TOKENS) {
        let tokens = ctx.deps.control.join_tokens(cluster)?;
        shown["JoinTokens"] = json!({"Worker": tokens.worker, "Manager": tokens.manager});
    }
    Ok(read.json(&shown))
}

/// `POST /swarm/init`: creates a cluster with this node as its first manager.
///
/// `FirstVni` in the body is the lowest VXLAN identifier that the cluster chooses.
pub(crate) async fn init(
    State(ctx): State<HandlerContext>,
    body: Bytes,
) -> Result<Response, Error> {
    let mut value = extract::json(&body, schemas::INIT)?;
    let given_limit = value.pointer("/Spec/Orchestration/TaskHistoryRetentionLimit").is_some();
    drop_zeros(&mut value);
    // Our own client, which always sends a policy, also sends the default period. Docker's clients omit it.
    let is_period_chosen = value.pointer("/Spec/Dispatcher/HeartbeatPeriod").is_some()
        && value.pointer("/Spec/Policy").is_none();
    let mut body: SwarmInitBody = extract::typed(value)?;
    if is_period_chosen {
        body.spec.dispatcher = DispatcherSpec::chosen(body.spec.dispatcher.heartbeat_period);
    }
    if !given_limit {
        body.spec.orchestration = Orchestration::default();
    }
    body.spec.encryption_config.auto_lock_managers |= body.auto_lock_managers;
    let request = InitRequest {
        listen_addr: body.listen_addr,
        advertise_addr: body.advertise_addr,
        data_path_addr: body.data_path_addr,
        data_path_port: body.data_path_port,
        force_new_cluster: body.force_new_cluster,
        spec: body.spec,
        availability: availability(&body.availability)?,
        address_pools: body.default_addr_pool,
        subnet_size: body.subnet_size,
        first_vni: body.first_vni,
        cluster_id: body.cluster_id,
        node_id: body.node_id,
    };
    let node = cluster::init(&ctx.app, request).await?;
    Ok(json(StatusCode::OK, &Value::String(node.to_string())))
}

/// Removes Go's zero values, which clients send for settings that the user left at the default.
fn drop_zeros(value: &mut Value) {
    for (parent, member) in
        [("/Spec/CAConfig", "NodeCertExpiry"), ("/Spec/Dispatcher", "HeartbeatPeriod")]
    {
        let members = value.pointer_mut(parent).and_then(Value::as_object_mut);
        if let Some(members) = members
            && members.get(member).is_some_and(|number| number == 0)
        {
            members.remove(member);
        }
    }
    if let Some(raft) = value.pointer_mut("/Spec/Raft").and_then(Value::as_object_mut) {
        let is_tick = |name: &str| matches!(name, "ElectionTick" | "HeartbeatTick");
        raft.retain(|name, number| !is_tick(name) || *number != 0);
    }
}

pub(crate) fn availability(text: &str) -> Result<Availability, Error> {
    match text.to_ascii_lowercase().as_str() {
        "" | "active" => Ok(Availability::Active),
        "pause" => Ok(Availability::Pause),
        "drain" => Ok(Availability::Drain),
        _ => Err(Error::bad_request(format!("invalid Availability: {text:?}"))),
    }
}

/// `POST /swarm/join`: joins this node to a cluster.
pub(crate) async fn join(
    State(ctx): State<HandlerContext>,
    body: Bytes,
) -> Result<Response, Error> {
    let body: SwarmJoinBody = extract::typed(extract::json(&body, schemas::JOIN)?)?;
    let given = body.remote_addrs.into_iter();
    let request = JoinRequest {
        remote_addrs: given.filter(|addr| !addr.trim().is_empty()).collect(),
        token: body.join_token,
        listen_addr: body.listen_addr,
        advertise_addr: body.advertise_addr,
        data_path_addr: body.data_path_addr,
        availability: availability(&body.availability)?,
        behind_nat: body.behind_nat,
    };
    cluster::join(&ctx.app, request).await?;
    Ok(StatusCode::OK.into_response())
}

/// `POST /x/v1/nodes/{id}/import`: creates a node with a given ID, and returns its join token.
pub(crate) async fn import_node(
    State(ctx): State<HandlerContext>,
    Path(id): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let join_token = imported_ids::import_node(&ctx.app, &req.by, &id).await?;
    Ok(json(StatusCode::OK, &json!(NodeImportResponse { join_token })))
}

/// `POST /swarm/leave`: makes this node leave its cluster.
pub(crate) async fn leave(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let leave = match (req.params.flag("force"), req.params.flag("grace")) {
        (false, _) => LeaveMode::Gracefully,
        (true, false) => LeaveMode::Force,
        (true, true) => LeaveMode::ForceWithGrace,
    };
    cluster::leave(&ctx.app, leave).await?;
    Ok(StatusCode::OK.into_response())
}

/// `POST /swarm/update`: updates the cluster's settings.
///
/// `Alerts` in the body replaces all alerts.
pub(crate) async fn update(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let version = req.params.version("swarm")?;
    let mut replaced = Vec::new();
    for (name, key) in [
        ("rotateWorkerToken", RotatableCredential::WorkerToken),
        ("rotateManagerToken", RotatableCredential::ManagerToken),
        ("rotateManagerUnlockKey", RotatableCredential::UnlockKey),
    ] {
        replaced.extend(req.params.strict_bool(name)?.then_some(key));
    }
    let mut value = extract::json(&body, schemas::CLUSTER)?;
    if let Some(members) = value.as_object_mut() {
        members.remove("version");
    }
    let view = ctx.read_to_change().await?.view;
    let current = view.cluster.as_ref().ok_or_else(Error::no_leader)?;
    super::cluster_settings::merge_into_update(&mut value, &current.spec, view.nodes.len());
    let spec: ClusterSpec = extract::typed(value)?;
    cluster::update(&ctx.app, &req.by, spec, version, &replaced).await?;
    Ok(StatusCode::OK.into_response())
}

/// `GET /swarm/unlockkey`: returns the key that unlocks managers if autolock is enabled.
pub(crate) async fn unlock_key(State(ctx): State<HandlerContext>) -> Result<Response, Error> {
    let key = cluster::unlock_key(&ctx.app).await?;
    Ok(json(StatusCode::OK, &json!({ "UnlockKey": key })))
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct SwarmUnlockBody {
    unlock_key: String,
}

/// `POST /swarm/unlock`: unlocks this manager with the unlock key.
pub(crate) async fn unlock(
    State(ctx): State<HandlerContext>,
    body: Bytes,
) -> Result<Response, Error> {
    let body: SwarmUnlockBody = extract::typed(extract::json(&body, schemas::UNLOCK)?)?;
    cluster::unlock(&ctx.app, &body.unlock_key).await?;
    Ok(StatusCode::OK.into_response())
}
