//! Compresses layers with gzip, on several threads.
//!
//! The same layer always gives the same bytes, whatever the number of threads, so that a later run can resume an upload.
//! Blocks are compressed independently and joined into one gzip member (RFC 1952).

use std::io::{self, Write};

use flate2::{Compress, Compression, FlushCompress};
use swarm_domain::cluster_image::{ContentHasher, ImageLayer};

use super::spool::{SpoolWriter, SpooledBlob};

/// The first bytes of every gzip file.
pub(super) const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// A gzip header without a name, a time or an operating system.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
/// An empty deflate block that is marked as the last one.
const FINAL_BLOCK: [u8; 2] = [0x03, 0x00];
/// The end of the empty stored block with which a sync flush reaches a byte boundary.
const SYNC_MARKER: [u8; 4] = [0, 0, 0xff, 0xff];
/// The number of uncompressed bytes that one thread compresses at a time.
const BLOCK_BYTES: usize = 1 << 20;
/// The maximum number of threads, which also limits the memory for blocks.
const MAX_THREADS: usize = 8;
/// The compression level: about twice as fast as the default of 6, for a few percent more bytes.
const LEVEL: Compression = Compression::new(4);

/// Compresses the tar archive that is written to it into a temporary file.
#[derive(Debug)]
pub(super) struct LayerCompressor<'a> {
    output: SpoolWriter<'a>,
    /// The input that is not compressed yet: at most one block for each thread.
    pending: Vec<u8>,
    max_pending: usize,
    diff_id: ContentHasher,
    checksum: flate2::Crc,
}

impl<'a> LayerCompressor<'a> {
    pub(super) fn new(mut output: SpoolWriter<'a>) -> io::Result<Self> {
        output.write_all(&HEADER)?;
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        Ok(Self {
            output,
            pending: Vec::new(),
            max_pending: threads.min(MAX_THREADS) * BLOCK_BYTES,
            diff_id: ContentHasher::default(),
            checksum: flate2::Crc::new(),
        })
    }

    /// Completes the gzip file, and returns the layer with its blob.
    pub(super) fn finish(mut self) -> io::Result<(ImageLayer, SpooledBlob)> {
        self.compress_pending()?;
        self.output.write_all(&FINAL_BLOCK)?;
        self.output.write_all(&self.checksum.sum().to_le_bytes())?;
        self.output.write_all(&self.checksum.amount().to_le_bytes())?;
        let (diff_id, blob) = (self.diff_id.finish(), self.output.finish());
        let layer = ImageLayer { diff_id, blob: blob.descriptor };
        Ok((layer, SpooledBlob { diff_id: Some(diff_id), ..blob }))
    }

    fn compress_pending(&mut self) -> io::Result<()> {
        let Self { output, pending, diff_id, checksum, .. } = self;
        std::thread::scope(|scope| {
            let blocks = pending.chunks(BLOCK_BYTES);
            let threads: Vec<_> = blocks.map(|it| scope.spawn(move || deflate(it))).collect();
            diff_id.update(pending);
            checksum.update(pending);
            threads.into_iter().try_for_each(|thread| {
                let block =
                    thread.join().map_err(|_| io::Error::other("the compression failed"))?;
                output.write_all(&block?)
            })
        })?;
        self.pending.clear();
        Ok(())
    }
}

impl Write for LayerCompressor<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = bytes.len().min(self.max_pending - self.pending.len());
        self.pending.extend_from_slice(&bytes[..length]);
        if self.pending.len() == self.max_pending {
            self.compress_pending()?;
        }
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        // Compressing a part of a block would change the output.
        Ok(())
    }
}

/// Compresses a block to deflate data that ends at a byte boundary and does not end the stream.
fn deflate(block: &[u8]) -> io::Result<Vec<u8>> {
    // The compressor omits the sync flush if its output is full, so the buffer has room for the worst case.
    let mut output = Vec::with_capacity(2 * block.len() + 1024);
    let mut compressor = Compress::new(LEVEL, false);
    compressor.compress_vec(block, &mut output, FlushCompress::Sync)?;
    if compressor.total_in() != block.len() as u64 || !output.ends_with(&SYNC_MARKER) {
        return Err(io::Error::other("the compression of a block of the layer is incomplete"));
    }
    Ok(output)
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    #[test]
    fn blocks_that_end_while_the_compressor_has_pending_output_join_into_one_stream() {
        let mut state = 1_u64;
        let mut next_byte = || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            state.to_be_bytes()[0]
        };
        let noise: Vec<u8> = std::iter::repeat_with(&mut next_byte).take(127_300).collect();
        let blocks: Vec<_> = (127_200..127_300).map(|end| &noise[..end]).collect();
        let mut joined: Vec<u8> = blocks.iter().flat_map(|it| deflate(it).unwrap()).collect();
        joined.extend(FINAL_BLOCK);
        let mut content = Vec::new();
        flate2::read::DeflateDecoder::new(joined.as_slice()).read_to_end(&mut content).unwrap();
        assert!(content == blocks.concat());
    }
}
