//! The engine's networks that carry the cluster's networks, and the containers in them.

use std::net::Ipv4Addr;

use bollard::models::{
    ContainerSummary, ContainerSummaryStateEnum, NetworkConnectRequest, NetworkDisconnectRequest,
    NetworkInspect,
};
use bollard::query_parameters as query;
use swarm_domain::Task;
use swarm_domain::network::BRIDGE_LABEL;

use super::errors::Refusal;
use super::{Act, DockerRuntime, FAST_REQUEST_TIMEOUT, SLOW_REQUEST_TIMEOUT};
use crate::{DesiredBridgeNetwork, Error, StandaloneContainer, spec};

impl DockerRuntime {
    pub(super) async fn inspect_network(&self, name: &str) -> Result<NetworkInspect, Error> {
        let name = name.to_owned();
        self.call(Act::Network, FAST_REQUEST_TIMEOUT, |docker| async move {
            docker.inspect_network(&name, None).await
        })
        .await
    }

    /// The names of the engine's networks that are labelled as belonging to the cluster.
    pub(super) async fn own_networks(&self) -> Result<Vec<String>, Error> {
        let filters = [("label", vec![BRIDGE_LABEL.to_owned()])].into_iter().collect();
        let options = query::ListNetworksOptionsBuilder::default().filters(&filters).build();
        let found = self
            .call(Act::Network, FAST_REQUEST_TIMEOUT, |docker| async move {
                docker.list_networks(Some(options)).await
            })
            .await?;
        Ok(found.into_iter().filter_map(|network| network.name).collect())
    }

    pub(super) async fn find_container_at(
        &self,
        network: &str,
        addr: Ipv4Addr,
    ) -> Result<Option<StandaloneContainer>, Error> {
        use ContainerSummaryStateEnum::{DEAD, EXITED, REMOVING, RESTARTING};
        let found = self.containers([("network", vec![network.to_owned()])]).await?;
        let addr = addr.to_string();
        // A container that does not run has only the address that it was created with.
        let has_it = |it: &ContainerSummary| {
            let endpoint = it.network_settings.as_ref()?.networks.as_ref()?.get(network)?;
            endpoint.ipam_config.as_ref()?.ipv4_address.as_ref().map(|known| *known == addr)
        };
        let all = found.into_iter().filter(|it| has_it(it) == Some(true)).filter_map(|it| {
            let has_exited = matches!(it.state, Some(EXITED | RESTARTING | REMOVING | DEAD));
            Some(StandaloneContainer { id: it.id?, has_exited })
        });
        // Containers may share a static address, as long as only one of them runs.
        Ok(all.min_by_key(|it| it.has_exited))
    }

    pub(super) async fn disconnect_all(&self, network: &str) -> Result<(), Error> {
        let running = ("status", ["running", "paused"].map(str::to_owned).to_vec());
        let found = self.containers([("network", vec![network.to_owned()]), running]).await?;
        for container in found.into_iter().filter_map(|it| it.id) {
            let (name, body) =
                (network.to_owned(), NetworkDisconnectRequest { container, force: Some(true) });
            let disconnect = |docker: bollard::Docker| async move {
                docker.disconnect_network(&name, body).await
            };
            match self.call(Act::Network, SLOW_REQUEST_TIMEOUT, disconnect).await {
                Ok(()) | Err(Error::Missing) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Connects a container to a network, with the address that the task has in that network.
    pub(super) async fn join_one(
        &self,
        container: String,
        task: &Task,
        network: &DesiredBridgeNetwork,
    ) -> Result<(), Error> {
        let endpoint_config = Some(spec::endpoint(task, network));
        let body = NetworkConnectRequest { container, endpoint_config };
        let name = network.name.clone();
        let joined = self
            .call(Act::Create, SLOW_REQUEST_TIMEOUT, |docker| async move {
                docker.connect_network(&name, body).await
            })
            .await;
        match joined {
            Err(error) if error.is(Refusal::AlreadyConnected) => Ok(()),
            other => other,
        }
    }
}
