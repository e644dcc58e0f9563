//! Decompresses layers that are compressed with Zstandard (RFC 8878), which Docker Engine 20.10 cannot read.

use std::io::{self, BufRead, BufReader, Read};

use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

/// The first bytes of a zstd frame.
pub(super) const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

/// A reader of the content of all frames. A `zstd:chunked` layer has a frame for each file, and skippable ones for its index.
pub(super) struct ZstdReader<R> {
    source: BufReader<R>,
    frame: FrameDecoder,
}

impl<R: Read> ZstdReader<R> {
    pub(super) fn new(source: R) -> Self {
        Self { source: BufReader::new(source), frame: FrameDecoder::new() }
    }

    fn start_frame(&mut self) -> io::Result<()> {
        match self.frame.reset(&mut self.source) {
            Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                length,
                ..
            })) => {
                io::copy(&mut self.source.by_ref().take(length.into()), &mut io::sink()).map(drop)
            }
            started => started.map_err(invalid),
        }
    }
}

impl<R: Read> Read for ZstdReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.frame.can_collect() == 0 {
            if !self.frame.is_finished() {
                self.frame
                    .decode_blocks(&mut self.source, BlockDecodingStrategy::UptoBlocks(1))
                    .map_err(invalid)?;
            } else if self.source.fill_buf()?.is_empty() {
                return Ok(0);
            } else {
                self.start_frame()?;
            }
        }
        self.frame.read(buffer)
    }
}

fn invalid(error: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("cannot decompress a zstd layer: {error}"))
}

/// Compresses each part to a frame of its own, with a skippable frame after it.
#[cfg(test)]
pub(super) fn frames(parts: &[&[u8]]) -> Vec<u8> {
    let frame = |part: &&[u8]| {
        let skippable = vec![0x50, 0x2a, 0x4d, 0x18, 2, 0, 0, 0, 7, 7];
        [
            ruzstd::encoding::compress_to_vec(*part, ruzstd::encoding::CompressionLevel::Fastest),
            skippable,
        ]
        .concat()
    };
    parts.iter().flat_map(frame).collect()
}
