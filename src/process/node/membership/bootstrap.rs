//! The initial state changes of a new cluster, which create the cluster object, its default network and its first
//! manager. This module does no I/O.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use swarm_domain::cluster::{AddressPool, CertificateAuthority, Cluster, ClusterSpec};
use swarm_domain::network::{DEFAULT_NETWORK, Subnet};
use swarm_domain::node::{Availability, Role};
use swarm_domain::secret::Sensitive;
use swarm_domain::{
    Autolock, ClusterId, Format, Meta, Network, NetworkId, Node, NodeId, SpecPolicy,
};
use swarm_state::network::subnets;
use swarm_state::{Change, Object, Precondition};

const DEFAULT_POOL: (Ipv4Addr, u8) = (Ipv4Addr::new(10, 0, 0, 0), 8);
/// Docker's default prefix length of a network's subnet.
const DEFAULT_SUBNET_SIZE: u8 = 24;
/// The prefix length of the default network's subnet. The subnet is large because every task of the cluster may be
/// attached to it.
const DEFAULT_NETWORK_SIZE: u8 = 16;

#[derive(Debug)]
pub struct NewClusterParameters {
    pub cluster: ClusterId,
    /// The id of the first manager.
    pub node: NodeId,
    /// The address at which other nodes reach the first manager.
    pub addr: SocketAddr,
    pub authority: CertificateAuthority,
    /// The autolock setting: the unlock key that managers need after a restart, if any.
    pub autolock: Autolock,
    pub token_key: [u8; 32],
    pub network: NetworkId,
    /// The VXLAN identifier of the default network. Those of other networks are higher.
    pub first_vni: u32,
    /// The cluster's settings as the user specified them.
    pub spec: ClusterSpec,
    /// Whether the first manager accepts tasks.
    pub availability: Availability,
    /// The UDP port of the VXLAN tunnels.
    pub data_path_port: u16,
    /// The host's own addresses, name servers and route destinations. The default network's subnet must not contain any
    /// of them.
    pub host: Vec<IpAddr>,
}

/// The error for address pools that cannot be used for networks.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct AddressPoolError(String);

/// The address pools that the user gave, or Docker's default pool.
pub fn pools(given: &[String], subnet_size: u8) -> Result<Vec<AddressPool>, AddressPoolError> {
    let ranges = match given {
        [] => vec![DEFAULT_POOL],
        given => given.iter().map(|text| parse_cidr(text)).collect::<Result<_, _>>()?,
    };
    let mut pools: Vec<AddressPool> = Vec::new();
    for (base, prefix) in ranges {
        let subnet_size =
            if subnet_size == 0 { DEFAULT_SUBNET_SIZE.max(prefix) } else { subnet_size };
        if subnet_size < prefix || subnet_size > 29 {
            return Err(AddressPoolError(format!(
                "invalid subnet size {subnet_size}: it must be between {prefix} (the pool's \
                 prefix length) and 29"
            )));
        }
        let pool = AddressPool { base, prefix, subnet_size };
        if let Some(other) = pools.iter().find(|it| as_subnet(**it).overlaps(as_subnet(pool))) {
            let text = format!("invalid default address pools: {other} and {pool} overlap");
            return Err(AddressPoolError(text));
        }
        pools.push(pool);
    }
    Ok(pools)
}

const fn as_subnet(pool: AddressPool) -> Subnet {
    Subnet { base: pool.base, prefix: pool.prefix }
}

fn parse_cidr(text: &str) -> Result<(Ipv4Addr, u8), AddressPoolError> {
    let invalid =
        |why: &str| AddressPoolError(format!("invalid default address pool {text:?}: {why}"));
    let network: ipnet::Ipv4Net =
        text.parse().map_err(|_| invalid("an IPv4 network is expected, such as 10.20.0.0/14"))?;
    if network.network() != network.addr() {
        return Err(invalid(&format!("did you mean {}?", network.trunc())));
    }
    if network.prefix_len() > 24 {
        return Err(invalid("the pool must have at least 256 addresses (/24)"));
    }
    Ok((network.addr(), network.prefix_len()))
}

/// Chooses the subnet of the cluster's default network: the first one in the address pools that contains none of the
/// addresses that the host uses (`host`) and leaves room for other networks.
fn default_subnet(pools: &[AddressPool], host: &[IpAddr]) -> Result<Subnet, AddressPoolError> {
    let sized = |pool: &AddressPool| {
        let subnet_size = DEFAULT_NETWORK_SIZE.max(pool.prefix + 2).min(pool.subnet_size);
        AddressPool { subnet_size, ..*pool }
    };
    let taken: Vec<Subnet> = host.iter().filter_map(|addr| subnets::host(*addr)).collect();
    let pools: Vec<_> = pools.iter().map(sized).collect();
    subnets::free_subnet(&pools, 0, &taken).ok_or_else(|| {
        let names: Vec<_> = pools.iter().map(ToString::to_string).collect();
        AddressPoolError(format!(
            "every subnet of the pool {} covers an address that this host has or has a route to; give another pool with --default-addr-pool",
            names.join(", ")
        ))
    })
}

