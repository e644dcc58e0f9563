//! The part of a command's standard error that explains its failure: the first error, and the last lines.

use std::collections::VecDeque;
use std::fmt;

/// A database quotes the statement that failed, which may have megabytes.
const MAX_LINE_BYTES: usize = 300;
const LAST_LINES: usize = 3;
const ERROR_WORDS: [&str; 2] = ["error", "fatal"];

/// Collects a command's standard error in constant space.
#[derive(Debug, Default)]
pub(crate) struct ErrorOutput {
    /// The first line that names an error, or else the first line, once it is no longer among the last ones.
    first: Option<String>,
    has_gap: bool,
    last: VecDeque<String>,
    unfinished: Vec<u8>,
}

impl ErrorOutput {
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.unfinished.extend(part.iter().take(MAX_LINE_BYTES + 1 - self.unfinished.len()));
            if part.ends_with(b"\n") {
                let line = shortened(&std::mem::take(&mut self.unfinished));
                self.push_line(line);
            }
        }
    }

    fn push_line(&mut self, line: String) {
        self.last.extend(Some(line).filter(|it| !it.is_empty()));
        if self.last.len() <= LAST_LINES {
            return;
        }
        let Some(old) = self.last.pop_front() else { return };
        let is_better = |first: &String| !names_error(first) && names_error(&old);
        self.has_gap = self.first.as_ref().is_some_and(|first| !is_better(first));
        if !self.has_gap {
            self.first = Some(old);
        }
    }
}

fn names_error(line: &str) -> bool {
    let line = line.to_ascii_lowercase();
    ERROR_WORDS.iter().any(|word| line.contains(word))
}

fn shortened(line: &[u8]) -> String {
    let line = line.trim_ascii_end();
    let text = String::from_utf8_lossy(&line[..line.len().min(MAX_LINE_BYTES)]);
    if line.len() > MAX_LINE_BYTES { format!("{text}…") } else { text.into_owned() }
}

impl fmt::Display for ErrorOutput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unfinished = shortened(&self.unfinished);
        let first = self.first.as_deref().into_iter().chain(self.has_gap.then_some("…"));
        let lines = first.chain(self.last.iter().map(String::as_str)).chain([unfinished.as_str()]);
        f.write_str(lines.collect::<Vec<_>>().join("\n").trim())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_first_error_and_the_last_line_survive_any_other_output(
            before in prop::collection::vec("[0-9 ]{0,900}", 0..8),
            after in prop::collection::vec("(error )?[0-9]{0,900}", 0..8),
            chunk in 1..2000_usize,
        ) {
            let text = format!("{}\nERROR 1153: too large\n{}\nthe end", before.join("\n"), after.join("\n"));
            let mut output = ErrorOutput::default();
            text.as_bytes().chunks(chunk).for_each(|it| output.push(it));
            let shown = output.to_string();
            prop_assert!(shown.contains("ERROR 1153: too large\n") && shown.ends_with("\nthe end"), "{}", shown);
            prop_assert!(shown.len() < 1600);
        }
    }
}
