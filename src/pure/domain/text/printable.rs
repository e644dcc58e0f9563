//! Makes the output of containers and builds safe to print in a terminal.

use super::units;

/// Returns one line of untrusted output without escape sequences, control characters and marks that reorder text, shortened to
/// `max_chars`. Of a line that was redrawn after carriage returns, only the last state remains.
pub fn printable_line(line: &[u8], max_chars: usize) -> String {
    let line = String::from_utf8_lossy(line);
    let last_state = line.trim_end().rsplit('\r').next().unwrap_or_default();
    let is_printable = |it: &char| {
        let reorders = matches!(it, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        *it == '\t' || !it.is_control() && !reorders
    };
    let parts = anstream::adapter::strip_str(last_state);
    units::ellipsis(&parts.flat_map(str::chars).filter(is_printable).collect::<String>(), max_chars)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_that_controls_a_terminal_remains() {
        for (line, expected) in [
            ("\x1b[31mgröße\x1b[0m\tx\r\n", "größe\tx"),
            ("\x1b]52;c;aGk=\x07a\x08\u{9b}\u{202e}b", "ab"),
            ("10%\r100%", "100%"),
            ("0123456789x", "012345678…"),
        ] {
            assert_eq!(printable_line(line.as_bytes(), 10), expected);
        }
        assert_eq!(printable_line(b"a\x9b", 10), "a\u{fffd}");
    }
}