/// Returns the cluster state changes that create a new cluster's first objects, in order.
pub fn changes(
    mut bootstrap: NewClusterParameters,
    pools: &[AddressPool],
) -> Result<Vec<Change>, AddressPoolError> {
    // Users who may create services are root on the hosts anyway, so a new cluster permits
    // everything, as Docker does.
    bootstrap.spec.policy.get_or_insert_with(SpecPolicy::everything);
    bootstrap.spec.guard_hosts.get_or_insert(true);
    bootstrap.spec.node_socket.get_or_insert(true);
    let subnet = default_subnet(pools, &bootstrap.host)?;
    let Some((pool, more_pools)) = pools.split_first() else {
        return Err(AddressPoolError("a cluster needs at least one address pool".to_owned()));
    };
    let cluster = Cluster {
        id: bootstrap.cluster,
        meta: Meta::default(),
        spec: bootstrap.spec,
        authority: bootstrap.authority,
        token_key: Sensitive::new(&bootstrap.token_key),
        worker_token: 1,
        manager_token: 1,
        pool: *pool,
        more_pools: more_pools.to_vec(),
        firing: Vec::new(),
        notifications: Default::default(),
        volume_restores: Vec::new(),
        default_network: bootstrap.network,
        data_path_port: bootstrap.data_path_port,
        format: Format::NEWEST,
        autolock: bootstrap.autolock,
        trust: swarm_domain::cluster::TrustBundle::default(),
    };
    let network = Network::new(bootstrap.network, DEFAULT_NETWORK, bootstrap.first_vni, subnet);
    let mut node = Node::new(bootstrap.node, Role::Manager);
    node.spec.availability = bootstrap.availability;
    node.status.addr = Some(bootstrap.addr.ip());
    let put = |object| Change::Put { object, expect: Precondition::Absent };
    Ok(vec![
        put(Object::Cluster(Arc::new(cluster))),
        put(Object::Network(Arc::new(network))),
        put(Object::Node(Arc::new(node))),
        Change::JoinManager { node: bootstrap.node, addr: bootstrap.addr },
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(all: &[&str]) -> Vec<String> {
        all.iter().map(|text| (*text).to_owned()).collect()
    }

    #[test]
    fn pools_are_checked() {
        let default = pools(&[], 0).unwrap()[0];
        assert_eq!((default.prefix, default.subnet_size), (8, 24));
        for wrong in ["10.0.0.1/8", "10.0.0.0/30", "fd00::/8", "pool"] {
            assert!(pools(&texts(&[wrong]), 0).is_err(), "{wrong}");
        }
        assert!(pools(&texts(&["10.0.0.0/16"]), 8).is_err());
        let several = pools(&texts(&["10.0.0.0/16", "172.16.0.0/12"]), 26).unwrap();
        assert_eq!(several.iter().map(|it| it.subnet_size).collect::<Vec<_>>(), [26, 26]);
        let error = pools(&texts(&["10.0.0.0/8", "10.1.0.0/16"]), 0).unwrap_err();
        assert!(error.to_string().contains("overlap"), "{error}");
    }

    #[test]
    fn new_cluster_permits_everything_unless_a_policy_is_given() {
        let policy_of = |wished: Option<SpecPolicy>| {
            let bootstrap = NewClusterParameters {
                first_vni: subnets::VNIS.start,
                data_path_port: 4790,
                cluster: ClusterId::from_bytes([1; 16]),
                node: NodeId::from_bytes([2; 16]),
                addr: "192.0.2.1:2377".parse().unwrap(),
                authority: CertificateAuthority {
                    root_pem: String::new(),
                    key_pem: Sensitive::new(&[]),
                },
                autolock: Autolock::default(),
                token_key: [0; 32],
                network: NetworkId::from_bytes([3; 16]),
                spec: ClusterSpec { policy: wished, ..ClusterSpec::default() },
                availability: Availability::Active,
                host: Vec::new(),
            };
            let changes = changes(bootstrap, &pools(&[], 0).unwrap()).unwrap();
            changes.into_iter().find_map(|change| match change {
                Change::Put { object: Object::Cluster(it), .. } => Some(it.spec.spec_policy()),
                _ => None,
            })
        };
        assert_eq!(policy_of(None), Some(SpecPolicy::everything()));
        assert_eq!(policy_of(Some(SpecPolicy::default())), Some(SpecPolicy::default()));
        // A cluster without a stored policy, as an older release creates it, keeps the default policy.
        assert_eq!(ClusterSpec::default().spec_policy(), SpecPolicy::default());
    }

    #[test]
    fn default_network_avoids_host_addresses() {
        let subnet = |pool: &str, host: &[&str]| {
            let host: Vec<_> = host.iter().map(|addr| addr.parse().unwrap()).collect();
            default_subnet(&pools(&texts(&[pool]), 0).unwrap(), &host).map(|it| it.to_string())
        };
        assert_eq!(subnet("10.0.0.0/8", &["10.0.3.4", "10.1.0.9"]).unwrap(), "10.2.0.0/16");
        assert_eq!(subnet("10.0.0.0/16", &["10.0.3.4"]).unwrap(), "10.0.64.0/18", "room is left");
        assert!(subnet("10.0.0.0/24", &["10.0.0.9"]).is_err());
    }
}
