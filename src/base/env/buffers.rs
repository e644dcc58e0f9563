//! A pool of large reusable buffers. Reuse pays because the kernel takes as long to provide fresh memory as a program
//! takes to fill it.

use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

/// A pool of reusable buffers. Clones share the pool.
#[derive(Clone, derive_more::Debug)]
#[debug("BufferPool({capacity:?})")]
pub struct BufferPool {
    spare: Arc<Mutex<Vec<Vec<u8>>>>,
    capacity: usize,
}

/// A buffer that returns to its pool when it is dropped.
pub struct PooledBuffer {
    bytes: Vec<u8>,
    pool: BufferPool,
}

impl fmt::Debug for PooledBuffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PooledBuffer").field("length", &self.bytes.len()).finish_non_exhaustive()
    }
}

impl BufferPool {
    /// Creates a pool that keeps at most `capacity` idle buffers.
    pub fn new(capacity: usize) -> Self {
        Self { spare: Arc::default(), capacity }
    }

    /// Takes a buffer of the given length from the pool. The buffer may still contain the data of its previous user.
    pub fn take(&self, length: usize) -> PooledBuffer {
        let spare = self.spare.lock().pop();
        let mut bytes = spare.unwrap_or_default();
        bytes.resize(length, 0);
        PooledBuffer { bytes, pool: self.clone() }
    }
}

impl PooledBuffer {
    /// Converts the buffer to immutable bytes. The buffer returns to its pool when the last slice is dropped.
    pub fn freeze(self) -> Bytes {
        Bytes::from_owner(self)
    }

    /// The buffer as a vector, for encoders that append to it.
    pub const fn as_vec(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }
}

impl Drop for PooledBuffer {
    fn drop(&mut self) {
        let mut spare = self.pool.spare.lock();
        if spare.len() < self.pool.capacity {
            spare.push(std::mem::take(&mut self.bytes));
        }
    }
}

impl AsRef<[u8]> for PooledBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Deref for PooledBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl DerefMut for PooledBuffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffer_is_reused_after_its_last_reference_is_dropped() {
        let pool = BufferPool::new(1);
        let mut first = pool.take(4);
        first.copy_from_slice(b"data");
        let place = first.as_ptr();
        let part = first.freeze().slice(1..3);
        assert_ne!(pool.take(4).as_ptr(), place, "it is still read");
        assert_eq!(&part[..], b"at");
        let (one, two) = (pool.take(3), pool.take(9));
        assert_eq!((one.len(), two.len()), (3, 9));
        drop((one, two, part));
        assert_eq!(pool.spare.lock().len(), 1, "a pool keeps no more than its limit");
    }
}
