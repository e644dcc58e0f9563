//! Authorizes the subnets of a new network. Every node routes them into the network, even if their addresses are in use
//! elsewhere, so a deployer gets only subnets that the cluster could have allocated itself.

use swarm_domain::Network;
use swarm_domain::network::{Subnet, Subnet6};

use super::{AuthorizationResult, Authorizer};

impl Authorizer<'_> {
    /// Checks that a non-admin account may use a network's subnets. The IPv4 subnet must be inside one of the cluster's
    /// address pools, be no larger than that pool's subnet size, and contain no node's address. The IPv6 subnet must be
    /// the automatically assigned one. The network's gateway, IP range and reserved addresses need no check, since they
    /// are always inside the subnets.
    pub(super) fn check_subnets(&self, network: &Network) -> AuthorizationResult {
        let refused = |subnet: String, reason: &str| {
            Err(format!(
                "IPAM: only an admin may choose the subnet {subnet} for a network{reason}: omit it \
                 to get one automatically"
            ))
        };
        let (cluster, subnet) = (self.state.cluster.as_ref(), network.subnet);
        let mut pools = cluster.into_iter().flat_map(|cluster| cluster.pools());
        let pool = pools
            .find(|it| Subnet { base: it.base, prefix: it.prefix }.offset(subnet.base).is_some());
        let Some(pool) = pool else {
            return refused(subnet.to_string(), ", because it is outside the address pools");
        };
        if subnet.prefix < pool.subnet_size {
            let reason = format!(", because it is larger than /{}", pool.subnet_size);
            return refused(subnet.to_string(), &reason);
        }
        if self.state.node_addresses().any(|host| host.overlaps(subnet)) {
            return refused(subnet.to_string(), ", because it covers an address of a node");
        }
        let automatic = cluster.map(|cluster| Subnet6::unique_local(cluster.id, network.vni));
        match network.ipv6 {
            Some(chosen) if Some(chosen) != automatic => refused(chosen.to_string(), ""),
            Some(_) | None => Ok(()),
        }
    }
}
