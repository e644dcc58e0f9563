//! Regular expressions with which users search text.

use std::str::FromStr;

use regex_automata::meta::Regex;
use regex_automata::util::syntax;

const MAX_PATTERN_BYTES: usize = 1_024;
/// The maximum size of a compiled regular expression in bytes. The limit is needed because any user with read access can
/// make managers and agents compile one.
const MAX_COMPILED_BYTES: usize = 2 << 20;

/// A compiled regular expression. A search takes time linear in the length of the text, which need not be UTF-8.
#[derive(Clone, Debug)]
pub struct SearchPattern {
    text: String,
    regex: Regex,
}

/// The reason why a text is not a usable regular expression.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidSearchPattern(String);

/// Escapes all regular expression metacharacters in `text`.
pub fn regex_escape(text: &str) -> String {
    let mut pattern = String::with_capacity(text.len());
    for c in text.chars() {
        if r"\.+*?()|[]{}^$".contains(c) {
            pattern.push('\\');
        }
        pattern.push(c);
    }
    pattern
}

impl SearchPattern {
    /// Creates the pattern that finds a plain text, ignoring case.
    pub fn case_insensitive_literal(text: &str) -> Result<Self, InvalidSearchPattern> {
        format!("(?i){}", regex_escape(text)).parse()
    }

    /// The pattern as the user wrote it.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    pub fn is_match(&self, text: &[u8]) -> bool {
        self.regex.is_match(text)
    }
}

impl FromStr for SearchPattern {
    type Err = InvalidSearchPattern;

    fn from_str(text: &str) -> Result<Self, InvalidSearchPattern> {
        if text.len() > MAX_PATTERN_BYTES {
            let reason = format!("a regular expression must not exceed {MAX_PATTERN_BYTES} bytes");
            return Err(InvalidSearchPattern(reason));
        }
        let limits = Regex::config().nfa_size_limit(Some(MAX_COMPILED_BYTES)).utf8_empty(false);
        let built = Regex::builder()
            .configure(limits)
            .syntax(syntax::Config::new().utf8(false))
            .build(text);
        let regex = built.map_err(|error| {
            InvalidSearchPattern(match error.syntax_error().map(ToString::to_string) {
                // The parser's message repeats the pattern, and ends with a line that states the problem.
                Some(message) => format!(
                    "not a regular expression: {}; escape special characters with a backslash",
                    message.lines().last().unwrap_or_default().trim_start_matches("error: ")
                ),
                None => {
                    "the regular expression is too large: use smaller repetition counts".to_owned()
                }
            })
        })?;
        Ok(Self { text: text.to_owned(), regex })
    }
}

impl PartialEq for SearchPattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for SearchPattern {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_search_any_bytes_and_errors_state_the_problem() {
        let pattern: SearchPattern = r"(?i)error \d+".parse().unwrap();
        assert!(pattern.is_match(b"\xff an ERROR 42") && !pattern.is_match(b"error x"));
        for (text, problem) in [
            ("a(", "unclosed group"),
            (r"(\w{500}){500}", "too large"),
            (&"a".repeat(2_000), "exceed"),
        ] {
            let error = text.parse::<SearchPattern>().unwrap_err().to_string();
            assert!(error.contains(problem) && !error.contains('\n'), "{error}");
        }
    }
}
