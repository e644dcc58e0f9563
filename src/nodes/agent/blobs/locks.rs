//! Async locks by key, so that only one transfer of a blob, or one pull of an image, runs at a time.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use tokio::sync::{Mutex, OwnedMutexGuard};

/// One async lock for each key. A lock and its value exist only while somebody holds or awaits the lock.
#[derive(Debug)]
pub(super) struct KeyedLocks<K, T>(parking_lot::Mutex<BTreeMap<K, Weak<Mutex<T>>>>);

impl<K, T> Default for KeyedLocks<K, T> {
    fn default() -> Self {
        Self(parking_lot::Mutex::default())
    }
}

impl<K: Ord, T: Default> KeyedLocks<K, T> {
    /// Waits for the lock of a key.
    pub(super) async fn lock(&self, key: K) -> OwnedMutexGuard<T> {
        let lock = {
            let mut locks = self.0.lock();
            locks.retain(|_, lock| lock.strong_count() > 0);
            let lock: Arc<Mutex<T>> = locks.get(&key).and_then(Weak::upgrade).unwrap_or_default();
            locks.insert(key, Arc::downgrade(&lock));
            lock
        };
        lock.lock_owned().await
    }
}
