//! The requests that `swarm migrate` sends and no other command does.

pub mod csi;
mod grpc;

use std::collections::BTreeMap;

use anyhow::Context as _;
use http::Method;
use prost::Message;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use swarm_domain::cluster_volume::spec::VolumeAvailability;
use swarm_domain::collections::CollectMap as _;
use tokio::io::{AsyncRead, AsyncWrite};

use self::grpc::GrpcConnection;
use crate::address::{Address, tls};
use crate::{ApiPath, Client, REQUEST_TIMEOUT, os};

/// The name in the certificates of all managers of Docker Swarm.
const MANAGER_NAME: &str = "swarm-manager";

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

    /// Returns a Docker Engine's responses about itself, its nodes and its volumes, with all their fields.
    pub async fn describe_engine(&self) -> anyhow::Result<(Value, Value, Value)> {
        let [info, nodes, volumes] = ["info", "nodes", "volumes"].map(|it| ApiPath::new([it]));
        Ok((self.get(&info).await?, self.get(&nodes).await?, self.get(&volumes).await?))
    }

    /// Lists the managed plugins of a Docker Engine.
    pub async fn list_engine_plugins(&self) -> anyhow::Result<Vec<Value>> {
        self.get(&ApiPath::new(["plugins"])).await
    }

    /// Sets the availability of a cluster volume of Docker Swarm. Fails if the volume has changed since it was listed.
    pub async fn set_engine_volume_availability(
        &self,
        volume: &Value,
        availability: VolumeAvailability,
    ) -> anyhow::Result<()> {
        let details = &volume["ClusterVolume"];
        if details["Spec"]["Availability"] == availability.as_str() {
            return Ok(());
        }
        let route = ApiPath::new(["volumes", details["ID"].as_str().unwrap_or_default()])
            .query("version", &details["Version"]["Index"].to_string());
        let body = json!({"Spec": {"Availability": availability}}).to_string().into_bytes();
        self.call(Method::PUT, &route, Some(body), REQUEST_TIMEOUT).await.map(drop)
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

#[derive(Message, derive_more::Debug)]
#[prost(skip_debug)]
#[debug("PullOptions")]
struct PullOptions {
    #[prost(string, tag = "64")]
    registry_auth: String,
}

/// Returns the registry credentials of Docker Swarm's services by service ID, as values of `X-Registry-Auth`. The Engine API
/// never returns them. `control` is connected to a manager's control socket, and `root` is the cluster's root certificate.
pub async fn read_registry_logins(
    control: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    root: &str,
) -> anyhow::Result<BTreeMap<String, String>> {
    let exchange = async {
        let stream = tls::connect_grpc(control, MANAGER_NAME, root).await?;
        let url = format!("https://{MANAGER_NAME}/docker.swarmkit.v1.Control/ListServices");
        GrpcConnection::open(stream).await?.call(&url, &()).await
    };
    let list: ServiceList =
        os::timeout(REQUEST_TIMEOUT, exchange).await.context("the manager does not respond")??;
    let login = |it: Service| Some((it.id, it.spec?.task?.container?.pull_options?.registry_auth));
    Ok(list
        .services
        .into_iter()
        .filter_map(login)
        .filter(|(_, auth)| !auth.is_empty())
        .collect_map())
}
