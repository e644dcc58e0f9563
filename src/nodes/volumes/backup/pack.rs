//! The backup file format: one Zstandard frame for each chunk, encrypted if there is a passphrase.
//!
//! ```text
//!   without a passphrase:  frame, frame, …              as `zstd -d` reads them
//!   with one:              [magic: 8][salt: 16][rounds: 4]([length: 4][encrypted frame])…
//! ```
//!
//! A chunk's authentication tag covers its number and whether it is the last, so that no chunk can be removed or
//! reordered.

use std::fmt;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::sync::Arc;

use ruzstd::decoding::{FrameDecoder, StreamingDecoder};
use ruzstd::encoding::{CompressionLevel, compress_to_vec};
use swarm_env::Entropy;
use swarm_env::crypto::{EncryptionKey, Hasher, derive_from_passphrase};

/// Number of bytes of a backup that are compressed into one Zstandard frame.
const CHUNK_SIZE: usize = 4 << 20;
/// No more bytes of a file than these decide whether its first chunk can be decrypted.
pub(crate) const HEAD_SIZE: usize = 2 * CHUNK_SIZE + 64;
const MAGIC: &[u8; 8] = b"swmvol1\n";
/// Number of PBKDF2-HMAC-SHA-256 rounds that derive the key from a passphrase. With this number, each guess of a
/// passphrase takes about a tenth of a second.
const PBKDF2_ROUNDS: u32 = 600_000;
/// Maximum number of PBKDF2 rounds that the header of a backup file may specify.
const MAX_PBKDF2_ROUNDS: u32 = 10_000_000;

/// Whether a chunk of an encrypted backup is the last one in the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BackupChunkPosition {
    NotLast,
    Last,
}

struct BackupChunkEncryptor {
    key: EncryptionKey,
    entropy: Arc<dyn Entropy>,
    number: u64,
}

/// A writer that compresses, and optionally encrypts, a backup.
pub(crate) struct BackupEncoder<W: Write> {
    out: W,
    chunk: Vec<u8>,
    seal: Option<BackupChunkEncryptor>,
    plain: Hasher,
    bytes: u64,
}

impl<W: Write> fmt::Debug for BackupEncoder<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BackupEncoder").field("bytes", &self.bytes).finish_non_exhaustive()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BackupDigestAndSize {
    /// The digest of the content before compression.
    pub(crate) digest: [u8; 32],
    pub(crate) bytes: u64,
}

impl<W: Write> BackupEncoder<W> {
    /// Creates an encoder. An empty passphrase means no encryption.
    pub(crate) fn new(
        mut out: W,
        passphrase: &[u8],
        entropy: Arc<dyn Entropy>,
    ) -> io::Result<Self> {
        let (mut seal, mut bytes) = (None, 0);
        if !passphrase.is_empty() {
            let salt = entropy.id();
            let head = [&MAGIC[..], &salt, &PBKDF2_ROUNDS.to_le_bytes()].concat();
            out.write_all(&head)?;
            bytes = head.len() as u64;
            let key = EncryptionKey::new(&derive_from_passphrase(passphrase, &salt, PBKDF2_ROUNDS));
            seal = Some(BackupChunkEncryptor { key, entropy, number: 0 });
        }
        Ok(Self { out, chunk: Vec::with_capacity(CHUNK_SIZE), seal, plain: Hasher::new(), bytes })
    }

    fn write_chunk(&mut self, position: BackupChunkPosition) -> io::Result<()> {
        self.plain.update(&self.chunk);
        let mut frame = compress_to_vec(&self.chunk[..], CompressionLevel::Fastest);
        self.chunk.clear();
        if let Some(seal) = &mut self.seal {
            let purpose = associated_data(seal.number, position);
            seal.number += 1;
            let sealed = seal.key.encrypt(&*seal.entropy, &purpose, &frame);
            let length = u32::try_from(sealed.len()).map_err(io::Error::other)?;
            frame = [&length.to_le_bytes()[..], &sealed].concat();
        }
        self.bytes += frame.len() as u64;
        self.out.write_all(&frame)
    }

    /// Writes the last chunk and flushes the output.
    pub(crate) fn finish(mut self) -> io::Result<(W, BackupDigestAndSize)> {
        self.write_chunk(BackupChunkPosition::Last)?;
        self.out.flush()?;
        Ok((self.out, BackupDigestAndSize { digest: self.plain.finish(), bytes: self.bytes }))
    }
}

