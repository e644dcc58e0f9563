//! Percent-encoding of user-supplied text in URLs.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// Characters that must be escaped, since they separate parts of a URL.
const RESERVED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b':').remove(b'@');

/// Escapes a text for use as one part of a path, or as a name or value in a query.
pub fn escape(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

/// Decodes `%XX` and `+`; invalid escapes stay as they are.
pub fn unescape(text: &str) -> String {
    percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_text_round_trips() {
        let text = "a/b c+d?e=f&g%41:@~é\n";
        assert_eq!(escape(text), "a%2Fb%20c%2Bd%3Fe%3Df%26g%2541:@~%C3%A9%0A");
        assert_eq!(unescape(&escape(text)), text);
        assert_eq!(unescape("a+b%2Bc%zz%"), "a b+c%zz%");
    }
}
