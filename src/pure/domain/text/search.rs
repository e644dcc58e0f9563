//! Finds any number of words in a text, in time proportional to the length of both (Aho and Corasick, 1975).
//!
//! The crate `aho-corasick` needs quadratic time for the longest matches of some words, and does not find their beginnings.

use std::ops::Range;

const ROOT: usize = 0;

/// A trie of words, with the links along which a search continues after a mismatch.
#[expect(missing_debug_implementations, reason = "the words may be secret")]
pub struct WordSet {
    nodes: Vec<Prefix>,
}

/// The beginning of one or more words. As a link, [`ROOT`] stands for none.
#[derive(Clone, Copy, Default)]
struct Prefix {
    last_byte: u8,
    length: usize,
    /// The index of the word that ends here, or else of one that begins like this.
    word: usize,
    first_child: usize,
    next_sibling: usize,
    /// The longest other prefix with which this one ends.
    fallback: usize,
    /// The longest whole word with which this prefix ends.
    whole: usize,
}

/// A word, or its beginning, in a text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Match {
    pub word: usize,
    pub range: Range<usize>,
}

impl WordSet {
    /// Of equal words, the first is found. An empty one never is.
    pub fn new(words: impl IntoIterator<Item = impl IntoIterator<Item = u8>>) -> Self {
        let mut set = Self { nodes: vec![Prefix::default()] };
        for (word, bytes) in words.into_iter().enumerate() {
            let end = bytes.into_iter().fold(ROOT, |parent, byte| set.insert(parent, byte, word));
            if set.nodes[end].whole == ROOT {
                (set.nodes[end].word, set.nodes[end].whole) = (word, end);
            }
        }
        // Shorter prefixes get their links first.
        let mut queue: std::collections::VecDeque<usize> = set.children(ROOT).collect();
        while let Some(parent) = queue.pop_front() {
            let mut child = set.nodes[parent].first_child;
            while child != ROOT {
                let fallback = set.step(set.nodes[parent].fallback, set.nodes[child].last_byte);
                set.nodes[child].fallback = fallback;
                if set.nodes[child].whole == ROOT {
                    set.nodes[child].whole = set.nodes[fallback].whole;
                }
                queue.push_back(child);
                child = set.nodes[child].next_sibling;
            }
        }
        set
    }

    /// Returns the longest word that ends at each position of a text. Where `is_cut` accepts a position and the length of a
    /// word's beginning that ends there, it returns that beginning instead.
    pub fn find(
        &self,
        text: impl IntoIterator<Item = u8>,
        is_cut: impl Fn(usize, usize) -> bool,
    ) -> impl Iterator<Item = Match> {
        let mut node = ROOT;
        text.into_iter().zip(1..).filter_map(move |(byte, end)| {
            node = self.step(node, byte);
            let Prefix { length, whole, .. } = self.nodes[node];
            let Prefix { length, word, .. } =
                self.nodes[if is_cut(end, length) { node } else { whole }];
            (length > 0).then(|| Match { word, range: end - length..end })
        })
    }

    fn children(&self, parent: usize) -> impl Iterator<Item = usize> {
        let next = |it: &usize| Some(self.nodes[*it].next_sibling);
        std::iter::successors(Some(self.nodes[parent].first_child), next)
            .take_while(|it| *it != ROOT)
    }

    fn child(&self, parent: usize, byte: u8) -> Option<usize> {
        self.children(parent).find(|it| self.nodes[*it].last_byte == byte)
    }

    fn insert(&mut self, parent: usize, last_byte: u8, word: usize) -> usize {
        self.child(parent, last_byte).unwrap_or_else(|| {
            let (child, length) = (self.nodes.len(), self.nodes[parent].length + 1);
            let next_sibling = std::mem::replace(&mut self.nodes[parent].first_child, child);
            self.nodes.push(Prefix { last_byte, length, word, next_sibling, ..Prefix::default() });
            child
        })
    }

    fn step(&self, mut node: usize, byte: u8) -> usize {
        loop {
            match self.child(node, byte) {
                Some(child) => return child,
                None if node == ROOT => return ROOT,
                None => node = self.nodes[node].fallback,
            }
        }
    }
}

/// Replaces matches, which are ordered by their ends. Overlapping ones share the replacement of the one that begins first.
pub fn replace_matches<'a>(
    text: &str,
    matches: impl IntoIterator<Item = Match>,
    replacement: impl Fn(usize) -> &'a str,
) -> String {
    let mut merged: Vec<Match> = Vec::new();
    for mut next in matches {
        while let Some(earlier) = merged.pop_if(|it| it.range.end > next.range.start) {
            if earlier.range.start < next.range.start {
                (next.word, next.range.start) = (earlier.word, earlier.range.start);
            }
        }
        merged.push(next);
    }
    let (mut replaced, mut end) = (String::new(), 0);
    for Match { word, range } in merged {
        replaced.extend([&text[end..range.start], replacement(word)]);
        end = range.end;
    }
    replaced + &text[end..]
}

/// Replaces every occurrence of any of the words. The replacement is not searched again.
pub fn replace_words(text: &str, words: &[String], replacement: &str) -> String {
    let set = WordSet::new(words.iter().filter(|it| it.len() <= text.len()).map(|it| it.bytes()));
    replace_matches(text, set.find(text.bytes(), |_, _| false), |_| replacement)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn exactly_the_occurrences_of_words_are_replaced(
            text in "[abé]{0,30}",
            words in prop::collection::vec("[abé]{0,5}", 0..5),
        ) {
            let is_covered = |at: usize| {
                let covers = |start: usize, word: &String| {
                    start + word.len() > at && text.as_bytes()[start..].starts_with(word.as_bytes())
                };
                (0..=at).any(|start| words.iter().any(|word| covers(start, word)))
            };
            let rest: String = text.char_indices().filter(|it| !is_covered(it.0)).map(|it| it.1).collect();
            prop_assert_eq!(replace_words(&text, &words, ""), rest);
        }
    }
}
