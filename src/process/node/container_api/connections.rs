//! Passes the connections of containers to this node's API or a manager's, each with the identity of its container.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_api::{NodeSocketClient, RemoteApi};
use swarm_domain::access::audit::{AuditEvent, CallingContainer};
use swarm_env::AsyncTaskScope;
use tokio::net::UnixStream;
use tokio::sync::mpsc;

use super::SocketKind;
use super::relay_caller::relayed_container;
use crate::membership::{NodeHandle, RETRY_DELAY};

const MAX_CACHED_NAMES: usize = 1_024;
/// How long a connection on a worker waits for a manager, which may be restarting.
const MANAGER_TIMEOUT: Duration = Duration::from_secs(30);

/// Serves the connections to one socket.
pub(super) struct ContainerConnections {
    node: NodeHandle,
    api: RemoteApi,
    audit_queue: mpsc::Sender<(CallingContainer, AuditEvent)>,
    /// The names of containers by ID, so that only a container's first connection waits for the engine.
    names: Mutex<BTreeMap<String, String>>,
}

impl ContainerConnections {
    pub(super) fn new(node: NodeHandle, api: RemoteApi, scope: &AsyncTaskScope) -> Self {
        Self { audit_queue: node.forward_audit_events(scope), node, api, names: Mutex::default() }
    }

    pub(super) async fn serve(&self, mut stream: UnixStream, kind: SocketKind) {
        let id = relayed_container(&stream).unwrap_or_default();
        let name = self.name_of(&id).await.unwrap_or_default();
        let container = CallingContainer { node: self.node.local().node, id, name };
        let SocketKind::Role(role) = kind else {
            let client = NodeSocketClient { container, audit_queue: self.audit_queue.clone() };
            return self.api.serve_node_socket(stream, client);
        };
        let clock = &self.node.inner.env.clock;
        let deadline = clock.instant().after(MANAGER_TIMEOUT);
        while self.node.store().borrow().is_none() && clock.instant() < deadline {
            match self.node.connect_to_manager_api(Some((role, &container))).await {
                Ok(mut manager) => {
                    tokio::io::copy_bidirectional(&mut stream, &mut manager).await.ok();
                    return;
                }
                Err(error) => tracing::debug!(
                    error,
                    "cannot forward a container's API connection to any manager"
                ),
            }
            clock.sleep(RETRY_DELAY).await;
        }
        // On a worker, the local API responds that this node is not a manager.
        self.api.serve_container(stream, role, container);
    }

    async fn name_of(&self, id: &str) -> Option<String> {
        let lock = || self.names.lock();
        let known = lock().get(id).cloned();
        if known.is_some() || id.is_empty() {
            return known;
        }
        let name = self.api.container_name(id).await?;
        let mut names = lock();
        if names.len() >= MAX_CACHED_NAMES {
            names.clear();
        }
        names.insert(id.to_owned(), name.clone());
        Some(name)
    }
}
