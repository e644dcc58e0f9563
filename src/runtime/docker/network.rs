//! The engine's networks that carry the cluster's networks, and the containers in them.

use bollard::models::{NetworkConnectRequest, NetworkInspect};
use bollard::query_parameters as query;
use swarm_domain::Task;
use swarm_domain::network::BRIDGE_LABEL;

use super::{Act, DockerRuntime, FAST_REQUEST_TIMEOUT, SLOW_REQUEST_TIMEOUT};
use crate::{DesiredBridgeNetwork, Error, spec};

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
            Err(Error::Permanent(text) | Error::Transient(text))
                if text.contains("already exists in network") =>
            {
                Ok(())
            }
            other => other,
        }
    }
}
