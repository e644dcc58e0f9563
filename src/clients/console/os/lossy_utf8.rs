//! A writer for the Windows console, which rejects invalid UTF-8.

use std::io::{self, Write};

/// A writer that replaces invalid UTF-8 with U+FFFD. A character may be split across writes.
pub(super) struct LossyUtf8Writer<W> {
    inner: W,
    /// The first bytes of a character whose other bytes have not been written yet.
    incomplete: Vec<u8>,
}

impl<W> LossyUtf8Writer<W> {
    pub(super) const fn new(inner: W) -> Self {
        Self { inner, incomplete: Vec::new() }
    }
}

impl<W: Write> Write for LossyUtf8Writer<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut all = std::mem::take(&mut self.incomplete);
        all.extend_from_slice(bytes);
        let tail = all.utf8_chunks().last().map_or(&[][..], |chunk| chunk.invalid());
        if str::from_utf8(tail).is_err_and(|error| error.error_len().is_none()) {
            self.incomplete = tail.to_vec();
        }
        let complete = &all[..all.len() - self.incomplete.len()];
        self.inner.write_all(String::from_utf8_lossy(complete).as_bytes())?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_bytes_are_replaced_and_split_characters_are_kept() {
        let mut writer = LossyUtf8Writer::new(Vec::new());
        for bytes in [&b"a\xff"[..], b"\xe2", b"\x82", b"\xacb\xe2", b"c"] {
            writer.write_all(bytes).unwrap();
        }
        assert_eq!(String::from_utf8(writer.inner).unwrap(), "a\u{fffd}€b\u{fffd}c");
    }
}
