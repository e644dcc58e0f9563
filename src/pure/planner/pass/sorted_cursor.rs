//! Looks up ascending keys by advancing a cursor over sorted rows, as in a merge join. That is cheaper than a search per
//! key.

use std::iter::Peekable;

/// A forward-only cursor over sorted key-value rows.
pub(crate) struct SortedCursor<I: Iterator> {
    rows: Peekable<I>,
}

impl<'a, K: Ord + 'a, V: Copy, I: Iterator<Item = (&'a K, V)>> SortedCursor<I> {
    pub(crate) fn new(rows: I) -> Self {
        Self { rows: rows.peekable() }
    }

    /// Returns the value of `key`, which must not be less than the previous key.
    pub(crate) fn get(&mut self, key: &K) -> Option<V> {
        while self.rows.next_if(|(known, _)| *known < key).is_some() {}
        self.rows.peek().filter(|(known, _)| *known == key).map(|(_, value)| *value)
    }
}
