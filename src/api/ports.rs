//! `/x/v1/ports/{id}/{port}`: a raw connection to a port of a task, wherever it runs.

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::Response;
use http::{Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};

use super::ask::Ask;
use super::context::Ctx;
use super::error::Error;
use crate::app::reach;

/// Says which task a name leads to now.
pub(super) async fn find(
    State(ctx): State<Ctx>,
    Path((text, _)): Path<(String, u16)>,
    ask: Ask,
) -> Result<Json<Value>, Error> {
    let read = ctx.read(&ask).await?;
    let task = reach::ports(&read.view, &ask.by.caller, &text)?;
    let service = read.view.service(task.service).map(|it| it.name.as_str()).unwrap_or_default();
    Ok(Json(json!({ "Name": format!("{service}.{}", task.slot) })))
}

/// Turns the client's connection into one to the task's port.
pub(super) async fn open(
    State(ctx): State<Ctx>,
    Path((text, port)): Path<(String, u16)>,
    ask: Ask,
    mut request: Request<Body>,
) -> Result<Response, Error> {
    if !request.headers().contains_key(header::UPGRADE) {
        let text = "this call takes a connection that becomes raw (Upgrade: tcp), as `swarm port-forward` makes it";
        return Err(Error::bad_request(text));
    }
    let read = ctx.read(&ask).await?;
    let task = reach::ports(&read.view, &ask.by.caller, &text)?;
    let node = task.node.ok_or_else(|| Error::unavailable("the task has no node yet"))?;
    let mut port = ctx.app.lines()?.port(node, task.id, port).await?;
    let client = hyper::upgrade::on(&mut request);
    ctx.scope.spawn("forwarded port", async move {
        let joined = async {
            let mut client = TokioIo::new(client.await.map_err(std::io::Error::other)?);
            tokio::io::copy_bidirectional(&mut client, &mut port).await
        };
        if let Err(error) = joined.await {
            tracing::debug!(%error, "a forwarded connection ended");
        }
    });
    let answer = Response::builder()
        .status(StatusCode::SWITCHING_PROTOCOLS)
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, "tcp")
        .body(Body::empty());
    answer.map_err(|error| Error::internal(error.to_string()))
}
