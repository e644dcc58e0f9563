//! The tunnel between nodes that carries the encrypted networks, and all networks of nodes behind NAT: WireGuard in the
//! kernel, or in a process of its own where the kernel has none.
//!
//! `plan` says what there shall be; here it is compared with what the tunnel has, and changed. A node makes its own key, and
//! keeps it until the host restarts. The keys of the others come with the assignments, and so do the places where a node
//! behind NAT may be: `domain/reach` decides which one is tried, and `relay` leads to it where none works.

mod datagrams;
mod device;
mod kernel;
mod keys;
mod peers;
mod process;
mod relay;
mod relay_table;
mod way;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use nix::net::if_::if_nametoindex;
use serde::{Deserialize, Serialize};

use super::Error;
use super::netlink::RouteSocket;
use super::plan::{PeerPlan, TUNNEL, TunnelPlan};
use crate::domain::reach::{PeerSign, WaySearch};
use crate::domain::tunnel::{Cipher, RelayEnd, TunnelEnd, TunnelKey};
use crate::env::{Env, Scope, files};
pub use device::run;
use keys::{TunnelKeys, TunnelSecret};
use relay::TunnelRelay;
pub use relay::run as run_relay;

/// The file with the node's secret key, in a directory that does not outlive the host.
const FILE: &str = "tunnel.key";
/// The socket of the process that encrypts, in the same directory.
const SOCKET: &str = "tunnel.sock";

/// How long the process that encrypts may take to end.
const ROOM: Duration = Duration::from_millis(100);
/// How often the node's key and the ways to the others are looked after.
const TEND_EVERY: Duration = Duration::from_secs(2);
/// The same while another node is about to change its key: the kernel drops its packets until that is noticed. A node that has
/// not done so within a minute is probably away.
const WATCH_EVERY: Duration = Duration::from_millis(20);
const WATCH_FOR: Duration = Duration::from_secs(60);

/// What an act on the tunnel needs.
type TunnelTools<'a> = (&'a RouteSocket, &'a Env, &'a Scope);
/// What the tunnel says of the other nodes.
type PeerSigns = BTreeMap<TunnelKey, PeerSign>;

/// This node's end of the tunnel.
#[derive(Debug)]
pub(super) struct Underlay {
    file: PathBuf,
    socket: PathBuf,
    relay: TunnelRelay,
    end: Mutex<TunnelEnd>,
    /// Whether the node is to have another key.
    is_key_old: AtomicBool,
    /// Whether the end has changed since somebody asked.
    has_news: AtomicBool,
    /// Held while the tunnel is changed, hence tokio's lock.
    followed: tokio::sync::Mutex<FollowedPlan>,
}

/// The plan that the tunnel follows, and the ways to the other nodes.
#[derive(Debug)]
struct FollowedPlan {
    keys: TunnelKeys,
    plan: Option<TunnelPlan>,
    searches: BTreeMap<TunnelKey, WaySearch>,
    /// The keys that other nodes will use next, and since when they are known.
    awaited: BTreeMap<TunnelKey, Duration>,
}

impl FollowedPlan {
    /// How often to look whether other nodes use their next keys; not at all if none has one.
    fn awaits_keys(&mut self, now: Duration) -> Option<Duration> {
        let peers = self.plan.iter().flat_map(|plan| &plan.peers);
        let next = peers.filter(|(_, peer)| peer.is_next).map(|(key, _)| *key);
        self.awaited =
            next.map(|key| (key, self.awaited.get(&key).copied().unwrap_or(now))).collect();
        let latest = self.awaited.values().max()?;
        Some(if now.saturating_sub(*latest) < WATCH_FOR { WATCH_EVERY } else { TEND_EVERY })
    }
}

/// What the tunnel shall be, whoever encrypts.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct TunnelOrder {
    secret: TunnelSecret,
    at: SocketAddr,
    peers: BTreeMap<TunnelKey, PeerOrder>,
}

/// Another node in an order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct PeerOrder {
    /// The only address with which it sends.
    addr: Option<IpAddr>,
    keeps_open: bool,
    /// Whether it will have this key later.
    is_next: bool,
    /// Where to send from now on; otherwise to where it sends from.
    go: Option<SocketAddr>,
}

