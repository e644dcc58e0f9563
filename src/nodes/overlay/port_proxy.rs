//! A userspace proxy for IPv6 clients of published ports. Tasks have IPv4 addresses and nftables cannot translate between
//! the families, so a separate process accepts these connections and forwards them to the same published port over IPv4.
//!
//! ```text
//!   client ═ IPv6 ═▶ port 8080 ─ redirect ─▶ swarm port-proxy ═ IPv4 ═▶ 127.0.0.1:8080 ─ dnat ─▶ task
//! ```
//!
//! The process listens on ephemeral ports, so that it cannot conflict with other programs. It has no task list and no
//! privileges, keeps running while the daemon is down, and exits when no port is published and no client is left.

mod process;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use serde::{Deserialize, Serialize};
use swarm_domain::collections::CollectMap as _;
use swarm_domain::service::Protocol;
use swarm_env::helper_process::{HelperProcess, HelperSupervisor, NOBODY};
use swarm_env::{AsyncTaskScope, Env};

pub use process::run;

/// The loopback address on which the proxy connects to published ports. It is not 127.0.0.1, where a program of the host
/// may have the same port.
const UPSTREAM_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 63, 255, 254);
/// The name of the control socket, in the run directory.
const SOCKET: &str = "port-proxy.sock";

/// The protocol and number of a published port that the IPv6 port proxy serves.
pub(super) type ProxiedPort = (Protocol, u16);
/// The ports on which the IPv6 port proxy process listens, by published port.
pub(super) type PortProxyListenPorts = BTreeMap<ProxiedPort, u16>;

/// The daemon's handle to the port proxy process.
#[derive(Debug)]
pub(super) struct PortProxy {
    pub(super) helper: HelperSupervisor,
}

/// The configuration that the daemon sends to the port proxy process.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct PortProxyCommand {
    /// Identifies the daemon's executable. A port proxy process that was started from a different executable finishes
    /// serving its clients and exits, and a new one replaces it.
    program: String,
    ports: BTreeSet<ProxiedPort>,
}

/// The port proxy's reply: its PID and its listening port for each published port.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct PortProxyReply {
    process: u32,
    ports: Vec<(ProxiedPort, u16)>,
}

impl PortProxy {
    pub(super) fn new(run_dir: &Path) -> Self {
        Self { helper: HelperSupervisor::new("port-proxy", run_dir.join(SOCKET)) }
    }

    /// Makes the port proxy process listen for IPv6 clients of exactly the given published ports. If that fails, IPv6
    /// clients get no response, and everything else keeps working.
    pub(super) async fn reconcile(
        &self,
        env: &Env,
        scope: &AsyncTaskScope,
        ports: BTreeSet<ProxiedPort>,
    ) -> PortProxyListenPorts {
        let is_needed = !ports.is_empty() && has_ipv6();
        if !is_needed && !self.helper.has_socket() {
            return PortProxyListenPorts::new();
        }
        let ports = if is_needed { ports } else { BTreeSet::new() };
        let command = PortProxyCommand { program: executable_id(), ports };
        let mut reply = self.send_command(env, &command).await;
        if reply.is_err() && is_needed {
            reply = match self.helper.start(Some(NOBODY), scope) {
                Ok(()) => self.send_command(env, &command).await,
                Err(error) => Err(error.to_string()),
            };
        }
        let (process, ports) = match reply {
            Ok(response) if is_needed => (Some(HelperProcess(response.process)), response.ports),
            Ok(_) => (None, Vec::new()),
            Err(error) => {
                if is_needed {
                    tracing::warn!(
                        error,
                        "the port proxy is not working; published ports are unreachable over IPv6"
                    );
                } else {
                    self.helper.remove_files();
                }
                (None, Vec::new())
            }
        };
        self.helper.watch(process);
        ports.into_iter().collect_map()
    }

    async fn send_command(
        &self,
        env: &Env,
        command: &PortProxyCommand,
    ) -> Result<PortProxyReply, String> {
        let response =
            self.helper.send_command(env, command).await.ok_or("the port proxy is not running")?;
        let response = response.map_err(|error| error.to_string())?;
        serde_json::from_str(&response).map_err(|_| response)
    }
}

/// Whether the host has IPv6, even if only on loopback.
fn has_ipv6() -> bool {
    std::fs::read("/proc/thread-self/net/if_inet6").is_ok_and(|list| !list.is_empty())
}

/// Returns a string that distinguishes this executable from that of another release.
fn executable_id() -> String {
    let file = std::fs::metadata("/proc/self/exe");
    file.map(|it| format!("{}:{}:{}", it.dev(), it.ino(), it.mtime())).unwrap_or_default()
}

/// Returns the IPv4 loopback address from which the port proxy connects on behalf of an IPv6 client. It is the same for
/// all of the client's connections and on all nodes, since a service may balance by source address.
fn source_address_for(client: Ipv6Addr) -> Ipv4Addr {
    // FNV-1a
    let mix = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    let hash = client.octets().into_iter().fold(0x811c_9dc5, mix);
    Ipv4Addr::from(u32::from(Ipv4Addr::new(127, 64, 0, 0)) | (hash ^ hash >> 22) & 0x3f_ffff)
}

#[cfg(test)]
mod tests;
