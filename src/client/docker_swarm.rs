//! The requests that `swarm migrate` sends and no other command does.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt as _, Full};
use hyper_util::rt::TokioIo;
use prost::Message;
use serde::de::DeserializeOwned;
use serde_json::Value;
use swarm_domain::collections::CollectMap as _;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::address::Address;
use crate::{ApiPath, Client, REQUEST_TIMEOUT, os, tls};

/// The name in the certificates of all managers of Docker Swarm.
const MANAGER_NAME: &str = "swarm-manager";
/// The length of the header of a gRPC message: a compression flag and the message's length.
const GRPC_HEADER_BYTES: usize = 5;

#[doc(hidden)]
impl Client {
    /// Creates a client for a Docker Engine. Its requests name no API version, since no version is common to all engines.
    pub fn of_docker_engine(address: Address) -> Self {
        Self { version_prefix: "", ..Self::new(address) }
    }

    /// Lists the volumes of a Docker Engine.
    pub async fn list_engine_volumes(&self) -> anyhow::Result<Vec<Value>> {
        let mut response: Value = self.get(&ApiPath::new(["volumes"])).await?;
        Ok(serde_json::from_value::<Option<_>>(response["Volumes"].take())?.unwrap_or_default())
    }

    /// Makes the daemon's node leave its cluster in any case, after its tasks have stopped within their grace periods.
    pub async fn leave_swarm_with_grace(&self) -> anyhow::Result<()> {
        self.post_empty(&ApiPath::new(["swarm", "leave"]).query("force", "1").query("grace", "1"))
            .await
    }

    /// Lists the running containers of a Docker Engine.
    pub async fn list_engine_containers<T: DeserializeOwned>(&self) -> anyhow::Result<Vec<T>> {
        self.get(&ApiPath::new(["containers", "json"])).await
    }
}

// The fields on the way to the credentials, with the numbers that they have in SwarmKit's control API.

#[derive(Message)]
struct ServiceList {
    #[prost(message, repeated, tag = "1")]
    services: Vec<Service>,
}

#[derive(Message)]
struct Service {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(message, tag = "3")]
    spec: Option<ServiceSpec>,
}

#[derive(Message)]
struct ServiceSpec {
    #[prost(message, tag = "2")]
    task: Option<TaskSpec>,
}

#[derive(Message)]
struct TaskSpec {
    #[prost(message, tag = "1")]
    container: Option<ContainerSpec>,
}

#[derive(Message)]
struct ContainerSpec {
    #[prost(message, tag = "10")]
    pull_options: Option<PullOptions>,
}

#[derive(Message)]
#[prost(skip_debug)]
struct PullOptions {
    #[prost(string, tag = "64")]
    registry_auth: String,
}

impl std::fmt::Debug for PullOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PullOptions").finish_non_exhaustive()
    }
}

/// Runs the tasks of an HTTP/2 connection.
#[derive(Clone, Copy)]
struct ConnectionExecutor;

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for ConnectionExecutor {
    fn execute(&self, task: F) {
        os::spawn(task);
    }
}

/// Returns the registry credentials of Docker Swarm's services by service ID, as values of `X-Registry-Auth`. The Engine API
/// never returns them. `control` is connected to a manager's control socket, and `root` is the cluster's root certificate.
pub async fn read_registry_logins(
    control: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    root: &str,
) -> anyhow::Result<BTreeMap<String, String>> {
    let exchange = async {
        let stream = TokioIo::new(tls::connect_grpc(control, MANAGER_NAME, root).await?);
        let (mut sender, connection) =
            hyper::client::conn::http2::handshake(ConnectionExecutor, stream).await?;
        // The response reports a failure of the connection.
        os::spawn(async move { drop(connection.await) });
        let request = Request::post(format!(
            "https://{MANAGER_NAME}/docker.swarmkit.v1.Control/ListServices"
        ))
        .header(http::header::CONTENT_TYPE, "application/grpc")
        .header(http::header::TE, "trailers")
        .body(Full::new(Bytes::from_static(&[0; GRPC_HEADER_BYTES])))?;
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = body.collect().await?;
        let status = body.trailers().unwrap_or(&head.headers);
        let text = |name| status.get(name).and_then(|it| it.to_str().ok()).unwrap_or_default();
        ensure!(text("grpc-status") == "0", "the manager refused: {}", text("grpc-message"));
        Ok(body.to_bytes())
    };
    let body =
        os::timeout(REQUEST_TIMEOUT, exchange).await.context("the manager does not respond")??;
    let list = ServiceList::decode(body.get(GRPC_HEADER_BYTES..).unwrap_or_default())?;
    let login = |it: Service| Some((it.id, it.spec?.task?.container?.pull_options?.registry_auth));
    Ok(list
        .services
        .into_iter()
        .filter_map(login)
        .filter(|(_, auth)| !auth.is_empty())
        .collect_map())
}
