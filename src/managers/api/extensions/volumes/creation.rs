//! `POST /x/v1/volumes/{name}/create`, and the request to an engine that it leads to.

use axum::extract::{Path, State};
use axum::response::Response;
use bytes::Bytes;
use futures::future::BoxFuture;
use http::StatusCode;
use serde_json::{Value, json};
use swarm_api_types::volumes::{VolumeCreateRequest, VolumeCreationResponse};
use swarm_app::volumes::creation::{
    self, CreateVolumeRequest, CreatedVolume, NodeVolumeCreator, VolumeSettings,
};
use swarm_domain::NodeId;

use crate::context::{HandlerContext, json as answer};
use crate::docker::engines::{AllNodesEngineClient, pass_through};
use crate::error::Error;
use crate::protocol::extract::{self, ApiRequest};
use crate::protocol::schemas;

/// `POST /x/v1/volumes/{name}/create`: creates a volume on one node or on all nodes.
pub(crate) async fn create(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let VolumeCreateRequest { node, driver, driver_opts: options, labels } =
        extract::typed(extract::json(&body, schemas::VOLUME_CREATION)?)?;
    let node = node.filter(|node| !node.is_empty());
    let request =
        CreateVolumeRequest { name, node, settings: VolumeSettings { driver, options, labels } };
    let CreatedVolume { nodes, warnings } = creation::create(&ctx.app, &req.by, &request).await?;
    Ok(answer(StatusCode::OK, &VolumeCreationResponse { nodes, warnings }))
}

impl NodeVolumeCreator for AllNodesEngineClient {
    fn create<'a>(
        &'a self,
        node: NodeId,
        name: &'a str,
        settings: &'a VolumeSettings,
    ) -> BoxFuture<'a, Result<VolumeSettings, swarm_app::Error>> {
        Box::pin(async move {
            let VolumeSettings { driver, options, labels } = settings;
            let body =
                json!({"Name": name, "Driver": driver, "DriverOpts": options, "Labels": labels});
            let volume =
                self.post_json(node, "/volumes/create", &body).await.map_err(pass_through)?;
            // An engine sends `null` for a volume without options or labels.
            let map = |value: &Value| serde_json::from_value(value.clone()).unwrap_or_default();
            Ok(VolumeSettings {
                driver: volume["Driver"].as_str().unwrap_or_default().to_owned(),
                options: map(&volume["Options"]),
                labels: map(&volume["Labels"]),
            })
        })
    }
}
