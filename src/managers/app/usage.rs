//! The source of resource usage readings for nodes and tasks, which are queried from the nodes on demand.

use std::fmt::Debug;

use async_trait::async_trait;
use swarm_dispatcher::Dispatcher;
use swarm_domain::node::usage::{NodeUsage, UsageQuery};
use tokio::sync::watch;

/// A source of the resource usage of nodes and tasks.
#[async_trait]
pub trait UsageSource: Send + Sync + Debug {
    /// Returns resource usage samples, ordered by node and time. Nodes that do not respond are omitted.
    async fn usage(&self, query: &UsageQuery) -> Vec<NodeUsage>;
}

#[async_trait]
impl UsageSource for watch::Receiver<Option<Dispatcher>> {
    async fn usage(&self, query: &UsageQuery) -> Vec<NodeUsage> {
        let dispatcher = self.borrow().clone();
        match dispatcher {
            Some(dispatcher) => dispatcher.usage().query(query).await,
            None => Vec::new(),
        }
    }
}