impl<W: Write> Write for BackupEncoder<W> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if self.chunk.len() == CHUNK_SIZE {
            self.write_chunk(BackupChunkPosition::NotLast)?;
        }
        let taken = data.len().min(CHUNK_SIZE - self.chunk.len());
        self.chunk.extend_from_slice(&data[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn associated_data(number: u64, position: BackupChunkPosition) -> [u8; 9] {
    let mut purpose = [u8::from(position == BackupChunkPosition::Last); 9];
    purpose[..8].copy_from_slice(&number.to_le_bytes());
    purpose
}

struct DecryptingReader<R: Read> {
    source: R,
    /// The decryption keys that were derived from the passphrase and are tried on the backup.
    keys: Vec<EncryptionKey>,
    number: u64,
    /// The length of the next encrypted chunk of the backup file; `None` at the end of the file.
    next: Option<usize>,
    chunk: io::Cursor<Vec<u8>>,
}

impl<R: Read> DecryptingReader<R> {
    /// Reads the length prefix of the next encrypted chunk of the backup file, if there is one.
    fn length(source: &mut R) -> io::Result<Option<usize>> {
        let mut length = [0; 4];
        let mut filled = 0;
        while filled < 4 {
            match source.read(&mut length[filled..])? {
                0 if filled == 0 => return Ok(None),
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                more => filled += more,
            }
        }
        let length = usize::try_from(u32::from_le_bytes(length)).unwrap_or(usize::MAX);
        if length > 2 * CHUNK_SIZE {
            return Err(io::Error::other("this backup is damaged"));
        }
        Ok(Some(length))
    }
}

impl<R: Read> Read for DecryptingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.chunk.read(buffer)?;
            let Some(length) = self.next.filter(|_| count == 0 && !buffer.is_empty()) else {
                return Ok(count);
            };
            let mut sealed = vec![0; length];
            self.source.read_exact(&mut sealed)?;
            self.next = Self::length(&mut self.source)?;
            let is_last = self.next.is_none();
            let position =
                if is_last { BackupChunkPosition::Last } else { BackupChunkPosition::NotLast };
            let purpose = associated_data(self.number, position);
            let opened = self.keys.iter().find_map(|key| key.decrypt(&purpose, &sealed).ok());
            let text = "the passphrase is wrong, or the backup is damaged";
            self.chunk = io::Cursor::new(opened.ok_or_else(|| io::Error::other(text))?);
            self.number += 1;
        }
    }
}

/// A reader that decrypts and decompresses a backup, which another program may have compressed.
pub(crate) struct BackupDecoder {
    /// The input, positioned at the start of the next Zstandard frame; `None` while a frame is being read.
    source: Option<BufReader<Box<dyn Read>>>,
    frame: Option<StreamingDecoder<BufReader<Box<dyn Read>>, FrameDecoder>>,
}

impl BackupDecoder {
    pub(crate) fn new(mut source: impl Read + 'static, passphrase: &[u8]) -> io::Result<Self> {
        // The first read from a network may be shorter than the magic.
        let mut magic = Vec::new();
        source.by_ref().take(MAGIC.len() as u64).read_to_end(&mut magic)?;
        let is_encrypted = magic == MAGIC;
        let source = io::Cursor::new(magic).chain(source);
        let mut source = BufReader::new(Box::new(source) as Box<dyn Read>);
        if is_encrypted {
            if passphrase.is_empty() {
                return Err(io::Error::other(
                    "it is encrypted: pass its passphrase with --passphrase-file",
                ));
            }
            let mut head = [0; 28];
            source.read_exact(&mut head)?;
            let mut rounds = [0; 4];
            rounds.copy_from_slice(&head[24..]);
            let rounds = u32::from_le_bytes(rounds);
            if rounds > MAX_PBKDF2_ROUNDS {
                return Err(io::Error::other("this backup is damaged"));
            }
            // A schedule drops all white space at the end of a passphrase file, the command line one line break.
            let mut spellings = vec![passphrase, passphrase.trim_ascii_end()];
            spellings.dedup();
            let key =
                |it: &&[u8]| EncryptionKey::new(&derive_from_passphrase(it, &head[8..24], rounds));
            let keys = spellings.iter().map(key).collect();
            let next = DecryptingReader::length(&mut source)?;
            let opened =
                DecryptingReader { source, keys, number: 0, next, chunk: io::Cursor::default() };
            let opened: Box<dyn Read> = Box::new(opened);
            source = BufReader::new(opened);
        }
        Ok(Self { source: Some(source), frame: None })
    }
}