impl Underlay {
    /// Takes over the node's key, or makes one.
    pub(super) fn open(run_dir: &Path, env: &Env) -> Self {
        let file = run_dir.join(FILE);
        let _exists = std::fs::create_dir_all(run_dir);
        let secret = TunnelSecret::open(&file, env);
        let relay = TunnelRelay::open(run_dir, env);
        let known = RelayEnd { key: relay.key(), seen: BTreeMap::new() };
        let end = TunnelEnd { relay: Some(known), ..TunnelEnd::of(secret.key()) };
        let (keys, plan, searches) = (TunnelKeys::new(secret), None, BTreeMap::new());
        Self {
            file,
            socket: run_dir.join(SOCKET),
            relay,
            end: Mutex::new(end),
            is_key_old: AtomicBool::new(false),
            has_news: AtomicBool::new(false),
            followed: tokio::sync::Mutex::new(FollowedPlan {
                keys,
                plan,
                searches,
                awaited: BTreeMap::new(),
            }),
        }
    }

    /// What the other nodes and the user may know.
    pub(super) fn end(&self) -> TunnelEnd {
        self.end.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Whether the end has changed since the last call.
    pub(super) fn has_news(&self) -> bool {
        self.has_news.swap(false, Ordering::Relaxed)
    }

    /// Brings the tunnel to a plan, if the node needs one. On an error nothing passes.
    pub(super) async fn bring(&self, tools: TunnelTools<'_>, wanted: Option<&TunnelPlan>) {
        let mut followed = self.followed.lock().await;
        followed.plan = wanted.cloned();
        self.follow(tools, &mut followed).await;
        self.has_news.store(false, Ordering::Relaxed);
    }

    /// Gives the node another key, as soon as all others know it.
    pub(super) fn renew_key(&self) {
        self.is_key_old.store(true, Ordering::Relaxed);
    }

    /// Looks after the nodes' keys, and the ways to nodes behind NAT. Returns when to do so again.
    pub(super) async fn tend(&self, tools: TunnelTools<'_>) -> Duration {
        let mut followed = self.followed.lock().await;
        let changes = self.turn_key(tools.1, &mut followed);
        let plan = followed.plan.as_ref();
        let is_open = plan.is_some_and(|plan| plan.peers.values().any(|peer| peer.keeps_open));
        // The process takes packets with either key.
        let awaits = followed.awaits_keys(tools.1.clock.instant().0);
        let awaits = awaits.filter(|_| self.end().cipher == Some(Cipher::Kernel));
        if changes || (is_open || awaits.is_some()) && is_there() {
            self.follow(tools, &mut followed).await;
        }
        awaits.unwrap_or(TEND_EVERY)
    }

    /// Announces another key, or begins to use it. Returns whether something has changed.
    fn turn_key(&self, env: &Env, followed: &mut FollowedPlan) -> bool {
        let FollowedPlan { keys, plan, .. } = followed;
        let (now, wall) = (env.clock.instant().0, env.clock.now());
        let is_old = keys.is_late(now, wall) || self.is_key_old.swap(false, Ordering::Relaxed);
        if is_old && keys.next.is_none() {
            keys.next = Some(TunnelSecret(env.entropy.key()));
            return true;
        }
        let announced = plan.as_ref().map(|plan| plan.announced);
        if !keys.turn(announced, now) {
            return false;
        }
        if let Err(error) = files::replace(&self.file, &keys.now.0) {
            tracing::warn!(%error, "the key of encrypted networks changes with the next start");
        }
        tracing::info!("encrypted networks use another key of this node");
        true
    }

    async fn follow(&self, tools: TunnelTools<'_>, followed: &mut FollowedPlan) {
        let FollowedPlan { keys, plan, searches, .. } = followed;
        let done = match &*plan {
            Some(plan) => self.steer(tools, (plan, &keys.now), searches).await.map(Some),
            None => Ok(None),
        };
        let (_, env, scope) = tools;
        let seen = self.relay.bring((env, scope), plan.as_ref().and_then(|it| it.relay.as_ref()));
        let seen = seen.await;
        let mut end = self.end.lock().unwrap_or_else(PoisonError::into_inner);
        let before = end.clone();
        match done {
            Ok(cipher) => {
                end.cipher = cipher;
                end.problem = String::new();
            }
            Err(error) => end.problem = format!("encrypted networks are closed: {error}"),
        }
        if end.problem != before.problem && !end.problem.is_empty() {
            tracing::warn!(problem = end.problem, "the tunnel between nodes");
        }
        (end.key, end.next) = (keys.now.key(), keys.next.as_ref().map(TunnelSecret::key));
        end.relay = Some(RelayEnd { key: self.relay.key(), seen });
        let peers = plan.iter().flat_map(|plan| &plan.peers);
        let relayed = peers.filter_map(|(key, peer)| {
            let relay = peer.relay.filter(|_| searches.get(key).is_some_and(WaySearch::is_relayed));
            relay.map(|relay| (peer.node, relay))
        });
        end.relayed = relayed.collect();
        if *end != before {
            self.has_news.store(true, Ordering::Relaxed);
        }
    }

    /// Gives the tunnel its settings, and tries other ways to nodes that do not answer.
    async fn steer(
        &self,
        tools: TunnelTools<'_>,
        (plan, secret): (&TunnelPlan, &TunnelSecret),
        searches: &mut BTreeMap<TunnelKey, WaySearch>,
    ) -> Result<Cipher, Error> {
        searches.retain(|key, _| plan.peers.contains_key(key));
        let peers = plan.peers.iter().map(|(key, peer)| {
            let PeerPlan { addr, keeps_open, is_next, .. } = *peer;
            (*key, PeerOrder { addr, keeps_open, is_next, go: None })
        });
        let secret = secret.clone();
        let mut order = TunnelOrder { secret, at: plan.at, peers: peers.collect() };
        let (cipher, signs) = self.tell(tools, &order).await?;
        let now = tools.1.clock.instant().0;
        let mut turns = false;
        for (key, wish) in &mut order.peers {
            let (ways, sign) = (&plan.peers[key].ways, signs.get(key).copied());
            let search = searches.entry(*key).or_default();
            wish.go = search.next(ways, sign.unwrap_or_default(), now);
            turns |= wish.go.is_some();
        }
        if turns {
            self.tell(tools, &order).await?;
        }
        Ok(cipher)
    }

    async fn tell(
        &self,
        (socket, env, scope): TunnelTools<'_>,
        order: &TunnelOrder,
    ) -> Result<(Cipher, PeerSigns), Error> {
        let mut is_open = is_there();
        if is_open && let Some(told) = process::tell(env, &self.socket, order).await {
            if told.is_err() {
                // For another address, it makes room for a new process.
                env.clock.sleep(ROOM).await;
                is_open = is_there();
            }
            if is_open {
                return told.map(|signs| (Cipher::Process, signs));
            }
        }
        if !is_open && !kernel::open(socket).await? {
            process::open(&self.socket, scope)?;
            let told = process::tell(env, &self.socket, order).await;
            return told
                .unwrap_or_else(|| Err(failed("encrypt", &"the process has ended")))
                .map(|signs| (Cipher::Process, signs));
        }
        Ok((Cipher::Kernel, kernel::bring(order)?))
    }

    /// Whether a tunnel that worked has gone; one that cannot be opened is tried again more rarely.
    pub(super) fn is_lost(&self) -> bool {
        self.end().problem.is_empty() && !is_there()
    }

    /// Forgets the key, as the node leaves the cluster.
    pub(super) fn forget(&self) {
        for file in [&self.file, &self.socket].into_iter().chain(self.relay.files()) {
            if let Err(error) = files::remove(file) {
                tracing::warn!(%error, file = %file.display(), "a file of encrypted networks remains");
            }
        }
    }
}

/// Whether the tunnel's interface exists.
fn is_there() -> bool {
    if_nametoindex(TUNNEL).is_ok()
}

/// The error of a step that failed.
fn failed(act: &str, reason: &dyn std::fmt::Display) -> Error {
    Error::Kernel { act: act.to_owned(), reason: reason.to_string() }
}
