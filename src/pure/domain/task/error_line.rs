//! Chooses the line of a task's output that a message quotes as the cause of its failure.

use crate::text::printable::printable_line;

const MAX_QUOTED_CHARS: usize = 240;
/// Programs often print a stack trace or a farewell after their error, but rarely an error without one of these words.
const ERROR_WORDS: [&str; 9] =
    ["error", "fatal", "panic", "exception", "failed", "denied", "refused", "cannot", "[emerg]"];

/// Returns the last line that reads like an error.
pub fn error_line(output: &[String]) -> Option<String> {
    // Stack frames are indented, and name functions such as `handleError`.
    let unindented = output.iter().rev().filter(|line| !line.starts_with(char::is_whitespace));
    unindented.map(|line| quoted(line)).find(|line| {
        let line = line.to_lowercase();
        ERROR_WORDS.iter().any(|word| line.contains(word))
    })
}

/// Returns the last line that is not blank.
pub fn last_line(output: &[String]) -> Option<String> {
    output.iter().rev().map(|line| quoted(line)).find(|line| !line.is_empty())
}

/// A quoted line has no backticks, which mark the commands that messages advise.
fn quoted(line: &str) -> String {
    printable_line(line.trim().as_bytes(), MAX_QUOTED_CHARS).replace('`', "'")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_is_found_before_stack_frames_and_farewells() {
        for (output, expected) in [
            ("Traceback:\n  File \"a.py\"\nKeyError: 'DB'\n", "KeyError: 'DB'"),
            ("Error: no config\n    at onError (a.js:1)\n\nNode.js v20.1.0", "Error: no config"),
            ("panic: nil map\n\ngoroutine 1:\nmain.main()\nexit status 2", "panic: nil map"),
            ("starting\n\x1b[31mwrong `password`\x1b[0m\n \n", "wrong 'password'"),
        ] {
            let lines = Vec::from_iter(output.lines().map(str::to_owned));
            assert_eq!(error_line(&lines).or_else(|| last_line(&lines)).unwrap(), expected);
        }
        assert_eq!(last_line(&[String::new()]), None);
    }
}
