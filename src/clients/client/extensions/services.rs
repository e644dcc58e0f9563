//! The routes for capacity, placement, autoscaling, rebalancing, port forwarding, one-off tasks and registry credentials.

use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use swarm_api_types::services::one_off::RunOneOffRequest;
use swarm_api_types::services::{
    ForwardTarget, PlacementExplanationResponse, RebalanceResponse, RegistryAuthResponse,
    ServiceCapacityResponse, ServiceImportRequest,
};
use swarm_domain::container::RegistryAuth;
use swarm_domain::service::autoscale::Autoscale;

use crate::{ApiPath, Client, reply};

/// The replica count that a service runs after autoscaling is disabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicasAfterAutoscaling {
    /// After autoscaling is disabled, the service keeps the replica count that the autoscaler set last.
    Current,
    FromSpec,
}

#[doc(hidden)]
impl Client {
    /// Creates a service whose replicas continue on the nodes on which they have run.
    pub async fn import_service(
        &self,
        request: &ServiceImportRequest,
        id: Option<&str>,
        registry_auth: Option<&str>,
    ) -> anyhow::Result<reply::CreateResponse> {
        let route = ApiPath::new(["x", "v1", "services", "import"]).optional_query("importId", id);
        self.post_for(&route, request, registry_auth).await
    }

    /// Returns the number of a service's tasks that the cluster has capacity for.
    pub async fn service_capacity(&self, service: &str) -> anyhow::Result<ServiceCapacityResponse> {
        self.get(&ApiPath::new(["x", "v1", "services", service, "room"])).await
    }

    /// Explains the placement of a service's tasks.
    pub async fn explain_service(
        &self,
        service: &str,
    ) -> anyhow::Result<PlacementExplanationResponse> {
        self.get(&ApiPath::new(["x", "v1", "services", service, "explain"])).await
    }

    /// Replaces the autoscaling policy of a service.
    pub async fn enable_autoscaling(
        &self,
        service: &str,
        policy: &Autoscale,
    ) -> anyhow::Result<()> {
        self.post(&ApiPath::new(["x", "v1", "services", service, "autoscale"]), policy).await
    }

    /// Removes the autoscaling policy of a service.
    pub async fn disable_autoscaling(
        &self,
        service: &str,
        replicas: ReplicasAfterAutoscaling,
    ) -> anyhow::Result<()> {
        let route = ApiPath::new(["x", "v1", "services", service, "autoscale"]);
        self.delete(&route.flag("replicas", "spec", replicas == ReplicasAfterAutoscaling::FromSpec))
            .await
    }

    /// Returns the task moves between nodes that rebalancing would make.
    pub async fn plan_rebalance(&self) -> anyhow::Result<RebalanceResponse> {
        self.get(&ApiPath::new(["x", "v1", "rebalance"])).await
    }

    /// Starts rebalancing the tasks across the nodes, and returns the planned task moves.
    pub async fn start_rebalance(&self) -> anyhow::Result<RebalanceResponse> {
        self.post_empty_for(&ApiPath::new(["x", "v1", "rebalance"])).await
    }

    /// Resolves the name of a service or task to the task that connections would be forwarded to.
    pub async fn find_forward_target(
        &self,
        name: &str,
        port: u16,
    ) -> anyhow::Result<ForwardTarget> {
        self.get(&ApiPath::new(["x", "v1", "ports", name, &port.to_string()])).await
    }

    /// Opens a port forwarding connection to a task's port. The content type in the returned headers shows whether the
    /// task's data arrives in frames or as a raw stream.
    pub async fn connect_to_port(
        &self,
        name: &str,
        port: u16,
    ) -> anyhow::Result<(TokioIo<Upgraded>, http::HeaderMap)> {
        let route = ApiPath::new(["x", "v1", "ports", name, &port.to_string()]);
        self.upgrade(&route.query("framed", "true"), None).await
    }

    /// Creates a one-off task, which lasts as long as the returned connection. `api_types::one_off` describes the frames.
    pub async fn run_one_off(
        &self,
        service: &str,
        request: &RunOneOffRequest,
    ) -> anyhow::Result<TokioIo<Upgraded>> {
        let route = ApiPath::new(["x", "v1", "services", service, "run"]);
        Ok(self.upgrade(&route, Some(serde_json::to_vec(request)?)).await?.0)
    }

    /// Stores new registry credentials in all services that use images from that registry.
    pub async fn renew_registry_auth(
        &self,
        auth: &RegistryAuth,
    ) -> anyhow::Result<RegistryAuthResponse> {
        let route = ApiPath::new(["x", "v1", "registry-auth"]);
        self.post_for(&route, &serde_json::json!({}), Some(auth.expose())).await
    }
}
