//! An ordered, structurally shared map: cloning takes O(1) and a change takes O(log n), whatever the number of clones.
//! Comparing two versions of one table takes time proportional to the changes between them. No other module uses the
//! underlying map crate.

use std::borrow::Borrow;
use std::fmt;
use std::iter::{from_fn, successors};
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use immutable_chunkmap::map::{Map, NodeRef};

/// The number of rows in each node of the table's copy-on-write tree. A change of one row copies the whole tree node.
const CHUNK: usize = 64;

/// The height of the tree of a large table; used to preallocate.
const TYPICAL_HEIGHT: usize = 16;

/// A table of rows, ordered by key.
pub struct Table<K: Ord + Clone, V> {
    rows: Map<K, Arc<V>, CHUNK>,
}

impl<K: Ord + Clone, V> Clone for Table<K, V> {
    fn clone(&self) -> Self {
        Self { rows: self.rows.clone() }
    }
}

impl<K: Ord + Clone, V> Default for Table<K, V> {
    fn default() -> Self {
        Self { rows: Map::new() }
    }
}

/// Compares two tables for equality, skipping the rows that they share in memory.
impl<K: Ord + Clone, V: PartialEq> PartialEq for Table<K, V> {
    fn eq(&self, other: &Self) -> bool {
        let root = |table: &Self| table.rows.root().map(|node| node.identity());
        root(self) == root(other)
            || self.differences(other).into_iter().all(|key| self.get(key) == other.get(key))
    }
}

impl<K: Ord + Clone, V: Eq> Eq for Table<K, V> {}

impl<K: Ord + Clone, V> fmt::Debug for Table<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Table({} rows)", self.rows.len())
    }
}

impl<K: Ord + Clone, V> Table<K, V> {
    /// Number of rows.
    #[must_use]
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Whether there are no rows.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rows.len() == 0
    }

    /// The row with a key.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&Arc<V>>
    where
        K: Borrow<Q>,
    {
        self.rows.get(key)
    }

    /// Adds or replaces a row; returns the previous one.
    pub fn insert(&mut self, key: K, row: Arc<V>) -> Option<Arc<V>> {
        // `insert_cow` reads the rows of every tree node on its path, while `get_mut_cow` reads only those of the last one.
        match self.rows.get_mut_cow(&key) {
            Some(known) => Some(std::mem::replace(known, row)),
            None => self.rows.insert_cow(key, row),
        }
    }

    /// Removes a row and returns it.
    pub fn remove(&mut self, key: &K) -> Option<Arc<V>> {
        // Check for the key first, because `remove_cow` copies tree nodes shared with clones even if the key is absent.
        self.rows.get(key)?;
        self.rows.remove_cow(key)
    }

    /// Stores or removes a row. A row that equals the stored one is not replaced, so that [`Self::differences`] skips it.
    pub fn set(&mut self, key: K, row: Option<V>)
    where
        V: PartialEq,
    {
        match row {
            Some(row) if self.get(&key).is_some_and(|known| **known == row) => {}
            Some(row) => drop(self.insert(key, Arc::new(row))),
            None => drop(self.remove(&key)),
        }
    }

    /// All rows in the order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &Arc<V>)> {
        (&self.rows).into_iter()
    }

    /// All rows' values in the order of their keys.
    pub fn values(&self) -> impl Iterator<Item = &Arc<V>> {
        self.iter().map(|(_, row)| row)
    }

    /// The rows in a range of keys, in order. The first one is found in O(log n).
    pub fn range<'a, R: RangeBounds<K> + 'a>(
        &'a self,
        keys: R,
    ) -> impl Iterator<Item = (&'a K, &'a Arc<V>)> {
        // The map's own `range` visits most of the tree, however few rows are in the range.
        let is_before = |(key, _): &MapRow<'a, K, V>| match keys.start_bound() {
            Bound::Included(start) => *key < start,
            Bound::Excluded(start) => *key <= start,
            Bound::Unbounded => false,
        };
        // The last tree node that begins before the range, and those that follow with their right subtrees.
        let (mut first, mut ahead) = (None, Vec::with_capacity(TYPICAL_HEIGHT));
        let mut below = self.rows.root();
        while let Some(node) = below {
            if node.pairs().next().as_ref().is_some_and(is_before) {
                below = node.right();
                first = Some(node);
            } else {
                below = node.left();
                ahead.push(node);
            }
        }
        let first = first.map(|node| node.pairs().skip(partition_point(&node, is_before)));
        let following = from_fn(move || {
            let node = ahead.pop()?;
            ahead.extend(successors(node.right(), NodeRef::left));
            Some(node)
        });
        let rows = first.into_iter().flatten().chain(following.flat_map(|node| node.pairs()));
        rows.take_while(move |(key, _)| keys.contains(key))
    }

    /// The keys, in order, whose rows differ between two tables or exist in only one of them. Rows are compared by
    /// pointer. For two versions of one table, the time is proportional to the number of changes and not to the size,
    /// because shared subtrees are skipped.
    #[must_use]
    pub fn differences<'a>(&'a self, other: &'a Self) -> Vec<&'a K> {
        let (mut here, mut there) =
            (TreeTraversal::over(&self.rows), TreeTraversal::over(&other.rows));
        let mut found = Vec::new();
        while let Some(next) = here.next_pair(&mut there) {
            match next {
                (Some((key, row)), Some((twin, other))) if key == twin => {
                    if !Arc::ptr_eq(row, other) {
                        found.push(key);
                    }
                    here.0.pop();
                    there.0.pop();
                }
                (Some((key, _)), twin) if twin.is_none_or(|(twin, _)| key < twin) => {
                    found.push(key);
                    here.0.pop();
                }
                (_, twin) => {
                    found.extend(twin.map(|(key, _)| key));
                    there.0.pop();
                }
            }
        }
        found
    }
}

