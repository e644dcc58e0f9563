//! Finds what differs between two maps whose unchanged values are mostly shared.

use std::cmp::Ordering;
use std::collections::BTreeMap;

/// Returns the keys whose values differ between two maps, each with the old and the new value. Both maps are iterated
/// once, in order, because a lookup for each key would take several times as long.
pub(super) fn differences<'a, K: Ord, V>(
    old: &'a BTreeMap<K, V>,
    new: &'a BTreeMap<K, V>,
    is_same: fn(&V, &V) -> bool,
) -> impl Iterator<Item = (&'a K, Option<&'a V>, Option<&'a V>)> {
    let (mut old, mut new) = (old.iter().peekable(), new.iter().peekable());
    std::iter::from_fn(move || {
        loop {
            let order = match (old.peek(), new.peek()) {
                (Some((before, _)), Some((after, _))) => before.cmp(after),
                (Some(_), None) => Ordering::Less,
                (None, _) => Ordering::Greater,
            };
            let before = old.next_if(|_| order.is_le());
            let after = new.next_if(|_| order.is_ge());
            let (key, _) = before.or(after)?;
            let (before, after) = (before.map(|it| it.1), after.map(|it| it.1));
            if !before.zip(after).is_some_and(|(before, after)| is_same(before, after)) {
                return Some((key, before, after));
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_differing_entries_are_returned() {
        let old = BTreeMap::from([(1, 'a'), (2, 'b'), (4, 'd'), (6, 'f')]);
        let new = BTreeMap::from([(0, 'z'), (1, 'a'), (4, 'e'), (6, 'f'), (7, 'g')]);
        let found: Vec<_> = differences(&old, &new, char::eq).collect();
        let wanted = [
            (&0, None, Some(&'z')),
            (&2, Some(&'b'), None),
            (&4, Some(&'d'), Some(&'e')),
            (&7, None, Some(&'g')),
        ];
        assert_eq!(found, wanted);
        assert_eq!(differences(&old, &old, char::eq).count(), 0);
    }
}
