//! The routes below `/services`, `/api/services` and `/api/containers`.

use bytes::Bytes;
use swarm_domain::ServiceSpec;
use swarm_domain::service::instance::Registration;

use crate::filters::FilterArgs;
use crate::follow::WaitClock;
use crate::{ApiPath, Client, reply};

#[derive(Clone, Copy, Default)]
#[expect(missing_debug_implementations, reason = "may hold a secret")]
pub struct ServiceUpdateOptions<'a> {
    /// Whether the service returns to its previous spec.
    pub rollback: bool,
    /// New registry credentials for pulling the service's images; `None` keeps the current ones.
    pub registry_auth: Option<&'a str>,
}

impl ServiceUpdateOptions<'_> {
    /// The options of a rollback that keeps the registry credentials.
    pub(crate) const ROLLBACK: Self = Self { rollback: true, registry_auth: None };
}

#[doc(hidden)]
impl Client {
    /// Lists the services that match the filters.
    pub async fn list_services(
        &self,
        filters: &FilterArgs,
    ) -> anyhow::Result<Vec<reply::ApiService>> {
        self.get(&ApiPath::new(["services"]).filters(filters)).await
    }

    /// Lists the services that match the filters, with their task counts.
    pub async fn list_services_with_status(
        &self,
        filters: &FilterArgs,
    ) -> anyhow::Result<Vec<reply::ApiService>> {
        self.get(&ApiPath::new(["services"]).filters(filters).query("status", "true")).await
    }

    /// As [`Self::list_services_with_status`], but only the fields that `swarm service ls` shows are certain to be set. `T` is
    /// [`reply::ApiService`], or a smaller type that is deserialized from it.
    pub async fn list_service_summaries<T: serde::de::DeserializeOwned>(
        &self,
        filters: &FilterArgs,
    ) -> anyhow::Result<Vec<T>> {
        self.get(
            &ApiPath::new(["services"])
                .filters(filters)
                .query("status", "true")
                .query("summary", "true"),
        )
        .await
    }

    /// Lists the services that match the filters, each with its verdict.
    pub(crate) async fn list_services_with_verdicts(
        &self,
        filters: &FilterArgs,
        clock: &mut WaitClock,
    ) -> anyhow::Result<Vec<reply::ApiService>> {
        let path = clock.add_to(ApiPath::new(["services"]).filters(filters));
        let services: Vec<reply::ApiService> = self.get(&path).await?;
        services.iter().take(1).for_each(|it| clock.start(it));
        Ok(services)
    }

    /// Returns a service with its verdict.
    pub(crate) async fn inspect_service_with_verdict(
        &self,
        service: &str,
        clock: &mut WaitClock,
    ) -> anyhow::Result<reply::ApiService> {
        let service = self.get(&clock.add_to(ApiPath::new(["services", service]))).await?;
        clock.start(&service);
        Ok(service)
    }

    /// Returns a service by name or ID.
    pub async fn inspect_service(&self, service: &str) -> anyhow::Result<reply::ApiService> {
        self.get(&ApiPath::new(["services", service])).await
    }

    /// Returns a service as JSON text, with default values filled in.
    pub async fn inspect_service_raw(&self, service: &str) -> anyhow::Result<Bytes> {
        self.get_raw(&ApiPath::new(["services", service]).query("insertDefaults", "true")).await
    }

    pub async fn create_service(
        &self,
        spec: &ServiceSpec,
        registry_auth: Option<&str>,
    ) -> anyhow::Result<reply::CreateResponse> {
        self.check_version_for(spec).await?;
        self.post_for(&ApiPath::new(["services", "create"]), spec, registry_auth).await
    }

    /// Replaces the spec of a service, unless the service has changed since it was read.
    pub async fn update_service(
        &self,
        service: &reply::ApiService,
        spec: &ServiceSpec,
        options: ServiceUpdateOptions<'_>,
    ) -> anyhow::Result<reply::UpdateResponse> {
        self.update_service_at(&service.id, service.version.index, spec, options).await
    }

    /// Like [`Self::update_service`], for a service that is given by its ID and version.
    pub(crate) async fn update_service_at(
        &self,
        id: &str,
        version: u64,
        spec: &ServiceSpec,
        options: ServiceUpdateOptions<'_>,
    ) -> anyhow::Result<reply::UpdateResponse> {
        self.check_version_for(spec).await?;
        let route = ApiPath::new(["services", id, "update"])
            .query("version", &version.to_string())
            .flag("rollback", "previous", options.rollback);
        self.post_for(&route, spec, options.registry_auth).await
    }

    /// Returns a service to its previous spec, and leaves its canary running. A manager of version 0.8 removes the canary.
    pub(crate) async fn roll_back_beside_canary(
        &self,
        id: &str,
        version: u64,
        current: &ServiceSpec,
    ) -> anyhow::Result<reply::UpdateResponse> {
        let route = ApiPath::new(["services", id, "update"]).query("version", &version.to_string());
        let route = route.query("rollback", "previous").query("keepCanary", "true");
        self.post_for(&route, current, None).await
    }

    /// Checks the cluster's version if a spec has settings that an unsupported one would accept without effect.
    pub(crate) async fn check_version_for(&self, spec: &ServiceSpec) -> anyhow::Result<()> {
        let template = &spec.task_template;
        if template.device_requests().next().is_some() || template.needs_subpath_support() {
            self.check_cluster_version().await?;
        }
        Ok(())
    }

    pub async fn remove_service(&self, service: &str) -> anyhow::Result<()> {
        self.delete(&ApiPath::new(["services", service])).await
    }

    /// Registers an instance of an external service, or renews its registration.
    pub async fn register_instance(
        &self,
        registration: &Registration,
    ) -> anyhow::Result<reply::CreateResponse> {
        self.post_for(&ApiPath::new(["api", "services", "register"]), registration, None).await
    }

    /// Deregisters the instance with the given address from an external service (one that runs outside the cluster).
    /// Without an address, removes the whole external service.
    pub async fn deregister_instances(
        &self,
        service: &str,
        address: Option<&str>,
    ) -> anyhow::Result<()> {
        self.delete(&ApiPath::new(["api", "services", service]).optional_query("address", address))
            .await
    }

    /// Applies an action, such as `stop` or `pause`, to a task or to all tasks of a service.
    pub async fn apply_lifecycle_action(&self, name: &str, action: &str) -> anyhow::Result<()> {
        self.post_empty(&ApiPath::new(["api", "containers", name, action])).await
    }
}
