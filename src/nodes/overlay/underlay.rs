//! The WireGuard tunnel between nodes, which carries encrypted networks and all networks of nodes behind NAT. It runs in
//! the kernel, or in a separate process if the kernel lacks WireGuard.
//!
//! `plan` computes the desired state, and this module reconciles the tunnel with it. A node generates its own key and
//! keeps it until the host restarts. The other nodes' keys come with the assignments, as do the candidate endpoints of
//! nodes behind NAT: `domain/network/nat` decides which endpoint is tried, and `relay` forwards traffic if none works.

mod datagrams;
mod device;
mod kernel;
mod keys;
mod peers;
mod process;
mod relay;
mod relay_table;
mod routing;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::net::if_::if_nametoindex;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use swarm_domain::collections::CollectMap as _;
use swarm_domain::network::nat::{PeerEndpointSelector, WireGuardPeerStats};
use swarm_domain::network::tunnel::{RelayEndpoint, TunnelEndpoint, TunnelKey, WireGuardBackend};
use swarm_env::helper_process::HelperSupervisor;
use swarm_env::{AsyncTaskScope, Env, files};

use super::Error;
use super::kernel::netlink::RouteSocket;
use super::plan::{DesiredWireGuardPeer, DesiredWireGuardTunnel, WIREGUARD_INTERFACE};
pub use device::run;
use keys::{TunnelKeys, WireGuardPrivateKey};
use relay::TunnelRelay;
pub use relay::run as run_relay;

/// The file with the node's private key, in the run directory, which is cleared on reboot.
const KEY_FILE: &str = "tunnel.key";
/// The file name of the userspace WireGuard process's control socket, in the run directory.
const SOCKET: &str = "tunnel.sock";

/// How long to wait for the userspace WireGuard process to exit.
const PROCESS_EXIT_DELAY: Duration = Duration::from_millis(100);
/// How often the node's key and the endpoints of its peers are checked.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(2);
/// The polling interval while a WireGuard peer is about to rotate its key. It is short because the kernel drops the
/// peer's packets until this node detects the rotation. A peer that has not rotated within a minute is probably down.
const KEY_ROTATION_POLL_INTERVAL: Duration = Duration::from_millis(20);
const KEY_ROTATION_POLL_TIMEOUT: Duration = Duration::from_secs(60);

/// The netlink socket, the environment and the async task scope that an operation on the WireGuard tunnel needs.
type TunnelDeps<'a> = (&'a RouteSocket, &'a Env, &'a AsyncTaskScope);
/// The endpoint and the received traffic of each WireGuard peer, by public key.
type PeerStatsByKey = BTreeMap<TunnelKey, WireGuardPeerStats>;

/// Manages this node's WireGuard tunnel: its keys, peers and relay.
#[derive(Debug)]
pub(super) struct WireGuardManager {
    file: PathBuf,
    helper: HelperSupervisor,
    relay: TunnelRelay,
    status: Mutex<TunnelEndpoint>,
    /// Whether a key rotation has been requested.
    is_key_old: AtomicBool,
    /// Whether the tunnel's status has changed since it was last queried.
    has_changed: AtomicBool,
    /// The applied state of the tunnel. It is a Tokio mutex because it is held across awaits while the tunnel is changed.
    applied: tokio::sync::Mutex<AppliedTunnelState>,
}

/// The WireGuard tunnel configuration that is currently applied, this node's keys, and the state of the search for a
/// working endpoint of each peer.
#[derive(Debug)]
struct AppliedTunnelState {
    keys: TunnelKeys,
    plan: Option<DesiredWireGuardTunnel>,
    searches: BTreeMap<TunnelKey, PeerEndpointSelector>,
    /// The WireGuard public keys that peers are about to rotate to, each with the time at which it was first announced.
    awaited: BTreeMap<TunnelKey, Duration>,
}

impl AppliedTunnelState {
    /// Returns how often to check whether peers have switched to their next keys; `None` if no peer has one.
    fn key_poll_interval(&mut self, now: Duration) -> Option<Duration> {
        let peers = self.plan.iter().flat_map(|plan| &plan.peers);
        let next = peers.filter(|(_, peer)| peer.is_next).map(|(key, _)| *key);
        self.awaited =
            next.map(|key| (key, self.awaited.get(&key).copied().unwrap_or(now))).collect_map();
        let latest = self.awaited.values().max()?;
        Some(if now.saturating_sub(*latest) < KEY_ROTATION_POLL_TIMEOUT {
            KEY_ROTATION_POLL_INTERVAL
        } else {
            MAINTENANCE_INTERVAL
        })
    }
}

/// The desired configuration of the tunnel, for both kernel and userspace WireGuard.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct TunnelConfig {
    secret: WireGuardPrivateKey,
    at: SocketAddr,
    peers: BTreeMap<TunnelKey, PeerConfig>,
}

