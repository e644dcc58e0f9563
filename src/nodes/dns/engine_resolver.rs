//! Forwards queries to the engine's embedded DNS server of a container.
//!
//! A container that was connected to a cluster network after its creation queries this node's server instead of the engine's.
//! Only the engine's knows the names in the container's other networks, and it listens only in the container's network
//! namespace.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sched::{CloneFlags, setns};
use swarm_domain::container::EMBEDDED_DNS_SERVER;
use swarm_env::{AsyncTaskScope, Env};
use tokio::net::UdpSocket;
use tokio::sync::watch;

use super::upstream::{exchange_on, is_refusal};

const ENGINE_SERVER: (Ipv4Addr, u16) = (EMBEDDED_DNS_SERVER, 53);
/// How long the engine may take, before the host's name servers are asked. A container that has just restarted also waits this
/// long for its new namespace to be known.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The network namespaces of the containers whose queries go to the engine, by the containers' addresses.
#[derive(Debug)]
pub(super) struct EngineResolvers(pub(super) watch::Receiver<BTreeMap<IpAddr, PathBuf>>);

impl EngineResolvers {
    /// Returns the engine's reply; `None` if the client is no such container, or the engine has no answer.
    pub(super) async fn query(
        &self,
        env: &Env,
        scope: &AsyncTaskScope,
        client: IpAddr,
        query: &[u8],
    ) -> Option<Vec<u8>> {
        let mut namespaces = self.0.clone();
        let exchange = async {
            loop {
                let path = namespaces.borrow_and_update().get(&client)?.clone();
                match scope.blocking(move || connect(&path)).await? {
                    Ok(socket) => {
                        return exchange_on(&UdpSocket::from_std(socket).ok()?, query).await.ok();
                    }
                    Err(_) => namespaces.changed().await.ok()?,
                }
            }
        };
        let reply = env.clock.timeout(TIMEOUT, exchange).await.ok().flatten();
        reply.filter(|it| !is_refusal(it))
    }
}

/// Opens a socket to the engine's server in a network namespace.
fn connect(namespace: &Path) -> io::Result<std::net::UdpSocket> {
    let namespace = File::open(namespace)?;
    let inside = || {
        setns(&namespace, CloneFlags::CLONE_NEWNET)?;
        let socket = std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
        socket.connect(ENGINE_SERVER)?;
        socket.set_nonblocking(true)?;
        Ok(socket)
    };
    // The thread cannot be used again, once it has entered the namespace.
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, inside)?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
