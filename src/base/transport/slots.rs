//! A bounded number of connection slots, in total and per key. If all are taken, a new connection
//! replaces the oldest one of the key with the most slots. So a flood of idle connections closes
//! only idle connections.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio_util::sync::CancellationToken;

/// A limit on the number of open connections, in total and per key (such as an IP address). Each connection holds one
/// slot.
#[derive(Debug)]
pub struct KeyedConnectionLimiter<K: Ord + Copy> {
    taken: Arc<Mutex<ConnectionSlotTable<K>>>,
    total: usize,
    per_key: usize,
    parent: CancellationToken,
}

#[derive(Debug)]
struct ConnectionSlotTable<K: Ord + Copy> {
    next: u64,
    tokens: BTreeMap<u64, (K, CancellationToken)>,
    keys: BTreeMap<K, BTreeSet<u64>>,
}

/// One connection's slot in a connection limit. The slot is freed when this value is dropped.
#[derive(Debug)]
pub struct ConnectionSlot<K: Ord + Copy> {
    taken: Arc<Mutex<ConnectionSlotTable<K>>>,
    number: u64,
    token: CancellationToken,
}

impl<K: Ord + Copy> KeyedConnectionLimiter<K> {
    /// Creates a limit of `total` connections, and of `per_key` connections for one key. Cancelling `parent` cancels all
    /// connections.
    pub fn new(total: usize, per_key: usize, parent: &CancellationToken) -> Self {
        let taken = ConnectionSlotTable { next: 0, tokens: BTreeMap::new(), keys: BTreeMap::new() };
        let taken = Arc::new(Mutex::new(taken));
        Self { taken, total, per_key, parent: parent.clone() }
    }

    /// Takes a slot for a new connection. If the limit is reached, evicts the oldest connection of the key (such as an IP
    /// address) that has the most connections.
    pub fn enter(&self, key: K) -> ConnectionSlot<K> {
        let mut taken = lock(&self.taken);
        if taken.keys.get(&key).is_some_and(|held| held.len() >= self.per_key) {
            taken.evict_oldest(key);
        } else if taken.tokens.len() >= self.total
            && let Some(greediest) = taken.greediest()
        {
            taken.evict_oldest(greediest);
        }
        let number = taken.next;
        taken.next += 1;
        let token = self.parent.child_token();
        taken.tokens.insert(number, (key, token.clone()));
        taken.keys.entry(key).or_default().insert(number);
        ConnectionSlot { taken: Arc::clone(&self.taken), number, token }
    }

    /// Evicts all connections of a key, such as an IP address or a node.
    pub(super) fn evict(&self, key: K) {
        let mut taken = lock(&self.taken);
        while taken.keys.contains_key(&key) {
            taken.evict_oldest(key);
        }
    }

    /// Returns the keys (such as IP addresses or nodes) that have open connections.
    pub(super) fn keys(&self) -> Vec<K> {
        lock(&self.taken).keys.keys().copied().collect()
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        lock(&self.taken).tokens.len()
    }
}

impl<K: Ord + Copy> ConnectionSlot<K> {
    /// Returns the token that is cancelled when the connection is evicted or its slot is dropped.
    pub const fn token(&self) -> &CancellationToken {
        &self.token
    }
}

impl<K: Ord + Copy> Drop for ConnectionSlot<K> {
    fn drop(&mut self) {
        self.token.cancel();
        lock(&self.taken).remove(self.number);
    }
}

impl<K: Ord + Copy> ConnectionSlotTable<K> {
    fn remove(&mut self, number: u64) -> Option<CancellationToken> {
        let (key, token) = self.tokens.remove(&number)?;
        if let Some(held) = self.keys.get_mut(&key) {
            held.remove(&number);
            if held.is_empty() {
                self.keys.remove(&key);
            }
        }
        Some(token)
    }

    fn evict_oldest(&mut self, key: K) {
        let oldest = self.keys.get(&key).and_then(|held| held.first().copied());
        if let Some(token) = oldest.and_then(|number| self.remove(number)) {
            token.cancel();
        }
    }

    fn greediest(&self) -> Option<K> {
        self.keys.iter().max_by_key(|(_, held)| held.len()).map(|(key, _)| *key)
    }
}

fn lock<K: Ord + Copy>(
    taken: &Mutex<ConnectionSlotTable<K>>,
) -> MutexGuard<'_, ConnectionSlotTable<K>> {
    taken.lock()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_slot_of_the_largest_holder_is_evicted() {
        let slots = KeyedConnectionLimiter::new(4, 3, &CancellationToken::new());
        let greedy: Vec<_> = (0..3).map(|_| slots.enter('a')).collect();
        let modest = slots.enter('b');
        let newcomer = slots.enter('c');
        assert!(greedy[0].token().is_cancelled());
        assert!(!greedy[1].token().is_cancelled());
        assert!(!modest.token().is_cancelled() && !newcomer.token().is_cancelled());
        assert_eq!(slots.len(), 4);
        drop((greedy, modest, newcomer));
        assert_eq!((slots.len(), slots.keys()), (0, vec![]));
    }

    #[test]
    fn per_key_limit_is_enforced() {
        let slots = KeyedConnectionLimiter::new(100, 2, &CancellationToken::new());
        let held: Vec<_> = (0..3).map(|_| slots.enter(1)).collect();
        let cancelled: Vec<_> = held.iter().map(|slot| slot.token().is_cancelled()).collect();
        assert_eq!(cancelled, [true, false, false]);
        slots.evict(1);
        assert!(held.iter().all(|slot| slot.token().is_cancelled()));
        assert_eq!(slots.len(), 0);
    }
}