/// The desired configuration of one WireGuard peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct PeerConfig {
    /// The only source address that the peer may use.
    addr: Option<IpAddr>,
    keeps_open: bool,
    /// Whether this WireGuard peer entry holds the next public key of a node that is rotating its key. That node does not
    /// use the new key yet.
    is_next: bool,
    /// The endpoint to which packets for this WireGuard peer are sent from now on; `None` to keep using the address that
    /// the peer's packets come from.
    go: Option<SocketAddr>,
}

impl WireGuardManager {
    /// Loads the node's key, or generates one.
    pub(super) fn open(run_dir: &Path, env: &Env) -> Self {
        let file = run_dir.join(KEY_FILE);
        let _exists = std::fs::create_dir_all(run_dir);
        let secret = WireGuardPrivateKey::open(&file, env);
        let relay = TunnelRelay::open(run_dir, env);
        let known = RelayEndpoint { key: relay.key(), seen: BTreeMap::new() };
        let status = TunnelEndpoint { relay: Some(known), ..TunnelEndpoint::of(secret.key()) };
        let (keys, plan, searches) = (TunnelKeys::new(secret), None, BTreeMap::new());
        Self {
            file,
            helper: HelperSupervisor::new("tunnel", run_dir.join(SOCKET)),
            relay,
            status: Mutex::new(status),
            is_key_old: AtomicBool::new(false),
            has_changed: AtomicBool::new(false),
            applied: tokio::sync::Mutex::new(AppliedTunnelState {
                keys,
                plan,
                searches,
                awaited: BTreeMap::new(),
            }),
        }
    }

    /// Returns the tunnel's public status, for the other nodes and for users.
    pub(super) fn status(&self) -> TunnelEndpoint {
        self.status.lock().clone()
    }

    /// Whether the tunnel's status has changed since the last call.
    pub(super) fn take_changed(&self) -> bool {
        self.has_changed.swap(false, Ordering::Relaxed)
    }

    /// Reconciles the WireGuard tunnel with its desired state, if the node needs a tunnel. After an error, no encrypted
    /// traffic passes.
    pub(super) async fn reconcile(
        &self,
        deps: TunnelDeps<'_>,
        wanted: Option<&DesiredWireGuardTunnel>,
    ) {
        let mut applied = self.applied.lock().await;
        applied.plan = wanted.cloned();
        self.apply_plan(deps, &mut applied).await;
        self.has_changed.store(false, Ordering::Relaxed);
    }

    /// Requests a key rotation. The new key is used once all other nodes have it.
    pub(super) fn renew_key(&self) {
        self.is_key_old.store(true, Ordering::Relaxed);
    }

    /// Advances key rotations and the endpoint search for nodes behind NAT. Returns the delay until the next call.
    pub(super) async fn maintain(&self, deps: TunnelDeps<'_>) -> Duration {
        let mut applied = self.applied.lock().await;
        let changes = self.rotate_key(deps.1, &mut applied);
        let plan = applied.plan.as_ref();
        let is_open = plan.is_some_and(|plan| plan.peers.values().any(|peer| peer.keeps_open));
        // The userspace process accepts packets with either key, so only the kernel needs polling.
        let awaits = applied.key_poll_interval(deps.1.clock.instant().0);
        let awaits = awaits.filter(|_| self.status().cipher == Some(WireGuardBackend::Kernel));
        if changes || (is_open || awaits.is_some()) && interface_exists() {
            self.apply_plan(deps, &mut applied).await;
        }
        awaits.unwrap_or(MAINTENANCE_INTERVAL)
    }

    /// Advances the rotation of this node's WireGuard key: announces a new key to the other nodes, or starts using the
    /// announced key. Returns whether anything has changed.
    fn rotate_key(&self, env: &Env, applied: &mut AppliedTunnelState) -> bool {
        let AppliedTunnelState { keys, plan, .. } = applied;
        let (now, wall) = (env.clock.instant().0, env.clock.now());
        let is_old =
            keys.has_clock_gone_back(now, wall) || self.is_key_old.swap(false, Ordering::Relaxed);
        if is_old && keys.next.is_none() {
            keys.next = Some(WireGuardPrivateKey(env.entropy.key()));
            return true;
        }
        let announced = plan.as_ref().map(|plan| plan.announced);
        if !keys.rotate(announced, now) {
            return false;
        }
        if let Err(error) = files::replace(&self.file, &keys.current.0) {
            tracing::warn!(%error, "cannot save the key for encrypted networks; it will change at the next start");
        }
        tracing::info!("rotated this node's key for encrypted networks");
        true
    }

