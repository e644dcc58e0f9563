//! The output of a task's failed health check, probe or hook.
//!
//! It is as confidential as the task's logs. So it is stored beside the task's error, which alarms, events and webhooks
//! quote, and is added only to responses for those who may read the service.
//!
//! It is one line without control characters. A starting task shows its failing health check within 5 s, and a changed output
//! once a minute. A network probe gives the status code or the connection's error, but not the response's body.

use crate::TaskStatus;
use crate::text::printable::printable_line;

/// How many characters are kept from the beginning and from the end of a long output.
const HEAD_CHARS: usize = 100;
const TAIL_CHARS: usize = 300;

/// Why a probe or hook has failed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CheckFailure {
    /// The cause, such as an exit code, without anything that the container has printed.
    pub reason: String,
    /// The [`excerpt`] of what the command has printed.
    pub output: String,
}

impl CheckFailure {
    /// Rewrites the reason, and keeps the output.
    #[must_use]
    pub fn map_reason(self, rewrite: impl FnOnce(&str) -> String) -> Self {
        Self { reason: rewrite(&self.reason), ..self }
    }
}

impl From<String> for CheckFailure {
    fn from(reason: String) -> Self {
        Self { reason, output: String::new() }
    }
}

/// Returns a command's output as one short, printable line. It has no backticks, which mark the commands that messages advise.
pub fn excerpt(output: &[u8]) -> String {
    let lines = output.split(|byte| *byte == b'\n').map(|line| printable_line(line, usize::MAX));
    let mut chars: Vec<char> = as_one_line(&lines.collect::<Vec<_>>().join(" ")).chars().collect();
    if chars.len() > HEAD_CHARS + TAIL_CHARS {
        chars.splice(HEAD_CHARS..=chars.len() - TAIL_CHARS, ['…']);
    }
    chars.into_iter().collect()
}

/// Returns a text with the spaces and quotes that it has in an [`excerpt`].
pub fn as_one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ").replace('`', "'")
}

/// Joins a reason and an output, either of which may be empty.
pub fn with_output(reason: &str, output: &str) -> String {
    let separator = if reason.is_empty() || output.is_empty() { "" } else { ": " };
    format!("{reason}{separator}{output}")
}

impl TaskStatus {
    /// The task's error as those see it who may read its logs.
    pub fn error_with_output(&self) -> String {
        with_output(&self.error, &self.check_output)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn an_excerpt_keeps_the_first_and_the_last_words() {
        assert_eq!(excerpt(b"\x1b[31mrun `a`\x1b[0m\r\n\n\tb\xff\n"), "run 'a' b\u{fffd}");
        let long = excerpt(format!("Traceback\n{}refused\n", "größe\n".repeat(500)).as_bytes());
        assert!(long.starts_with("Traceback größe") && long.ends_with("größe refused"), "{long}");
    }

    proptest! {
        #[test]
        fn any_output_becomes_one_short_line(output in prop::collection::vec(any::<u8>(), 0..3000)) {
            let line = excerpt(&output);
            prop_assert!(line.chars().count() <= HEAD_CHARS + TAIL_CHARS && !line.contains(char::is_control));
            prop_assert_eq!(excerpt(line.as_bytes()), line);
        }
    }
}
