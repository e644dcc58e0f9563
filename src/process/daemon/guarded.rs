//! The guarded destinations: addresses and host ports that tasks can reach only if a network policy rule allows them
//! explicitly.

use std::net::Ipv6Addr;

use anyhow::anyhow;
use swarm_domain::cluster::DATA_PATH_PORT;
use swarm_domain::network::Subnet6;
use swarm_domain::network::rule::{ProtectedDestinations, RulePeer};
use swarm_domain::service::Protocol;
use swarm_node::NODE_PORT;

/// The addresses of cloud metadata services, which expose the host's credentials: all IPv4 link-local addresses, the
/// addresses that Alibaba, Azure and Oracle use, and the IPv6 addresses that Amazon and Google use.
const METADATA_ADDRESSES: [&str; 6] = [
    "169.254.0.0/16",
    "100.100.100.200",
    "168.63.129.16",
    "192.0.0.192",
    "fd00:ec2::254",
    "fd20:ce::254",
];
/// The Docker Engine's API ports, without and with TLS.
const ENGINE_PORTS: [u16; 2] = [2375, 2376];

/// Returns the destinations that tasks cannot reach unless a network policy rule allows it: the configured addresses (by
/// default, the cloud metadata services), and the host ports of the engine and the cluster, including the remote API
/// port.
pub(super) fn destinations(
    addresses: Option<&[String]>,
    api_port: u16,
) -> anyhow::Result<ProtectedDestinations> {
    let read = |text: &str| match text.parse() {
        Ok(RulePeer::Subnet(subnet)) => Ok(subnet),
        Ok(_) => Err(anyhow!("guarded-addresses: {text:?} is not an IP address or subnet")),
        Err(error) => Err(anyhow!("guarded-addresses: {error}")),
    };
    let read6 = |text: &str| match text.parse::<Ipv6Addr>() {
        Ok(addr) => Ok(addr.into()),
        Err(_) => text.parse().map_err(|error| anyhow!("guarded-addresses: {error}")),
    };
    let addresses: Vec<&str> = match addresses {
        Some(given) => given.iter().map(String::as_str).collect(),
        None => METADATA_ADDRESSES.into(),
    };
    let (ipv6, ipv4): (Vec<&str>, Vec<&str>) =
        addresses.into_iter().partition(|text| text.contains(':'));
    let addresses6: anyhow::Result<Vec<Subnet6>> = ipv6.into_iter().map(read6).collect();
    let addresses: anyhow::Result<Vec<_>> = ipv4.into_iter().map(read).collect();
    let mut ports: Vec<_> = ENGINE_PORTS.map(|port| (Protocol::Tcp, port)).into();
    ports.extend([(Protocol::Tcp, NODE_PORT), (Protocol::Udp, DATA_PATH_PORT)]);
    if api_port != 0 && !ENGINE_PORTS.contains(&api_port) {
        ports.push((Protocol::Tcp, api_port));
    }
    Ok(ProtectedDestinations { addresses: addresses?, addresses6: addresses6?, ports })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configured_addresses_replace_the_defaults() {
        let known = destinations(None, 2376).unwrap();
        assert_eq!(known.addresses.len() + known.addresses6.len(), METADATA_ADDRESSES.len());
        let given = ["192.0.2.0/24", "2001:db8::7", "198.51.100.7"].map(str::to_owned);
        let destinations = super::destinations(Some(&given), 9000).unwrap();
        assert_eq!((destinations.addresses.len(), destinations.addresses6.len()), (2, 1));
        assert!(destinations.ports.contains(&(Protocol::Tcp, 9000)));
        for wrong in ["", "web", "10.0.0.1/8", "2001:db8::7/64", "::g"] {
            let error = super::destinations(Some(&[wrong.to_owned()]), 0).unwrap_err().to_string();
            assert!(error.starts_with("guarded-addresses: "), "{error}");
        }
    }
}
