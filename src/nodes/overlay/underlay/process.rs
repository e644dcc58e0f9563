//! Starts and configures the userspace WireGuard process (`device`).

use std::io;
use std::path::Path;

use swarm_env::helper_process::HelperSupervisor;
use swarm_env::{AsyncTaskScope, Env};

use super::{Error, PeerStatsByKey, TunnelConfig, failed};

const ACT: &str = "start the userspace WireGuard process";

/// Starts the userspace WireGuard process with a control socket.
pub(super) fn open(helper: &HelperSupervisor, scope: &AsyncTaskScope) -> Result<(), Error> {
    if !Path::new("/dev/net/tun").exists() {
        let text =
            "the kernel supports neither WireGuard nor TUN devices: run `modprobe wireguard`";
        return Err(failed(ACT, &text));
    }
    helper.start(None, scope).map_err(|error| failed(ACT, &error))
}

/// Sends the tunnel's configuration to the userspace WireGuard process and returns the peers' statistics; `None` if that
/// process is not running.
pub(super) async fn send_config(
    env: &Env,
    helper: &HelperSupervisor,
    command: &TunnelConfig,
) -> Option<Result<PeerStatsByKey, Error>> {
    let reply = helper.send_command(env, command).await?;
    let response: io::Result<Result<PeerStatsByKey, String>> =
        reply.and_then(|response| Ok(serde_json::from_str(&response)?));
    Some(match response {
        Ok(Ok(peer_stats)) => {
            helper.watch(helper.process());
            Ok(peer_stats)
        }
        Ok(Err(problem)) => Err(failed(ACT, &problem)),
        Err(error) => Err(failed(ACT, &error)),
    })
}