type MapNode<'a, K, V> = NodeRef<'a, K, Arc<V>, CHUNK>;
type MapRow<'a, K, V> = (&'a K, &'a Arc<V>);

/// Counts the leading rows of a tree node that are before some key, by binary search.
fn partition_point<'a, K: Ord + Clone, V>(
    node: &MapNode<'a, K, V>,
    is_before: impl Fn(&MapRow<'a, K, V>) -> bool,
) -> usize {
    let (mut low, mut high) = (0, node.len());
    while low < high {
        let middle = low.midpoint(high);
        if node.pairs().nth(middle).as_ref().is_some_and(&is_before) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    low
}

/// An in-order traversal of a table's tree, stored as a stack of the parts that are still to be visited.
struct TreeTraversal<'a, K: Ord + Clone, V>(Vec<TraversalStackEntry<'a, K, V>>);

enum TraversalStackEntry<'a, K: Ord + Clone, V> {
    Row(MapRow<'a, K, V>),
    /// A part of the table's tree that is still to be visited: the rows of one tree node, without its subtrees.
    Rows(MapNode<'a, K, V>),
    /// A part of the table's tree that is still to be visited: a tree node with all its subtrees.
    Tree(MapNode<'a, K, V>),
}

impl<'a, K: Ord + Clone, V> TraversalStackEntry<'a, K, V> {
    /// The height of an unvisited part of the table's tree: how many times it can be split into smaller parts.
    const fn layers(&self) -> u8 {
        match self {
            Self::Row(_) => 0,
            Self::Rows(_) => 1,
            Self::Tree(_) => 2,
        }
    }

    fn is(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Tree(a), Self::Tree(b)) => a.identity() == b.identity(),
            // Two tree nodes with different subtrees may still share their own rows, at the same
            // address.
            (Self::Rows(a), Self::Rows(b)) => {
                let first_key = |node: &MapNode<'a, K, V>| node.pairs().next().map(|(key, _)| key);
                first_key(a).zip(first_key(b)).is_some_and(|(a, b)| std::ptr::eq(a, b))
            }
            _ => false,
        }
    }
}

impl<'a, K: Ord + Clone, V> TreeTraversal<'a, K, V> {
    fn over(rows: &'a Map<K, Arc<V>, CHUNK>) -> Self {
        Self(rows.root().map(TraversalStackEntry::Tree).into_iter().collect())
    }

