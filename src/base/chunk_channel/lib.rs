//! Adapters between blocking I/O on a thread, such as reading or writing a tar archive, and a bounded channel of chunks that
//! async code fills or empties. The channel's capacity limits the memory in use.

use std::io::{self, Read, Write};

use bytes::{Buf as _, Bytes};
use tokio::sync::mpsc;

/// A blocking writer that sends each write to a channel as one chunk. Writing fails once the receiver is dropped.
#[derive(Debug)]
pub struct ChunkWriter(pub mpsc::Sender<io::Result<Bytes>>);

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes)));
        sent.map(|()| bytes.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A blocking reader of the chunks in a channel. The sender marks the end with `None`. If the channel closes before that,
/// reading fails, so that truncated data is never taken as complete.
#[derive(Debug)]
pub struct ChunkReader {
    chunks: mpsc::Receiver<io::Result<Option<Bytes>>>,
    /// The unread part of the latest chunk; `None` after the end.
    current: Option<Bytes>,
}

impl ChunkReader {
    /// Creates a reader for the receiving side of a channel.
    pub const fn new(chunks: mpsc::Receiver<io::Result<Option<Bytes>>>) -> Self {
        Self { chunks, current: Some(Bytes::new()) }
    }
}

impl Read for ChunkReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.as_ref().is_some_and(Bytes::is_empty) {
            self.current =
                self.chunks.blocking_recv().ok_or(io::ErrorKind::ConnectionAborted)??;
        }
        self.current.as_mut().map_or(Ok(0), |chunk| chunk.reader().read(buffer))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_channel_that_closes_without_the_end_marker_is_an_error() {
        for (last, is_complete) in [(None, true), (Some(""), false)] {
            let (sender, chunks) = mpsc::channel(4);
            for chunk in [Some("a"), Some(""), Some("bc"), last] {
                sender.try_send(Ok(chunk.map(Bytes::from))).unwrap();
            }
            drop(sender);
            let mut text = Vec::new();
            assert_eq!(ChunkReader::new(chunks).read_to_end(&mut text).is_ok(), is_complete);
            assert_eq!(text, b"abc");
        }
    }
}
