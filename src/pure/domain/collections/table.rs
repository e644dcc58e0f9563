//! An ordered, structurally shared map: cloning takes O(1) and a change takes O(log n), whatever the number of clones.
//! Comparing two versions of one table takes time proportional to the changes between them. No other module uses the
//! underlying map crate.
//!
//! A change copies a leaf of the tree, and touches the reference count of each row in it, so leaves have only 16 rows. Commands
//! that are applied together copy a leaf only once, and a manager that catches up applies many entries together.

use std::borrow::Borrow;
use std::fmt;
use std::ops::RangeBounds;
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;

/// A table of rows, ordered by key.
pub struct Table<K: Ord + Clone, V> {
    rows: OrdMap<K, Row<V>>,
}

/// A row that is compared by its address.
struct Row<V>(Arc<V>);

impl<V> Clone for Row<V> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<V> PartialEq for Row<V> {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl<K: Ord + Clone, V> Clone for Table<K, V> {
    fn clone(&self) -> Self {
        Self { rows: self.rows.clone() }
    }
}

impl<K: Ord + Clone, V> Default for Table<K, V> {
    fn default() -> Self {
        Self { rows: OrdMap::new() }
    }
}

/// Compares two tables for equality, skipping the rows that they share in memory.
impl<K: Ord + Clone, V: PartialEq> PartialEq for Table<K, V> {
    fn eq(&self, other: &Self) -> bool {
        let mut differences = self.rows.diff(&other.rows);
        differences.all(|it| matches!(it, DiffItem::Update { old, new } if old.1.0 == new.1.0))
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
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Whether there are no rows.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// The row with a key.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&Arc<V>>
    where
        K: Borrow<Q>,
    {
        self.rows.get(key).map(|row| &row.0)
    }

    /// Adds or replaces a row; returns the previous one.
    pub fn insert(&mut self, key: K, row: Arc<V>) -> Option<Arc<V>> {
        self.rows.insert(key, Row(row)).map(|row| row.0)
    }

    /// Removes a row and returns it.
    pub fn remove(&mut self, key: &K) -> Option<Arc<V>> {
        // Check for the key first, because `remove` copies tree nodes shared with clones even if the key is absent.
        self.rows.get(key)?;
        self.rows.remove(key).map(|row| row.0)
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
        self.rows.iter().map(|(key, row)| (key, &row.0))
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
        self.rows.range(keys).map(|(key, row)| (key, &row.0))
    }

    /// The keys, in order, whose rows differ between two tables or exist in only one of them. Rows are compared by
    /// pointer. For two versions of one table, the time is proportional to the number of changes and not to the size,
    /// because shared subtrees are skipped.
    pub fn differences<'a>(&'a self, other: &'a Self) -> Vec<&'a K> {
        self.changes_since(other).map(|change| change.key).collect()
    }

    /// As [`Self::differences`], with both versions of each row.
    pub fn changes_since<'a>(
        &'a self,
        earlier: &'a Self,
    ) -> impl Iterator<Item = RowChange<'a, K, V>> {
        earlier.rows.diff(&self.rows).map(|item| match item {
            DiffItem::Add(key, row) => RowChange { key, before: None, now: Some(&row.0) },
            DiffItem::Remove(key, row) => RowChange { key, before: Some(&row.0), now: None },
            DiffItem::Update { old: (key, old), new: (_, new) } => {
                RowChange { key, before: Some(&old.0), now: Some(&new.0) }
            }
        })
    }
}

/// A row that differs between two versions of a table.
#[derive(Debug)]
pub struct RowChange<'a, K, V> {
    pub key: &'a K,
    pub before: Option<&'a Arc<V>>,
    pub now: Option<&'a Arc<V>>,
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::cmp::Ordering;
    use std::collections::BTreeMap;
    use std::ops::Bound;

    use proptest::prelude::*;

    use super::*;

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

    #[test]
    fn ranges_and_differences_are_found_without_a_walk_over_the_table() {
        let mut table = Table::default();
        (0..100_000).for_each(|key| drop(table.insert(Counted(key), Arc::new(()))));
        let before = table.clone();
        table.insert(Counted(70_000), Arc::new(()));
        table.remove(&Counted(9));
        COMPARED.set(0);
        assert!(table.differences(&before) == [&Counted(9), &Counted(70_000)]);
        assert!(COMPARED.get() <= 128, "{} keys were compared", COMPARED.get());
        for start in [0, 50_000, 99_997] {
            COMPARED.set(0);
            assert_eq!(table.range(Counted(start)..Counted(start + 3)).count(), 3);
            assert!(COMPARED.get() <= 128, "{} keys were compared", COMPARED.get());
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