    /// The next row of each of the two traversals, after skipping the parts that both trees share; `None` when both have
    /// ended.
    #[expect(clippy::type_complexity, reason = "a row of each")]
    fn next_pair(
        &mut self,
        other: &mut Self,
    ) -> Option<(Option<MapRow<'a, K, V>>, Option<MapRow<'a, K, V>>)> {
        loop {
            let next = match (self.0.last(), other.0.last()) {
                (None, None) => return None,
                (Some(a), Some(b)) if a.is(b) => {
                    self.0.pop();
                    other.0.pop();
                    continue;
                }
                (Some(TraversalStackEntry::Row(a)), Some(TraversalStackEntry::Row(b))) => {
                    (Some(*a), Some(*b))
                }
                (Some(TraversalStackEntry::Row(a)), None) => (Some(*a), None),
                (None, Some(TraversalStackEntry::Row(b))) => (None, Some(*b)),
                (a, b) => {
                    // Split the larger part first, so that parts shared by both trees are compared with each other.
                    let layers = |it: Option<&TraversalStackEntry<'a, K, V>>| {
                        it.map_or(0, TraversalStackEntry::layers)
                    };
                    let (a, b) = (layers(a), layers(b));
                    if a >= b {
                        self.split_next();
                    }
                    if b >= a {
                        other.split_next();
                    }
                    continue;
                }
            };
            return Some(next);
        }
    }

    fn split_next(&mut self) {
        match self.0.pop() {
            Some(TraversalStackEntry::Tree(node)) => {
                let (left, right) = (node.left(), node.right());
                self.0.extend(right.map(TraversalStackEntry::Tree));
                self.0.push(TraversalStackEntry::Rows(node));
                self.0.extend(left.map(TraversalStackEntry::Tree));
            }
            Some(TraversalStackEntry::Rows(node)) => {
                let first = self.0.len();
                self.0.extend(node.pairs().map(TraversalStackEntry::Row));
                self.0[first..].reverse();
            }
            Some(row @ TraversalStackEntry::Row(_)) => self.0.push(row),
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::cmp::Ordering;
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn shared_subtrees_are_skipped() {
        let mut table = Table::default();
        (0..100_000_u32).for_each(|key| drop(table.insert(key, Arc::new(key))));
        let before = table.clone();
        assert!(table.remove(&100_000).is_none() && table.differences(&before).is_empty());
        table.insert(70_000, Arc::new(0));
        table.insert(9, Arc::new(0));
        let mut walks = (TreeTraversal::over(&table.rows), TreeTraversal::over(&before.rows));
        let mut rows = 0;
        while walks.0.next_pair(&mut walks.1).is_some() {
            rows += 1;
            walks.0.0.pop();
            walks.1.0.pop();
        }
        assert!(rows <= 2 * CHUNK, "{rows} of 100,000 rows were looked at");
        assert_eq!(table.differences(&before), [&9, &70_000]);
    }

    #[test]
    fn a_range_is_found_without_a_walk_over_the_table() {
        thread_local!(static COMPARED: Cell<usize> = const { Cell::new(0) });
        #[derive(Clone, PartialEq, Eq)]
        struct Counted(u32);
        impl Ord for Counted {
            fn cmp(&self, other: &Self) -> Ordering {
                COMPARED.set(COMPARED.get() + 1);
                self.0.cmp(&other.0)
            }
        }
        impl PartialOrd for Counted {
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }
        let mut table = Table::default();
        (0..100_000).for_each(|key| drop(table.insert(Counted(key), Arc::new(()))));
        for start in [0, 50_000, 99_997] {
            COMPARED.set(0);
            assert_eq!(table.range(Counted(start)..Counted(start + 3)).count(), 3);
            assert!(COMPARED.get() <= 2 * CHUNK, "{} keys were compared", COMPARED.get());
        }
    }

    fn bound() -> impl Strategy<Value = Bound<u32>> {
        let key = || 0..3_000_u32;
        let (included, excluded) =
            (key().prop_map(Bound::Included), key().prop_map(Bound::Excluded));
        prop_oneof![included, excluded, Just(Bound::Unbounded)]
    }

    proptest! {
        #[test]
        fn a_range_has_the_rows_whose_keys_it_contains(
            added in proptest::collection::vec(0..3_000_u32, 0..2_000),
            (removed, length) in (0..3_000_u32, 0..1_000_u32),
            ranges in proptest::collection::vec((bound(), bound()), 20),
        ) {
            let mut table = Table::default();
            added.into_iter().for_each(|key| drop(table.insert(key, Arc::new(()))));
            (removed..removed + length).for_each(|key| drop(table.remove(&key)));
            for keys in ranges {
                let expected = table.iter().filter(|(key, _)| keys.contains(key));
                prop_assert!(table.range(keys).eq(expected), "{keys:?}");
            }
        }

        #[test]
        fn differences_are_what_comparing_every_row_finds(
            first in proptest::collection::btree_set(0..3_000_u32, 0..2_000),
            changes in proptest::collection::vec((0..3_000_u32, any::<bool>()), 0..200),
        ) {
            let mut table = Table::default();
            first.into_iter().for_each(|key| drop(table.insert(key, Arc::new(()))));
            let before = table.clone();
            for (key, stays) in changes {
                if stays {
                    table.insert(key, Arc::new(()));
                } else {
                    table.remove(&key);
                }
            }
            let rows = |table: &Table<u32, ()>| -> BTreeMap<u32, *const ()> {
                table.iter().map(|(key, row)| (*key, Arc::as_ptr(row))).collect()
            };
            let (new, old) = (rows(&table), rows(&before));
            let differs = |key: &u32| new.get(key) != old.get(key);
            let expected: Vec<u32> = (0..3_000).filter(differs).collect();
            let found: Vec<u32> = table.differences(&before).into_iter().copied().collect();
            prop_assert_eq!(&found, &expected);
            let back: Vec<u32> = before.differences(&table).into_iter().copied().collect();
            prop_assert_eq!(back, expected);
        }
    }
}
