//! Sorting and building maps with little generated code (docs/contributing/decisions.md#generic-code).
//!
//! The standard library compiles a whole sort for each comparison closure, and for each iterator that is collected into a map.
//!
//! Maps stay B-trees. A sorted `Vec` has less code, but filling it takes quadratic time, and most maps grow with the cluster or
//! with a user's file.

pub mod table;

use std::cmp::Ordering;
use std::collections::BTreeMap;

/// The stable sorts of a slice, with dynamic dispatch: all callers share one compiled sort.
pub trait DynSort<T> {
    fn dyn_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    fn dyn_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.dyn_sort_by(|a, b| key(a).cmp(&key(b)));
    }

    fn dyn_sort(&mut self)
    where
        T: Ord,
    {
        self.dyn_sort_by(T::cmp);
    }
}

impl<T> DynSort<T> for [T] {
    fn dyn_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        if self.len() > 1 {
            let sources = sorted_indices(self.len(), &mut |a, b| compare(&self[a], &self[b]));
            permute(sources, &mut |a, b| self.swap(a, b));
        }
    }
}

fn sorted_indices(length: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut indices: Vec<usize> = (0..length).collect();
    indices.sort_by(|a, b| compare(*a, *b));
    indices
}

/// Moves the element at `sources[index]` to `index`, one cycle of the permutation after the other.
fn permute(mut sources: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..sources.len() {
        let mut index = start;
        loop {
            let source = std::mem::replace(&mut sources[index], index);
            if source == start {
                break;
            }
            swap(index, source);
            index = source;
        }
    }
}

/// Builds a map by insertion, which needs no sort.
pub trait CollectMap<K: Ord, V>: Iterator<Item = (K, V)> + Sized {
    /// As with `collect`, the last value of a key wins.
    fn collect_map(self) -> BTreeMap<K, V> {
        let mut map = BTreeMap::new();
        for (key, value) in self {
            map.insert(key, value);
        }
        map
    }
}

impl<K: Ord, V, I: Iterator<Item = (K, V)>> CollectMap<K, V> for I {}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn results_equal_those_of_the_standard_library(pairs in vec((0..20_u8, any::<u8>()), 0..100)) {
            prop_assert_eq!(pairs.iter().copied().collect_map(), BTreeMap::from_iter(pairs.clone()));

            let mut actual = pairs.clone();
            let mut expected = pairs;
            actual.dyn_sort_by_key(|it| it.0);
            expected.sort_by_key(|it| it.0);
            prop_assert_eq!(&actual, &expected);

            actual.dyn_sort();
            expected.sort_unstable();
            prop_assert_eq!(actual, expected);
        }
    }
}
