//! Sends requests to the container engine of any node.

use std::sync::Arc;

use axum::body::Body;
use futures::future::BoxFuture;
use http::{Method, Request, header};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use swarm_app::ErrorKind;
use swarm_app::images::NodeImageStores;
use swarm_domain::NodeId;
use swarm_domain::node::stored_image::StoredImage;
use swarm_domain::text::url;

use super::engine::{LocalEngineClient, engine_error};
use crate::ApiDependencies;
use crate::error::Error;

/// The maximum size of a response from a node's engine that is read into memory, in bytes.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

#[derive(Debug)]
pub(crate) struct AllNodesEngineClient {
    pub(crate) own: LocalEngineClient,
    pub(crate) deps: Arc<ApiDependencies>,
}

impl AllNodesEngineClient {
    /// Sends a request to a node's engine and parses the whole response as JSON.
    pub(crate) async fn request_json(
        &self,
        node: NodeId,
        method: Method,
        path: &str,
    ) -> Result<Value, Error> {
        self.exchange(node, Request::builder().method(method).uri(path), Body::empty()).await
    }

    /// Like [`Self::request_json`], for a POST request with a JSON body.
    pub(crate) async fn post_json(
        &self,
        node: NodeId,
        path: &str,
        body: &Value,
    ) -> Result<Value, Error> {
        let head = Request::post(path).header(header::CONTENT_TYPE, "application/json");
        self.exchange(node, head, Body::from(body.to_string())).await
    }

    /// Sends a POST request to a node's engine, and returns the raw connection to which it is upgraded.
    pub(crate) async fn upgrade(
        &self,
        node: NodeId,
        path: &str,
        body: Option<&Value>,
    ) -> Result<TokioIo<Upgraded>, Error> {
        if self.deps.control.state().node == Some(node) {
            return self.own.upgrade(self.own.connect().await?, path, body).await;
        }
        let dispatcher = self.deps.dispatcher.borrow().clone();
        let tunnels = dispatcher.ok_or_else(swarm_app::Error::no_dispatcher)?.tunnels();
        self.own.upgrade(tunnels.engine(node).await?, path, body).await
    }

    /// Like [`Self::upgrade`], for a request with its own headers.
    pub(crate) async fn send_upgrade(
        &self,
        node: NodeId,
        request: Request<Body>,
    ) -> Result<TokioIo<Upgraded>, Error> {
        if self.deps.control.state().node == Some(node) {
            return self.own.send_upgrade(self.own.connect().await?, request).await;
        }
        let dispatcher = self.deps.dispatcher.borrow().clone();
        let tunnels = dispatcher.ok_or_else(swarm_app::Error::no_dispatcher)?.tunnels();
        self.own.send_upgrade(tunnels.engine(node).await?, request).await
    }

    async fn exchange(
        &self,
        node: NodeId,
        head: http::request::Builder,
        body: Body,
    ) -> Result<Value, Error> {
        let response = self.send(node, head, body).await?;
        let bytes = axum::body::to_bytes(response.into_body(), MAX_RESPONSE_BYTES).await;
        let bytes = bytes.map_err(|error| Error::bad_gateway(&error))?;
        serde_json::from_slice(&bytes).map_err(|error| Error::bad_gateway(&error))
    }

    /// Sends a request to a node's engine, and returns a successful response with its body unread.
    pub(crate) async fn send(
        &self,
        node: NodeId,
        head: http::request::Builder,
        body: Body,
    ) -> Result<axum::response::Response, Error> {
        let request = head.body(body).map_err(|error| Error::internal(error.to_string()))?;
        let is_here = self.deps.control.state().node == Some(node);
        let response = match is_here {
            true => self.own.forward_verbatim(request, None).await?,
            false => {
                let dispatcher = self.deps.dispatcher.borrow().clone();
                let tunnels = dispatcher.ok_or_else(swarm_app::Error::no_dispatcher)?.tunnels();
                let connection = tunnels.engine(node).await?;
                self.own.forward_over(connection, request, None).await?
            }
        };
        if !response.status().is_success() {
            return Err(engine_error(response).await);
        }
        Ok(response)
    }
}

impl NodeImageStores for AllNodesEngineClient {
    fn images(&self, node: NodeId) -> BoxFuture<'_, Result<Vec<StoredImage>, swarm_app::Error>> {
        Box::pin(async move {
            let images =
                self.request_json(node, Method::GET, "/images/json").await.map_err(pass_through)?;
            serde_json::from_value(images).map_err(|error| pass_through(Error::bad_gateway(&error)))
        })
    }

    fn in_use(&self, node: NodeId) -> BoxFuture<'_, Result<Vec<String>, swarm_app::Error>> {
        Box::pin(async move {
            let containers = self.request_json(node, Method::GET, "/containers/json?all=1").await;
            let containers = containers.map_err(pass_through)?;
            let all = containers.as_array().into_iter().flatten();
            // An engine may report an image by ID or by name.
            let images = all.flat_map(|it| [&it["ImageID"], &it["Image"]]);
            Ok(images.filter_map(Value::as_str).map(str::to_owned).collect())
        })
    }

    fn remove<'a>(
        &'a self,
        node: NodeId,
        name: &'a str,
    ) -> BoxFuture<'a, Result<(), swarm_app::Error>> {
        Box::pin(async move {
            let path = format!("/images/{}", url::escape(name));
            self.request_json(node, Method::DELETE, &path).await.map(drop).map_err(pass_through)
        })
    }
}

/// Wraps an API error as an error of the application layer, so that it reaches the client unchanged.
pub(crate) fn pass_through(error: Error) -> swarm_app::Error {
    swarm_app::Error::new(ErrorKind::Engine(error.status.as_u16()), error.message)
}

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::*;

    #[test]
    fn engine_error_reaches_the_client_unchanged() {
        let refusal = Error::new(StatusCode::CONFLICT, "image is being used");
        assert_eq!(Error::from(pass_through(refusal.clone())), refusal);
    }
}
