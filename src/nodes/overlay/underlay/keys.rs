//! The node's WireGuard keys: the current one, and the next one, which is announced to the other nodes before it is used.
//!
//! Keys stay in memory. They change at boot and with each node certificate, which may drop a few packets.

use std::path::Path;
use std::time::Duration;

use boringtun::x25519::{PublicKey, StaticSecret};
use serde::{Deserialize, Serialize};
use swarm_domain::Timestamp;
use swarm_domain::network::tunnel::TunnelKey;
use swarm_env::{Env, files};

/// How long the managers must have announced this node's next WireGuard key before the node uses it. A node that is
/// disconnected during that time receives the key when it reconnects.
const KEY_ANNOUNCEMENT_DELAY: Duration = Duration::from_secs(10);
/// How far the wall clock may go back before this node generates a new WireGuard key. Peers accept a handshake only if
/// its timestamp is the newest for that key, so they would reject the old key.
const MAX_CLOCK_ROLLBACK_NANOS: u64 = 1_000_000_000;

#[derive(Clone, Serialize, Deserialize, derive_more::Debug)]
#[debug("TunnelSecret")]
pub(super) struct WireGuardPrivateKey(pub(super) [u8; 32]);

impl WireGuardPrivateKey {
    /// Loads the key from a file, or generates and saves one.
    pub(super) fn open(file: &Path, env: &Env) -> Self {
        let stored = files::read(file).ok().flatten().and_then(|bytes| bytes.try_into().ok());
        let secret = Self(stored.unwrap_or_else(|| env.entropy.key()));
        if stored.is_none()
            && let Err(error) = files::replace(file, &secret.0)
        {
            tracing::warn!(%error, "cannot save the key for encrypted networks; it will change at the next start");
        }
        secret
    }

    pub(super) fn key(&self) -> TunnelKey {
        TunnelKey(PublicKey::from(&StaticSecret::from(self.0)).to_bytes())
    }
}

/// The node's current and next WireGuard key.
#[derive(Debug)]
pub(super) struct TunnelKeys {
    pub(super) current: WireGuardPrivateKey,
    pub(super) next: Option<WireGuardPrivateKey>,
    /// The time since which the managers have been announcing this node's next WireGuard key to the other nodes.
    announced_at: Option<Duration>,
    /// The wall-clock time minus the monotonic time at the last check, in nanoseconds. It is used to detect that the wall
    /// clock was set back.
    start: u64,
}

impl TunnelKeys {
    pub(super) const fn new(current: WireGuardPrivateKey) -> Self {
        Self { current, next: None, announced_at: None, start: 0 }
    }

    /// Whether the wall clock has gone back since the last check.
    pub(super) fn has_clock_gone_back(&mut self, now: Duration, wall: Timestamp) -> bool {
        let start = wall.0.saturating_sub(u64::try_from(now.as_nanos()).unwrap_or(u64::MAX));
        let before = std::mem::replace(&mut self.start, start);
        start.saturating_add(MAX_CLOCK_ROLLBACK_NANOS) < before
    }

    /// Switches this node to its next WireGuard key once all other nodes have received that key, and returns whether it
    /// switched. `announced` is the next key as the managers currently distribute it to the other nodes; `None` if there
    /// is no tunnel.
    pub(super) fn rotate(&mut self, announced: Option<Option<TunnelKey>>, now: Duration) -> bool {
        let Some(next) = &self.next else { return false };
        if announced.is_some_and(|announced| announced != Some(next.key())) {
            self.announced_at = None;
            return false;
        }
        let announced_at = *self.announced_at.get_or_insert(now);
        if announced.is_some() && now.saturating_sub(announced_at) < KEY_ANNOUNCEMENT_DELAY {
            return false;
        }
        if let Some(next) = self.next.take() {
            self.current = next;
        }
        self.announced_at = None;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_key_is_used_after_it_has_been_announced() {
        let mut keys = TunnelKeys::new(WireGuardPrivateKey([1; 32]));
        let second = Duration::from_secs;
        assert!(!keys.rotate(Some(None), second(1)), "there is no other");
        let next = WireGuardPrivateKey([2; 32]);
        let key = next.key();
        keys.next = Some(next);
        assert!(!keys.rotate(Some(None), second(2)));
        assert!(!keys.rotate(Some(Some(key)), second(3)));
        assert!(!keys.rotate(Some(Some(key)), second(12)));
        assert!(keys.rotate(Some(Some(key)), second(13)));
        assert!(keys.current.key() == key && keys.next.is_none());
        keys.next = Some(WireGuardPrivateKey([3; 32]));
        assert!(keys.rotate(None, second(14)), "nobody speaks with this node");
    }

    #[test]
    fn clock_rollback_requires_a_new_key() {
        let mut keys = TunnelKeys::new(WireGuardPrivateKey([1; 32]));
        let mut at = |now: u64, wall: u64| {
            keys.has_clock_gone_back(Duration::from_secs(now), Timestamp(wall * 1_000_000_000))
        };
        assert!(!at(10, 5_000));
        assert!(!at(20, 5_010));
        assert!(!at(21, 9_000), "forward is harmless");
        assert!(at(22, 5_012));
        assert!(!at(23, 5_013));
    }
}
