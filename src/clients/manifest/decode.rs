//! Decodes the bytes of a file to text: UTF-8 or UTF-16, with or without a byte-order mark.

use std::io;

/// The maximum size of an input file, in bytes. Real stack files are below 1 MB.
pub(crate) const MAX_FILE_SIZE: usize = 4 << 20;

pub(crate) fn file(read: io::Result<Vec<u8>>, display_name: &str) -> Result<String, String> {
    let bytes = read.map_err(|error| format!("cannot read {display_name}: {error}"))?;
    text(&bytes).map_err(|message| format!("{display_name}: {message}"))
}

pub(crate) fn text(bytes: &[u8]) -> Result<String, String> {
    if bytes.len() > MAX_FILE_SIZE {
        return Err(format!("larger than {} MiB, the limit for a stack file", MAX_FILE_SIZE >> 20));
    }
    text_of_any_size(bytes)
}

/// Decodes a file to text without a size limit, for callers that enforce their own.
pub fn text_of_any_size(bytes: &[u8]) -> Result<String, String> {
    match bytes {
        [0xef, 0xbb, 0xbf, rest @ ..] => utf8(rest),
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        // Without a byte-order mark, a zero byte next to the first character indicates UTF-16, because YAML begins with
        // an ASCII character.
        [first, 0, ..] if *first != 0 => utf16(bytes, u16::from_le_bytes),
        [0, second, ..] if *second != 0 => utf16(bytes, u16::from_be_bytes),
        _ => utf8(bytes),
    }
}

/// Converts the line endings of Windows, or else those of the classic Mac OS, to line feeds.
pub(crate) fn with_unix_line_endings(text: &str) -> String {
    text.replace(if text.contains('\n') { "\r\n" } else { "\r" }, "\n")
}

fn utf8(bytes: &[u8]) -> Result<String, String> {
    std::str::from_utf8(bytes).map(str::to_owned).map_err(|error| {
        let line = bytes[..error.valid_up_to()].iter().filter(|byte| **byte == b'\n').count() + 1;
        format!("line {line} is neither UTF-8 nor UTF-16: save the file as UTF-8")
    })
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, String> {
    let (units, rest) = bytes.as_chunks::<2>();
    let units: Vec<u16> = units.iter().map(|pair| unit(*pair)).collect();
    String::from_utf16(&units)
        .ok()
        .filter(|_| rest.is_empty())
        .ok_or_else(|| "invalid UTF-16: save the file as UTF-8".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_supported_encodings_decode_to_the_same_text() {
        let expected = "a: größer\r\n";
        let units: Vec<u16> = expected.encode_utf16().collect();
        let little: Vec<u8> = units.iter().flat_map(|unit| unit.to_le_bytes()).collect();
        let big: Vec<u8> = units.iter().flat_map(|unit| unit.to_be_bytes()).collect();
        for bytes in [
            expected.as_bytes().to_vec(),
            [&[0xef, 0xbb, 0xbf], expected.as_bytes()].concat(),
            [&[0xff, 0xfe], little.as_slice()].concat(),
            [&[0xfe, 0xff], big.as_slice()].concat(),
            little.clone(),
            big,
        ] {
            assert_eq!(text(&bytes).as_deref(), Ok(expected));
        }
        assert!(text(&little[..5]).unwrap_err().contains("invalid UTF-16"));
        assert!(text(b"a: b\nc: gr\xf6\xdfer").unwrap_err().starts_with("line 2 is neither"));
        assert!(text(&vec![b'a'; MAX_FILE_SIZE + 1]).unwrap_err().contains("4 MiB"));
    }
}
