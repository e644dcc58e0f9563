//! The public methods of [`Client`], with one file for each kind of object. `lib.rs` has an example.

pub(super) mod events;
pub(super) mod exec;
pub(super) mod health;
pub(super) mod logs;
pub(super) mod services;
pub(super) mod stacks;

use std::path::Path;

use super::address::Address;
use super::address::tls::TlsEndpoint;
use super::context::{ContextStore, DaemonSelection};
use super::docker_config::DockerConfig;
use super::{Client, Error};

impl Client {
    /// Creates a client for the daemon that `swarm` uses without options: the one from `SWARM_HOST`, `SWARM_SOCKET` or
    /// `SWARM_CONTEXT`, else that of the current context, else the local daemon. On a machine that is not a node, a
    /// TLS address in `DOCKER_HOST` or in Docker's current context takes the place of the local daemon.
    ///
    /// # Errors
    /// Fails if the address is invalid or the context does not exist.
    pub fn from_env() -> Result<Self, Error> {
        let given = |name| std::env::var(name).ok().filter(|text| !text.is_empty());
        if let Some(host) = given("SWARM_HOST") {
            return Self::at(&host);
        }
        let socket = given("SWARM_SOCKET").map(Into::into);
        let choice = DaemonSelection { host: None, socket, context: given("SWARM_CONTEXT") };
        let address = choice.address(&ContextStore::for_current_user());
        let address = address.map_err(|error| Error::invalid(&error))?;
        Ok(Self::new(address.unwrap_or_default()))
    }

    /// Creates a client for an address: `unix:///run/swarm/swarm.sock`, `ssh://user@host` or `tcp://host:2376`. A
    /// `tcp://` address uses the TLS files in `DOCKER_CERT_PATH`, as Docker's client does, and the token in `SWARM_TOKEN`
    /// or `DOCKER_CUSTOM_HEADERS` if one is set. It may list several managers, as in `tcp://host-1,host-2`; the client
    /// uses the next one if one is unreachable.
    ///
    /// The client connects on the first request; [`check`](Self::check) sends one.
    ///
    /// # Errors
    /// Fails if the address is invalid.
    pub fn at(address: &str) -> Result<Self, Error> {
        let address = Address::resolve(address, None, &DockerConfig::from_env());
        Ok(Self::new(address.map_err(|error| Error::invalid(&error))?))
    }

    /// Creates a client that connects to the manager at `HOST[:PORT]` over TLS. `folder` must contain `ca.pem`; `swarm
    /// token create NAME --ca FOLDER/ca.pem` writes that file and prints a token. Without a token, `folder` must also
    /// contain the account's `cert.pem` and `key.pem`.
    ///
    /// # Errors
    /// Fails if the address is invalid or a file cannot be read.
    pub fn over_tls(endpoint: &str, folder: &Path, token: Option<&str>) -> Result<Self, Error> {
        let endpoint =
            TlsEndpoint::new(endpoint, folder, token.map(|token| format!("Bearer {token}")));
        Ok(Self::new(Address::Tls(endpoint.map_err(|error| Error::invalid(&error))?)))
    }

    /// Checks that the daemon is reachable.
    ///
    /// # Errors
    /// Fails if the daemon is unreachable or rejects the request.
    pub async fn check(&self) -> Result<(), Error> {
        Ok(self.server_version().await.map(|_| ())?)
    }
}
