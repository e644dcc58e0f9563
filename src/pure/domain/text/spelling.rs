//! Detects misspelled names, for "did you mean" suggestions.

/// Whether `given` is probably a misspelling of `known`: an edit distance of at most 2, or 1 for short names.
pub fn is_misspelling(known: &str, given: &str) -> bool {
    edit_distance_if_near(known, given).is_some()
}

/// Returns the known name with the smallest edit distance to the given name, if any is close enough for the given name to
/// be a misspelling of it.
pub fn nearest<'a>(known: impl IntoIterator<Item = &'a str>, given: &str) -> Option<&'a str> {
    let near =
        known.into_iter().filter_map(|name| Some((edit_distance_if_near(name, given)?, name)));
    near.min().map(|(_, name)| name)
}

fn edit_distance_if_near(known: &str, given: &str) -> Option<usize> {
    let (known, given) = (known.as_bytes(), given.to_lowercase().into_bytes());
    if known.len().abs_diff(given.len()) > 2 || given.len() > 40 {
        return None;
    }
    let mut row: Vec<usize> = (0..=given.len()).collect();
    for (i, a) in known.iter().enumerate() {
        let mut corner = row[0];
        row[0] = i + 1;
        for (j, b) in given.iter().enumerate() {
            let change = corner + usize::from(a != b);
            corner = row[j + 1];
            row[j + 1] = change.min(row[j] + 1).min(corner + 1);
        }
    }
    Some(row[given.len()]).filter(|distance| *distance <= if known.len() > 4 { 2 } else { 1 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typo_matches_and_another_word_does_not() {
        assert!(is_misspelling("readiness", "Readyness") && is_misspelling("delay", "dealy"));
        assert!(!is_misspelling("readiness", "liveness") && !is_misspelling("port", "host"));
    }
}
