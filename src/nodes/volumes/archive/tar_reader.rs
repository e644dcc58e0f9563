//! Reads a `tar` archive as the files of a volume. The `tar` crate is used only to decode single headers, because its
//! archive reader fails on PAX records with line feeds, and does not notice when an archive is truncated
//! between two files.

use std::collections::VecDeque;
use std::io::{self, Read};

use bytes::Bytes;
use swarm_wire::node::{VolumeAttribute, VolumeFile, VolumeFileKind as Kind};
use tar::{EntryType, GnuExtSparseHeader, GnuSparseHeader, Header};

use super::pax::{PaxRecord, attribute_name, decode_records};

/// Size in bytes of a tar block. A header takes one block, and file content is padded to a multiple of this size.
const TAR_BLOCK_SIZE: u64 = 512;
/// Maximum size of an extended header or a long name.
const MAX_EXTENSION_BYTES: u64 = 64 << 20;
/// Prefix of the PAX `comment` record, on the archive's first file, that stores the total disk usage of all files. Other
/// tar readers ignore it.
pub(crate) const DISK_USAGE_PREFIX: &str = "swarm.disk-usage=";

/// Iterates over the files of an archive, and implements [`Read`] for the content of the current file.
#[derive(Debug)]
pub struct TarReader<R> {
    source: R,
    /// Number of bytes that remain in the input before the next header.
    unread: u64,
    /// The data ranges and sparse holes of the current file in the tar archive that have not been read yet.
    extents: VecDeque<FileExtent>,
}

/// A contiguous range of a file in a tar archive: either data, or a hole of a sparse file.
#[derive(Clone, Copy, Debug)]
enum FileExtent {
    Hole(u64),
    Data(u64),
}

#[derive(Debug)]
pub struct TarEntry {
    pub file: VolumeFile,
    /// The disk space that all files of the archive take, if this entry records it.
    pub(crate) disk_usage: Option<u64>,
}

/// The records of the extension headers that precede a file, including GNU long names.
#[derive(Debug, Default)]
struct PaxRecords(Vec<PaxRecord>);

impl<R: Read> TarReader<R> {
    pub const fn new(source: R) -> Self {
        Self { source, unread: 0, extents: VecDeque::new() }
    }

    /// Returns the next archive entry, skipping entry types that volumes cannot contain. At the end of the archive, reads
    /// the rest of the input and returns `None`.
    pub fn next_entry(&mut self) -> io::Result<Option<TarEntry>> {
        let mut records = PaxRecords::default();
        while let Some(header) = self.next_header()? {
            match header.entry_type() {
                EntryType::XHeader => records.0.extend(decode_records(&self.extension(&header)?)?),
                EntryType::GNULongName => records.add_name("path", self.extension(&header)?),
                EntryType::GNULongLink => records.add_name("linkpath", self.extension(&header)?),
                EntryType::XGlobalHeader => drop(self.extension(&header)?),
                _ => {
                    let size = self.begin_content(&header, &records)?;
                    if let Some(file) = file_from_header(&header, &records, size)? {
                        return Ok(Some(TarEntry { file, disk_usage: records.disk_usage() }));
                    }
                    records = PaxRecords::default();
                }
            }
        }
        // The source checks its last checksum at its end.
        io::copy(&mut self.source, &mut io::sink())?;
        Ok(None)
    }

    /// Reads the next header; `None` for the block of zeros that ends an archive.
    fn next_header(&mut self) -> io::Result<Option<Header>> {
        let unread = std::mem::take(&mut self.unread);
        self.extents.clear();
        io::copy(&mut self.source.by_ref().take(unread), &mut io::sink())?;
        let mut header = Header::new_old();
        self.read_block(header.as_mut_bytes())?;
        let bytes = header.as_bytes();
        if bytes.iter().all(|byte| *byte == 0) {
            return Ok(None);
        }
        // The checksum's own field counts as spaces. Old programs added signed bytes.
        let counted = || bytes[..148].iter().chain(&[b' '; 8]).chain(&bytes[156..]);
        let unsigned: i64 = counted().map(|byte| i64::from(*byte)).sum();
        let signed: i64 = counted().map(|byte| i64::from(byte.cast_signed())).sum();
        if !header.cksum().is_ok_and(|sum| [unsigned, signed].contains(&sum.into())) {
            return Err(io::Error::other("it is not a tar archive, or a header is damaged"));
        }
        Ok(Some(header))
    }

    fn read_block(&mut self, block: &mut [u8]) -> io::Result<()> {
        self.source.read_exact(block).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => truncated(),
            _ => error,
        })
    }

    /// Reads the content of a tar extension entry: a PAX extended header or a GNU long name.
    fn extension(&mut self, header: &Header) -> io::Result<Vec<u8>> {
        if self.begin_content(header, &PaxRecords::default())? > MAX_EXTENSION_BYTES {
            return Err(io::Error::other("an extended header is too large"));
        }
        let mut data = Vec::new();
        self.read_to_end(&mut data)?;
        Ok(data)
    }

    /// Prepares to read the file content that follows a tar header. Returns the size of the file.
    fn begin_content(&mut self, header: &Header, records: &PaxRecords) -> io::Result<u64> {
        if records.0.iter().any(|(key, _)| key.starts_with(b"GNU.sparse.")) {
            let text = "it has sparse files in PAX format: pack it again without --sparse";
            return Err(io::Error::other(text));
        }
        let stored = records.number("size")?.map_or_else(|| header.entry_size(), Ok)?;
        self.unread = stored.checked_next_multiple_of(TAR_BLOCK_SIZE).ok_or_else(truncated)?;
        let Some(gnu) = header.as_gnu().filter(|_| header.entry_type().is_gnu_sparse()) else {
            self.extents.push_back(FileExtent::Data(stored));
            return Ok(stored);
        };
        let (mut parts, mut is_extended) = (sparse_parts(&gnu.sparse)?, gnu.is_extended());
        while is_extended {
            let mut more = GnuExtSparseHeader::new();
            self.read_block(more.as_mut_bytes())?;
            parts.extend(sparse_parts(more.sparse())?);
            is_extended = more.is_extended();
        }
        let damaged = || {
            io::Error::other("the list of data ranges of a sparse file in the archive is damaged")
        };
        let (mut end, mut left) = (0, stored);
        for (offset, length) in parts {
            let hole = offset.checked_sub(end).ok_or_else(damaged)?;
            end = offset.checked_add(length).ok_or_else(damaged)?;
            left = left.checked_sub(length).ok_or_else(damaged)?;
            self.extents.extend([FileExtent::Hole(hole), FileExtent::Data(length)]);
        }
        if left > 0 || end != gnu.real_size()? { Err(damaged()) } else { Ok(end) }
    }
}

