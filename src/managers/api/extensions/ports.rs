//! `/x/v1/ports/{id}/{port}`: a raw connection to a port of a task, wherever it runs.
//!
//! With `?framed=true` the task's data is sent in Docker's multiplexed frames, and an empty frame marks a clean end: a
//! Unix socket has no reset by which a client could detect a lost connection.

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::Response;
use http::{Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use swarm_api_types::services::ForwardTarget;
use swarm_app::access::remote_access;
use swarm_domain::text::media_type::{MULTIPLEXED_STREAM, RAW_STREAM};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use crate::context::HandlerContext;
use crate::docker::service_logs::frame;
use crate::error::Error;
use crate::protocol::extract::ApiRequest;

/// The maximum payload size of one frame of a port-forward stream, in bytes.
const MAX_FRAME_BYTES: usize = 32 << 10;

/// Returns the name of the task that a container or service name currently resolves to.
pub(crate) async fn find(
    State(ctx): State<HandlerContext>,
    Path((text, _)): Path<(String, u16)>,
    req: ApiRequest,
) -> Result<Json<ForwardTarget>, Error> {
    let read = ctx.read(&req).await?;
    let task = remote_access::authorize_port_forward(&read.view, &req.by.caller, &text)?;
    let service = read.view.service(task.service).map(|it| it.name.as_str()).unwrap_or_default();
    Ok(Json(ForwardTarget { name: format!("{service}.{}", task.slot) }))
}

/// Upgrades the client's connection and connects it to the task's port.
pub(crate) async fn open(
    State(ctx): State<HandlerContext>,
    Path((text, port)): Path<(String, u16)>,
    req: ApiRequest,
    mut request: Request<Body>,
) -> Result<Response, Error> {
    if !request.headers().contains_key(header::UPGRADE) {
        let text = "this request requires a connection upgrade (Upgrade: tcp), as `swarm port-forward` \
             sends it";
        return Err(Error::bad_request(text));
    }
    let is_framed = req.params.strict_bool("framed")?;
    let read = ctx.read(&req).await?;
    let task = remote_access::authorize_port_forward(&read.view, &req.by.caller, &text)?;
    let node = task.node.ok_or_else(|| Error::unavailable("the task has no node yet"))?;
    let scope = remote_access::reachable_addresses(&read.view, &req.by.caller, task);
    let mut port = ctx.app.tunnels()?.port(node, task.id, port, scope).await?;
    let client = hyper::upgrade::on(&mut request);
    ctx.scope.spawn("forwarded port", async move {
        let joined = async {
            let mut client = TokioIo::new(client.await.map_err(std::io::Error::other)?);
            if is_framed {
                return relay_framed(client, port).await;
            }
            tokio::io::copy_bidirectional(&mut client, &mut port).await.map(drop)
        };
        if let Err(error) = joined.await {
            tracing::debug!(%error, "a forwarded connection ended");
        }
    });
    let response = Response::builder()
        .status(StatusCode::SWITCHING_PROTOCOLS)
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, "tcp")
        .header(header::CONTENT_TYPE, if is_framed { MULTIPLEXED_STREAM } else { RAW_STREAM })
        .body(Body::empty());
    response.map_err(|error| Error::internal(error.to_string()))
}

async fn relay_framed(
    client: impl AsyncRead + AsyncWrite,
    port: impl AsyncRead + AsyncWrite,
) -> std::io::Result<()> {
    let (mut from_client, mut to_client) = tokio::io::split(client);
    let (mut from_port, mut to_port) = tokio::io::split(port);
    let upstream = async {
        tokio::io::copy(&mut from_client, &mut to_port).await?;
        to_port.shutdown().await
    };
    let downstream = async {
        let mut chunk = vec![0; MAX_FRAME_BYTES];
        loop {
            let length = from_port.read(&mut chunk).await?;
            to_client.write_all(&frame(1, &chunk[..length])).await?;
            to_client.flush().await?;
            if length == 0 {
                return Ok(());
            }
        }
    };
    tokio::try_join!(downstream, upstream).map(drop)
}
