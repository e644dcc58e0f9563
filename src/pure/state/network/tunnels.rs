//! Which networks are encrypted, and which nodes cannot take part in them.

use std::sync::Arc;

use swarm_domain::network::ENCRYPTED;
use swarm_domain::{Network, Node};

use crate::State;

impl State {
    pub fn encrypts_all(&self) -> bool {
        self.cluster.as_ref().is_some_and(|it| it.spec.encrypt_networks == Some(true))
    }

    /// The network as nodes create it: encrypted if the cluster encrypts all networks.
    pub fn effective_network(&self, network: &Arc<Network>) -> Arc<Network> {
        if network.is_encrypted() || !self.encrypts_all() {
            return Arc::clone(network);
        }
        let mut made = Network::clone(network);
        made.options.insert(ENCRYPTED.to_owned(), String::new());
        Arc::new(made)
    }

    /// The nodes that cannot join encrypted networks because their release does not support them.
    pub fn nodes_without_tunnel_key(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.values().filter(|node| !node.has_tunnel())
    }
}
