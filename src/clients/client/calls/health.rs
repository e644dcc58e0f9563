//! The health of containers and services, and the endpoints of services.

use std::net::IpAddr;

use serde::Deserialize;

use crate::filters::FilterArgs;
use crate::{ApiPath, Client, Error};

/// The health of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
#[non_exhaustive]
pub struct ContainerHealth {
    /// The ID of the container's task.
    #[serde(rename = "ID")]
    pub id: String,
    /// The container's name, such as `web.2`.
    pub name: String,
    /// The name of the container's service.
    pub service: String,
    /// The node on which the container runs.
    pub node: Option<String>,
    /// The state of the container's task, such as `running`.
    pub state: String,
    /// The health status: `healthy`, `unhealthy`, `starting` or `paused`.
    pub health: String,
    /// The most recent error message of the container's task.
    pub error: String,
    /// The time at which the container entered its current state, in RFC 3339 format.
    pub since: String,
    /// The task's creation time in RFC 3339 format. Only set by [`Client::service_health`].
    pub created: String,
    /// The container's ID in the engine. Only set by [`Client::service_health`].
    pub container: Option<String>,
    /// The number of recent restarts. Only set by [`Client::service_health`].
    pub restarts: u64,
}

/// The health of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServiceHealth {
    /// The service's name.
    pub name: String,
    /// The number of containers that the service should be running.
    pub wanted: u64,
    /// The health of each of the service's containers.
    pub containers: Vec<ContainerHealth>,
}

impl ServiceHealth {
    /// Returns the number of healthy containers.
    #[must_use]
    pub fn healthy(&self) -> usize {
        self.containers.iter().filter(|it| it.health == "healthy").count()
    }

    /// Whether the service has at least the desired number of healthy containers.
    #[must_use]
    pub fn is_well(&self) -> bool {
        u64::try_from(self.healthy()).is_ok_and(|healthy| healthy >= self.wanted)
    }
}

/// An endpoint of a service: a task's address in its first network, or the address of a registered instance that runs
/// outside the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServiceEndpoint {
    /// The ID of the task behind this service endpoint, or the address of the registered instance if the service runs
    /// outside the cluster.
    pub instance: String,
    /// The endpoint's IP address.
    pub ip: IpAddr,
    /// The endpoint's port; 0 if the service declares none.
    pub port: u16,
    /// Whether the endpoint is healthy.
    pub is_healthy: bool,
    /// The time at which the endpoint entered its current state, in RFC 3339 format; empty for a registered instance that
    /// runs outside the cluster.
    pub since: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct TaskDetails {
    #[serde(rename = "ID")]
    id: String,
    created_at: String,
    #[serde(default)]
    networks_attachments: Vec<TaskNetworkAttachment>,
    status: TaskDetailsStatus,
    #[serde(default)]
    restarts: RestartCount,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct TaskDetailsStatus {
    #[serde(default)]
    container_status: ContainerId,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ContainerId {
    #[serde(rename = "ContainerID")]
    container_id: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct RestartCount {
    count: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct TaskNetworkAttachment {
    #[serde(default)]
    addresses: Vec<String>,
}

impl TaskDetails {
    /// Returns the task's first IP address in the swarm's networks, without the prefix length.
    fn ip(&self) -> Option<IpAddr> {
        let addresses = self.networks_attachments.iter().flat_map(|it| &it.addresses);
        addresses.filter_map(|it| it.split('/').next()?.parse().ok()).next()
    }
}

impl Client {
    /// Returns the health of all containers in the swarm.
    ///
    /// # Errors
    /// Fails if the daemon is unreachable or rejects the request.
    pub async fn health(&self) -> Result<Vec<ContainerHealth>, Error> {
        Ok(self.get(&ApiPath::new(["api", "health", "containers"])).await?)
    }

    /// Returns the health of a service.
    ///
    /// # Errors
    /// Fails if the service does not exist.
    pub async fn service_health(&self, service: &str) -> Result<ServiceHealth, Error> {
        let known = self.service(service).await?;
        let tasks = self.task_details(&known.id).await?;
        let containers = self.health().await?.into_iter().filter_map(|it| {
            let task = tasks.iter().find(|task| task.id == it.id)?;
            let container = &task.status.container_status.container_id;
            Some(ContainerHealth {
                created: task.created_at.clone(),
                container: Some(container.clone()).filter(|id| !id.is_empty()),
                restarts: task.restarts.count,
                ..it
            })
        });
        let containers = containers.collect();
        Ok(ServiceHealth { name: known.spec.name, wanted: known.wanted, containers })
    }

    async fn task_details(&self, service: &str) -> Result<Vec<TaskDetails>, Error> {
        let filters = FilterArgs::default().with("service", service);
        Ok(self.get(&ApiPath::new(["tasks"]).filters(&filters)).await?)
    }

    /// Returns the endpoints of a service, as reachable from within its networks.
    ///
    /// # Errors
    /// Fails if the service does not exist.
    pub async fn endpoints(&self, service: &str) -> Result<Vec<ServiceEndpoint>, Error> {
        let known = self.inspect_service(service).await?;
        let outside = known.instances.iter().filter_map(|it| {
            let at: std::net::SocketAddr = it.address.parse().ok()?;
            Some(ServiceEndpoint {
                instance: it.address.clone(),
                ip: at.ip(),
                port: at.port(),
                is_healthy: it.health == "healthy",
                since: String::new(),
            })
        });
        let mut found: Vec<ServiceEndpoint> = outside.collect();
        let tasks = self.task_details(&known.id).await?;
        let health = self.health().await?;
        let port = known.endpoint.ports.iter().flatten().map(|port| port.target_port).next();
        let task_endpoints = health.into_iter().filter_map(|it| {
            let ip = tasks.iter().find(|task| task.id == it.id)?.ip()?;
            let is_healthy = it.health == "healthy";
            let port = port.unwrap_or_default();
            Some(ServiceEndpoint { instance: it.id, ip, port, is_healthy, since: it.since })
        });
        found.extend(task_endpoints);
        Ok(found)
    }
}
