//! Replaces the matches of a regular expression, like Go's `ReplaceAllString`. This module does no I/O.

use http::HeaderName;
use regex_automata::meta::Regex;

use super::super::matcher::compile;

/// The header that carries a request's original path.
pub(super) const REPLACED_PATH: HeaderName = HeaderName::from_static("x-replaced-path");

/// A regular expression and its replacement, with `$1` or `${1}` for capture groups.
#[derive(Debug)]
pub(in super::super) struct RegexRewrite {
    pattern: Regex,
    replacement: String,
}

impl RegexRewrite {
    pub(super) fn new(pattern: &str, replacement: &str) -> Result<Self, String> {
        Ok(Self { pattern: compile(pattern)?, replacement: replacement.to_owned() })
    }

    /// Returns the text with all matches replaced; `None` if the pattern does not match.
    pub(super) fn apply(&self, text: &str) -> Option<String> {
        let mut changed = String::new();
        let mut end = 0;
        for found in self.pattern.captures_iter(text) {
            let Some(whole) = found.get_match() else { continue };
            changed.push_str(&text[end..whole.start()]);
            found.interpolate_string_into(text, &self.replacement, &mut changed);
            end = whole.end();
        }
        (end > 0 || !changed.is_empty() || self.pattern.is_match(text))
            .then(|| changed + &text[end..])
    }
}
