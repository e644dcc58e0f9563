//! Attaches standalone containers to cluster networks: distinguishes cluster networks from the engine's local networks,
//! reserves addresses, and rejects unsupported requests.
//!
//! A static address stays reserved for the container's node until ten seconds after the container is removed. The swarm socket
//! shows the network as Docker Swarm does; the engine's own socket shows the bridge behind it, `swarm-NAME`.

use std::net::Ipv4Addr;

use swarm_domain::collections::DynSort as _;
use swarm_domain::network::BRIDGE_PREFIX;
use swarm_domain::task::attachment::{AttachmentAddress, AttachmentRequest};
use swarm_domain::text::advice::CommandHost::AnyManager;

use crate::node_control::{LocalNodeState, NodeControlError};
use crate::{App, Caller, Error};

const PREDEFINED_NETWORKS: [&str; 4] = ["default", "bridge", "host", "none"];

#[derive(Debug)]
pub struct ExistingContainer<'a> {
    pub name: &'a str,
    /// The name of the service, if the container is a task.
    pub service: Option<&'a str>,
    pub networks: Vec<&'a str>,
}

impl ExistingContainer<'_> {
    pub fn may_join(&self, network: &str) -> Result<(), Error> {
        self.refuse_task(&format!("--network-add {network}"))?;
        if self.networks.contains(&bridge(network).as_str()) {
            let name = self.name.trim_start_matches('/');
            let text = format!("endpoint with name {name} already exists in network {network}");
            return Err(Error::forbidden(text));
        }
        Ok(())
    }

    pub fn may_leave(&self, network: &str) -> Result<(), Error> {
        self.refuse_task(&format!("--network-rm {network}"))
    }

    /// Rejects the change if the container is a task, because a task's networks are defined by its service.
    fn refuse_task(&self, flag: &str) -> Result<(), Error> {
        let Some(service) = self.service else { return Ok(()) };
        Err(Error::forbidden(format!(
            "this container is a task of service {service}: run `swarm service update {flag} {service}` {AnyManager}"
        )))
    }
}

/// Returns the names that resolve to a container: its own, and the given aliases.
pub fn dns_names<'a>(name: &'a str, given: impl Iterator<Item = &'a str>) -> Vec<String> {
    let names = [name.trim_start_matches('/')].into_iter().chain(given);
    let mut names: Vec<_> = names.filter(|it| !it.is_empty()).map(ToOwned::to_owned).collect();
    names.dyn_sort();
    names.dedup();
    names
}

/// Checks that a container has got the addresses that its user chose. The cluster derives IPv6 addresses from the IPv4 ones.
pub fn check_static_address(got: &AttachmentAddress, ipv4: &str, ipv6: &str) -> Result<(), Error> {
    let network = &got.network;
    if !ipv4.is_empty() && ipv4.parse() != Ok(got.addr) {
        return Err(Error::invalid(match ipv4.parse::<Ipv4Addr>() {
            Ok(_) => {
                "--ip needs a newer release on every manager: upgrade all managers first".to_owned()
            }
            Err(_) => format!("--ip {ipv4:?} is not an IPv4 address"),
        }));
    }
    if !ipv6.is_empty() && got.ipv6.is_none_or(|it| ipv6.parse() != Ok(it)) {
        let text = format!(
            "the IPv6 addresses of network {network} follow from the IPv4 ones: remove --ip6"
        );
        return Err(Error::invalid(text));
    }
    Ok(())
}

/// Reserves an address in each requested network that is a cluster network. If no manager responds, a network that exists
/// on the engine is treated as a local network.
pub async fn reserve(
    app: &App,
    caller: &Caller,
    container: &str,
    wanted: &[AttachmentRequest],
) -> Result<Vec<AttachmentAddress>, Error> {
    caller.authorize_engine_access()?;
    let control = &app.control;
    if wanted.is_empty() || control.state().participation == LocalNodeState::Inactive {
        return Ok(Vec::new());
    }
    let error = match control.attach(container, wanted).await {
        Ok(addresses) => return Ok(addresses),
        Err(refused @ NodeControlError::Refused(_)) => return Err(refused.into()),
        Err(error) => error,
    };
    for it in wanted {
        if !exists_on_engine(app, &it.network).await {
            return Err(error.into());
        }
    }
    Ok(Vec::new())
}

/// Releases the cluster network IP addresses that were reserved for a standalone container, because the container was not
/// created or has left the network.
pub async fn release(app: &App, addrs: &[Ipv4Addr]) {
    app.control.detach(addrs).await;
}

pub async fn exists_on_engine(app: &App, network: &str) -> bool {
    is_predefined(network) || app.engine.network_name(network).await.is_some()
}

/// Whether a network name has a predefined meaning on every engine, and so cannot be a cluster network.
pub fn is_predefined(network: &str) -> bool {
    network.is_empty()
        || PREDEFINED_NETWORKS.contains(&network)
        || network.starts_with("container:")
}

/// Returns the name of the engine's bridge network that backs a cluster network.
pub fn bridge(network: &str) -> String {
    format!("{BRIDGE_PREFIX}{network}")
}
