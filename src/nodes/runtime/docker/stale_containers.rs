//! Removes the containers that this host ran under a previous node ID. A node that lost its state returns with another ID
//! (a restored backup, a new join). No other node removes the old containers, which would occupy the engine's network,
//! its addresses and its ports indefinitely.

use bollard::models::NetworkInspect;
use bollard::query_parameters as query;

use super::{Act, DockerRuntime, SLOW_REQUEST_TIMEOUT};
use crate::{Error, spec};

impl DockerRuntime {
    /// Inspects an engine network, after removing from it the stale containers that were created when this host had
    /// another node ID.
    pub(super) async fn clean_and_inspect_network(
        &self,
        name: &str,
    ) -> Result<NetworkInspect, Error> {
        let found = self.inspect_network(name).await;
        let has_some =
            |it: &NetworkInspect| it.containers.as_ref().is_some_and(|all| !all.is_empty());
        let is_used = found.as_ref().is_ok_and(has_some);
        if is_used {
            self.remove_stale_containers(name).await?;
            return self.inspect_network(name).await;
        }
        // Containers that have ended are in no network's list and block nothing, so one search per
        // network is enough.
        let swept = || self.swept.lock();
        if !swept().contains(name) {
            match self.remove_stale_containers(name).await {
                Ok(()) => drop(swept().insert(name.to_owned())),
                Err(error) => {
                    tracing::warn!(%error, "cannot remove the containers of a previous node ID of this host")
                }
            }
        }
        found
    }

    /// Removes the task containers that are labelled with another node ID from one of this node's engine networks. Only
    /// this node's containers may join that network.
    async fn remove_stale_containers(&self, network: &str) -> Result<(), Error> {
        let filters = [
            ("network", vec![network.to_owned()]),
            ("label", vec![spec::LABEL_TASK.to_owned(), spec::LABEL_NODE.to_owned()]),
        ];
        let list = self.containers(filters).await?;
        let own = self.settings.node.to_string();
        for container in list {
            let labels = container.labels.unwrap_or_default();
            let (Some(id), Some(node)) = (container.id, labels.get(spec::LABEL_NODE)) else {
                continue;
            };
            if *node == own {
                continue;
            }
            let name = labels.get(spec::LABEL_TASK).map_or("", String::as_str);
            tracing::info!(
                task.id = name,
                node.id = node,
                "removing a container of a previous node ID of this host"
            );
            let options =
                query::RemoveContainerOptionsBuilder::default().v(true).force(true).build();
            let removed = self
                .call(Act::Stop, SLOW_REQUEST_TIMEOUT, |docker| async move {
                    docker.remove_container(&id, Some(options)).await
                })
                .await;
            match removed {
                Ok(()) | Err(Error::Missing) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
