//! Manages services, including external services that run outside the swarm.

use swarm_domain::ServiceSpec;
use swarm_domain::service::instance::Registration;

use crate::awaited_version::AwaitedVersion;
use crate::filters::FilterArgs;
use crate::{Client, Error, follow, reply, service_actions};

/// A service with its spec and its current status.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ServiceInfo {
    /// The service's ID.
    pub id: String,
    /// The service's spec, which includes its name.
    pub spec: ServiceSpec,
    /// The number of running tasks.
    pub running: u64,
    /// The desired number of tasks.
    pub wanted: u64,
    /// The service's virtual IP, if it has one.
    pub address: Option<String>,
    /// The published ports, as `(published, target)` pairs.
    pub ports: Vec<(u16, u16)>,
    /// The registered instances of the service, if it is an external service (one that runs outside the cluster).
    pub instances: Vec<InstanceInfo>,
}

/// A registered instance of an external service, which runs outside the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct InstanceInfo {
    /// The address of the external service's instance, as `HOST:PORT`.
    pub address: String,
    /// The health status of the external service's instance: `healthy`, `unhealthy` or `starting`.
    pub health: String,
    /// The reason why the external service's instance is unhealthy.
    pub message: String,
}

impl From<reply::ApiService> for ServiceInfo {
    fn from(service: reply::ApiService) -> Self {
        let status = service.service_status.unwrap_or_default();
        let ports = service.endpoint.ports.into_iter().flatten();
        let address = service.endpoint.virtual_ips.into_iter().flatten().find_map(|it| {
            let (address, _) = it.addr.split_once('/')?;
            Some(address.to_owned())
        });
        let instances = service.instances.into_iter().map(|it| InstanceInfo {
            address: it.address,
            health: it.health,
            message: it.message,
        });
        Self {
            id: service.id,
            spec: service.spec,
            running: status.running_tasks,
            wanted: status.desired_tasks,
            address,
            ports: ports.map(|port| (port.published_port, port.target_port)).collect(),
            instances: instances.collect(),
        }
    }
}

impl Client {
    /// Lists all services.
    ///
    /// # Errors
    /// Fails if the daemon is unreachable or rejects the request.
    pub async fn services(&self) -> Result<Vec<ServiceInfo>, Error> {
        let services = self.list_services_with_status(&FilterArgs::default()).await?;
        Ok(services.into_iter().map(Into::into).collect())
    }

    /// Returns a service by name or ID.
    ///
    /// # Errors
    /// Fails if the service does not exist.
    pub async fn service(&self, name: &str) -> Result<ServiceInfo, Error> {
        let one = self.inspect_service(name).await?;
        let filters = FilterArgs::default().with("id", &one.id);
        let found = self.list_services_with_status(&filters).await?;
        Ok(found.into_iter().next().unwrap_or(one).into())
    }

    /// Creates a service and returns its ID. Use [`settled`](Self::settled) to wait until it converges.
    ///
    /// # Errors
    /// Fails if the spec is invalid or the name is taken.
    pub async fn create(&self, spec: &ServiceSpec) -> Result<String, Error> {
        Ok(self.create_service(spec, None).await?.id)
    }

    /// Sets a service's replica count.
    ///
    /// # Errors
    /// Fails if the service does not exist or is global.
    pub async fn scale(&self, name: &str, replicas: u64) -> Result<(), Error> {
        Ok(service_actions::scale(self, name, replicas).await.map(|_| ())?)
    }

    /// Changes the spec of a service. Its tasks are replaced in a rolling update, according to its update policy.
    ///
    /// # Errors
    /// Fails if the service does not exist, was changed concurrently (409), or the new spec is invalid.
    pub async fn update(
        &self,
        name: &str,
        change: impl FnOnce(&mut ServiceSpec),
    ) -> Result<(), Error> {
        let change = |spec: &mut ServiceSpec| {
            change(spec);
            Ok(())
        };
        self.try_update(name, change).await
    }

    /// Changes the spec of a service like [`update`](Self::update), but the closure `change`, which edits the spec, may
    /// return an error.
    pub async fn try_update(
        &self,
        name: &str,
        change: impl FnOnce(&mut ServiceSpec) -> Result<(), Error>,
    ) -> Result<(), Error> {
        service_actions::update(self, name, change).await.map(drop)
    }

    /// Waits until a service has converged in the version that it has at the time of the call.
    ///
    /// # Errors
    /// Returns [`Error::Failed`] with the reason if that version cannot converge, or another change supersedes it.
    pub async fn settled(&self, name: &str) -> Result<(), Error> {
        let version = AwaitedVersion::unchanged(&self.inspect_service(name).await?);
        Ok(follow::wait_until_converged(self, version).await?)
    }

    /// Removes a service.
    ///
    /// # Errors
    /// Fails if the service does not exist.
    pub async fn remove(&self, name: &str) -> Result<(), Error> {
        Ok(self.remove_service(name).await?)
    }

    /// Registers an instance of an external service, or renews its registration. Tasks can then resolve it by the
    /// service's name.
    ///
    /// # Errors
    /// Fails if the registration is invalid, or the name belongs to a service that runs in the swarm.
    pub async fn register(&self, instance: &Registration) -> Result<(), Error> {
        self.register_instance(instance).await?;
        Ok(())
    }

    /// Deregisters an instance of an external service.
    ///
    /// # Errors
    /// Fails if the instance is not registered.
    pub async fn deregister(&self, name: &str, address: &str) -> Result<(), Error> {
        Ok(self.deregister_instances(name, Some(address)).await?)
    }
}