impl Read for BackupDecoder {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            if let Some(mut source) = self.source.take() {
                if source.fill_buf()?.is_empty() {
                    self.source = Some(source);
                    return Ok(0);
                }
                let invalid = |error| {
                    io::Error::other(format!("it is not Zstandard data, or is damaged ({error})"))
                };
                self.frame = Some(StreamingDecoder::new(source).map_err(invalid)?);
            }
            let Some(frame) = &mut self.frame else { return Ok(0) };
            let count = frame.read(buffer)?;
            if count > 0 || buffer.is_empty() {
                return Ok(count);
            }
            let stored = frame.decoder.get_checksum_from_data();
            if stored.is_some() && stored != frame.decoder.get_calculated_checksum() {
                return Err(io::Error::other("it is damaged: a checksum does not match"));
            }
            self.source = self.frame.take().map(StreamingDecoder::into_inner);
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_env::OsEntropy;

    use super::*;

    fn packed(data: &[u8], passphrase: &[u8]) -> (Vec<u8>, BackupDigestAndSize) {
        let mut packer = BackupEncoder::new(Vec::new(), passphrase, Arc::new(OsEntropy)).unwrap();
        packer.write_all(data).unwrap();
        packer.finish().unwrap()
    }

    fn unpacked(file: Vec<u8>, passphrase: &[u8]) -> io::Result<Vec<u8>> {
        let mut data = Vec::new();
        BackupDecoder::new(io::Cursor::new(file), passphrase)?.read_to_end(&mut data)?;
        Ok(data)
    }

    #[test]
    fn backup_round_trips_and_encrypted_file_needs_its_passphrase() {
        let data: Vec<u8> =
            (0..CHUNK_SIZE + 99).map(|it| u8::try_from(it % 251).unwrap()).collect();
        for secret in [&b""[..], b"correct horse"] {
            let (file, about) = packed(&data, secret);
            assert_eq!(about.digest, swarm_env::crypto::digest(&data));
            assert_eq!(about.bytes, file.len() as u64);
            assert!(unpacked(file, secret).unwrap() == data);
        }
        let (file, _) = packed(&data, b"correct horse");
        assert!(unpacked(file.clone(), b"").unwrap_err().to_string().contains("passphrase"));
        assert!(unpacked(file.clone(), b"wrong").is_err());
        let cut = file[..file.len() / 2].to_vec();
        assert!(unpacked(cut, b"correct horse").is_err());
        assert_eq!(unpacked(packed(b"", b"x").0, b"x").unwrap(), b"");
    }

    #[test]
    fn passphrase_with_trailing_whitespace_decrypts_scheduled_backups() {
        assert_eq!(unpacked(packed(b"data", b"key").0, b"key \n").unwrap(), b"data");
    }

    #[test]
    fn corruption_is_detected_without_encryption() {
        let (mut file, _) = packed(b"0123456789", b"");
        let at = file.windows(4).position(|it| it == b"4567").unwrap();
        file[at] ^= 1;
        assert!(unpacked(file, b"").unwrap_err().to_string().contains("checksum"));
    }

    #[test]
    fn zstd_program_decompresses_a_backup() {
        use std::process::{Command, Stdio};
        let mut zstd = Command::new("zstd");
        zstd.arg("-dc").stdin(Stdio::piped()).stdout(Stdio::piped());
        let Ok(mut zstd) = zstd.spawn() else { return };
        let data = b"some text, some text, some text\n".repeat(5_000);
        let mut input = zstd.stdin.take().unwrap();
        let (file, _) = packed(&data, b"");
        let writing = std::thread::spawn(move || input.write_all(&file).unwrap());
        let output = zstd.wait_with_output().unwrap();
        writing.join().unwrap();
        assert!(output.status.success() && output.stdout == data);
    }
}
