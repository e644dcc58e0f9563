//! The relay for nodes behind NAT that cannot reach each other directly (`swarm tunnel-relay`). It forwards WireGuard
//! packets between nodes and cannot decrypt them.
//!
//! ```text
//!   node ═ UDP ═▶ router ═▶ relay ═▶ router ═▶ node
//! ```
//!
//! The relay is a separate, unprivileged process that keeps running while the daemon is down.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use swarm_domain::network::tunnel::TunnelKey;
use swarm_env::helper_process::{HelperSupervisor, NOBODY, control_socket, receive_command};
use swarm_env::{AsyncTaskScope, Env};
use tokio::io::Interest;
use tokio::net::UdpSocket;

use super::super::plan::NatRelayConfig;
use super::WireGuardPrivateKey;
use super::datagrams::{self, PacketBatch, receive};
use super::device::PACKET_BUFFER_BYTES;
use super::relay_table::{RelayAction, RelayTable};

/// The file with the relay's private key, in the run directory, which is cleared on reboot.
const KEY_FILE: &str = "relay.key";
/// The file name of the NAT relay's control socket, in the run directory.
const SOCKET: &str = "relay.sock";

/// The public endpoints from which nodes have registered at a relay, by key.
type ObservedEndpoints = BTreeMap<TunnelKey, SocketAddr>;

/// The daemon's handle to the relay process.
#[derive(Debug)]
pub(super) struct TunnelRelay {
    pub(super) file: PathBuf,
    pub(super) helper: HelperSupervisor,
    secret: WireGuardPrivateKey,
}

/// The command that the daemon sends to the NAT relay process: its private key and its configuration. A command without a
/// configuration makes the process exit.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct RelayCommand {
    secret: WireGuardPrivateKey,
    plan: Option<NatRelayConfig>,
}

impl TunnelRelay {
    pub(super) fn open(run_dir: &Path, env: &Env) -> Self {
        let file = run_dir.join(KEY_FILE);
        let secret = WireGuardPrivateKey::open(&file, env);
        Self { file, helper: HelperSupervisor::new("tunnel-relay", run_dir.join(SOCKET)), secret }
    }

    pub(super) fn key(&self) -> TunnelKey {
        self.secret.key()
    }

    /// Starts, reconfigures or stops the relay process. Returns the observed endpoints of the registered nodes.
    pub(super) async fn reconcile(
        &self,
        env: &Env,
        scope: &AsyncTaskScope,
        plan: Option<&NatRelayConfig>,
    ) -> ObservedEndpoints {
        if plan.is_none() && !self.helper.has_socket() {
            return ObservedEndpoints::new();
        }
        let command = RelayCommand { secret: self.secret.clone(), plan: plan.cloned() };
        let mut reply = self.helper.send_command(env, &command).await;
        if reply.is_none() && plan.is_some() {
            if let Err(error) = self.helper.start(Some(NOBODY), scope) {
                tracing::warn!(%error, "cannot start the relay for nodes behind NAT");
                return ObservedEndpoints::new();
            }
            reply = self.helper.send_command(env, &command).await;
        }
        if plan.is_none() {
            self.helper.remove_files();
            return ObservedEndpoints::new();
        }
        let response = reply.unwrap_or_else(|| Err(io::ErrorKind::NotConnected.into()));
        let seen = response.and_then(|response| {
            serde_json::from_str(&response).map_err(|_| {
                // A reply that is not a JSON map is an error message.
                io::Error::other(response)
            })
        });
        self.helper.watch(self.helper.process().filter(|_| seen.is_ok()));
        seen.unwrap_or_else(|error| {
            tracing::warn!(%error, "the relay for nodes behind NAT is not working");
            ObservedEndpoints::new()
        })
    }
}

/// Runs the NAT relay process until no node needs it.
pub fn run() -> ExitCode {
    swarm_env::process::tune_for_proxy();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    match runtime.and_then(|runtime| runtime.block_on(serve())) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

/// Serves commands on the control socket that was passed as standard input.
async fn serve() -> io::Result<()> {
    let control = control_socket()?;
    let (RelayCommand { secret, plan }, mut stream) =
        receive_command::<RelayCommand>(&control).await?;
    let Some(plan) = plan else { return Ok(()) };
    let socket = match datagrams::open(plan.at) {
        Ok(socket) => socket,
        Err(error) => {
            drop(stream.send_line(&error.to_string()).await);
            return Err(error);
        }
    };
    let table = Arc::new(Mutex::new(RelayTable::new(secret.0)));
    lock(&table).set_nodes(&plan.nodes);
    drop(stream.send_line("{}").await);
    let scope = AsyncTaskScope::root("relay");
    let shared_table = Arc::clone(&table);
    scope.spawn(
        "forward",
        async move { forward_packets(&socket, &shared_table, &Env::system()).await },
    );
    loop {
        let (command, mut stream) = receive_command::<RelayCommand>(&control).await?;
        let Some(next) = command.plan.filter(|next| next.at == plan.at) else { return Ok(()) };
        let seen = {
            let mut table = lock(&table);
            table.set_nodes(&next.nodes);
            table.seen()
        };
        drop(stream.send_line(&serde_json::to_string(&seen)?).await);
    }
}

fn lock(table: &Mutex<RelayTable>) -> MutexGuard<'_, RelayTable> {
    table.lock()
}

/// Forwards packets between nodes forever.
async fn forward_packets(socket: &UdpSocket, table: &Mutex<RelayTable>, env: &Env) {
    let (mut received, mut own) = (vec![0; PACKET_BUFFER_BYTES], [0; 256]);
    let mut batch = PacketBatch::default();
    loop {
        let got = socket.async_io(Interest::READABLE, || receive(socket, &mut received));
        let Ok((length, size, from)) = got.await else { continue };
        let now = env.clock.instant().0;
        for datagram in received[..length].chunks(size.max(1)) {
            let action = lock(table).route(datagram, from, now, &mut own);
            match action {
                RelayAction::Forward(to) => batch.push(socket, to, datagram).await,
                RelayAction::Reply(length) => {
                    let _repeated = socket.try_send_to(&own[..length], from);
                }
                RelayAction::Discard => {}
            }
        }
        batch.send(socket).await;
    }
}