impl<R: Read> Read for TarReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while matches!(self.extents.front(), Some(FileExtent::Hole(0) | FileExtent::Data(0))) {
            self.extents.pop_front();
        }
        let (count, left) = match self.extents.front_mut().filter(|_| !buffer.is_empty()) {
            None => return Ok(0),
            Some(FileExtent::Hole(left)) => (io::repeat(0).take(*left).read(buffer)?, left),
            Some(FileExtent::Data(left)) => {
                let count = self.source.by_ref().take(*left).read(buffer)?;
                self.unread -= count as u64;
                (count, left)
            }
        };
        *left -= count as u64;
        if count == 0 { Err(truncated()) } else { Ok(count) }
    }
}

impl PaxRecords {
    fn add_name(&mut self, key: &str, mut name: Vec<u8>) {
        name.pop_if(|byte| *byte == 0);
        self.0.push((key.into(), name));
    }

    fn get(&self, key: &str) -> Option<&[u8]> {
        self.0.iter().rfind(|(known, _)| known == key.as_bytes()).map(|(_, value)| &value[..])
    }

    fn number(&self, key: &str) -> io::Result<Option<u64>> {
        let wrong = || io::Error::other(format!("the PAX record {key} is not a number"));
        self.get(key).map(|digits| decimal(digits).ok_or_else(wrong)).transpose()
    }

    fn disk_usage(&self) -> Option<u64> {
        decimal(self.get("comment")?.strip_prefix(DISK_USAGE_PREFIX.as_bytes())?)
    }

    fn attributes(&self) -> Vec<VolumeAttribute> {
        let attribute = |(key, value): &PaxRecord| {
            Some(VolumeAttribute { name: attribute_name(key)?.into(), value: value.clone().into() })
        };
        self.0.iter().filter_map(attribute).collect()
    }
}

fn decimal(digits: &[u8]) -> Option<u64> {
    std::str::from_utf8(digits).ok()?.parse().ok()
}

fn truncated() -> io::Error {
    io::Error::other("the archive is truncated")
}

/// The offset and the length of each part of a sparse file that has data.
fn sparse_parts(map: &[GnuSparseHeader]) -> io::Result<Vec<(u64, u64)>> {
    map.iter().filter(|it| !it.is_empty()).map(|it| Ok((it.offset()?, it.length()?))).collect()
}

/// Converts a tar header to the metadata of a volume file; `None` for entry types that a volume cannot contain.
fn file_from_header(
    header: &Header,
    records: &PaxRecords,
    size: u64,
) -> io::Result<Option<VolumeFile>> {
    let kind = match header.entry_type() {
        EntryType::Directory => Kind::Directory,
        EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => Kind::Regular,
        EntryType::Symlink => Kind::Symlink,
        EntryType::Link => Kind::Link,
        EntryType::Fifo => Kind::Fifo,
        EntryType::Char => Kind::Character,
        EntryType::Block => Kind::Block,
        _ => return Ok(None),
    };
    let id = |key: &str, in_header: fn(&Header) -> io::Result<u64>| {
        let id = records.number(key)?.map_or_else(|| in_header(header), Ok)?;
        u32::try_from(id).map_err(io::Error::other)
    };
    let device = match kind {
        Kind::Character | Kind::Block => {
            let (major, minor) = (header.device_major()?, header.device_minor()?);
            let number = |it: Option<u32>| it.unwrap_or_default().into();
            nix::sys::stat::makedev(number(major), number(minor))
        }
        _ => 0,
    };
    let (path, target) = (header.path_bytes(), header.link_name_bytes().unwrap_or_default());
    let target = records.get("linkpath").unwrap_or(&target);
    let seconds = i64::try_from(header.mtime()?).unwrap_or_default();
    let has_times = matches!(kind, Kind::Directory | Kind::Regular);
    Ok(Some(VolumeFile {
        path: normalized(records.get("path").unwrap_or(&path)),
        kind: kind.into(),
        mode: header.mode()? & 0o7777,
        uid: id("uid", Header::uid)?,
        gid: id("gid", Header::gid)?,
        modified: if has_times { seconds.saturating_mul(1_000_000_000) } else { 0 },
        size: if kind == Kind::Regular { size } else { 0 },
        target: if kind == Kind::Link { normalized(target) } else { target.to_vec().into() },
        device,
        attributes: records.attributes(),
        digests: Bytes::new(),
    }))
}

/// Removes any leading `./` and trailing `/` from a path.
fn normalized(mut path: &[u8]) -> Bytes {
    while let Some(rest) = path.strip_prefix(b"./") {
        path = rest;
    }
    while let Some(rest) = path.strip_suffix(b"/") {
        path = rest;
    }
    Bytes::copy_from_slice(if path == b"." { b"" } else { path })
}