    async fn apply_plan(&self, deps: TunnelDeps<'_>, applied: &mut AppliedTunnelState) {
        let AppliedTunnelState { keys, plan, searches, .. } = applied;
        let done = match &*plan {
            Some(plan) => self.configure_peers(deps, plan, &keys.current, searches).await.map(Some),
            None => {
                self.helper.watch(None);
                Ok(None)
            }
        };
        let (_, env, scope) = deps;
        let seen = self.relay.reconcile(env, scope, plan.as_ref().and_then(|it| it.relay.as_ref()));
        let seen = seen.await;
        let mut status = self.status.lock();
        let before = status.clone();
        match done {
            Ok(cipher) => {
                status.cipher = cipher;
                status.problem = String::new();
            }
            Err(error) => status.problem = format!("encrypted networks are unavailable: {error}"),
        }
        if status.problem != before.problem && !status.problem.is_empty() {
            tracing::warn!(problem = status.problem, "the WireGuard tunnel is not working");
        }
        (status.key, status.next) =
            (keys.current.key(), keys.next.as_ref().map(WireGuardPrivateKey::key));
        status.relay = Some(RelayEndpoint { key: self.relay.key(), seen });
        let peers = plan.iter().flat_map(|plan| &plan.peers);
        let relayed = peers.filter_map(|(key, peer)| {
            let relay = peer
                .relay
                .filter(|_| searches.get(key).is_some_and(PeerEndpointSelector::is_relayed));
            relay.map(|relay| (peer.node, relay))
        });
        status.relayed = relayed.collect_map();
        if *status != before {
            self.has_changed.store(true, Ordering::Relaxed);
        }
    }

    /// Configures the tunnel, and tries other endpoints for peers that do not respond.
    async fn configure_peers(
        &self,
        deps: TunnelDeps<'_>,
        plan: &DesiredWireGuardTunnel,
        secret: &WireGuardPrivateKey,
        searches: &mut BTreeMap<TunnelKey, PeerEndpointSelector>,
    ) -> Result<WireGuardBackend, Error> {
        searches.retain(|key, _| plan.peers.contains_key(key));
        let peers = plan.peers.iter().map(|(key, peer)| {
            let DesiredWireGuardPeer { addr, keeps_open, is_next, .. } = *peer;
            (*key, PeerConfig { addr, keeps_open, is_next, go: None })
        });
        let secret = secret.clone();
        let mut command = TunnelConfig { secret, at: plan.at, peers: peers.collect_map() };
        let (cipher, peer_stats) = self.apply_config(deps, &command).await?;
        let now = deps.1.clock.instant().0;
        let mut has_new_endpoints = false;
        for (key, peer_config) in &mut command.peers {
            let (endpoints, sign) = (&plan.peers[key].endpoints, peer_stats.get(key).copied());
            let search = searches.entry(*key).or_default();
            peer_config.go = search.next(endpoints, sign.unwrap_or_default(), now);
            has_new_endpoints |= peer_config.go.is_some();
        }
        if has_new_endpoints {
            self.apply_config(deps, &command).await?;
        }
        Ok(cipher)
    }

    async fn apply_config(
        &self,
        (socket, env, scope): TunnelDeps<'_>,
        command: &TunnelConfig,
    ) -> Result<(WireGuardBackend, PeerStatsByKey), Error> {
        if interface_exists()
            && let Some(reply) = process::send_config(env, &self.helper, command).await
        {
            if reply.is_err() {
                // The process exits if the listen address has changed, so that a new one can start.
                env.clock.sleep(PROCESS_EXIT_DELAY).await;
            }
            if interface_exists() {
                return reply.map(|peer_stats| (WireGuardBackend::Process, peer_stats));
            }
        }
        if !interface_exists() && !kernel::open(socket).await? {
            process::open(&self.helper, scope)?;
            let reply = process::send_config(env, &self.helper, command).await;
            return reply
                .unwrap_or_else(|| Err(failed("encrypt", &"the tunnel process exited")))
                .map(|peer_stats| (WireGuardBackend::Process, peer_stats));
        }
        Ok((WireGuardBackend::Kernel, kernel::reconcile(command)?))
    }

    /// Whether the WireGuard interface has disappeared although the tunnel was working. This is false for a tunnel that
    /// could not be opened in the first place, so that opening it is retried less often.
    pub(super) fn has_disappeared(&self) -> bool {
        self.status().problem.is_empty() && !interface_exists()
    }

    /// Whether the userspace WireGuard process or the relay has exited or has been stopped since the last call.
    pub(super) fn take_helper_failure(&self) -> bool {
        self.helper.take_failure() || self.relay.helper.take_failure()
    }

    /// Removes the keys and control sockets when the node leaves the cluster.
    pub(super) fn remove_files(&self) {
        self.helper.remove_files();
        self.relay.helper.remove_files();
        for file in [&self.file, &self.relay.file] {
            if let Err(error) = files::remove(file) {
                tracing::warn!(%error, file = %file.display(), "cannot remove a file of the WireGuard tunnel");
            }
        }
    }
}

fn interface_exists() -> bool {
    if_nametoindex(WIREGUARD_INTERFACE).is_ok()
}

/// Builds the error for a failed operation on the tunnel. `act` describes the operation.
fn failed(act: &str, reason: &dyn std::fmt::Display) -> Error {
    Error::Kernel { act: act.to_owned(), reason: reason.to_string() }
}
