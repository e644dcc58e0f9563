//! Containers that users create by hand, in networks of the cluster: which networks are the cluster's, the addresses that
//! it gives out there, and what it refuses.

use std::net::Ipv4Addr;

use super::node_control::{ControlError, Participation};
use super::{App, Caller, Error};
use crate::domain::attachment::{AttachmentAddress, WantedPlace};
use crate::domain::network::BRIDGE_PREFIX;

/// The networks that every engine has on its own.
const ENGINES: [&str; 4] = ["default", "bridge", "host", "none"];

/// A container that exists, as its engine describes it.
#[derive(Debug)]
pub(crate) struct KnownContainer<'a> {
    pub(crate) name: &'a str,
    /// The service whose task it is.
    pub(crate) service: Option<&'a str>,
    /// The engine's networks that it is in.
    pub(crate) networks: Vec<&'a str>,
}

impl KnownContainer<'_> {
    /// Checks that the container may join a network of the cluster.
    pub(crate) fn may_join(&self, network: &str) -> Result<(), Error> {
        self.refuse_task(&format!("--network-add {network}"))?;
        if self.networks.contains(&bridge(network).as_str()) {
            let name = self.name.trim_start_matches('/');
            let text = format!("endpoint with name {name} already exists in network {network}");
            return Err(Error::forbidden(text));
        }
        Ok(())
    }

    /// Checks that the container may leave a network of the cluster.
    pub(crate) fn may_leave(&self, network: &str) -> Result<(), Error> {
        self.refuse_task(&format!("--network-rm {network}"))
    }

    /// The networks of a task are those of its service.
    fn refuse_task(&self, flag: &str) -> Result<(), Error> {
        let Some(service) = self.service else { return Ok(()) };
        Err(Error::forbidden(format!(
            "this container is a task of service {service}: use `docker service update {flag} {service}`"
        )))
    }
}

/// A container's request for a network, in which the container's name and the given aliases resolve
/// to it.
pub(crate) fn wish<'a>(
    network: &str,
    name: &'a str,
    given: impl Iterator<Item = &'a str>,
) -> WantedPlace {
    let names = [name.trim_start_matches('/')].into_iter().chain(given);
    let mut aliases: Vec<_> = names.filter(|it| !it.is_empty()).map(ToOwned::to_owned).collect();
    aliases.sort();
    aliases.dedup();
    WantedPlace { network: network.to_owned(), aliases }
}

/// Refuses an address that the user has chosen; `flag` is how.
pub(crate) fn refuse_own_address(network: &str, flag: &str, own: &str) -> Result<(), Error> {
    if own.is_empty() {
        return Ok(());
    }
    let text = format!("the swarm gives out the addresses of network {network}: leave {flag} out");
    Err(Error::invalid(text))
}

/// Reserves addresses in the wanted networks that are the cluster's. If no manager answers, a
/// network that the engine knows counts as the engine's own.
pub(crate) async fn take(
    app: &App,
    caller: &Caller,
    container: &str,
    wanted: &[WantedPlace],
) -> Result<Vec<AttachmentAddress>, Error> {
    caller.reaches_engines()?;
    let control = &app.control;
    if wanted.is_empty() || control.state().participation == Participation::Inactive {
        return Ok(Vec::new());
    }
    let error = match control.attach(container, wanted).await {
        Ok(places) => return Ok(places),
        Err(refused @ ControlError::Refused(_)) => return Err(refused.into()),
        Err(error) => error,
    };
    for it in wanted {
        if !is_known(app, &it.network).await {
            return Err(error.into());
        }
    }
    Ok(Vec::new())
}

/// Gives addresses back, as their container has not come about or has left its network.
pub(crate) async fn release(app: &App, addrs: &[Ipv4Addr]) {
    app.control.detach(addrs).await;
}

/// Whether the engine has a network of its own with this name.
pub(crate) async fn is_known(app: &App, network: &str) -> bool {
    is_engines(network) || app.engine.network_name(network).await.is_some()
}

/// Whether a name means the same to every engine, and so no network of the cluster.
pub(crate) fn is_engines(network: &str) -> bool {
    network.is_empty() || ENGINES.contains(&network) || network.starts_with("container:")
}

/// The name of the engine's bridge below a cluster network.
pub(crate) fn bridge(network: &str) -> String {
    format!("{BRIDGE_PREFIX}{network}")
}
